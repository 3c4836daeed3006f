//! The client workload of a drill: queue producers and consumers, checkpoint writes under a lock, and registry operations
//! with a watcher. Each client records a history for the checkers.

mod etcd;
mod locks;
mod queue;
mod registers;
mod storm;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::{
    Client, ClientError,
    v1::{self, NewMessage, QueueRules, result::Outcome},
};
use parking_lot::Mutex;
pub(super) use storm::Storm;
use tokio::task::JoinSet;

use super::rig::{Event, EventKind, Events};
use crate::{
    history::{
        Micros, Span,
        locks::Guarded,
        queue::{Counts, History},
        register::Op,
        watch::Change,
    },
    invariant::Violation,
};

/// The number of clients of each kind.
const PRODUCERS: u32 = 2;
const CONSUMERS: u32 = 3;
const LOCKERS: u32 = 3;
const WRITERS: u32 = 4;
/// Name suffixes of the queues outside the steady workload.
const FLOOD: &str = "flood";
const STORM: &str = "storm";
/// The batch size and message size of a flood.
const FLOOD_MESSAGES: usize = 16;
const FLOOD_BYTES: usize = 60_000;
/// Time allowed to drain the queue once the cluster has recovered.
const DRAIN: Duration = Duration::from_secs(60);

/// State shared by all clients.
#[derive(Debug)]
pub(super) struct Shared {
    client: Client,
    /// The name of the queue, lock and checkpoint, and the prefix of the keys.
    name: String,
    /// Each client's pause between operations.
    think_time: Duration,
    begun: Instant,
    events: Events,
    stop: AtomicBool,
    /// Whether consumers overrun their leases.
    late: AtomicBool,
    /// Whether there is a storm.
    storms: AtomicBool,
    /// When writes were acknowledged.
    acknowledged: Mutex<Vec<(Micros, Kind)>>,
    /// The errors of clients that stopped early.
    gave_up: Mutex<Vec<String>>,
}

/// What was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A message.
    Message,
    /// A registry key, stored in group 0.
    Key,
    /// A checkpoint, written by the lock holder.
    Guarded,
    /// A key, through an etcd port.
    EtcdKey,
    /// The same by the holder of etcd's lock.
    EtcdGuarded,
}

impl Shared {
    fn now(&self) -> Micros {
        u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn span(&self, asked: Micros) -> Span {
        Span { asked, ended: self.now() }
    }

    fn note(&self, at: Micros, kind: Kind) {
        self.acknowledged.lock().push((at, kind));
    }

    /// Runs a client and records its error, if any.
    async fn noted(
        self: Arc<Self>,
        work: impl Future<Output = Result<ClientHistory, ClientError>>,
    ) -> Result<ClientHistory, ClientError> {
        let ended = work.await;
        if let Err(error) = &ended {
            self.gave_up.lock().push(error.to_string());
        }
        ended
    }

    /// Whether the operation may or may not have taken effect. Any other error ends the workload. Timeouts are added to the
    /// timeline.
    fn is_indeterminate(&self, error: &ClientError) -> bool {
        if let ClientError::NoAnswer { last, .. } = error {
            let text = format!("a client timed out; last error: {last}");
            let event = Event { at: self.now(), what: EventKind::Seen, text };
            self.events.lock().push(event);
        }
        matches!(error, ClientError::NoAnswer { .. } | ClientError::Unknown(_))
    }

    fn stopped(&self) -> bool {
        self.stop.load(Relaxed)
    }

    /// The name of a flood or storm queue.
    fn queue_of(&self, what: &str) -> String {
        format!("{}-{what}", self.name)
    }

    /// Deletes the workload's queues, checkpoint and keys. The error lists what remains.
    async fn clean_up(&self) -> Result<(), String> {
        let mut left = Vec::new();
        for queue in [self.name.clone(), self.queue_of(FLOOD), self.queue_of(STORM)] {
            match self.client.drop_queue(&queue).await {
                Ok(()) => {}
                Err(ClientError::Refused(status)) if status.code() == tonic::Code::NotFound => {}
                Err(error) => left.push(format!("queue `{queue}`: {error}")),
            }
        }
        if let Err(error) = self.client.set_checkpoint(&self.name, None, None, 1, None).await {
            left.push(format!("checkpoint `{}`: {error}", self.name));
        }
        if let Err(error) = registers::delete(self).await {
            left.push(format!("keys with the prefix `{}`: {error}", self.name));
        }
        if left.is_empty() { Ok(()) } else { Err(left.join("; ")) }
    }
}

/// The history of one client.
#[derive(Debug)]
enum ClientHistory {
    Queue(History),
    Locks(Vec<Guarded>),
    Registers(registers::ClientHistory),
    Watch(Vec<Change>),
    EtcdLocks(Vec<Guarded>),
}

/// The merged histories of all clients.
#[derive(Debug, Default)]
pub(super) struct Histories {
    pub(super) queue: History,
    pub(super) guarded: Vec<Guarded>,
    etcd_guarded: Vec<Guarded>,
    /// For each register.
    pub(super) ops: Vec<Vec<Op>>,
    pub(super) written: Vec<Change>,
    /// For each watcher.
    pub(super) watched: Vec<Vec<Change>>,
    pub(super) counts: Option<Counts>,
}

/// A running workload.
pub(super) struct Load {
    shared: Arc<Shared>,
    uses_etcd: bool,
    consuming: Arc<AtomicBool>,
    workers: JoinSet<Result<ClientHistory, ClientError>>,
    watching: JoinSet<Result<ClientHistory, ClientError>>,
}

impl Load {
    pub(super) async fn start(
        client: Client,
        etcd_ports: &[String],
        (begun, events): (Instant, Events),
        name: String,
        think_time: Duration,
    ) -> Result<Self, ClientError> {
        // Its consumers overrun their leases on purpose, and every message has to be completed in the end.
        client.create_queue(&name, QueueRules { max_attempts: u32::MAX, ..QueueRules::default() }).await?;
        let (stop, late, storms) = (AtomicBool::default(), AtomicBool::default(), AtomicBool::default());
        let (acknowledged, gave_up) = (Mutex::default(), Mutex::default());
        let shared = Arc::new(Shared {
            client,
            name,
            think_time,
            begun,
            events,
            stop,
            late,
            storms,
            acknowledged,
            gave_up,
        });
        let consuming = Arc::new(AtomicBool::new(true));
        let (mut workers, mut watching) = (JoinSet::new(), JoinSet::new());
        for number in 0..PRODUCERS {
            workers.spawn(shared.clone().noted(queue::produce(shared.clone(), number)));
        }
        for number in 0..CONSUMERS {
            let (queue, outcome) = (shared.name.clone(), Outcome::Done(v1::Done {}));
            let consumer = queue::Consumer { queue, number, claim_size: (4, 4), outcome };
            let work = queue::consume(shared.clone(), consumer, consuming.clone());
            watching.spawn(shared.clone().noted(work));
        }
        for number in 0..LOCKERS {
            workers.spawn(shared.clone().noted(locks::hold(shared.clone(), number)));
        }
        let ports = etcd::Ports::new(etcd_ports);
        if let Some(ports) = &ports {
            ports.open_history().await?;
        }
        let watch = registers::watch(&shared).await?;
        if let Some(ports) = &ports {
            watching.spawn(etcd::follow(shared.clone(), ports.clone(), watch.next()));
            for number in 0..LOCKERS {
                workers.spawn(etcd::hold(shared.clone(), ports.clone(), number));
            }
            // They share the registers with the others.
            for number in WRITERS..2 * WRITERS {
                workers.spawn(registers::write(shared.clone(), Some(ports.clone()), number));
            }
        }
        for number in 0..WRITERS {
            workers.spawn(shared.clone().noted(registers::write(shared.clone(), None, number)));
        }
        watching.spawn(registers::follow(shared.clone(), watch));
        Ok(Self { shared, uses_etcd: ports.is_some(), consuming, workers, watching })
    }

    pub(super) fn uses_etcd(&self) -> bool {
        self.uses_etcd
    }

    /// The storm's queue during a storm, otherwise that of the steady workload.
    pub(super) fn busiest_queue(&self) -> String {
        match self.shared.storms.load(Relaxed) {
            true => self.shared.queue_of(STORM),
            false => self.shared.name.clone(),
        }
    }

    /// Microseconds since the drill started.
    pub(super) fn now(&self) -> Micros {
        self.shared.now()
    }

    /// The times of all acknowledged writes so far.
    pub(super) fn acknowledged(&self) -> Vec<(Micros, Kind)> {
        self.shared.acknowledged.lock().clone()
    }

    /// The errors of clients that stopped early.
    pub(super) fn gave_up(&self) -> Vec<String> {
        self.shared.gave_up.lock().clone()
    }

    /// Sets whether consumers overrun their leases.
    pub(super) fn set_late(&self, late: bool) {
        self.shared.late.store(late, Relaxed);
    }

    /// Enqueues `megabytes` MiB of messages, or until the first error, then drops their queue. Returns the MiB written.
    pub(super) async fn flood(&self, megabytes: u64) -> u64 {
        let (client, queue) = (&self.shared.client, self.shared.queue_of(FLOOD));
        let message = NewMessage { payload: vec![7; FLOOD_BYTES].into(), ..NewMessage::default() };
        let mut bytes = 0;
        if client.create_queue(&queue, QueueRules::default()).await.is_ok() {
            while bytes < megabytes << 20
                && client.put(&queue, vec![message.clone(); FLOOD_MESSAGES]).await.is_ok()
            {
                bytes += (FLOOD_BYTES * FLOOD_MESSAGES) as u64;
            }
        }
        // This fails if there is no leader, which must not end the drill.
        let _ = client.drop_queue(&queue).await;
        bytes >> 20
    }

    /// Aborts the clients and deletes their data.
    pub(super) async fn give_up(&mut self) -> Result<(), String> {
        self.workers.shutdown().await;
        self.watching.shutdown().await;
        let tidied = tokio::time::timeout(DRAIN, self.shared.clean_up()).await;
        tidied.unwrap_or_else(|_| Err(format!("names with the prefix `{}`: timed out", self.shared.name)))
    }

    /// Stops the clients once the queue has drained.
    pub(super) async fn finish(&mut self) -> Result<Histories, String> {
        let mut seen = Histories { ops: vec![Vec::new(); registers::KEYS], ..Histories::default() };
        self.shared.stop.store(true, Relaxed);
        while let Some(ended) = self.workers.join_next().await {
            seen.add(ended)?;
        }
        let counts = queue::drained(&self.shared, &self.shared.name, DRAIN).await?;
        seen.counts = Some(counts);
        registers::mark_the_end(&self.shared).await.map_err(|error| error.to_string())?;
        self.consuming.store(false, Relaxed);
        let ending = async {
            while let Some(ended) = self.watching.join_next().await {
                seen.add(ended)?;
            }
            Ok::<_, String>(())
        };
        let ended = tokio::time::timeout(DRAIN, ending).await;
        ended.map_err(|_| format!("a consumer or watcher did not end within {} s", DRAIN.as_secs()))??;
        self.shared
            .clean_up()
            .await
            .map_err(|error| format!("cannot delete the workload's data: {error}"))?;
        Ok(seen)
    }
}

impl Histories {
    fn add(
        &mut self,
        ended: Result<Result<ClientHistory, ClientError>, tokio::task::JoinError>,
    ) -> Result<(), String> {
        match ended.map_err(|error| error.to_string())?.map_err(|error| error.to_string())? {
            ClientHistory::Queue(history) => self.queue.add(history),
            ClientHistory::Locks(guarded) => self.guarded.extend(guarded),
            ClientHistory::Registers(history) => {
                self.written.extend(history.written);
                for (key, op) in history.ops {
                    self.ops[key].push(op);
                }
            }
            ClientHistory::Watch(watched) => self.watched.push(watched),
            ClientHistory::EtcdLocks(guarded) => self.etcd_guarded.extend(guarded),
        }
        Ok(())
    }

    /// Returns the violations, and the checks that were inconclusive.
    pub(super) fn check(&self) -> (Vec<Violation>, Vec<String>) {
        let mut undecided = Vec::new();
        let mut found = self.counts.map_or_default(|counts| self.queue.check(counts));
        found.extend(crate::history::locks::check(&self.guarded));
        found.extend(crate::history::locks::check(&self.etcd_guarded));
        for watched in &self.watched {
            found.extend(crate::history::watch::check(&self.written, watched, &[]));
        }
        for (key, ops) in self.ops.iter().enumerate() {
            match crate::history::register::check(&format!("register {key}"), ops) {
                Ok(()) => {}
                Err(Some(violation)) => found.push(violation),
                Err(None) => undecided
                    .push(format!("the linearizability check of register {key} reached its search limit")),
            }
        }
        (found, undecided)
    }
}
