//! Jobs with shards in the simulated cluster. Their coordinators and forwarders are real. This runs them on the nodes that believe
//! that they lead, and delays and repeats their requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use dolomedes_raft::{
    command::{
        QueueConfig, QueueId, Reply,
        shards::{Action, Query, Report, Settings, shard_name},
    },
    machine::read::{Outbox, State},
    shards::{Groups, coordinate, forward},
};
use parking_lot::Mutex;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::{
    ShardBug,
    client::Client,
    world::{World, stuck},
};
use crate::invariant::Violation;

const INTERVAL: Duration = Duration::from_millis(400);
/// The longest delays of a read, and of the repetition of a command.
const MAX_READ_DELAY_MS: u64 = 900;
const MAX_REPEAT_DELAY_MS: u64 = 5_000;

/// A job with shards. It is kept going until this is dropped.
pub(super) struct Sharded {
    pub name: &'static str,
    /// The group and id of the head.
    pub head: (u32, QueueId),
    /// The id of each shard, by its group.
    pub shards: BTreeMap<u32, QueueId>,
    upkeep: AbortHandle,
}

impl Drop for Sharded {
    fn drop(&mut self) {
        self.upkeep.abort();
    }
}

impl Sharded {
    /// Creates the head in the client's group, and waits for its shards.
    pub(super) async fn create(
        client: &mut Client,
        name: &'static str,
        config: &QueueConfig,
    ) -> Result<Self, Violation> {
        let (world, group) = (client.world.clone(), client.group);
        let settings = Settings::new(world.layout.crawl_groups().to_vec(), config, Some(Bytes::new()), None);
        let create = Action::Create(Box::new(settings)).to_command(name, 0);
        let Some(Reply::Queue { queue, .. }) = client.submit_with_retries(&create).await else {
            return Err(stuck(format!("cannot create {name}")));
        };
        let upkeep = tokio::spawn(keep_going(world.clone(), group, name)).abort_handle();
        let mut job = Self { name, head: (group, queue), shards: BTreeMap::new(), upkeep };
        for &group in world.layout.crawl_groups() {
            let find = |world: &World| {
                local(world, world.leader(group)?.0, group, |it| it.queue_by_name(&shard_name(name, group)))?
            };
            job.shards.insert(group, world.wait_for("a shard is created", find).await?);
        }
        Ok(job)
    }

    /// Submits an action to the shard in the client's group.
    pub(super) async fn tell_shard(&self, client: &mut Client, action: Action) -> Option<Reply> {
        client
            .submit_with_retries(&action.to_command(&shard_name(self.name, client.group), self.head.1))
            .await
    }

    /// To be called after a shard has got work from outside.
    pub(super) async fn reopen(&self, world: &Arc<World>) {
        let reopen = Action::Reopen(()).to_command(self.name, self.head.1);
        Client::new(world, self.head.0).submit_with_retries(&reopen).await;
    }
}

/// Reads a node's own replica.
pub(super) fn local<T>(
    world: &World,
    node: u64,
    group: u32,
    read: impl FnOnce(&State<'_>) -> dolomedes_storage::Result<T>,
) -> Option<T> {
    let (replica, _) = world.group(node, group)?;
    replica.view(|reader, generation| read(&State::new(reader, group, generation).at(replica.now()))).ok()
}

async fn keep_going(world: Arc<World>, head_group: u32, name: &'static str) {
    let (mut rng, mut tasks) = (world.fork_rng(), JoinSet::new());
    let mut forwarders = BTreeMap::<(u64, u32), AbortHandle>::new();
    let grants = Arc::new(Mutex::default());
    loop {
        let access = |node| {
            let incarnation = world.group(node, head_group)?.1;
            Some(Access { world: world.clone(), node, incarnation, grants: Arc::clone(&grants) })
        };
        let leaders =
            |group| world.metrics(group).into_iter().filter(|(_, it)| it.leads).map(|(node, _)| node);
        // Rounds overlap, as they do when a call runs one beside the coordinator.
        let caller = rng.choice(world.up()).filter(|_| rng.u8(..4) == 0);
        for access in leaders(head_group).chain(caller).filter_map(access) {
            tasks.spawn(async move { _ = coordinate(&access, head_group, name).await });
        }
        let mut before = std::mem::take(&mut forwarders);
        for &group in world.layout.crawl_groups() {
            for access in leaders(group).filter_map(access) {
                let key = (access.incarnation, group);
                let start = || tasks.spawn(async move { match forward(&access, group, name, drop).await {} });
                forwarders.insert(key, before.remove(&key).unwrap_or_else(start));
            }
        }
        before.values().for_each(AbortHandle::abort);
        world.reap(&mut tasks);
        sleep(INTERVAL).await;
    }
}

/// One incarnation's way to the groups.
pub(super) struct Access {
    world: Arc<World>,
    node: u64,
    incarnation: u64,
    /// The last grant that was sent to each group.
    grants: Arc<Mutex<BTreeMap<u32, u64>>>,
}

impl Access {
    pub(super) fn new(world: &Arc<World>, node: u64, incarnation: u64) -> Self {
        Self { world: world.clone(), node, incarnation, grants: Arc::default() }
    }

    fn client(&self, group: u32) -> Client {
        Client::of(&self.world, self.node, self.incarnation, group)
    }
}

impl Groups for Access {
    async fn apply(&self, group: u32, name: &str, head: QueueId, mut action: Action) -> Option<Reply> {
        let (bug, mut client) = (self.world.shard_bug, self.client(group));
        let mut is_assumed = false;
        let counter = match &mut action {
            Action::Deliver(_) => {
                is_assumed = bug == Some(ShardBug::OutboxCompletedEarly);
                Some(("deliveries", "refused deliveries"))
            }
            Action::End(_) => {
                is_assumed = bug == Some(ShardBug::OnePass);
                Some(("ended shards", "ends that came too early"))
            }
            Action::Configure(settings) => {
                let units = &mut settings.grant.units;
                let last = self.grants.lock().insert(group, *units);
                self.world.count("lowered grants", u64::from(last > Some(*units)));
                if bug == Some(ShardBug::GrantCountedTwice) {
                    *units = units.saturating_add(units.saturating_sub(last.unwrap_or(*units)));
                }
                None
            }
            _ => None,
        };
        let success = if matches!(action, Action::Deliver(_)) { Reply::Redriven(0) } else { Reply::Done };
        let command = action.to_command(name, head);
        if is_assumed || client.rng.u8(..16) == 0 {
            let delay = if is_assumed { 0 } else { client.rng.u64(..MAX_REPEAT_DELAY_MS) };
            let (mut late, command) = (self.client(group), command.clone());
            tokio::spawn(async move {
                sleep(Duration::from_millis(delay)).await;
                late.submit(&command).await
            });
        }
        let reply = if is_assumed { success } else { client.submit(&command).await? };
        if let Some((applied, refused)) = counter {
            self.world.count(if matches!(reply, Reply::Refused(_)) { refused } else { applied }, 1);
        }
        Some(reply)
    }

    async fn report(&self, group: u32, query: Query) -> Option<Report> {
        let mut client = self.client(group);
        if client.rng.u8(..4) == 0 {
            sleep(Duration::from_millis(client.rng.u64(..MAX_READ_DELAY_MS))).await;
        }
        client.read(|state| state.shard_report(&query, state.now()?)).await
    }

    async fn recent_report(&self, group: u32, query: Query) -> Option<Report> {
        self.world.group(self.node, group)?.0.fresh_index()?;
        local(&self.world, self.node, group, |state| state.shard_report(&query, state.now()?))
    }

    async fn outbox(&self, group: u32, name: &str, excluded: &BTreeSet<u32>) -> Option<Outbox> {
        local(&self.world, self.node, group, |state| state.outbox(name, excluded))
    }
}
