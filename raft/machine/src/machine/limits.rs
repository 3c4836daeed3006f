//! Limits on the size of a command and on its work. An oversized command or message is rejected, and excess work is left to
//! the next command. Replicas with different limits would diverge, so a change needs a new log entry version.

/// Bytes of a queue's or checkpoint's name.
pub const NAME_BYTES: usize = 255;
/// Bytes of a message's key.
pub const KEY_BYTES: usize = 512;
/// Bytes of a message's payload.
pub const PAYLOAD_BYTES: usize = 64 << 10;
/// Those of a payload that is [marked as large](crate::command::rounds::Recurring::is_large).
pub const LARGE_PAYLOAD_BYTES: usize = 1_536 << 10;
/// Bytes of a key's host state.
pub const KEY_STATE_BYTES: usize = 64 << 10;
/// Bytes of a queue's spec.
pub const SPEC_BYTES: usize = 1 << 20;
/// Bytes of a checkpoint's value.
pub const CHECKPOINT_BYTES: usize = 1 << 20;
/// Bytes of a reason of a retry or a dead letter.
pub const REASON_BYTES: usize = 255;
/// The highest priority.
pub const TOP_PRIORITY: u8 = 9;

/// Queues of one group.
pub const QUEUES: u64 = 4_096;
/// Messages of one Put.
pub const PUT_MESSAGES: usize = 16_384;
/// Leases named in one Claim, Renew or Complete, and new leases of one Claim.
pub const LEASES_PER_COMMAND: usize = 16_384;
/// Messages granted by one Claim; it grants no more beyond.
pub const CLAIM_MESSAGES: u64 = 16_384;
/// Bytes of payloads granted by one Claim, or requeued by one Redrive or Replay: it ends with the message that reaches them.
pub const PAYLOAD_BYTES_AT_ONCE: usize = 4 << 20;
/// Results of one Complete.
pub const COMPLETE_RESULTS: usize = 16_384;
/// Dead letters requeued by one Redrive.
pub const REDRIVE_MESSAGES: u32 = 16_384;
/// Dead letters scanned by one Redrive. Later ones are reached once earlier ones are gone.
pub const REDRIVE_VISITS: usize = 1 << 20;
/// The maximum TTL of a lease in milliseconds: a day.
pub const TTL_MS: u64 = 24 * 60 * 60 * 1_000;

/// Messages of one key that are leased at once.
pub const LEASED_PER_KEY: u64 = 4_096;
/// Messages of one queue that are leased at once; bounds the work of [`Attach`](crate::command::Command::Attach).
pub const LEASED_PER_QUEUE: u64 = 262_144;
/// Concurrent leases of one queue, for the same reason.
pub const LEASES_PER_QUEUE: u64 = 65_536;

/// Refused results that are kept for one consumer. A Complete that could exceed it is refused until
/// `released_upto` is raised.
pub const REFUSED_KEPT: usize = 65_536;

/// Steps of catching up with log time in one Claim or Tick: a promoted message, an ended lease, each message of such a
/// lease, a key whose budget is rechecked.
pub const CATCH_UP_STEPS: usize = 1_024;

/// Messages scanned by one Replay, or by one Purge with a key filter.
pub const REPLAY_VISITS: usize = 65_536;
/// Messages requeued by one Replay, or deleted by one Purge.
pub const REPLAY_MESSAGES: u32 = 16_384;

/// Bytes of a Replay or Purge cursor, which is more than any row key.
pub const SWEEP_CURSOR_BYTES: usize = 4 << 10;

/// Completed and dead messages scanned by one Recall.
pub const REQUEUE_VISITS: usize = 16_384;
/// Messages requeued by one Recall.
pub const REQUEUE_MESSAGES: u32 = 4_096;

/// Sessions of one group.
pub const SESSIONS: u64 = 262_144;
/// Sessions named in one KeepAlive.
pub const SESSIONS_PER_COMMAND: usize = 16_384;
/// Locks, lock waits and ephemeral keys of one session. Bounds the work of ending it.
pub const SESSION_ITEMS: u64 = 1_024;
/// Sessions waiting for one lock.
pub const LOCK_WAITERS: u64 = 65_536;

/// Bytes of a key of the registry.
pub const REGISTRY_KEY_BYTES: usize = 512;
/// Bytes of its value.
pub const REGISTRY_VALUE_BYTES: usize = 64 << 10;
/// Keys of the registry.
pub const REGISTRY_KEYS: u64 = 1 << 20;
/// Bytes of all of them with their values.
pub const REGISTRY_BYTES: u64 = 1 << 30;
/// Comparisons of one transaction, and changes of one.
pub const TXN_OPS: usize = 64;

/// What a row or a change costs a [call](crate::command::kv) beside its bytes.
pub(crate) const KV_ROW_BYTES: usize = 256;
/// Bytes that a call reads in a log entry.
pub(crate) const KV_ENTRY_WORK: usize = 128 << 20;
/// Bytes that a call reads elsewhere, which is enough for the whole registry and its history.
pub(crate) const KV_READ_WORK: usize = 2 << 30;
/// Bytes of the keys in a reply.
pub(crate) const KV_REPLY_BYTES: usize = 64 << 20;
/// Bytes of the changes of one revision, with the previous values. The feed can keep them.
pub(crate) const KV_CHANGE_BYTES: usize = 48 << 20;
/// Items of a session, beyond which such a call attaches no key.
pub(crate) const LEASE_KEYS: u64 = 65_536;

/// Maximum number of retained events.
pub const FEED_EVENTS: u64 = 1 << 20;
/// Maximum bytes of retained events.
pub const FEED_BYTES: u64 = 1 << 30;
/// Events retained by default.
pub const FEED_EVENTS_KEPT: u64 = 1 << 17;
/// Bytes of events retained by default.
pub const FEED_BYTES_KEPT: u64 = 64 << 20;
/// Old events removed at once, beside each new one and by each Tick.
pub const FEED_TRIM_STEPS: usize = 1_024;

/// Maximum retained versions of a checkpoint.
pub const CHECKPOINT_VERSIONS: u32 = 256;

/// Clients with cached replies.
pub const CLIENTS: u64 = 16_384;
/// Idle time after which a client expires, in milliseconds: an hour.
pub const CLIENT_IDLE_MS: u64 = 60 * 60 * 1_000;
/// Minimum number of cached replies per client, within [`IDEMPOTENCY_BYTES`].
pub const IDEMPOTENCY_WINDOW: u64 = 1_024;
/// Bytes of cached replies per client.
pub const IDEMPOTENCY_BYTES: u64 = 512 << 10;

/// Groups besides group 0.
pub const GROUPS: u32 = 256;
/// Nodes that are not removed.
pub const NODES: u64 = 1_024;
/// Nodes ever enrolled: each leaves a row permanently.
pub const NODES_EVER: u64 = 1 << 20;
/// Tokens.
pub const TOKENS: u64 = 1_024;
/// The maximum TTL of a token in milliseconds: a year.
pub const TOKEN_TTL_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
/// Bytes in a shard's outbox for one other shard. Further messages for that shard get `Full`.
pub(crate) const OUTBOX_BYTES: u64 = 1 << 30;
/// A batch of an outbox ends with the message that reaches this size.
pub(crate) const BATCH_BYTES: usize = 128 << 10;
/// A delivery from an outbox ends with the batch that reaches this size.
pub const DELIVERY_BYTES: usize = 384 << 10;
/// Batches of one delivery.
pub const DELIVERY_BATCHES: usize = 1_024;
