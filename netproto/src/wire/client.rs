//! A client of the public API. It fails over between members, and gives every write an operation id so that retries are
//! idempotent.

use std::{
    collections::HashMap,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Response, Status, service::interceptor::InterceptedService, transport::Channel};

use super::{
    access::{Access, Credentials},
    dial::{self, DialError},
    liveness,
    members::{Cause, Failures, Member, Members, POLL_INTERVAL},
    operations::{Operation, Operations},
    v1::{self, queues_client::QueuesClient},
};
use crate::{
    backoff::Backoff,
    deadline,
    peer::{SecurityError, identity::NodeIdentity, path::Path},
};

/// The first retry delay after all members have failed.
const PAUSE: Duration = Duration::from_millis(20);
/// An election normally ends within this time. Until then retries are quick, to reach the new leader promptly.
const ELECTION: Duration = Duration::from_secs(2);
/// Until then, a silent member is left on every attempt, so that it does not hold up a call that outlasts a slow election.
const ABANDON_TIME: Duration = Duration::from_secs(6);
/// The retry delay during an election.
const ELECTION_PAUSE: Duration = Duration::from_millis(40);
/// A member that is silent for longer is not tried first by the next call.
const SILENCE: Duration = Duration::from_millis(250);
/// Longest pause between two rounds.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// Metadata key in the response to a forwarded call: the address of the leader that served it.
pub const LEADER: &str = "dolomedes-leader";
/// Maximum size of a gRPC message.
const MESSAGE_BYTES: usize = 8 << 20;
/// Maximum number of queues in the leader cache.
const MAX_CACHED_LEADERS: usize = 10_000;

/// What a call does when its member is [silent](liveness).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnSilence {
    /// Tries the next member. The abandoned request may still be executed later, so that must be harmless.
    MoveOn,
    /// Waits until the connection times out.
    Wait,
}

/// Client configuration.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Timeout of one operation, including retries. A long round trip and a transfer in progress extend it.
    pub deadline: Duration,
    /// How long connecting to one member may take on a local network.
    pub connect: Duration,
    /// The credentials, which also identify the cluster.
    pub access: Access,
}

/// A connection to a member, for the generated clients.
pub type Connection = InterceptedService<Channel, Credentials>;

impl Default for ClientOptions {
    fn default() -> Self {
        Self { deadline: Duration::from_secs(15), connect: Duration::from_secs(1), access: Access::default() }
    }
}

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// An address is malformed.
    #[error("`{0}` is not an address; expected HOST:PORT")]
    Address(String),
    /// The system's random numbers cannot be read.
    #[error("cannot generate a random number: {0}")]
    Random(std::io::Error),
    /// The certificates or keys cannot be used.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// The server does not belong to the cluster of the token or certificate.
    #[error("{0}")]
    Distrusted(String),
    /// The cluster rejected the request.
    #[error("{}", refusal(.0))]
    Refused(Status),
    /// The outcome of a claim is unknown. A plain retry would leave any granted messages leased until they expire. Call
    /// [`Client::attach`], which releases all of the consumer's leases.
    #[error("the outcome of the claim is unknown: {0}")]
    Unknown(String),
    /// No member responded in time. A write may or may not have been applied.
    #[error("no answer from {members} within {} s; last: {last}", .deadline.as_secs())]
    NoAnswer {
        /// The members that were tried.
        members: String,
        /// The timeout.
        deadline: Duration,
        /// The most informative of the last errors.
        last: String,
    },
}

/// A node gives no reason when it does not know a call.
fn refusal(status: &Status) -> &str {
    if status.code() == Code::Unimplemented {
        return "the cluster runs an older release, which does not have this call; upgrade all its nodes";
    }
    status.message()
}

/// A cluster client with failover and idempotent retries. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    members: Members,
    /// The member that answered last.
    favourite: AtomicUsize,
    /// The member that leads group 0, as far as is known.
    meta: AtomicUsize,
    /// The last known leader of each queue's group.
    leaders: Mutex<HashMap<String, Arc<AtomicUsize>>>,
    operations: Arc<Operations>,
    options: ClientOptions,
}

impl Client {
    /// Creates a client for the cluster with these members (`HOST:PORT`). Connects on first use.
    ///
    /// # Errors
    /// [`ClientError::Address`], [`ClientError::Random`] or [`ClientError::Security`].
    pub fn new(members: &[String], options: ClientOptions) -> Result<Self, ClientError> {
        let members = Members::new(members, &options.access, options.connect)?;
        let mut id = [0; 16];
        std::fs::File::open("/dev/urandom")
            .and_then(|mut file| std::io::Read::read_exact(&mut file, &mut id))
            .map_err(ClientError::Random)?;
        Ok(Self {
            shared: Arc::new(Shared {
                members,
                favourite: AtomicUsize::new(0),
                meta: AtomicUsize::new(0),
                leaders: Mutex::default(),
                operations: Arc::new(Operations::new(id)),
                options,
            }),
        })
    }

    /// Starts an operation on `queue`.
    pub fn operation(&self, queue: &str) -> Operation {
        self.shared.operations.next(queue)
    }

    /// Tries `call` on each member in turn until one responds or the deadline passes. `call` must be idempotent: a read, or
    /// a write with an operation id.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for a permanent error, [`ClientError::Distrusted`] if no member is trusted, otherwise
    /// [`ClientError::NoAnswer`].
    pub async fn with_members<T, F>(&self, call: impl Fn(Connection) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.with_members_from(&self.shared.favourite, OnSilence::Wait, call).await
    }

    /// As [`Self::with_members`] for a read, which need not wait for a member that has frozen.
    pub async fn read<T, F>(&self, call: impl Fn(Connection) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.with_members_from(&self.shared.favourite, OnSilence::MoveOn, call).await
    }

    /// The timeout for calls that may take `local` on a local network.
    pub fn extend(&self, local: Duration) -> Duration {
        let longest = self.shared.members.all().iter().map(|member| member.path.round_trip()).max();
        deadline::extend(local, longest.unwrap_or_default())
    }

    /// As [`Self::with_leader`], for group 0.
    pub(super) async fn with_meta<T, F>(
        &self,
        on_silence: OnSilence,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.with_leader(&self.shared.meta, on_silence, call).await
    }

    /// As [`Self::with_members`], but starts with a group's leader, which is learnt from responses to forwarded calls.
    async fn with_leader<T, F>(
        &self,
        leader: &AtomicUsize,
        on_silence: OnSilence,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let answer = self.with_members_from(leader, on_silence, call).await?;
        let told = answer.metadata().get(LEADER).and_then(|told| told.to_str().ok());
        if let Some(told) = told.and_then(|told| self.shared.members.given(told)) {
            leader.store(told, Ordering::Relaxed);
        }
        Ok(answer.into_inner())
    }

    /// The last known leader of the group of `queue`.
    fn leader_of(&self, queue: &str) -> Arc<AtomicUsize> {
        let mut leaders = self.shared.leaders.lock();
        if let Some(leader) = leaders.get(queue) {
            return leader.clone();
        }
        let leader = Arc::new(AtomicUsize::new(self.shared.favourite.load(Ordering::Relaxed)));
        if leaders.len() < MAX_CACHED_LEADERS {
            leaders.insert(queue.to_owned(), leader.clone());
        }
        leader
    }

    /// Starts with the member `favourite`, and updates it to the one that responds.
    async fn with_members_from<T, F>(
        &self,
        favourite: &AtomicUsize,
        on_silence: OnSilence,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let Shared { members, options, .. } = &*self.shared;
        let begun = Instant::now();
        let mut backoff = Backoff::new(ELECTION_PAUSE * 2, MAX_PAUSE);
        let mut pause = PAUSE;
        let mut failures = Failures::default();
        let held = favourite.load(Ordering::Relaxed);
        let mut failed = false;
        // After `ABANDON_TIME` each is abandoned only once, because it may just be slow.
        let mut abandoned = Vec::new();
        loop {
            let all = members.all();
            let electing = begun.elapsed() < ELECTION;
            // The reasons why members failed verification.
            let mut distrusted = Vec::new();
            for at in members.order(held % all.len(), all.len()) {
                let Member { address, connection, path, timed_out, .. } = &all[at];
                let mut asked = CurrentMember {
                    favourite,
                    held,
                    at,
                    all: all.len(),
                    since: Instant::now(),
                    answered: false,
                };
                // Another connect timeout would take longer than the election.
                if electing && failed && all.len() > 1 && timed_out.load(Ordering::Relaxed) {
                    continue;
                }
                // Boxed: the future has kilobytes, which every enclosing future would copy.
                let answer = while_moving(path, begun + options.deadline, Box::pin(call(connection.clone())));
                let may_move_on = on_silence == OnSilence::MoveOn
                    && (begun.elapsed() < ABANDON_TIME || !abandoned.contains(&at));
                let answer = tokio::select! {
                    biased;
                    answer = answer => answer,
                    () = liveness::silence(&all, at), if may_move_on => {
                        timed_out.store(true, Ordering::Relaxed);
                        failures.record(at, Cause::Silent, format!("{address}: no answer"));
                        abandoned.push(at);
                        failed = true;
                        continue;
                    }
                };
                match answer {
                    Some(Ok(answer)) => {
                        timed_out.store(false, Ordering::Relaxed);
                        asked.answered = true;
                        favourite.store(at, Ordering::Relaxed);
                        members.refresh_from(connection, failed);
                        return Ok(answer);
                    }
                    Some(Err(status)) if !is_broken(&status) => return Err(ClientError::Refused(status)),
                    Some(Err(status)) => {
                        // A node that has no room for clients still names the other members.
                        if status.code() == Code::ResourceExhausted {
                            members.refresh_from(connection, true);
                        }
                        let why = dial::not_connected(&status);
                        timed_out.store(matches!(why, Some(DialError::TimedOut(_))), Ordering::Relaxed);
                        if let Some(DialError::Distrusted(reason)) = why {
                            distrusted.push(reason.clone());
                            failures.record(at, Cause::Distrusted, reason.clone());
                        } else {
                            let explained = std::error::Error::source(&status).is_none();
                            let cause = if explained { Cause::Explained } else { Cause::Unreachable };
                            failures.record(at, cause, format!("{address}: {}", status.message()));
                        }
                    }
                    None => {
                        failures.record(at, Cause::Silent, format!("{address}: no answer"));
                        return Err(self.no_answer(failures.summary()));
                    }
                }
                failed = true;
            }
            if distrusted.len() == all.len()
                && let Some(reason) = distrusted.pop()
            {
                return Err(ClientError::Distrusted(reason));
            }
            if Instant::now() + pause >= begun + self.extend(options.deadline) {
                return Err(self.no_answer(failures.summary()));
            }
            sleep(pause).await;
            pause = if electing { ELECTION_PAUSE } else { backoff.next_delay() };
        }
    }

    /// Awaits the next item of a stream, which can be idle for weeks, and refreshes the member list meanwhile.
    pub(super) async fn with_refresh<T>(&self, coming: impl Future<Output = T>) -> T {
        let mut coming = std::pin::pin!(coming);
        loop {
            self.refresh_members();
            if let Ok(came) = timeout_at(Instant::now() + POLL_INTERVAL, coming.as_mut()).await {
                return came;
            }
        }
    }

    fn refresh_members(&self) {
        if self.shared.members.is_due(false) {
            let client = self.clone();
            tokio::spawn(async move {
                // If no member responds, the stream reports the failure.
                if let Ok(status) = client.status().await {
                    client.shared.members.learn(status);
                }
            });
        }
    }

    /// A client of the same cluster that connects to these members.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn with_other_members(&self, members: &[String]) -> Result<Self, ClientError> {
        let renewal = self.shared.members.renewal().clone();
        Ok(Self::new(members, self.shared.options.clone())?.with_renewal(move || renewal.load()))
    }

    /// Makes a client with [`Access::Node`] call `load` for the node's current certificate whenever it connects, so that it
    /// survives a rotation of the CA. The first `load` that a client is given stays in use.
    #[must_use]
    pub fn with_renewal(self, load: impl Fn() -> Option<NodeIdentity> + Send + Sync + 'static) -> Self {
        self.shared.members.renewal().set(load);
        self
    }

    /// How long one operation may take.
    pub(super) fn deadline(&self) -> Duration {
        self.shared.options.deadline
    }

    /// The timeout error, with the `last` failure.
    pub(super) fn no_answer(&self, last: String) -> ClientError {
        let members = self.shared.members.all();
        let members: Vec<&str> = members.iter().map(|member| member.address.as_str()).collect();
        ClientError::NoAnswer { members: members.join(", "), deadline: self.deadline(), last }
    }

    pub(super) async fn queues<Q: QueueScoped, T, F>(
        &self,
        request: Q,
        call: impl Fn(QueuesClient<Connection>, Q) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let leader = self.leader_of(request.queue());
        self.with_leader(&leader, Q::ON_SILENCE, |connection| {
            call(queues_client(connection), request.clone())
        })
        .await
    }
}

/// Awaits `call` until `end`, extended by the round trip, and then for as long as its message may be what crosses the path.
async fn while_moving<T>(path: &Path, end: Instant, mut call: impl Future<Output = T> + Unpin) -> Option<T> {
    /// A sender sees progress only in steps of a socket buffer.
    const WINDOW: Duration = Duration::from_secs(4);
    let at_start = path.bytes();
    let mut earlier = at_start;
    let mut until = end.checked_sub(WINDOW).unwrap_or(end);
    loop {
        if let Ok(answer) = timeout_at(until, &mut call).await {
            return Some(answer);
        }

        let (now, bytes) = (Instant::now(), path.bytes());
        let is_moving = bytes - earlier >= deadline::MIN_RATE * WINDOW.as_secs()
            && bytes - at_start <= MESSAGE_BYTES as u64;
        earlier = bytes;
        until = end + deadline::extend(Duration::ZERO, path.round_trip());
        if is_moving {
            until = until.max(now + WINDOW);
        }
        if until <= now {
            return None;
        }
    }
}

/// An attempt on one member.
struct CurrentMember<'a> {
    favourite: &'a AtomicUsize,
    /// The value of `favourite` when the call started.
    held: usize,
    at: usize,
    /// The number of members.
    all: usize,
    since: Instant,
    answered: bool,
}

/// Also runs when the call is cancelled, so that the next one does not start with an unresponsive member.
impl Drop for CurrentMember<'_> {
    fn drop(&mut self) {
        if !self.answered && self.since.elapsed() >= SILENCE {
            // A concurrent call may have found a better member.
            let next = |now| (now == self.held || now % self.all == self.at).then_some(self.at + 1);
            let _ = self.favourite.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        }
    }
}

pub(super) fn queues_client(connection: Connection) -> QueuesClient<Connection> {
    // The server enforces the request size, because a client-side limit would look like a broken connection.
    QueuesClient::new(connection).max_decoding_message_size(MESSAGE_BYTES)
}

/// Whether a call or stream can be retried: it failed through a broken connection, a leader change or overload.
pub(super) fn is_broken(status: &Status) -> bool {
    // Only transport errors have a source. They can have any code: an exiting process may reset a call with NO_ERROR, which
    // gRPC maps to INTERNAL.
    std::error::Error::source(status).is_some() || !is_final(status.code())
}

/// A request that should go to the leader of one queue's group.
pub(super) trait QueueScoped: Clone {
    const ON_SILENCE: OnSilence = OnSilence::MoveOn;

    /// The queue's name; empty if the request covers all queues.
    fn queue(&self) -> &str;
}

macro_rules! of_queue {
    ($($request:ident: $field:ident $(=> $on_silence:ident)?),* $(,)?) => {
        $(impl QueueScoped for v1::$request {
            $(const ON_SILENCE: OnSilence = OnSilence::$on_silence;)?

            fn queue(&self) -> &str {
                &self.$field
            }
        })*
    };
}

of_queue! {
    CreateQueueRequest: name,
    ConfigureQueueRequest: queue,
    DescribeQueueRequest: queue,
    SetQueueStateRequest: queue,
    DropQueueRequest: queue => Wait,
    PutRequest: queue,
    AttachRequest: queue => Wait,
    ClaimRequest: queue => Wait,
    RenewRequest: queue,
    CompleteRequest: queue,
    PendingRequest: queue,
    PeekRequest: queue,
    DeadRequest: queue,
    RedriveRequest: queue,
    ReplayRequest: queue,
    PurgeRequest: queue,
}

impl QueueScoped for v1::ListQueuesPageRequest {
    fn queue(&self) -> &str {
        ""
    }
}

impl QueueScoped for v1::ListQueuesRequest {
    fn queue(&self) -> &str {
        ""
    }
}

/// Whether a status code is permanent, so that no retry on any member can help.
fn is_final(code: Code) -> bool {
    !matches!(
        code,
        Code::Unavailable
            | Code::Unknown
            | Code::Aborted
            | Code::DeadlineExceeded
            | Code::ResourceExhausted
            | Code::Cancelled
    )
}
