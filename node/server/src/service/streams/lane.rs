//! Gathers the operations of all callers into a few commands, and sends those to the leader until it has answered.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use dolomedes_raft::{
    cluster::ClusterNode,
    command::{
        ClientId, Command, Refusal, Reply,
        streams::{Batch, GROUP, Op, Outcome},
    },
    group::SubmitError,
};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, sleep, timeout_at},
};

use super::{StreamError, weight};

/// Commands in flight. Further calls wait, and so share the next one.
const IN_FLIGHT: usize = 3;
/// No call is added to a command beyond this size.
const COMMAND_BYTES: usize = 512 << 10;
const WAITING_CALLS: usize = 1_024;
/// How long a call waits for a leader. An election takes less.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const NO_LEADER: &str =
    "this node cannot reach a leader; use another node, or see `dolomedes cluster health`";

enum Answer {
    Done(Result<Vec<Outcome>, StreamError>),
    /// Earlier calls have filled the reply.
    Again(Vec<Op>),
}

struct Call {
    ops: Vec<Op>,
    bytes: usize,
    deadline: Instant,
    answer: oneshot::Sender<Answer>,
}

pub(super) struct Lane {
    calls: mpsc::Sender<Call>,
    sender: Arc<Sender>,
}

struct Sender {
    node: Arc<ClusterNode>,
    /// `None` in the lane for reads.
    client: Option<ClientId>,
    sequence: AtomicU64,
}

impl Lane {
    pub(super) fn start(node: Arc<ClusterNode>, client: Option<ClientId>) -> Self {
        let (calls, waiting) = mpsc::channel(WAITING_CALLS);
        let sender = Arc::new(Sender { node, client, sequence: AtomicU64::new(1) });
        tokio::spawn(sender.clone().gather(waiting));
        Self { calls, sender }
    }

    pub(super) async fn run(&self, mut ops: Vec<Op>) -> Result<Vec<Outcome>, StreamError> {
        let bytes = weight(&ops);
        loop {
            let deadline = Instant::now() + self.sender.node.extend(CALL_TIMEOUT);
            let (answer, answered) = oneshot::channel();
            let sent = self.calls.send(Call { ops, bytes, deadline, answer }).await;
            sent.map_err(|_| StreamError::Unavailable("this node is stopping".to_owned()))?;
            match answered.await.map_err(|_| StreamError::Unknown)? {
                Answer::Done(result) => return result,
                Answer::Again(same) => ops = same,
            }
        }
    }
}

impl Sender {
    async fn gather(self: Arc<Self>, mut waiting: mpsc::Receiver<Call>) {
        let turns = Arc::new(Semaphore::new(IN_FLIGHT));
        let mut left_over = None;
        while let Ok(turn) = turns.clone().acquire_owned().await {
            let first = if left_over.is_some() { left_over.take() } else { waiting.recv().await };
            let Some(first) = first else { return };
            let mut bytes = first.bytes;
            let mut calls = vec![first];
            while let Ok(call) = waiting.try_recv() {
                bytes += call.bytes;
                if bytes > COMMAND_BYTES {
                    left_over = Some(call);
                    break;
                }
                calls.push(call);
            }

            let this = self.clone();
            tokio::spawn(async move {
                this.answer(calls).await;
                drop(turn);
            });
        }
    }

    async fn answer(&self, mut calls: Vec<Call>) {
        let counts = Vec::from_iter(calls.iter().map(|call| call.ops.len()));
        let mut batch = Batch { wall_ms: 0, ops: Vec::with_capacity(counts.iter().sum()) };
        for call in &mut calls {
            batch.ops.append(&mut call.ops);
        }

        let mut outcomes = self.send(&batch, calls[0].deadline).await.map(Vec::into_iter);
        let mut ops = batch.ops.into_iter();
        for (call, count) in calls.into_iter().zip(counts) {
            let own = ops.by_ref().take(count);
            let answer = match &mut outcomes {
                Ok(outcomes) if outcomes.len() == 0 && count > 0 => Answer::Again(own.collect()),
                Ok(outcomes) => {
                    own.for_each(drop);
                    Answer::Done(Ok(outcomes.take(count).collect()))
                }
                Err(error) => Answer::Done(Err(error.clone())),
            };
            let _ = call.answer.send(answer);
        }
    }

    /// A write keeps its sequence number once it may have been applied, so it is applied once however often it is sent.
    async fn send(&self, batch: &Batch, deadline: Instant) -> Result<Vec<Outcome>, StreamError> {
        let (mut sequence, mut may_be_applied) = (0, false);
        loop {
            if !may_be_applied {
                sequence = self.sequence.fetch_add(1, Relaxed);
            }
            let attempt =
                timeout_at(deadline.max(Instant::now() + CALL_TIMEOUT / 10), self.attempt(batch, sequence));
            let reason = match attempt.await.unwrap_or(Err(SubmitError::Unknown)) {
                Ok(Reply::Streams(outcomes)) => return Ok(outcomes.list),
                Ok(Reply::Refused(Refusal::Forgotten { .. })) if may_be_applied => {
                    return Err(StreamError::Unknown);
                }
                Ok(Reply::Refused(refusal)) => refusal.to_string(),
                Ok(_) => return Err(StreamError::Unknown),
                Err(SubmitError::Unknown | SubmitError::NotLeader { .. }) if self.client.is_none() => {
                    NO_LEADER.to_owned()
                }
                Err(SubmitError::NotLeader { .. }) => NO_LEADER.to_owned(),
                Err(error) => {
                    may_be_applied |= error == SubmitError::Unknown;
                    error.to_string()
                }
            };
            if Instant::now() >= deadline {
                return Err(if may_be_applied {
                    StreamError::Unknown
                } else {
                    StreamError::Unavailable(reason)
                });
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn attempt(&self, batch: &Batch, sequence: u64) -> Result<Reply, SubmitError> {
        let Some(client) = self.client else { return self.node.read_streams(batch.clone()).await };
        let write = || Command::Once { client, sequence, command: Box::new(Command::Streams(batch.clone())) };
        match self.node.submit(GROUP, write()).await? {
            Reply::Refused(Refusal::NoClient(_)) => {
                match self.node.submit(GROUP, Command::OpenClient { client }).await? {
                    Reply::Done => self.node.submit(GROUP, write()).await,
                    refused => Ok(refused),
                }
            }
            reply => Ok(reply),
        }
    }
}
