//! This node's part in jobs with shards: which shards it crawls, and the coordinators and forwarders of the groups that it
//! leads. The rest of this module treats a shard as a job named `NAME#GROUP`.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dolomedes_crawl::{crawl::ShardOf, observe::count_new_links};
use dolomedes_raft::{
    cluster::ClusterNode,
    command::{
        Command, QueueState,
        shards::{Action, Query, SEPARATOR, shard_name, split_name},
    },
    group::SubmitError,
    machine::read::QueueInfo,
    shards::{coordinate, forward},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{JobId, Jobs, PREFIX, admission::Phase, assignment, listing::Listing};

/// Each time that a shard with work goes this long without progress, one more node helps out.
const STALL: Duration = Duration::from_secs(5);
/// How long it does. Every start opens new output files.
const HELP: Duration = Duration::from_secs(600);
/// The pause between two rounds of a coordinator, that after new settings, and the longest one.
const INTERVAL: Duration = Duration::from_millis(400);
const SHORT_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// Rounds that bring a change to all shards and their state back to the head.
const SETTLING_ROUNDS: usize = 3;
/// How long a call waits for that.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(4);

/// The job of a shard `NAME#GROUP`. Any other name is returned unchanged.
pub fn job_of(name: &str) -> &str {
    name.split(SEPARATOR).next().unwrap_or(name)
}

/// The group of a shard `NAME#GROUP`.
pub(crate) fn shard_of(name: &str) -> Option<u32> {
    name.split_once(SEPARATOR)?.1.parse().ok()
}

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

async fn keep_coordinating(node: Arc<ClusterNode>, group: u32, name: String, changed: Arc<Notify>) {
    loop {
        let is_settled = coordinate(&*node, group, &name).await;
        sleep(if is_settled == Some(false) { SHORT_INTERVAL } else { INTERVAL }).await;
        if is_settled == Some(true) {
            let _ = timeout(IDLE_INTERVAL, changed.notified()).await;
        }
    }
}

/// Brings a change of the head `queue` to its shards at once. Its coordinator does so anyway, and reaches those that are down.
pub(crate) async fn settle(node: &ClusterNode, queue: &str) {
    let rounds = async {
        for _ in 0..SETTLING_ROUNDS {
            if coordinate(node, node.group_of(queue), queue).await == Some(true) {
                return;
            }
        }
    };
    let _ = timeout(SETTLING_TIMEOUT, rounds).await;
}

/// Keeps the head `queue` from counting as finished until its shards were checked again. Call it after giving a shard work.
pub(crate) async fn reopen(node: &ClusterNode, queue: &str) -> Result<(), SubmitError> {
    let group = node.group_of(queue);
    let Some(head) = node.shard_report(group, Query::of(queue)).await?.head else { return Ok(()) };
    node.submit(group, Action::Reopen(()).to_command(queue, head.id)).await.map(drop)
}

impl Jobs {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.shards.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the coordinators and forwarders.
    pub(super) fn forget_shards(&self) {
        *self.known() = Known::default();
    }

    /// Takes in a listing of `group`.
    pub(super) async fn follow_shards(&self, group: u32, listing: &Listing) {
        let leads = self.node.group(group).is_some_and(|group| group.watch().borrow().leads);
        let is_listed = |id: &JobId| id.0 != group || listing.iter().any(|info| info.id == id.1);
        self.known().heads.retain(|id, _| is_listed(id));
        self.known().shards.retain(|id, _| is_listed(id));
        listing.iter().filter(|info| info.is_head()).for_each(|info| self.follow_head(group, info, leads));
        for (info, due_at) in listing.with_due_times() {
            let Some((head, _)) = split_name(&info.name) else { continue };
            let Some(of) = self.describe_shard(group, info).await else { continue };
            self.follow_shard(group, info, due_at, head, of.clone(), leads);
            let is_orphan = leads && !self.known().heads.contains_key(&of.head);
            if is_orphan
                && let Ok(Ok(found)) = timeout(INTERVAL, self.node.queue(of.head.0, head)).await
                && found.is_none_or(|(found, _)| found.id != of.head.1)
            {
                // The job was deleted. If this fails, the next listing still has the shard.
                let _ = self.node.submit(group, Command::DropQueue { queue: info.id }).await;
            }
        }
    }

    fn follow_head(&self, group: u32, info: &QueueInfo, leads: bool) {
        if let Some(watch) = self.watches(info.name.trim_start_matches(PREFIX)).first()
            && info.state == QueueState::Running
        {
            watch.activity().counters(&info.counters);
        }
        let mut known = self.known();
        let head = known.heads.entry((group, info.id)).or_default();
        let task = || keep_coordinating(self.node.clone(), group, info.name.clone(), head.changed.clone());
        keep(&mut head.coordinator, leads, task);
        if info.state == QueueState::Running && self.phase(&info.name) != Some(Phase::Asleep) {
            head.changed.notify_one();
        }
    }

    async fn describe_shard(&self, group: u32, info: &QueueInfo) -> Option<Arc<ShardOf>> {
        if let Some(of) = self.shard((group, info.id)) {
            return Some(of);
        }
        let report = self.node.shard_report(group, Query::of(&info.name)).await.ok()?;
        let head = report.shard.filter(|shard| shard.queue == info.id)?.head;
        Some(Arc::new(ShardOf {
            head: (self.node.group_of(split_name(&info.name)?.0), head),
            groups: report.groups,
        }))
    }

    fn follow_shard(
        &self,
        group: u32,
        info: &QueueInfo,
        due_at: Option<Instant>,
        head: &str,
        of: Arc<ShardOf>,
        leads: bool,
    ) {
        let (now, members): (_, Vec<u64>) = (Instant::now(), self.node.members().into_keys().collect());
        let Known { heads, shards } = &mut *self.known();
        let shard = shards.entry((group, info.id)).or_insert_with(|| KnownShard {
            of,
            info: info.clone(),
            rank: (1, Vec::new()),
            moved_at: now,
            helps_until: now,
            forwarder: None,
        });
        if shard.rank.1 != members {
            let (crawlers, own) = (shard.of.crawlers(members.len()), (group, self.node.number()));
            shard.rank = (assignment::rank(head, &shard.of.groups, &members, crawlers, own), members);
        }
        if let Some(head) = heads.get(&shard.of.head).filter(|_| shard.info != *info) {
            head.changed.notify_one();
        }
        let phase = self.phase(&info.name);
        shard.observe(info, phase == Some(Phase::Admitted) && due_at.is_some_and(|at| at <= now), now);
        let may_have_batches =
            matches!(info.state, QueueState::Running | QueueState::Paused) && phase != Some(Phase::Asleep);
        keep(&mut shard.forwarder, leads && may_have_batches, || {
            let (node, head) = (self.node.clone(), head.to_owned());
            async move { match forward(&*node, group, &head, count_new_links).await {} }
        });
    }

    /// The job of a shard that was listed.
    pub(super) fn shard(&self, id: JobId) -> Option<Arc<ShardOf>> {
        self.known().shards.get(&id).map(|shard| shard.of.clone())
    }

    /// Whether this node should crawl a job or shard.
    pub(super) fn is_assigned(&self, id: JobId) -> bool {
        self.known()
            .shards
            .get(&id)
            .is_none_or(|shard| shard.rank.0 == 0 || Instant::now() < shard.helps_until)
    }

    /// Divides each job's `--concurrency` among its shards on this node, by their numbers of hosts with work.
    pub(super) fn divide_concurrency(&self) {
        let table = self.table();
        let (known, mut jobs) = (self.known(), BTreeMap::<JobId, Vec<_>>::new());
        for (part, entry) in
            table.iter().filter(|(part, entry)| entry.working.is_some() && self.is_own(**part))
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

    /// A job's queue, and the names and ids of the queues that have its URLs: that one, or its shards. Needs only the job's
    /// own group. `None` if there is no such job.
    pub(crate) async fn frontiers(
        &self,
        job: &str,
    ) -> Result<Option<(QueueInfo, Vec<(String, JobId)>)>, SubmitError> {
        let queue = format!("{PREFIX}{job}");
        let group = self.node.group_of(&queue);
        let Some((info, _)) = self.node.queue(group, &queue).await? else { return Ok(None) };
        if !info.is_head() {
            let own = (job.to_owned(), (group, info.id));
            return Ok(Some((info, vec![own])));
        }
        let Some(head) = self.node.shard_report(group, Query::of(queue)).await?.head else { return Ok(None) };
        let created = head.state.ledger.iter().filter(|entry| entry.summary.queue > 0);
        let shards = created.map(|entry| (shard_name(job, entry.group), (entry.group, entry.summary.queue)));
        Ok(Some((info, shards.collect())))
    }
}
