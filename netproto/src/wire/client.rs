//! A client of the public API. It knows several members, goes on with the next when one does not answer, and gives every
//! write an operation id, so that a write that is repeated happens once.

use std::{
    collections::HashMap,
    future::Future,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Response, Status, service::interceptor::InterceptedService, transport::Channel};

use super::{
    access::{Access, Credentials},
    dial::{self, DialError},
    members::{Member, Members, POLL_INTERVAL},
    operations::{Operation, Operations},
    v1::{self, queues_client::QueuesClient},
};
use crate::{backoff::Backoff, peer::SecurityError};

/// First pause after all members have failed; doubled up to the longest.
const PAUSE: Duration = Duration::from_millis(20);
/// An election is over by then, as a rule; until then pauses are short, so that a client is not late for the new leader.
const ELECTION: Duration = Duration::from_secs(2);
/// Longest pause until then.
const ELECTION_PAUSE: Duration = Duration::from_millis(40);
/// For so long a member may say nothing, and still be the first to be asked the next time.
const SILENCE: Duration = Duration::from_millis(250);
/// Longest pause between two rounds.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// With an answer that was passed on: the address of the member that gave it.
pub const LEADER: &str = "dolomedes-leader";
/// Bytes of a message, either way.
const MESSAGE_BYTES: usize = 8 << 20;
/// Queues of which a client remembers who leads them.
const QUEUES_NOTED: usize = 10_000;

/// How a client behaves.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// How long one operation may take with all its repetitions.
    pub deadline: Duration,
    /// How long connecting to one member may take.
    pub connect: Duration,
    /// As whom it calls, and how it recognises the cluster.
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
    /// An address makes no sense.
    #[error("`{0}` is not an address; expected HOST:PORT")]
    Address(String),
    /// The system's random numbers cannot be read.
    #[error("cannot draw a random number: {0}")]
    Random(std::io::Error),
    /// The certificates or keys cannot be used.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// What was reached is not what the token or the certificate is of.
    #[error("{0}")]
    Distrusted(String),
    /// The cluster refuses.
    #[error("{}", .0.message())]
    Refused(Status),
    /// Whether a claim was granted is not known, and it must not simply be repeated: what it may have brought would wait for
    /// the end of its lease. [`Client::attach`] gives that back, with all else that the consumer holds.
    #[error("it is not known whether the claim was granted: {0}")]
    Unknown(String),
    /// No member gave an answer in time. A write may have been applied or not.
    #[error("no answer from {members} within {} s; last: {last}", .deadline.as_secs())]
    NoAnswer {
        /// Who was asked.
        members: String,
        /// How long.
        deadline: Duration,
        /// What the last one said.
        last: String,
    },
}

/// See the module. Cheap to clone.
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
    /// The same of the groups that keep queues, by queue.
    leaders: Mutex<HashMap<String, Arc<AtomicUsize>>>,
    operations: Arc<Operations>,
    options: ClientOptions,
}

impl Client {
    /// A client of the cluster that these members (`HOST:PORT`) belong to. Connects when it is first used.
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

    /// Begins an operation on `queue`.
    pub fn operation(&self, queue: &str) -> Operation {
        self.shared.operations.next(queue)
    }

    /// Runs `call` against one member after the other until one answers or the deadline is over. `call` has to be
    /// repeatable: a read, or a write with an operation id of its own.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for what repeating does not change, [`ClientError::Distrusted`] if all members are, else
    /// [`ClientError::NoAnswer`].
    pub async fn with_members<T, F>(&self, call: impl Fn(Connection) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.with_members_from(&self.shared.favourite, call).await
    }

    /// The same for what group 0 keeps.
    pub(super) async fn with_meta<T, F>(&self, call: impl Fn(Connection) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.with_leader(&self.shared.meta, call).await
    }

    /// The same for what one group keeps: begins with its leader, who is known from the first answer that another member
    /// had to get from it.
    async fn with_leader<T, F>(
        &self,
        leader: &AtomicUsize,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let answer = self.with_members_from(leader, call).await?;
        let told = answer.metadata().get(LEADER).and_then(|told| told.to_str().ok());
        if let Some(told) = told.and_then(|told| self.shared.members.given(told)) {
            leader.store(told, Ordering::Relaxed);
        }
        Ok(answer.into_inner())
    }

    /// Who leads the group that keeps `queue`, as far as is known.
    fn leader_of(&self, queue: &str) -> Arc<AtomicUsize> {
        let mut leaders = self.shared.leaders.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(leader) = leaders.get(queue) {
            return leader.clone();
        }
        let leader = Arc::new(AtomicUsize::new(self.shared.favourite.load(Ordering::Relaxed)));
        if leaders.len() < QUEUES_NOTED {
            leaders.insert(queue.to_owned(), leader.clone());
        }
        leader
    }

    /// Begins with the member `favourite`, and notes there who answers.
    async fn with_members_from<T, F>(
        &self,
        favourite: &AtomicUsize,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let Shared { members, options, .. } = &*self.shared;
        let begun = Instant::now();
        let end = begun + options.deadline;
        let mut backoff = Backoff::new(ELECTION_PAUSE * 2, MAX_PAUSE);
        let mut pause = PAUSE;
        let mut last = String::new();
        // A member's own reason, such as a lost quorum, says more than a failed connection to another member.
        let mut explained: Option<(usize, String)> = None;
        let all = members.all();
        let held = favourite.load(Ordering::Relaxed);
        let first = held % all.len();
        let mut failed = false;
        loop {
            let electing = begun.elapsed() < ELECTION;
            // Why members are not what they should be.
            let mut distrusted = Vec::new();
            for at in members.order(first, all.len()) {
                let Member { address, connection, far } = &all[at];
                let mut asked = CurrentMember {
                    favourite,
                    held,
                    at,
                    all: all.len(),
                    since: Instant::now(),
                    answered: false,
                };
                // It would take a second again, in which the others have elected a leader.
                if electing && failed && all.len() > 1 && far.load(Ordering::Relaxed) {
                    continue;
                }
                // Boxed: the future has kilobytes, which every enclosing future would copy.
                match timeout_at(end, Box::pin(call(connection.clone()))).await {
                    Ok(Ok(answer)) => {
                        far.store(false, Ordering::Relaxed);
                        asked.answered = true;
                        favourite.store(at, Ordering::Relaxed);
                        members.ask_around(connection, failed);
                        return Ok(answer);
                    }
                    Ok(Err(status)) if !is_broken(&status) => return Err(ClientError::Refused(status)),
                    Ok(Err(status)) => {
                        let why = dial::not_connected(&status);
                        far.store(matches!(why, Some(DialError::Late(_))), Ordering::Relaxed);
                        if let Some(DialError::Distrusted(reason)) = why {
                            distrusted.push(reason.clone());
                        }
                        last = format!("{address}: {}", status.message());
                        if std::error::Error::source(&status).is_none() {
                            explained = Some((at, last.clone()));
                        } else {
                            explained.take_if(|(member, _)| *member == at);
                        }
                    }
                    Err(_) => {
                        let silent = format!("{address}: no answer");
                        return Err(self.no_answer(explained.map_or(silent, |(_, reason)| reason)));
                    }
                }
                failed = true;
            }
            if distrusted.len() == all.len()
                && let Some(reason) = distrusted.pop()
            {
                return Err(ClientError::Distrusted(reason));
            }
            if Instant::now() + pause >= end {
                return Err(self.no_answer(explained.map_or(last, |(_, reason)| reason)));
            }
            sleep(pause).await;
            pause = if electing { ELECTION_PAUSE } else { backoff.next_delay() };
        }
    }

    /// Waits for what comes over a stream, which may last for weeks and be silent for as long: finds out now and then who belongs
    /// to the cluster.
    pub(super) async fn in_touch<T>(&self, coming: impl Future<Output = T>) -> T {
        let mut coming = std::pin::pin!(coming);
        loop {
            self.keep_in_touch();
            if let Ok(came) = timeout_at(Instant::now() + POLL_INTERVAL, coming.as_mut()).await {
                return came;
            }
        }
    }

    fn keep_in_touch(&self) {
        if self.shared.members.is_due(false) {
            let client = self.clone();
            tokio::spawn(async move {
                // If nobody answers, the stream will tell.
                if let Ok(status) = client.status().await {
                    client.shared.members.learn(status);
                }
            });
        }
    }

    /// A client of the same cluster that asks these members.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn with_other_members(&self, members: &[String]) -> Result<Self, ClientError> {
        Self::new(members, self.shared.options.clone())
    }

    /// How long one operation may take.
    pub(super) fn deadline(&self) -> Duration {
        self.shared.options.deadline
    }

    /// Nobody answered in time; `last` is what was heard last.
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
        self.with_leader(&leader, |connection| call(queues_client(connection), request.clone())).await
    }
}

/// Who is asked at present.
struct CurrentMember<'a> {
    favourite: &'a AtomicUsize,
    /// What stood there at the beginning.
    held: usize,
    at: usize,
    /// How many there are.
    all: usize,
    since: Instant,
    answered: bool,
}

/// Also when the caller has waited for long enough: the next call does not have to begin with a member that says nothing.
impl Drop for CurrentMember<'_> {
    fn drop(&mut self) {
        if !self.answered && self.since.elapsed() >= SILENCE {
            // Somebody else may have found a better one.
            let next = |now| (now == self.held || now % self.all == self.at).then_some(self.at + 1);
            let _ = self.favourite.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
        }
    }
}

pub(super) fn queues_client(connection: Connection) -> QueuesClient<Connection> {
    // What is too much to ask, the cluster says: a bound of the client's own looks like a connection that broke.
    QueuesClient::new(connection).max_decoding_message_size(MESSAGE_BYTES)
}

/// Whether a call or a stream ended so that it may be begun anew: with its connection, its leader, or for want of room.
pub(super) fn is_broken(status: &Status) -> bool {
    // Only what was not said by the other end has a cause here. Its code may be any: a process that ends may reset a call with
    // NO_ERROR, which gRPC calls INTERNAL.
    std::error::Error::source(status).is_some() || !is_final(status.code())
}

/// A request about one queue, whose group's leader answers it best.
pub(super) trait QueueScoped: Clone {
    /// The queue's name; empty if it is about all.
    fn queue(&self) -> &str;
}

macro_rules! of_queue {
    ($($request:ident: $field:ident),* $(,)?) => {
        $(impl QueueScoped for v1::$request {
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
    DropQueueRequest: queue,
    PutRequest: queue,
    AttachRequest: queue,
    ClaimRequest: queue,
    RenewRequest: queue,
    CompleteRequest: queue,
    PendingRequest: queue,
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

/// Whether asking again, or somebody else, is in vain.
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
