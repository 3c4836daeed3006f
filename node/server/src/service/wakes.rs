//! Claims that wait for messages.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use dolomedes_raft::command::QueueId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of queues with a notifier. Claims on further queues poll.
const MAX_WAKES: usize = 10_000;

/// Notifies waiting claims, and generates keys for messages without one.
pub(crate) struct Wakes {
    queues: Mutex<HashMap<(u32, QueueId), Arc<Notify>>>,
    /// The prefix of generated keys, unique to this process.
    process: u128,
    keys: AtomicU64,
}

impl Wakes {
    pub(crate) fn new(process: u128) -> Self {
        Self { queues: Mutex::default(), process, keys: AtomicU64::new(0) }
    }

    /// A key that no other message has.
    pub(crate) fn own_key(&self) -> Bytes {
        let mut key = Vec::with_capacity(24);
        key.extend_from_slice(&self.process.to_be_bytes());
        key.extend_from_slice(&self.keys.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        key.into()
    }

    pub(crate) fn of(&self, group: u32, queue: QueueId) -> Option<Arc<Notify>> {
        let mut queues = self.queues.lock();
        if !queues.contains_key(&(group, queue)) && queues.len() >= MAX_WAKES {
            return None;
        }
        Some(queues.entry((group, queue)).or_default().clone())
    }

    pub(crate) fn wake(&self, group: u32, queue: QueueId) {
        let queues = self.queues.lock();
        if let Some(notify) = queues.get(&(group, queue)) {
            notify.notify_waiters();
        }
    }
}
