//! On the leader of group 0: joins the records of parts with what the nodes have on their disks.

use std::{collections::BTreeMap, time::Duration};

use dolomedes_netproto::wire::v1::{self, copies_server::Copies as _};
use dolomedes_raft::{
    cluster::worker::is_worker,
    command::{DesiredState, QueueState},
    group::Group,
    machine::read::QueueInfo,
};
use futures_util::{StreamExt as _, future::join_all, stream};
use tokio::time::{Instant, timeout};
use tonic::{Request, Status};

use super::{
    Copies,
    plan::{Member, Members, View, head},
    records,
};
use crate::{
    jobs::{FrontierName, Frontiers, JobId, PREFIX, Part, election::despite_election, worker},
    results::holders,
    rpc::{failed, no_job, read},
};

/// A node without a heartbeat for this long is not asked.
const MAX_SILENCE: Duration = Duration::from_secs(3);
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// Round trips that differ by less count as equal.
const NEAR_MS: u128 = 20;
/// Reads of the frontiers at once.
const MAX_READS: usize = 64;
/// The copies on a node that is down for this long are made again.
const ABSENCE: Duration = Duration::from_secs(300);

/// A job without shards, or a shard.
#[derive(Clone)]
pub(super) struct Queue {
    pub name: FrontierName,
    pub id: JobId,
    pub is_cancelled: bool,
}

impl Queue {
    pub(super) fn of(group: u32, info: &QueueInfo) -> Self {
        let name = FrontierName::of_queue(info);
        Self { name, id: (group, info.id), is_cancelled: info.state == QueueState::Cancelled }
    }
}

/// What a survey looks for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Depth {
    /// The parts that have a record or a directory.
    Disks,
    /// Also those that only the frontier knows, of the members and of this node.
    Frontier(Option<u64>),
}

pub(super) struct Surveyed {
    pub view: View,
    /// Of its record; 0 without one.
    pub version: u64,
    pub is_cancelled: bool,
    /// The nodes with a copy that its record does not list.
    pub surplus: Vec<u64>,
}

impl Copies {
    /// All queues that have pages.
    pub(super) async fn queues(&self) -> Result<Vec<Queue>, Status> {
        let node = &self.jobs.node;
        node.update_groups().await.map_err(Status::unavailable)?;
        let mut queues = Vec::new();
        for group in node.queue_groups() {
            let listing = despite_election(|| node.queues(group, PREFIX)).await;
            let listing = listing.map_err(|error| {
                Status::unavailable(format!("cannot list the jobs of group {group}: {error}"))
            })?;
            queues.extend(listing.iter().filter(|info| !info.is_head()).map(|info| Queue::of(group, info)));
        }
        Ok(queues)
    }

    /// Answers ListCopies.
    pub(crate) async fn list(
        &self,
        meta: Group,
        request: v1::ListCopiesRequest,
    ) -> Result<v1::ListCopiesReply, Status> {
        let queues = if request.job.is_empty() {
            self.queues().await?
        } else {
            let Frontiers { info, all } = self
                .jobs
                .frontiers(&request.job)
                .await
                .map_err(failed)?
                .ok_or_else(|| no_job(&request.job))?;
            let is_cancelled = info.state == QueueState::Cancelled;
            all.into_iter().map(|(name, id)| Queue { name, id, is_cancelled }).collect()
        };
        let (members, found) = self.survey(&meta, &queues, Depth::Frontier(None), request.verify).await?;
        let peers = self.jobs.node.paths().peers();
        let mut parts = Vec::new();
        for Surveyed { mut view, is_cancelled, .. } in found {
            if request.node != 0 && !view.record.nodes.contains(&request.node) {
                continue;
            }
            view.is_copying = view.decide(&members, is_cancelled) != view.record
                || view.record.needs_requeue
                || view.original().is_some_and(|original| original.is_writing)
                || view.behind().iter().any(|copy| copy.trouble.is_empty());
            if view.is_copying {
                self.activate(Part::of(&view.id()).job);
                self.store.copying.wake_controller.notify_one();
            }
            view.record.nodes.retain(|node| members.contains_key(node));
            // Readers prefer the first of equal copies. A worker's link may be slow or metered.
            view.stored.sort_by_key(|copy| {
                let cost =
                    peers.get(&copy.node).map(|peer| (peer.is_worker, peer.round_trip.as_millis() / NEAR_MS));
                (cost.unwrap_or_default(), !copy.is_original)
            });
            parts.push(view.into());
        }
        Ok(v1::ListCopiesReply { parts })
    }

    /// Reads the records first and the disks last, so that a disk that lacks something has really lost it.
    pub(super) async fn survey(
        &self,
        meta: &Group,
        queues: &[Queue],
        depth: Depth,
        verify: bool,
    ) -> Result<(Members, Vec<Surveyed>), Status> {
        let (mut members, keepers) = self.members(meta).await?;
        let before = recorded(meta, queues).await?;
        let mut open_parts = Vec::new();
        if let Depth::Frontier(former) = depth {
            for (queue, (holders, records)) in queues.iter().zip(&before) {
                let held = members.keys().chain(&former).flat_map(|node| holders::held_by(holders, *node));
                let open =
                    records.iter().filter(|(_, (record, _))| record.end.is_none()).map(|(origin, _)| *origin);
                for origin in held.filter(|origin| !records.contains_key(origin)).chain(open) {
                    open_parts.push(Part { job: queue.id, origin });
                }
            }
        }
        // Together, so that the groups that are down are waited for only once.
        let reads = open_parts.into_iter().map(|part| async move { (part, self.committed(part).await) });
        let reads = stream::iter(reads.collect::<Vec<_>>()).buffer_unordered(MAX_READS);
        let committed: BTreeMap<Part, u64> = reads.collect().await;
        let disks = self.disks(&members, queues, verify).await;
        for (node, member) in &mut members {
            member.accepts &= disks.contains_key(node);
        }
        if before.iter().zip(recorded(meta, queues).await?).any(|(before, after)| before.0 != after.0) {
            return Err(Status::unavailable("records are moving between nodes; try again"));
        }
        let mut found = Vec::new();
        for (queue, (holders, mut records)) in queues.iter().zip(before) {
            let mut unrecorded = Vec::new();
            for (part, copy) in disks.values().flat_map(|disk| disk.range(Part::all_of(queue.id))) {
                // An old disk may be from before the part's first record.
                if copy.is_original && (copy.is_writing || copy.is_rolled_back || head(copy).sequence > 0) {
                    unrecorded.push(part.origin);
                }
            }
            for (part, &sequence) in committed.range(Part::all_of(queue.id)) {
                let may_exist =
                    if sequence == u64::MAX { !disks.contains_key(&part.origin) } else { sequence > 0 };
                unrecorded.extend(may_exist.then_some(part.origin));
            }
            for origin in unrecorded {
                records.entry(origin).or_default();
            }
            let Some(settings) = self.jobs.settings(&queue.name, queue.id).await.map_err(failed)? else {
                continue;
            };
            let wanted = settings.copies(keepers);
            for (origin, (mut record, version)) in records {
                let part = Part { job: queue.id, origin };
                record.id = Some(part.id(&queue.name));
                if record.end.is_none() {
                    set_writer(&mut record, holders.get(&origin).map_or(origin, |holder| holder.node));
                }
                let committed = committed.get(&part).copied().unwrap_or(u64::MAX);
                let mut view = View { record, wanted, committed, ..View::default() };
                let mut surplus = Vec::new();
                for (&node, disk) in &disks {
                    if view.record.nodes.contains(&node) {
                        view.stored
                            .push(v1::StoredPart { node, ..disk.get(&part).cloned().unwrap_or_default() });
                    } else if disk.get(&part).is_some_and(|copy| !copy.is_original) {
                        surplus.push(node);
                    }
                }
                found.push(Surveyed { view, version, is_cancelled: queue.is_cancelled, surplus });
            }
        }
        Ok((members, found))
    }

    /// See [`View::committed`].
    pub(super) async fn committed(&self, part: Part) -> u64 {
        let read = || self.jobs.node.consumer(part.job.0, worker(part.origin, part.job));
        match timeout(self.jobs.node.extend(NODE_TIMEOUT), despite_election(read)).await {
            Ok(Ok(consumer)) => consumer.map_or(0, |consumer| consumer.judged_upto),
            _ => u64::MAX,
        }
    }

    /// Also returns the number of those that are no workers, and so have lasting disks.
    async fn members(&self, meta: &Group) -> Result<(Members, usize), Status> {
        let (nodes, mut placement) = read(meta, |state| Ok((state.nodes()?, state.placement()?))).await?;
        let leaving = &mut self.store.copying.memory.lock().leaving;
        leaving.retain(|_, until| *until > Instant::now());
        let keepers = nodes.iter().filter(|info| !is_worker(&info.version)).count();
        let mut members = Members::new();
        for info in nodes {
            let is_draining = info.wish != DesiredState::Any;
            let member = Member {
                accepts: !is_draining && !is_worker(&info.version),
                is_replaced: is_draining && leaving.contains_key(&info.node)
                    || self.jobs.node.silent(info.node) > ABSENCE,
                is_draining,
                zone: placement.zones.remove(&info.node).unwrap_or_default(),
            };
            members.insert(info.node, member);
        }
        Ok((members, keepers))
    }

    /// The parts on each node that answers.
    async fn disks(
        &self,
        members: &Members,
        queues: &[Queue],
        verify: bool,
    ) -> BTreeMap<u64, BTreeMap<Part, v1::StoredPart>> {
        let jobs: Vec<String> = queues.iter().map(|queue| queue.name.to_string()).collect();
        let mut calls = Vec::new();
        for &node in members.keys() {
            if self.jobs.node.silent(node) < self.jobs.node.extend(MAX_SILENCE) && !jobs.is_empty() {
                let request = Request::new(v1::ListStoredRequest { node, jobs: jobs.clone(), verify });
                calls.push(async move {
                    (node, timeout(self.jobs.node.extend(NODE_TIMEOUT), self.list_stored(request)).await)
                });
            }
        }
        let mut disks = BTreeMap::new();
        for (node, answer) in join_all(calls).await {
            let Ok(Ok(reply)) = answer else { continue };
            let parts = reply.into_inner().parts.into_iter();
            disks.insert(node, parts.filter_map(|copy| Some((Part::of(copy.id.as_ref()?), copy))).collect());
        }
        disks
    }
}

/// Follows the hand-over of a spool.
fn set_writer(record: &mut v1::PartRecord, writer: u64) {
    if record.writer != writer {
        record.nodes.retain(|node| ![writer, record.writer].contains(node));
        record.nodes.insert(0, writer);
        record.writer = writer;
    }
}

type Recorded = (BTreeMap<u64, holders::Holder>, BTreeMap<u64, (v1::PartRecord, u64)>);

async fn recorded(meta: &Group, queues: &[Queue]) -> Result<Vec<Recorded>, Status> {
    let queues = queues.to_vec();
    read(meta, move |state| {
        let mut found = Vec::new();
        for Queue { name, id: (_, queue), .. } in queues {
            found.push((holders::recorded(state, &name, queue)?, records::of_job(state, &name, queue)?));
        }
        Ok(found)
    })
    .await
}
