//! On the leader of group 0: carries out the [plan](super::plan) for every part, and reports those that are at risk.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, anyhow, bail};
use dolomedes_netproto::wire::v1::{self, copies_server::Copies as _};
use dolomedes_raft::{
    cluster::META,
    command::{Counters, QueueState, Reply},
    group::Group,
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;

use super::{
    Copies,
    plan::{Members, View, head},
    records,
    survey::{Depth, NODE_TIMEOUT, Queue, Surveyed},
};
use crate::{
    health::problems::COPIES,
    jobs::{JobId, Listing, Part, election::despite_election, job_of},
    results::requeue,
};

/// Between two rounds over the active jobs, and the least when a client waits.
const INTERVAL: Duration = Duration::from_secs(1);
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// Between two rounds over all jobs: the least, and the share of each job or shard.
const FULL_INTERVAL: Duration = Duration::from_secs(10);
const FULL_INTERVAL_PER_QUEUE: Duration = Duration::from_millis(100);
/// How long a job stays active after a change.
const ACTIVITY: Duration = Duration::from_secs(4);
/// How long one call evacuates a node.
const EVACUATION: Duration = Duration::from_secs(10);
/// Orders to a node in one round.
const MAX_ORDERS: usize = 1_024;

/// What one term as the leader has seen.
#[derive(Default)]
struct Seen {
    counters: BTreeMap<JobId, Counters>,
    /// Each part's sequence number in the last full round. A copy that has not reached it is late.
    sequences: BTreeMap<Part, u64>,
    full_at: Option<Instant>,
}

impl Copies {
    pub(super) async fn control(&self) {
        let Some(meta) = self.jobs.node.group(META) else { return };
        let state = &self.store.copying;
        let mut seen = Seen::default();
        loop {
            sleep(MIN_INTERVAL).await;
            let _ = timeout(INTERVAL - MIN_INTERVAL, state.wake_controller.notified()).await;
            if !meta.watch().borrow().leads {
                seen = Seen::default();
                state.memory.lock().problems.clear();
            } else if let Err(error) = self.round(&meta, &mut seen).await {
                tracing::debug!(error = format!("{error:#}"), "cannot check the copies of results");
            }
        }
    }

    pub(super) fn activate(&self, job: JobId) {
        self.store.copying.memory.lock().active.insert(job, Instant::now() + ACTIVITY);
    }

    /// For some seconds, has the copies on a draining node made elsewhere.
    pub(crate) fn begin_evacuation(&self, node: u64) {
        self.store.copying.memory.lock().leaving.insert(node, Instant::now() + EVACUATION);
    }

    /// The queues of the groups that answer within `limit`, with their counters. A shard needs its job's group too.
    async fn available(&self, limit: Duration) -> Vec<(Queue, Counters)> {
        let poll = |group| {
            timeout(self.jobs.node.extend(limit), despite_election(move || self.jobs.poll_listing(group)))
        };
        let listings = join_all(self.jobs.node.queue_groups().map(poll)).await;
        let listings: Vec<Listing> = listings.into_iter().flatten().flatten().collect();
        let heads: BTreeSet<&str> =
            listings.iter().flat_map(Listing::heads).map(|it| it.name.job()).collect();
        let mut queues = Vec::new();
        for listed in listings.iter().flat_map(Listing::frontiers) {
            if !listed.name.is_shard() || heads.contains(listed.name.job()) {
                let is_cancelled = listed.info.state == QueueState::Cancelled;
                queues.push((
                    Queue { name: listed.name.clone(), id: listed.id, is_cancelled },
                    listed.info.counters,
                ));
            }
        }
        queues
    }

    async fn round(&self, meta: &Group, seen: &mut Seen) -> anyhow::Result<()> {
        let state = &self.store.copying;
        let interval = FULL_INTERVAL.max(FULL_INTERVAL_PER_QUEUE * seen.counters.len() as u32);
        let is_full = seen.full_at.is_none_or(|at| at.elapsed() >= interval);
        let before = std::mem::take(&mut seen.counters);
        state.memory.lock().active.retain(|_, until| *until > Instant::now());
        let nodes = self.jobs.node.members().len();
        let mut queues = Vec::new();
        for (queue, counters) in self.available(INTERVAL).await {
            if before.get(&queue.id) != Some(&counters)
                && self.jobs.known_settings(queue.id).is_none_or(|settings| settings.copies(nodes) > 1)
            {
                self.activate(queue.id);
            }
            seen.counters.insert(queue.id, counters);
            if is_full || state.memory.lock().active.contains_key(&queue.id) {
                queues.push(queue);
            }
        }
        if queues.is_empty() && !is_full {
            return Ok(());
        }
        let _turn = state.turn.lock().await;
        let (members, mut parts) = self.survey(meta, &queues, Depth::Disks, false).await?;
        parts.retain(|part| {
            let is_rolled_back = part.view.stored.iter().any(|copy| copy.is_rolled_back);
            part.version > 0 || part.view.best().sequence > 0 || is_rolled_back
        });
        if is_full {
            let mut memory = state.memory.lock();
            memory.problems =
                parts.iter().filter_map(|part| problem(&part.view, &members, &seen.sequences)).collect();
            seen.sequences =
                parts.iter().map(|part| (Part::of(&part.view.id()), part.view.target().sequence)).collect();
            seen.full_at = Some(Instant::now());
        }
        self.carry_out(&members, &mut parts).await
    }

    /// Before `node` is removed: records that the operator has its records. The caller has the turn.
    pub(crate) async fn waive(&self, meta: &Group, node: u64) -> anyhow::Result<()> {
        let queues: Vec<Queue> =
            self.available(NODE_TIMEOUT).await.into_iter().map(|(queue, _)| queue).collect();
        for mut part in self.survey(meta, &queues, Depth::Frontier(None), false).await?.1 {
            let record = &part.view.record;
            if record.writer == node || record.end.is_some() && record.nodes.contains(&node) {
                let record = v1::PartRecord { exported_node: node, ..record.clone() };
                self.write(&mut part, record).await?;
            }
        }
        Ok(())
    }

    /// Gives every part of `node` a record, so that any leader can finish its removal. The caller has the turn.
    pub(crate) async fn register(&self, meta: &Group, node: u64) -> anyhow::Result<()> {
        let queues = self.queues().await.map_err(|status| anyhow!("{}", status.message()))?;
        for mut part in self.survey(meta, &queues, Depth::Frontier(Some(node)), false).await?.1 {
            if part.version == 0 && part.view.record.writer == node {
                let record = part.view.record.clone();
                self.write(&mut part, record).await?;
            }
        }
        Ok(())
    }

    /// Ends the parts of a node that is being removed, and returns the number of pages that are queued again. The caller has the turn.
    pub(crate) async fn end_parts(&self, meta: &Group, node: u64) -> anyhow::Result<u64> {
        let queues = self.queues().await?;
        let (mut members, mut parts) = self.survey(meta, &queues, Depth::Disks, false).await?;
        members.remove(&node);
        for part in &mut parts {
            part.view.stored.retain(|copy| copy.node != node);
        }
        parts.retain(|part| {
            let record = &part.view.record;
            record.nodes.contains(&node) || record.removed_nodes.contains(&node) || record.needs_requeue
        });
        self.carry_out(&members, &mut parts).await?;
        // A removal can change the leader, whose controller then ends the parts before the client repeats its call.
        let mut requeued = 0;
        for part in &parts {
            if part.view.record.removed_nodes.contains(&node) {
                requeued += part.view.record.requeued;
            }
        }
        Ok(requeued)
    }

    /// A part that fails holds up no other.
    async fn carry_out(&self, members: &Members, parts: &mut [Surveyed]) -> anyhow::Result<()> {
        let mut orders = BTreeMap::<u64, Vec<v1::CopyOrder>>::new();
        let mut failure = None;
        for part in parts {
            if let Err(error) = self.update_record(members, part).await {
                failure = Some(error);
            }
            let view = &part.view;
            let mut nodes: Vec<u64> = view.behind().iter().map(|copy| copy.node).collect();
            if view.behind().iter().any(|copy| copy.trouble.is_empty()) {
                self.activate(Part::of(&view.id()).job);
            }
            if view.good().count() >= view.wanted as usize && view.faults().is_empty() {
                nodes.extend(&part.surplus);
            }
            for node in nodes {
                orders.entry(node).or_default().push(view.order());
            }
        }
        let calls = orders.into_iter().map(|(node, mut orders)| {
            orders.truncate(MAX_ORDERS);
            timeout(
                self.jobs.node.extend(NODE_TIMEOUT),
                self.update_copies(Request::new(v1::UpdateCopiesRequest { node, orders })),
            )
        });
        // The next round repeats a lost order.
        join_all(calls).await;
        failure.map_or(Ok(()), Err)
    }

    async fn update_record(&self, members: &Members, part: &mut Surveyed) -> anyhow::Result<()> {
        let id = part.view.id();
        if part.view.has_loss(members) {
            if part.view.record.end.is_none()
                && !self.store.end_hand_over(&id.job, Part::of(&id), part.view.record.writer).await?
            {
                return Ok(());
            }
            part.view.committed = self.committed(Part::of(&id)).await;
        }
        let record = part.view.decide(members, part.is_cancelled);
        if record != part.view.record || part.version == 0 {
            self.write(part, record).await?;
        }
        if !part.view.record.needs_requeue {
            return Ok(());
        }
        let mut record = v1::PartRecord { needs_requeue: false, ..part.view.record.clone() };
        let kept = part.view.target().sequence;
        let missing = requeue::fence(&self.store, Part::of(&id)).await?.saturating_sub(kept);
        if std::mem::take(&mut record.exported_node) != 0 {
            record.waived = missing;
        } else if missing > 0 {
            if !part.is_cancelled {
                record.requeued = requeue::tail(&self.store, &id.job, Part::of(&id), kept, missing).await?;
            }
            record.lost = missing.saturating_sub(record.requeued);
            tracing::warn!(
                job = id.job,
                origin = id.origin,
                kept,
                requeued = record.requeued,
                "records without a copy are lost"
            );
        }
        self.write(part, record).await
    }

    async fn write(&self, part: &mut Surveyed, record: v1::PartRecord) -> anyhow::Result<()> {
        let view = &mut part.view;
        let command = records::set(&view.id(), Some(&record), Some(part.version));
        match requeue::submit(&self.store, META, command)
            .await
            .context("cannot record the copies of a part")?
        {
            Reply::Checkpoint { written: true, version } => part.version = version,
            other => bail!("cannot record the copies of a part: {other:?}"),
        }
        view.stored.retain(|copy| record.nodes.contains(&copy.node));
        for &node in record.nodes.iter().filter(|node| !view.record.nodes.contains(node)) {
            view.stored.push(v1::StoredPart { node, ..Default::default() });
        }
        view.record = record;
        Ok(())
    }
}

/// A part gets one full round to be copied.
fn problem(view: &View, members: &Members, earlier: &BTreeMap<Part, u64>) -> Option<v1::Problem> {
    let id = view.id();
    let due = view.target().sequence.min(*earlier.get(&Part::of(&id))?);
    let good = view.stored.iter().filter(|copy| head(copy).sequence >= due && copy.damage.is_empty()).count();
    // Health already reports a node that is down.
    let is_short =
        good < view.wanted as usize && !view.is_void() && (view.wanted > 1 || !view.stored.is_empty());
    (is_short || view.has_lost_files()).then(|| v1::Problem {
        kind: COPIES.to_owned(),
        job: job_of(&id.job).to_owned(),
        records: view.target().records,
        cause: view.shortage_among(if view.target().bytes == 0 { 0 } else { good }, members),
        nodes: view.record.nodes.clone(),
        ..Default::default()
    })
}
