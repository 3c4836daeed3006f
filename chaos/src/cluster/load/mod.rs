//! The simulated workload: a crawl, queue clients, checkpoint writes under a lock, and registry operations with watchers.

mod crawl;
mod locks;
mod queue;
mod registers;
mod relay;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use dolomedes_raft::command::Command;
use tokio::{
    task::{JoinHandle, JoinSet},
    time::sleep,
};

use super::{
    CRAWL_GROUP, Layout,
    client::Client,
    world::{TIMEOUT, World, stuck},
};
use crate::{
    history::{locks::Guarded, queue::History, register::Op, watch::Change},
    invariant::Violation,
};

const PRODUCERS: u64 = 3;
const CONSUMERS: u64 = 3;
const LOCKERS: u32 = 3;
const WRITERS: u64 = 3;
const WATCHERS: u64 = 2;
/// A client's pause between two steps.
const THINK_TIME: Duration = Duration::from_millis(60);
/// How often a tick advances log time.
const TICK: Duration = Duration::from_millis(500);

/// The phases of the workload's shutdown.
#[derive(Default)]
struct Shutdown {
    /// Clients start no new operations.
    stop: AtomicBool,
    /// Nothing is left in the queue.
    drained: AtomicBool,
    /// The registry's final revision, or 0 while it may still change.
    last_change: AtomicU64,
}

enum ClientHistory {
    Queue(History),
    Locks(Vec<Guarded>),
    Registers(registers::ClientHistory),
    Watch(registers::WatchHistory),
}

/// A running workload.
pub(super) struct Load {
    shutdown: Arc<Shutdown>,
    queue: u64,
    workers: JoinSet<ClientHistory>,
    consumers: JoinSet<ClientHistory>,
    watchers: JoinSet<ClientHistory>,
    crawling: Vec<JoinHandle<Result<(), Violation>>>,
    ticking: JoinSet<()>,
}

impl Load {
    pub(super) async fn start(world: &Arc<World>) -> Result<Self, Violation> {
        let [locks_group, queue_group, registers_group] = world.layout.other_workloads();
        let queue = queue::create(&mut Client::new(world, queue_group))
            .await
            .ok_or_else(|| stuck("cannot create the queue".into()))?;
        registers::limit_retention(&mut Client::new(world, registers_group)).await;
        let shutdown = Arc::new(Shutdown::default());
        let (mut workers, mut consumers, mut watchers) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
        for number in 0..PRODUCERS {
            workers.spawn(queue::produce(Client::new(world, queue_group), shutdown.clone(), queue, number));
        }
        for number in 1..=CONSUMERS {
            consumers.spawn(queue::consume(Client::new(world, queue_group), shutdown.clone(), queue, number));
        }
        for number in 0..LOCKERS {
            workers.spawn(locks::hold(Client::new(world, locks_group), shutdown.clone(), number));
        }
        for number in 0..WRITERS {
            workers.spawn(registers::write(Client::new(world, registers_group), shutdown.clone(), number));
        }
        for _ in 0..WATCHERS {
            watchers.spawn(registers::watch(Client::new(world, registers_group), shutdown.clone()));
        }
        let mut crawling =
            vec![tokio::spawn(crawl::crawl(Client::new(world, CRAWL_GROUP), shutdown.clone()))];
        if world.layout == Layout::Shards {
            crawling.push(tokio::spawn(relay::relay(Client::new(world, queue_group), shutdown.clone())));
        }
        let mut ticking = JoinSet::new();
        for &group in world.layout.groups() {
            let mut ticker = Client::new(world, group);
            ticking.spawn(async move {
                loop {
                    ticker.submit(&Command::Tick).await;
                    sleep(TICK).await;
                }
            });
        }
        Ok(Self { shutdown, queue, workers, consumers, watchers, crawling, ticking })
    }

    /// Drains the workload and checks its histories.
    pub(super) async fn finish(mut self, world: &Arc<World>) -> Result<(), Violation> {
        let [_, queue_group, registers_group] = world.layout.other_workloads();
        let mut client = Client::new(world, queue_group);
        let mut seen = Histories { ops: vec![Vec::new(); registers::KEYS], ..Histories::default() };
        self.shutdown.stop.store(true, Relaxed);
        seen.add_all(&mut self.workers, "a client ends").await?;
        // The crawl's own deadline comes first and gives a better message.
        for crawling in self.crawling {
            let crawled = tokio::time::timeout(2 * TIMEOUT, crawling).await;
            let crawled = crawled.map_err(|_| stuck("the crawl hangs".to_owned()))?;
            crawled.map_err(|error| stuck(format!("the crawl panicked: {error}")))??;
        }
        let counts = queue::drained(&mut client, self.queue).await?;
        self.shutdown.drained.store(true, Relaxed);
        seen.add_all(&mut self.consumers, "a consumer ends").await?;
        self.ticking.shutdown().await;
        client.group = registers_group;
        let last = client.read(|state| state.revision()).await;
        let last = last.ok_or_else(|| stuck("the registry cannot be read".into()))?;
        self.shutdown.last_change.store(last, Relaxed);
        seen.add_all(&mut self.watchers, "a watcher has received all changes").await?;
        world.count("messages", counts.done);
        world.count(
            "guarded writes",
            seen.guarded.iter().filter(|write| write.version.is_some()).count() as u64,
        );
        world.count("operations on registers", seen.ops.iter().map(|ops| ops.len() as u64).sum());
        seen.check(counts)
    }
}

#[derive(Default)]
struct Histories {
    queue: History,
    guarded: Vec<Guarded>,
    ops: Vec<Vec<Op>>,
    written: Vec<Change>,
    /// One history per watcher.
    watched: Vec<registers::WatchHistory>,
}

impl Histories {
    async fn add_all(&mut self, tasks: &mut JoinSet<ClientHistory>, what: &str) -> Result<(), Violation> {
        let late = |_| stuck(format!("timed out after {} s waiting until {what}", TIMEOUT.as_secs()));
        while let Some(ended) = tokio::time::timeout(TIMEOUT, tasks.join_next()).await.map_err(late)? {
            match ended.map_err(|error| stuck(format!("a client panicked: {error}")))? {
                ClientHistory::Queue(history) => self.queue.add(history),
                ClientHistory::Locks(guarded) => self.guarded.extend(guarded),
                ClientHistory::Registers(history) => {
                    self.written.extend(history.written);
                    history.ops.into_iter().for_each(|(key, op)| self.ops[key].push(op));
                }
                ClientHistory::Watch(watched) => self.watched.push(watched),
            }
        }
        Ok(())
    }

    fn check(&self, counts: crate::history::queue::Counts) -> Result<(), Violation> {
        let mut found = self.queue.check(counts);
        found.extend(crate::history::locks::check(&self.guarded));
        for watched in &self.watched {
            found.extend(crate::history::watch::check(&self.written, &watched.changes, &watched.gaps));
        }
        for (key, ops) in self.ops.iter().enumerate() {
            match crate::history::register::check(&registers::name(key), ops) {
                Ok(()) => {}
                Err(Some(violation)) => found.push(violation),
                Err(None) => found.push(stuck(format!(
                    "the linearizability check of register {key} reached its search limit"
                ))),
            }
        }
        found.into_iter().next().map_or(Ok(()), Err)
    }
}
