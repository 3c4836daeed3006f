//! Types for sessions, locks, the registry, checkpoints and the change feed.

use std::sync::Arc;

use bytes::Bytes;

use super::{Fence, LogTime, kv};

/// A session's number: the log index of the entry that opened it, or the next free number above. Never reused.
pub type SessionId = u64;

/// The consecutive number of a change in the feed. A key's revision is that of its last change.
pub type Revision = u64;

/// A random id of a client that sends idempotent requests.
pub type ClientId = u128;

/// A lock that must be held for a write to be allowed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Guard {
    /// The lock.
    pub lock: String,
    /// The fencing token under which it must be held.
    pub fence: Fence,
}

/// The outcome of an attempt to acquire a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acquired {
    /// The session holds the lock.
    Granted {
        /// The fencing token, which exceeds those of all earlier lock grants in the group.
        fence: Fence,
    },
    /// The session is in the wait queue.
    Queued {
        /// Its position; lower tickets come first.
        ticket: u64,
    },
    /// Another session holds the lock.
    Taken {
        /// The lock holder.
        session: SessionId,
        /// The fencing token.
        fence: Fence,
    },
}

/// A condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    /// The key has this revision.
    Revision {
        /// The key.
        key: Bytes,
        /// 0: it must not exist.
        revision: Revision,
    },
    /// The key exists with this value.
    Value {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Bytes,
    },
    /// The lock is held under this fencing token.
    Held(Guard),
}

/// A change of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryOp {
    /// Sets a key.
    Set {
        /// 1 to 512 bytes.
        key: Bytes,
        /// At most 64 KiB.
        value: Bytes,
        /// The expected revision. 0 means that the key must not exist; `None` skips the check.
        expect: Option<Revision>,
        /// The session that owns this ephemeral key, or `None` for a permanent key. Replaces the previous owner.
        session: Option<SessionId>,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: Bytes,
        /// The expected revision. `None` skips the check and allows a missing key.
        expect: Option<Revision>,
    },
}

impl RegistryOp {
    /// The key that it changes.
    pub fn key(&self) -> &Bytes {
        match self {
            RegistryOp::Set { key, .. } | RegistryOp::Delete { key, .. } => key,
        }
    }
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnReply {
    /// Committed. Holds the revision of each change, or 0 if there was nothing to delete.
    Written(Vec<Revision>),
    /// A condition does not hold, and nothing was written.
    Failed {
        /// The index of the failed item, counting comparisons first and then changes.
        at: u32,
        /// The key's current revision, or 0 if it does not exist. For a lock: the current fencing token, or 0 if the lock is
        /// free.
        found: u64,
    },
}

/// How many events are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Maximum number of events.
    pub events: u64,
    /// Maximum total size in bytes.
    pub bytes: u64,
}

/// An entry of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its number.
    pub revision: Revision,
    /// The log index of the entry that made it: events of one entry happened together.
    pub index: u64,
    /// Log time.
    pub at: LogTime,
    /// The change that an event records.
    pub change: Change,
}

/// The change that an event records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A key of the registry was set.
    Set {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Bytes,
        /// The owning session, if the key is ephemeral.
        session: Option<SessionId>,
    },
    /// A key of the registry was removed.
    Deleted {
        /// The key.
        key: Bytes,
        /// The session whose end removed it.
        session: Option<SessionId>,
    },
    /// Keys of the registry have changed together. It replaces the two above from the first [`kv::Call`] on.
    Keys(Arc<kv::Changes>),
    /// A session got a lock.
    Granted {
        /// The lock.
        lock: String,
        /// The lock holder.
        session: SessionId,
        /// The fencing token.
        fence: Fence,
    },
    /// A lock was released.
    Released {
        /// The lock.
        lock: String,
        /// The former holder.
        session: SessionId,
        /// The fencing token of the ended grant.
        fence: Fence,
    },
    /// A checkpoint was written or removed.
    Checkpoint {
        /// The checkpoint's name.
        name: String,
        /// The new version or, for a deletion, the last version.
        version: u64,
        /// Whether it was removed.
        removed: bool,
    },
}
