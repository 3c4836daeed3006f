//! Commands and replies of the replicated state machine. [`crate::codec`] encodes them and [`crate::machine`] applies them.
//!
//! Commands work on batches. One bad item does not fail a batch: user errors are part of the reply. Times are durations in
//! milliseconds from the log time of the command's entry, never dates.

mod cluster;
mod coordination;
pub mod filtered_put;
pub mod inventory;
pub mod item_keys;
pub mod kv;
pub mod placement;
mod queue;
pub mod reconcile;
pub mod redrive;
pub mod repeat;
pub mod requeue;
pub mod rounds;
pub mod shards;
pub mod shortfalls;
pub mod skip;
pub mod streams;

use bytes::Bytes;

pub use self::{
    cluster::{
        Bootstrapped, DesiredState, Enrolled, FirstNode, Incarnation, MAX_VOTERS, NodeId, SLOTS,
        SetAuthority, TokenHash, TokenKind,
    },
    coordination::{
        Acquired, Change, ClientId, Compare, Event, Guard, RegistryOp, Retention, Revision, SessionId,
        TxnReply,
    },
    queue::{
        Attached, Claimed, Completion, CompletionVerdict, Counters, Grant, LeaseRef, LeaseRefill, MakeStrict,
        Message, MessageResult, NewMessage, Outcome, PolitenessUpdate, PurgeFrom, PutStatus, QueueConfig,
        QueueState, RequeueFrom, SweepCursor,
    },
};

/// A queue's number: the log index of the entry that created it, or the next free number above it for a further queue of
/// the same entry. Never reused.
pub type QueueId = u64;

/// Log time: milliseconds stamped by the leader into each entry, never going back.
pub type LogTime = u64;

/// A fencing token: the log index of a lease's grant, or the next free number if one entry grants a key twice. It increases
/// with each grant of a key, and writes with any other token are rejected.
pub type Fence = u64;

/// A message id, ordered by age: the log index of the entry that accepted it, then its position in that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    /// Log index of the entry.
    pub index: u64,
    /// Position among the entry's messages, from 0.
    pub ordinal: u32,
}

/// A worker and its incarnation. A worker that restarts takes a greater epoch with [`Command::Attach`], which ends all
/// leases of its earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Consumer {
    /// The worker's number.
    pub node: u64,
    /// Its incarnation, given by the reply to [`Command::Attach`].
    pub epoch: u64,
}

/// One entry of the log: commands that are applied together, at one log time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The leader's clock in milliseconds when it proposed the entry. Log time is the greatest stamp so far.
    pub stamp: u64,
    /// Applied in order.
    pub commands: Vec<Command>,
}

/// A command of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Creates the queue `name`. If it exists, nothing changes and its id is returned with `created: false`.
    /// → [`Reply::Queue`]
    CreateQueue {
        /// 1 to 255 bytes, unique.
        name: String,
        /// Its rules.
        config: QueueConfig,
        /// Opaque user data, such as a job's options. At most 1 MiB.
        spec: Bytes,
    },
    /// Replaces the rules and spec of a queue. Raising a budget resumes the queue or keys that it had stopped. A key that
    /// exceeds a lowered budget is detected at its next use.
    /// → [`Reply::Done`]
    ConfigureQueue {
        /// The queue.
        queue: QueueId,
        /// Its new rules.
        config: QueueConfig,
        /// Its new spec; `None` keeps the old one.
        spec: Option<Bytes>,
    },
    /// Pauses, resumes or cancels a queue. A paused or cancelled queue grants no claims and still takes messages,
    /// renewals and completions. Cancelling is final.
    /// → [`Reply::Done`]
    SetQueueState {
        /// The queue.
        queue: QueueId,
        /// `Running`, `Paused` or `Cancelled`. Only the state machine sets `Finished`.
        state: QueueState,
    },
    /// Deletes a queue and all its messages. The work is bounded: big queues are deleted by range. → [`Reply::Done`]
    DropQueue {
        /// The queue.
        queue: QueueId,
    },
    /// Adds messages. A message whose fingerprint the queue has ever accepted is a duplicate and changes nothing:
    /// marking it known and queueing it are one step. A finished queue runs again. → [`Reply::Put`]
    Put {
        /// The queue.
        queue: QueueId,
        /// In this order.
        messages: Vec<NewMessage>,
    },
    /// Leases due keys with their ready messages, by priority and then age. An expired lease stays valid until a Claim or
    /// Tick removes it. `more` is handled first, so it can still renew such a lease. → [`Reply::Claimed`]
    Claim {
        /// The queue.
        queue: QueueId,
        /// The consumer. It is rejected unless it has its node's latest epoch.
        consumer: Consumer,
        /// Maximum number of new keys to lease, longest overdue first.
        keys: u32,
        /// How many messages of each newly leased key.
        per_key: u32,
        /// More messages for keys that the consumer holds already, under the same lease.
        more: Vec<LeaseRefill>,
        /// How long the leases last, from log time. Also renews the leases named in `more`.
        ttl_ms: u64,
    },
    /// Renews leases. → [`Reply::Renewed`]
    Renew {
        /// The queue.
        queue: QueueId,
        /// The owner.
        consumer: Consumer,
        /// The leases.
        leases: Vec<LeaseRef>,
        /// The new TTL, from log time. A renewal never shortens a lease.
        ttl_ms: u64,
    },
    /// Reports results. Each lease is checked separately, and nothing is applied under a stale fencing token. A sequence
    /// number that was already decided gets the same verdict without being applied again. If the queue does not exist, every
    /// result is rejected. The whole command is rejected if its sequence numbers leave a gap, or if the stored rejections
    /// could exceed [`REFUSED_KEPT`](crate::machine::limits::REFUSED_KEPT). → [`Reply::Completed`]
    Complete {
        /// The queue.
        queue: QueueId,
        /// The owner.
        consumer: Consumer,
        /// Results by lease.
        completions: Vec<Completion>,
        /// All receipts up to and including this sequence number may be forgotten: their records were delivered.
        released_upto: u64,
    },
    /// Starts a new incarnation of a worker and returns its stored receipts. The leases of its earlier epochs end at once:
    /// their messages become ready again, and their keys are held for the key's delay.
    /// → [`Reply::Attached`]
    Attach {
        /// The worker.
        node: u64,
    },
    /// Requeues dead letters, oldest first and up to the queue's capacity, and resets their attempts. Skips keys whose
    /// budget is exhausted. → [`Reply::Redriven`]
    Redrive {
        /// The queue.
        queue: QueueId,
        /// Filter by key.
        key: Option<Bytes>,
        /// Only those with this reason.
        reason: Option<String>,
        /// Maximum number of messages, which bounds the entry's work.
        limit: u32,
    },
    /// Sets a checkpoint if it has the expected version. Each write increments the version. After a deletion, versions
    /// continue above the highest deleted one, so none is reused. → [`Reply::Checkpoint`]
    SetCheckpoint {
        /// 1 to 255 bytes.
        name: String,
        /// The expected version. 0 means that the checkpoint must not exist; `None` skips the check.
        expect: Option<u64>,
        /// The new value, at most 1 MiB; `None` removes it, with its history.
        value: Option<Bytes>,
        /// Number of versions to retain from now on, including this one; at most
        /// [`CHECKPOINT_VERSIONS`](crate::machine::limits::CHECKPOINT_VERSIONS). 0 means 1.
        keep: u32,
        /// Reject the write unless this lock is held under this fencing token.
        guard: Option<Guard>,
    },
    /// Advances log time, and handles a bounded number of due messages and expirations. → [`Reply::Ticked`]
    Tick,
    /// Requeues retained completed messages, in order of completion and up to the queue's capacity. Resets their attempts
    /// but does not refund budgets. Skips keys whose budget is exhausted, and messages completed after the sweep's first
    /// command, so that the sweep ends even with active consumers. → [`Reply::Replayed`]
    Replay {
        /// The queue.
        queue: QueueId,
        /// Filter by key.
        key: Option<Bytes>,
        /// Only this message and later ones.
        from: MessageId,
        /// Only messages completed within this many milliseconds before the sweep's first command.
        within_ms: Option<u64>,
        /// The cursor from the previous reply.
        after: Option<SweepCursor>,
        /// Maximum number of messages, which bounds the entry's work.
        limit: u32,
    },
    /// Deletes messages. Their fingerprints stay in the seen set. → [`Reply::Purged`]
    Purge {
        /// The queue.
        queue: QueueId,
        /// The state of the messages to delete.
        from: PurgeFrom,
        /// Filter by key.
        key: Option<Bytes>,
        /// The cursor from the previous reply.
        after: Option<SweepCursor>,
        /// Maximum number of messages, which bounds the entry's work.
        limit: u32,
    },
    /// Requeues the dead letters and retained completed messages of a worker whose records are lost. Ignores the capacity,
    /// resets attempts and refunds budgets. Fence the worker out first with [`Command::Attach`]. → [`Reply::Recalled`]
    Recall {
        /// The queue.
        queue: QueueId,
        /// The worker.
        worker: u64,
        /// The cursor from the previous reply, or the default to start.
        from: RequeueFrom,
        /// Maximum number of messages, which bounds the entry's work.
        limit: u32,
    },
    /// Records that a worker's results up to a sequence number are safe outside its node, so that [`Command::Recall`] skips
    /// them. Applies to the results that follow the worker's first such command. → [`Reply::Done`]
    Delivered {
        /// The worker.
        consumer: Consumer,
        /// The sequence number. It never goes back, or beyond what was decided.
        upto: u64,
    },
    /// Opens a session. It ends with [`Command::CloseSession`] or when a command finds it expired, which removes its locks,
    /// lock waits and ephemeral keys. → [`Reply::Session`]
    OpenSession {
        /// The TTL, from log time: 1 ms to a day.
        ttl_ms: u64,
    },
    /// Resets each session's TTL, from log time. This also saves an expired session that no command has removed yet. →
    /// [`Reply::Kept`]
    KeepAlive {
        /// The sessions.
        sessions: Vec<SessionId>,
    },
    /// Ends a session. → [`Reply::Done`], also if there is none
    CloseSession {
        /// The session.
        session: SessionId,
    },
    /// Acquires a lock or joins its wait queue. Idempotent for a session that already holds or awaits it. →
    /// [`Reply::Acquired`]
    Acquire {
        /// 1 to 255 bytes. Locks are created implicitly.
        lock: String,
        /// The session.
        session: SessionId,
        /// Whether to wait. The grant is announced by an event ([`Change::Granted`]).
        wait: bool,
    },
    /// Releases a lock or leaves its wait queue. The next waiter gets the lock in the same entry. → [`Reply::Released`]
    Release {
        /// The lock.
        lock: String,
        /// The session.
        session: SessionId,
        /// Release only this grant, so that a late retry cannot release a newer one. `None` releases any grant or wait.
        fence: Option<Fence>,
    },
    /// Changes registry keys atomically. → [`Reply::Txn`]
    Txn {
        /// The conditions.
        compare: Vec<Compare>,
        /// Executed in order; no key may occur twice.
        ops: Vec<RegistryOp>,
    },
    /// Sets how many events are kept. → [`Reply::Done`]
    ConfigureFeed {
        /// The bounds.
        retention: Retention,
    },
    /// Registers a client for [`Command::Once`]. Idempotent. A client expires after an idle hour and must then use a new id,
    /// because its old requests can no longer be deduplicated. → [`Reply::Done`]
    OpenClient {
        /// Chosen at random by the client.
        client: ClientId,
    },
    /// An idempotent request: executes `command`, or repeats its cached reply (see
    /// [`IDEMPOTENCY_WINDOW`](crate::machine::limits::IDEMPOTENCY_WINDOW)). Not allowed for commands with large replies or
    /// that are safe to repeat: Claim, ClaimBounded, Attach, KeepAlive, Tick, OpenClient, Once. → the reply of `command`
    Once {
        /// The sender; see [`Command::OpenClient`].
        client: ClientId,
        /// The client's own number for it, from 1. Need not arrive in order.
        sequence: u64,
        /// The command to execute.
        command: Box<Command>,
    },
    /// Records the cluster's id, number of groups and first node. Idempotent for the same cluster. → [`Reply::Bootstrapped`]
    Bootstrap {
        /// The cluster's id.
        cluster: u128,
        /// Groups besides group 0: 1 to 256.
        groups: u32,
        /// The first node.
        first: FirstNode,
        /// The first access token, which never expires. `None` in an insecure cluster.
        access: Option<TokenHash>,
    },
    /// Assigns a number to a node: the entry's log index, or the next free one. A known uuid gets the same number again, and
    /// nothing changes. The uuid of a removed node is rejected permanently. → [`Reply::Enrolled`]
    EnrolNode {
        /// The UUID that was generated with its data directory.
        uuid: u128,
        /// Its advertised address.
        address: String,
        /// Its release.
        version: String,
        /// Its join token, of which one use is consumed. `None` if the caller has authorised the node.
        token: Option<TokenHash>,
    },
    /// Updates a node's record. Fields that are `None` stay unchanged. → [`Reply::Done`]
    SetNode {
        /// The node.
        node: NodeId,
        /// Its advertised address.
        address: Option<String>,
        /// Its release.
        version: Option<String>,
        /// The node's desired state.
        wish: Option<DesiredState>,
        /// Its latest incarnation. An older one is rejected.
        life: Option<Incarnation>,
    },
    /// Removes a node permanently. Idempotent. The controller updates the voter lists separately. → [`Reply::Done`]
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Creates or replaces a token. → [`Reply::Done`]
    MakeToken {
        /// Its hash; the token itself is never in the log.
        hash: TokenHash,
        /// The token's purpose.
        kind: TokenKind,
        /// A description of 0 to 255 bytes.
        label: String,
        /// The TTL, from log time: 1 ms to a year. An access token may have `None`, and is then valid until revoked.
        ttl_ms: Option<u64>,
        /// How many nodes may enrol with it; `None`: any number, as always for access.
        uses: Option<u32>,
    },
    /// Removes a token. → [`Reply::Done`], also if there is none
    RevokeToken {
        /// Its hash.
        hash: TokenHash,
    },
    /// Deletes the rows of those keys that have no waiting message, lease, hold or host state. Does nothing in a crawl's
    /// queue or one with a budget. → [`Reply::Done`]
    ForgetKeys {
        /// The queue.
        queue: QueueId,
        /// The candidates.
        keys: Vec<Bytes>,
    },
    /// A [`Command::Claim`] of new leases with a limit on the size of the reply. → [`Reply::Claimed`]
    ClaimBounded {
        /// The queue.
        queue: QueueId,
        /// The consumer.
        consumer: Consumer,
        /// Maximum number of keys.
        keys: u32,
        /// Maximum number of messages per key.
        per_key: u32,
        /// Lease TTL in milliseconds.
        ttl_ms: u64,
        /// The claim ends with the message at which the granted keys and stored messages reach this size.
        bytes: u32,
    },
    /// Sets the controller's desired voters for a group. → [`Reply::Done`]
    SetVoters {
        /// 0 to the number of groups.
        group: u32,
        /// At most [`MAX_VOTERS`], none twice, all enrolled.
        nodes: Vec<NodeId>,
    },
    /// Replaces the record of the cluster's certificate authority in group 0. → [`Reply::Checkpoint`]
    SetAuthority(SetAuthority),
    /// Gives a queue rounds, changes their schedule or starts the next one.
    SetRounds(rounds::SetRounds),
    /// A [`Command::Complete`] with what each visit has learned.
    CompleteVisits(rounds::CompleteVisits),
    /// Tracks the messages that a queue completed before it had rounds.
    Adopt(rounds::Adopt),
    /// Decides which page owns each item key in this round.
    ClaimKeys(item_keys::ClaimKeys),
    /// A [`Command::Put`] without the duplicates that the leader has found.
    FilteredPut(filtered_put::FilteredPut),
    /// Changes the record of where groups and restored parts belong.
    SetPlacement(placement::SetPlacement),
    /// Changes the head or a shard of a sharded queue.
    Shards(shards::ShardCommand),
    /// Sets a shortfall that belongs to no visit.
    SetShortfall(shortfalls::SetShortfall),
    /// One step of the reconciliation that follows a pass.
    Reconcile(reconcile::Reconcile),
    /// A [`Command::Recall`] that spares a consumer's older results.
    RequeueTail(requeue::RequeueTail),
    /// A [`Command::Redrive`] that starts at a given dead letter.
    RedriveFrom(redrive::RedriveFrom),
    /// Requeues pages within their round.
    Repeat(repeat::Repeat),
    /// Raises the numbers of a restored or rebuilt group above all that it may have given out.
    SkipNumbers(skip::SkipNumbers),
    /// Changes or reads streams. → [`Reply::Streams`]
    Streams(streams::Batch),
    /// A call on the registry or on sessions with etcd's semantics. → [`Reply::Kv`]
    Kv(Box<kv::Call>),
    /// Sets [`QueueConfig::is_strict`] for good. → [`Reply::Done`]
    MakeStrict(MakeStrict),
}

impl Command {
    /// The command inside an idempotent request, or this one.
    pub fn inner(&self) -> &Self {
        match self {
            Self::Once { command, .. } => command,
            command => command,
        }
    }

    /// Gives the leader's wall time to a command that needs it.
    pub fn set_wall_time(&mut self, wall_ms: u64) {
        match self {
            Self::Once { command, .. } => command.set_wall_time(wall_ms),
            Self::Streams(batch) => batch.wall_ms = wall_ms,
            _ => {}
        }
    }
}

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Success.
    Done,
    /// The queue's id, and whether it is new.
    Queue {
        /// The queue.
        queue: QueueId,
        /// Whether the command created it.
        created: bool,
    },
    /// One status per message.
    Put(Vec<PutStatus>),
    /// What was granted.
    Claimed(Claimed),
    /// For each lease, whether it was still held and so renewed.
    Renewed(Vec<bool>),
    /// One verdict per completion, and per result within it.
    Completed(Vec<CompletionVerdict>),
    /// The worker's new incarnation.
    Attached(Attached),
    /// How many dead letters are ready again.
    Redriven(u64),
    /// The progress of a replay. An unchanged cursor means that the queue is full.
    Replayed {
        /// The number of messages affected.
        moved: u64,
        /// The cursor for the next command, or `None` when finished.
        next: Option<SweepCursor>,
    },
    /// The progress of a purge.
    Purged {
        /// The number of messages affected.
        moved: u64,
        /// The cursor for the next command, or `None` when finished.
        next: Option<SweepCursor>,
    },
    /// The progress of requeueing a worker's messages.
    Recalled {
        /// The number of messages affected.
        moved: u64,
        /// The cursor for the next command, or `None` when finished.
        next: Option<RequeueFrom>,
    },
    /// Outcome of a conditional write.
    Checkpoint {
        /// Whether it was written.
        written: bool,
        /// The version that the checkpoint has now; 0: it does not exist.
        version: u64,
    },
    /// Log time has advanced.
    Ticked {
        /// Time until the next delayed message is due or a lease, session or token expires, if any.
        next_due_ms: Option<u64>,
    },
    /// The new session.
    Session(SessionId),
    /// For each session of the command, whether it is still alive.
    Kept(Vec<bool>),
    /// The outcome of an attempt to acquire a lock.
    Acquired(Acquired),
    /// Whether the session held or awaited the lock.
    Released(bool),
    /// The outcome of a transaction.
    Txn(TxnReply),
    /// The cluster exists.
    Bootstrapped(Bootstrapped),
    /// The node's number.
    Enrolled(Enrolled),
    /// What operations on streams have done.
    Streams(streams::Outcomes),
    /// What such a call has done.
    Kv(Box<kv::Outcome>),
    /// The command cannot be executed; nothing has changed.
    Refused(Refusal),
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No such queue.
    #[error("there is no queue {0}")]
    NoQueue(QueueId),
    /// The consumer has been superseded by a newer incarnation of its node, or never attached.
    #[error(
        "consumer epoch {epoch} is not current: another consumer has attached with the same number, or Attach was not called"
    )]
    StaleConsumer {
        /// The worker.
        node: u64,
        /// The epoch that it claims.
        epoch: u64,
    },
    /// A result's sequence number leaves a gap, which would make the receipts wrong. Resubmit all results from `judged_upto
    /// + 1`.
    #[error("result {sequence} does not follow result {judged_upto}, the last one decided")]
    SequenceGap {
        /// The last result that was decided, or that precedes this one in the command.
        judged_upto: u64,
        /// The out-of-order sequence number.
        sequence: u64,
    },
    /// A value exceeds its limit ([`crate::machine::limits`]). [`Command::Once`] stores the text in a row, so it must be the
    /// same in every release.
    #[error("{0}")]
    Invalid(String),
    /// The session has ended or never existed.
    #[error("there is no session {0}; open a new one")]
    NoSession(SessionId),
    /// A count is at its limit. The text is frozen, as for [`Self::Invalid`].
    #[error("{0}")]
    Full(String),
    /// The lock is not held under this fencing token.
    #[error("the lock {:?} is not held under fencing token {}", .0.lock, .0.fence)]
    StaleFence(Guard),
    /// The client is not registered or has expired. The outcome of its earlier requests is unknown.
    #[error("client {0:#034x} is unknown or has expired; use a new client id")]
    NoClient(ClientId),
    /// The reply is no longer cached, so the outcome is unknown.
    #[error(
        "operation {sequence} of client {client:#034x} is too old to deduplicate: replies up to {upto} are no longer cached"
    )]
    Forgotten {
        /// The client.
        client: ClientId,
        /// The command's number.
        sequence: u64,
        /// The highest sequence number whose reply is no longer cached.
        upto: u64,
    },
    /// The cluster has another id.
    #[error("this is cluster {0:#034x}, not the requested one")]
    OtherCluster(u128),
    /// There is no cluster yet.
    #[error("there is no cluster yet; bootstrap it first")]
    NoCluster,
    /// The node was removed; its identity is refused permanently.
    #[error("node {0} was removed from the cluster; to join again, start with an empty data directory")]
    NodeRemoved(NodeId),
    /// The node's disk was rolled back.
    #[error(
        "node {0} has an older disk than at its last start: acknowledged writes are missing, so it cannot rejoin. Remove it \
         (`dolomedes cluster remove {0}`), and start with an empty data directory"
    )]
    OlderDisk(NodeId),
    /// No such node.
    #[error("there is no node {0}")]
    NoNode(NodeId),
    /// The join token is unknown or no longer valid.
    #[error(
        "the join token is not known: it was revoked, has expired or is used up; create one with `dolomedes cluster token create --join`"
    )]
    BadToken,
}
