//! This node's part in jobs with shards: which shards it crawls, and the coordinators and forwarders of the groups that it
//! leads.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_crawl::{crawl::ShardOf, observe::count_new_links};
use dolomedes_raft::{
    command::{Command, QueueState, shards::Query},
    machine::read::QueueInfo,
    shards::{forward, keep_coordinating},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Supervisor, admission::Phase, assignment};
use crate::jobs::{JobId, Listed, Listing};

/// Each time that a shard with work goes this long without progress, one more node helps out.
const STALL: Duration = Duration::from_secs(5);
/// How long it does. Every start opens new output files.
const HELP: Duration = Duration::from_secs(600);
/// How long a poll waits to learn whether the job of a shard still exists.
const ORPHAN_TIMEOUT: Duration = Duration::from_millis(400);

/// The heads and shards in the last listings.
#[derive(Default)]
pub(super) struct Shards(Mutex<Known>);

#[derive(Default)]
struct Known {
    heads: BTreeMap<JobId, KnownHead>,
    shards: BTreeMap<JobId, KnownShard>,
}

#[derive(Default)]
struct KnownHead {
    changed: Arc<Notify>,
    coordinator: Option<AbortOnDropHandle<()>>,
}

struct KnownShard {
    of: Arc<ShardOf>,
    info: QueueInfo,
    /// See [`assignment::rank`], and the members for which it holds.
    rank: (u32, Vec<u64>),
    /// When it last made progress or had no work.
    moved_at: Instant,
    helps_until: Instant,
    forwarder: Option<AbortOnDropHandle<()>>,
}

impl KnownShard {
    fn observe(&mut self, info: &QueueInfo, is_due: bool, now: Instant) {
        let results = |info: &QueueInfo| (info.counters.done, info.counters.dead, info.counters.retries);
        let has_work = is_due && info.waiting_keys + info.leased_keys + info.counters.delayed > 0;
        if !has_work || info.state != QueueState::Running || results(info) != results(&self.info) {
            self.moved_at = now;
        }
        if self.rank.0 > 0 && now > self.moved_at + STALL * self.rank.0 {
            self.helps_until = now + HELP;
        }
        self.info = info.clone();
    }
}

/// Starts `task` if it is wanted and not running, and aborts it if it is not wanted.
fn keep<F>(slot: &mut Option<AbortOnDropHandle<()>>, is_wanted: bool, task: impl FnOnce() -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    *slot = is_wanted.then(|| slot.take().unwrap_or_else(|| AbortOnDropHandle::new(tokio::spawn(task()))));
}

impl Supervisor {
    /// Ends the coordinators and forwarders.
    pub(super) fn forget_shards(&self) {
        *self.shards.0.lock() = Known::default();
    }

    /// Takes in a listing of `group`.
    pub(super) async fn follow_shards(&self, group: u32, listing: &Listing) {
        let leads = self.node.group(group).is_some_and(|group| group.watch().borrow().leads);
        let is_listed = |id: &JobId| id.0 != group || listing.iter().any(|it| it.id == *id);
        self.shards.0.lock().heads.retain(|id, _| is_listed(id));
        self.shards.0.lock().shards.retain(|id, _| is_listed(id));
        listing.heads().for_each(|head| self.follow_head(head, leads));
        for shard in listing.shards() {
            let Some(of) = self.describe_shard(shard).await else { continue };
            self.follow_shard(shard, of.clone(), leads);
            let is_orphan = leads && !self.shards.0.lock().heads.contains_key(&of.head);
            if is_orphan
                && let Ok(Ok(found)) = timeout(
                    self.node.extend(ORPHAN_TIMEOUT),
                    self.node.queue(of.head.0, &shard.name.job_queue()),
                )
                .await
                && found.is_none_or(|(found, _)| found.id != of.head.1)
            {
                // The job was deleted. If this fails, the next listing still has the shard.
                let _ = self.node.submit(group, Command::DropQueue { queue: shard.info.id }).await;
            }
        }
    }

    fn follow_head(&self, listed: &Listed, leads: bool) {
        if let Some(watch) = self.watches(&listed.name).first()
            && listed.is_running()
        {
            watch.activity().counters(&listed.info.counters);
        }
        let mut known = self.shards.0.lock();
        let head = known.heads.entry(listed.id).or_default();
        keep(&mut head.coordinator, leads, || {
            let node = self.node.clone();
            let changed = head.changed.clone();
            let (group, name) = (listed.id.0, listed.info.name.clone());
            async move { match keep_coordinating(&*node, group, &name, &changed).await {} }
        });
        if listed.is_running() && self.phase(&listed.name) != Some(Phase::Asleep) {
            head.changed.notify_one();
        }
    }

    async fn describe_shard(&self, Listed { name, id, info, .. }: &Listed) -> Option<Arc<ShardOf>> {
        if let Some(of) = self.shard(*id) {
            return Some(of);
        }
        let report = self.node.shard_report(id.0, Query::of(&info.name)).await.ok()?;
        let head = report.shard.filter(|shard| shard.queue == info.id)?.head;
        Some(Arc::new(ShardOf { head: (self.node.group_of(&name.job_queue()), head), groups: report.groups }))
    }

    fn follow_shard(&self, Listed { name, id, info, due_at, .. }: &Listed, of: Arc<ShardOf>, leads: bool) {
        let group = id.0;
        let (now, members): (_, Vec<u64>) = (Instant::now(), self.node.members().into_keys().collect());
        let Known { heads, shards } = &mut *self.shards.0.lock();
        let shard = shards.entry(*id).or_insert_with(|| KnownShard {
            of,
            info: info.clone(),
            rank: (1, Vec::new()),
            moved_at: now,
            helps_until: now,
            forwarder: None,
        });
        if shard.rank.1 != members {
            let (crawlers, own) = (shard.of.crawlers(members.len()), (group, self.node.number()));
            shard.rank =
                (assignment::rank(&name.job_queue(), &shard.of.groups, &members, crawlers, own), members);
        }
        if let Some(head) = heads.get(&shard.of.head).filter(|_| shard.info != *info) {
            head.changed.notify_one();
        }
        let phase = self.phase(name);
        shard.observe(info, phase == Some(Phase::Admitted) && due_at.is_some_and(|at| at <= now), now);
        let may_have_batches =
            matches!(info.state, QueueState::Running | QueueState::Paused) && phase != Some(Phase::Asleep);
        keep(&mut shard.forwarder, leads && may_have_batches, || {
            let (node, head) = (self.node.clone(), name.job_queue());
            async move { match forward(&*node, group, &head, count_new_links).await {} }
        });
    }

    /// The job of a shard that was listed.
    pub(super) fn shard(&self, id: JobId) -> Option<Arc<ShardOf>> {
        self.shards.0.lock().shards.get(&id).map(|shard| shard.of.clone())
    }

    /// Whether this node should crawl a job or shard.
    pub(super) fn is_assigned(&self, id: JobId) -> bool {
        // A node does not know which others have the job's zone and labels.
        if self.jobs.known_settings(id).is_some_and(|settings| !settings.nodes.allows_all()) {
            return true;
        }
        self.shards
            .0
            .lock()
            .shards
            .get(&id)
            .is_none_or(|shard| shard.rank.0 == 0 || Instant::now() < shard.helps_until)
    }

    /// Divides each job's `--concurrency` among its shards on this node, by their numbers of hosts with work.
    pub(super) fn divide_concurrency(&self) {
        let table = self.table.lock();
        let (known, mut jobs) = (self.shards.0.lock(), BTreeMap::<JobId, Vec<_>>::new());
        for (part, entry) in
            table.iter().filter(|(part, entry)| entry.working.is_some() && self.store.is_own(**part))
        {
            if let Some(KnownShard { of, info, .. }) = known.shards.get(&part.job) {
                jobs.entry(of.head).or_default().push((entry, (info.waiting_keys + info.leased_keys) as f64));
            }
        }
        for runs in jobs.values() {
            let all: f64 = runs.iter().map(|(_, hosts)| hosts).sum();
            runs.iter().for_each(|(entry, hosts)| {
                entry.watch.control().set_portion(hosts / all.max(1.0), runs.len() - 1)
            });
        }
    }
}
