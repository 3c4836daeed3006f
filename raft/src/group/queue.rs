//! Group commit: a bounded queue of commands, and a task that batches them into log entries, pipelines those and distributes
//! the replies.
//!
//! An idle group proposes immediately. While entries are in flight, a batch grows until it is full, the pipeline is empty or
//! its linger has passed, so load and slow disks make entries larger. A lock release never lingers, because it blocks all
//! waiters. Commands that no request waits for, such as links from other shards, join the group's next entry, and get one of
//! their own only once per tick. The groups of a node tick together, so that such entries share an fsync.

use std::{future::Future, pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesOrdered};
use openraft::{errors::ClientWriteError, impls::ProgressResponder, raft::ClientWriteResult};
use tokio::{
    sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use super::{
    Clock, Consensus, GroupStatus, LeadershipSwitch,
    barrier::BarrierState,
    types::{Proposal, Types},
};
use crate::{
    codec::{self, weight},
    command::{
        Command, Reply,
        shards::{Action, ShardCommand},
    },
    machine::limits::DELIVERY_BATCHES,
};

/// Maximum number of queued commands.
const QUEUED_COMMANDS: usize = 8192;
/// Maximum bytes of commands that are queued or in flight.
const QUEUED_BYTES: usize = 16 << 20;
/// A command of more bytes is refused: one entry delays everything behind it, and cannot be split.
pub const MAX_COMMAND_BYTES: usize = 2 << 20;
/// An entry is full at this size.
const ENTRY_BYTES: usize = 256 << 10;
/// Maximum commands per entry.
const ENTRY_COMMANDS: usize = 1024;
/// A batch of this size does not linger.
const WORTHWHILE_BYTES: usize = 64 << 10;
/// How long a batch waits for more commands while other entries are in flight.
const LINGER: Duration = Duration::from_millis(1);
/// The linger of a batch that holds only puts. An entry costs every replica far more than a small put does.
const PUT_LINGER: Duration = Duration::from_millis(8);
/// A batch of only commands that can wait starts at the first tick after the last entry.
const TICK: Duration = Duration::from_millis(250);
/// How long entries in flight may still complete after leadership is lost.
const STEP_DOWN_GRACE: Duration = Duration::from_millis(500);

/// Why a command has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The group is closed or has failed; the command was not applied and never will be.
    #[error("the group is closed")]
    Closed,
    /// This node does not lead the group, or cannot reach enough others; the command was not applied and never will be.
    #[error("this node does not lead the group; {}", super::status::name_leader(*leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// The group was closed, failed or lost its leader while the command was in flight: it may be applied or not.
    #[error("the outcome is unknown: the group stopped while the command was in flight")]
    Unknown,
    /// The group is too busy; the request was not accepted.
    #[error("the group's queue is full; try again later")]
    Overloaded,
    /// The command has too many bytes; it was not accepted.
    #[error("a command of about {bytes} bytes exceeds the limit of {MAX_COMMAND_BYTES}; split it")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
}

type Answer = Result<Reply, SubmitError>;

/// A command in the queue. The proposer waits for a running one, so that no caller can hold up the others.
pub(super) enum Prepared {
    Ready(Command),
    Running(JoinHandle<Command>),
}

struct Queued<C = Prepared> {
    command: C,
    bytes: usize,
    reply: oneshot::Sender<Answer>,
    /// Queue capacity, released with the reply.
    _room: OwnedSemaphorePermit,
    /// The next command is being sent, and belongs in the same entry.
    is_followed: bool,
    /// Whether it can wait for the next [`TICK`].
    can_wait: bool,
}

/// The submitting side of the queue.
pub(super) struct Queue {
    /// A fair lock, so that log order is submission order.
    gate: Mutex<()>,
    room: Arc<Semaphore>,
    sender: mpsc::Sender<Queued>,
    /// Wakes a proposer that is lingering. Small puts do not, which saves a thread switch for each.
    wake: Arc<Notify>,
    barrier: BarrierState,
}

impl Queue {
    /// Submits `command`; waits while the queue is full. Once the future was polled and is dropped, the command may be
    /// applied or not. `prepare` runs when the command has room in the queue.
    pub(super) async fn submit(
        &self,
        command: Command,
        can_wait: bool,
        prepare: impl FnOnce(Command) -> Prepared,
    ) -> Answer {
        let bytes = checked_weight(&command)?;
        let wakes = !is_small_put(&command, bytes);
        let receiver = {
            let _turn = self.gate.lock().await;
            let room = self.room.clone().acquire_many_owned(bytes as u32).await;
            let _room = room.map_err(|_| SubmitError::Closed)?;
            let (reply, receiver) = oneshot::channel();
            let command = prepare(command);
            let queued = Queued { command, bytes, reply, _room, is_followed: false, can_wait };
            self.sender.send(queued).await.map_err(|_| SubmitError::Closed)?;
            receiver
        };
        if wakes {
            self.wake.notify_one();
        }
        receiver.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// As [`Self::submit`], for commands that share an entry unless that is full. An outer error means that none was accepted.
    pub(super) async fn submit_together(
        &self,
        commands: Vec<Command>,
        prepare: impl Fn(Command) -> Prepared,
    ) -> Result<Vec<Answer>, SubmitError> {
        let weights = commands.iter().map(checked_weight).collect::<Result<Vec<_>, _>>()?;
        let total: usize = weights.iter().sum();
        let count = commands.len();
        if total > QUEUED_BYTES || count > ENTRY_COMMANDS {
            return Err(SubmitError::TooLarge { bytes: total });
        }
        let mut receivers = Vec::with_capacity(count);
        {
            let _turn = self.gate.lock().await;
            let room = self.room.clone().acquire_many_owned(total as u32).await;
            let mut room = room.map_err(|_| SubmitError::Closed)?;
            let slots = self.sender.reserve_many(count).await.map_err(|_| SubmitError::Closed)?;
            // Nothing waits from here on, so a caller that is cancelled cannot leave the proposer with half of them.
            for ((command, bytes), slot) in commands.into_iter().zip(weights).zip(slots) {
                let _room = room.split(bytes).ok_or(SubmitError::Unknown)?;
                let (reply, receiver) = oneshot::channel();
                receivers.push(receiver);
                let is_followed = receivers.len() < count;
                slot.send(Queued {
                    command: prepare(command),
                    bytes,
                    reply,
                    _room,
                    is_followed,
                    can_wait: false,
                });
            }
        }
        self.wake.notify_one();
        let mut answers = Vec::with_capacity(count);
        for receiver in receivers {
            answers.push(receiver.await.unwrap_or(Err(SubmitError::Unknown)));
        }
        Ok(answers)
    }

    /// Open while entries may be proposed; see [`super::barrier`].
    pub(super) fn barrier(&self) -> BarrierState {
        self.barrier.clone()
    }

    /// Bytes of commands that wait or are in flight.
    pub(super) fn queued_bytes(&self) -> usize {
        QUEUED_BYTES - self.room.available_permits()
    }
}

/// The queue's other end, for [`Proposer::run`].
pub(super) struct Proposer {
    receiver: mpsc::Receiver<Queued>,
    wake: Arc<Notify>,
    raft: Consensus,
    clock: Clock,
    status: watch::Receiver<GroupStatus>,
    in_flight: usize,
    barrier: BarrierState,
    leadership: LeadershipSwitch,
}

/// A queue, and the proposer that empties it into `raft` with at most `in_flight` entries in flight.
pub(super) fn queue(
    raft: Consensus,
    clock: Clock,
    status: watch::Receiver<GroupStatus>,
    (in_flight, leadership): (usize, LeadershipSwitch),
) -> (Queue, Proposer) {
    let (sender, receiver) = mpsc::channel(QUEUED_COMMANDS);
    let room = Arc::new(Semaphore::new(QUEUED_BYTES));
    let (barrier, wake) = (BarrierState::default(), Arc::new(Notify::new()));
    (
        Queue { gate: Mutex::new(()), room, sender, wake: wake.clone(), barrier: barrier.clone() },
        Proposer { receiver, wake, raft, clock, status, in_flight: in_flight.max(1), barrier, leadership },
    )
}

/// An entry that is being batched.
struct EntryBatch {
    commands: Vec<Command>,
    replies: Vec<(oneshot::Sender<Answer>, OwnedSemaphorePermit)>,
    bytes: usize,
    since: Instant,
    /// How long after `since` the batch is proposed even though other entries are in flight.
    linger: Duration,
    /// Whether every command can wait for the next [`TICK`].
    can_wait: bool,
    /// That of the last command.
    is_followed: bool,
}

impl EntryBatch {
    fn new() -> Self {
        Self {
            commands: Vec::new(),
            replies: Vec::new(),
            bytes: 0,
            since: Instant::now(),
            linger: PUT_LINGER,
            can_wait: true,
            is_followed: false,
        }
    }

    /// Adds a command, or returns it if it is not ready.
    fn offer(&mut self, queued: Queued) -> Option<Queued<JoinHandle<Command>>> {
        let Queued { command, bytes, reply, _room, is_followed, can_wait } = queued;
        match command {
            Prepared::Ready(command) => {
                self.push(Queued { command, bytes, reply, _room, is_followed, can_wait })
            }
            Prepared::Running(command) => {
                return Some(Queued { command, bytes, reply, _room, is_followed, can_wait });
            }
        }
        None
    }

    fn push(&mut self, queued: Queued<Command>) {
        if self.commands.is_empty() {
            self.since = Instant::now();
        }
        self.bytes += queued.bytes;
        self.linger = self.linger.min(match queued.command.inner() {
            Command::Release { .. } => Duration::ZERO,
            Command::Kv(call) if call.is_deletion() => Duration::ZERO,
            Command::Put { .. } => PUT_LINGER,
            _ => LINGER,
        });
        self.can_wait &= queued.can_wait || is_small_delivery(&queued.command);
        self.is_followed = queued.is_followed;
        self.commands.push(queued.command);
        self.replies.push((queued.reply, queued._room));
    }

    fn is_full(&self) -> bool {
        self.bytes >= ENTRY_BYTES || self.commands.len() >= ENTRY_COMMANDS
    }
}

impl Proposer {
    /// Runs until `stop` completes or all handles are dropped, then drains the queue.
    pub(super) async fn run(mut self, stop: impl Future<Output = ()>) {
        let mut stop = pin!(stop);
        let mut stopping = false;
        let mut open = true;
        let mut flights = FuturesOrdered::new();
        let mut batch = EntryBatch::new();
        // The next command in order, while it is being prepared.
        let mut next = None;
        let mut next_tick = Instant::now();
        loop {
            while next.is_none()
                && !batch.is_full()
                && let Ok(queued) = self.receiver.try_recv()
            {
                next = batch.offer(queued);
            }
            let waiting = !batch.commands.is_empty();
            let awaits_tick = batch.can_wait && !stopping && Instant::now() < next_tick;
            let due = if awaits_tick { next_tick } else { batch.since + batch.linger };
            let is_ripe = flights.is_empty() && !awaits_tick || batch.bytes >= WORTHWHILE_BYTES;
            let worthwhile = is_ripe && !batch.is_followed || batch.is_full() || Instant::now() >= due;
            let mut held = false;
            if waiting && worthwhile && flights.len() < self.in_flight {
                if let Ok(passing) = self.barrier.clone().try_read_owned() {
                    let batched = std::mem::replace(&mut batch, EntryBatch::new());
                    next_tick = crate::timer::next_deadline(TICK);
                    let flight = self.propose(batched).await;
                    flights.push_back(async move {
                        flight.await;
                        drop(passing);
                    });
                    continue;
                }
                held = true;
            }
            if !open && !waiting && next.is_none() && flights.is_empty() {
                return;
            }
            // A small put does not wake a batch that lingers, but it must not wait for a tick.
            let takes_any = !waiting || awaits_tick && !worthwhile;
            tokio::select! {
                biased;
                () = &mut stop, if !stopping => {
                    stopping = true;
                    self.receiver.close();
                }
                Some(()) = flights.next(), if !flights.is_empty() => {}
                () = self.wake.notified(), if waiting && !batch.is_full() => {}
                ready = prepared(&mut next), if next.is_some() => match ready {
                    Ok(queued) => batch.push(queued),
                    Err(is_followed) => refuse_followers(&mut self.receiver, is_followed).await,
                },
                queued = self.receiver.recv(), if open && takes_any && next.is_none() => match queued {
                    Some(queued) => next = batch.offer(queued),
                    None => open = false,
                },
                _ = self.barrier.read(), if held => {}
                () = sleep_until(due), if waiting && !held && flights.len() < self.in_flight => {}
            }
        }
    }

    /// Proposes an entry; the future that is returned is done when its replies are distributed.
    async fn propose(&self, batched: EntryBatch) -> impl Future<Output = ()> + use<> {
        let proposal = Proposal(codec::encode_commands((self.clock)(), &batched.commands).into());
        let (responder, receiver) = ProgressResponder::<Types, ClientWriteResult<Types>>::complete_only();
        let taken = match self.leadership.is_allowed() {
            true => {
                self.raft.client_write_ff(proposal, Some(responder)).await.map_err(|_| SubmitError::Closed)
            }
            false => Err(SubmitError::NotLeader { leader: None }),
        };
        let replies = batched.replies;
        let mut status = self.status.clone();
        async move {
            if let Err(why) = taken {
                return refuse(replies, why);
            }
            // Without this, a leader that is cut off from its quorum or successor would block its callers until the
            // partition heals.
            let cut_off = async {
                let led = status.wait_for(|status| status.leads).await.is_ok();
                if !led || status.wait_for(|status| !status.leads || !status.heard).await.is_err() {
                    std::future::pending::<()>().await;
                }
                sleep(STEP_DOWN_GRACE).await;
            };
            let answer = tokio::select! {
                biased;
                answer = receiver => answer.ok(),
                () = cut_off => None,
            };
            match answer {
                Some(Ok(applied)) => {
                    let mut answers = applied.data.0.into_iter();
                    for (reply, _room) in replies {
                        let _ = reply.send(answers.next().ok_or(SubmitError::Unknown));
                    }
                }
                Some(Err(ClientWriteError::ForwardToLeader(forward))) => {
                    refuse(replies, SubmitError::NotLeader { leader: forward.leader_id });
                }
                Some(Err(_)) | None => refuse(replies, SubmitError::Unknown),
            }
        }
    }
}

/// Takes the command out of `next` once it is ready. If its task has failed, refuses it and returns its `is_followed`. Safe to cancel.
async fn prepared(next: &mut Option<Queued<JoinHandle<Command>>>) -> Result<Queued<Command>, bool> {
    let ended = (&mut next.as_mut().ok_or(false)?.command).await;
    let Queued { reply, _room, is_followed, can_wait, .. } = next.take().ok_or(false)?;
    match ended {
        Ok(command) => Ok(Queued { bytes: weight(&command), command, reply, _room, is_followed, can_wait }),
        Err(_) => {
            let _ = reply.send(Err(SubmitError::Closed));
            Err(is_followed)
        }
    }
}

/// Refuses the commands that were submitted together with one that has failed, because they may rely on it.
async fn refuse_followers(receiver: &mut mpsc::Receiver<Queued>, mut is_followed: bool) {
    while is_followed && let Some(queued) = receiver.recv().await {
        is_followed = queued.is_followed;
        let _ = queued.reply.send(Err(SubmitError::Closed));
    }
}

fn checked_weight(command: &Command) -> Result<usize, SubmitError> {
    let bytes = weight(command);
    if bytes > MAX_COMMAND_BYTES { Err(SubmitError::TooLarge { bytes }) } else { Ok(bytes) }
}

fn is_small_put(command: &Command, bytes: usize) -> bool {
    bytes < WORTHWHILE_BYTES && matches!(command.inner(), Command::Put { .. })
}

/// After a full delivery, its sender has more.
fn is_small_delivery(command: &Command) -> bool {
    matches!(
        command,
        Command::Shards(ShardCommand { action: Some(Action::Deliver(delivery)), .. })
            if delivery.batches.len() < DELIVERY_BATCHES
    )
}

fn refuse(replies: Vec<(oneshot::Sender<Answer>, OwnedSemaphorePermit)>, why: SubmitError) {
    for (reply, _room) in replies {
        let _ = reply.send(Err(why));
    }
}
