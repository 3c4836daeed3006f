//! A cache of queues by name. Every request needs one, and the cached fields rarely change.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use bytes::Bytes;
use dolomedes_storage::Result;
use parking_lot::RwLock;

use super::Group;
use crate::{
    command::{QueueConfig, QueueId},
    machine::read::State,
};

/// Maximum bytes of names and specs per group. The cache is cleared when it exceeds this.
const KEPT_BYTES: usize = 4 << 20;
/// Estimated overhead per cached queue.
const QUEUE_BYTES: usize = 256;

/// A queue's id and configuration.
#[derive(Debug)]
pub struct NamedQueue {
    /// Its id.
    pub id: QueueId,
    /// Its rules.
    pub config: QueueConfig,
    /// The queue's opaque user data.
    pub spec: Option<Bytes>,
}

/// The cached queues.
#[derive(Default)]
pub(super) struct Names {
    /// How often the rows changed.
    changes: AtomicU64,
    known: RwLock<CachedQueues>,
}

#[derive(Default)]
struct CachedQueues {
    /// The value of `changes` when the cache was filled.
    after: u64,
    bytes: usize,
    queues: HashMap<String, Arc<NamedQueue>>,
}

impl Names {
    /// Invalidates the cache. Call it after the rows are written and before any reply is sent.
    pub(super) fn changed(&self) {
        self.changes.fetch_add(1, SeqCst);
    }

    fn find(
        &self,
        name: &str,
        read: impl FnOnce() -> Result<Option<NamedQueue>>,
    ) -> Result<Option<Arc<NamedQueue>>> {
        // Load this before the rows. If they are newer, that only causes another read.
        let after = self.changes.load(SeqCst);
        {
            let known = self.known.read();
            if known.after == after
                && let Some(queue) = known.queues.get(name)
            {
                return Ok(Some(queue.clone()));
            }
        }
        let Some(queue) = read()?.map(Arc::new) else { return Ok(None) };
        let bytes = QUEUE_BYTES + name.len() + queue.spec.as_ref().map_or(0, Bytes::len);
        let mut known = self.known.write();
        if known.after < after || known.bytes + bytes > KEPT_BYTES {
            *known = CachedQueues { after: known.after.max(after), ..CachedQueues::default() };
        }
        if known.after == after && known.queues.insert(name.to_owned(), queue.clone()).is_none() {
            known.bytes += bytes;
        }
        Ok(Some(queue))
    }
}

impl Group {
    /// Looks up a queue in the locally applied state. A leader must be [settled](super::GroupStatus::settled) first, or it
    /// may find a queue that its predecessor dropped. A cache miss blocks on the disk.
    ///
    /// # Errors
    /// Storage errors.
    pub fn queue(&self, name: &str) -> Result<Option<Arc<NamedQueue>>> {
        self.inner.shared.names.find(name, || {
            self.view(|reader, generation| {
                let state = State::new(reader, self.number(), generation);
                let Some(id) = state.queue_by_name(name)? else { return Ok(None) };
                let Some(queue) = state.queue(id)? else { return Ok(None) };
                Ok(Some(NamedQueue { id, config: queue.config, spec: state.spec(id)? }))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(id: QueueId, spec: usize) -> Result<Option<NamedQueue>> {
        let config = QueueConfig { max_attempts: 1, max_lost: 1, capacity: 1, ..QueueConfig::default() };
        Ok(Some(NamedQueue { id, config, spec: Some(Bytes::from(vec![0; spec])) }))
    }

    #[test]
    fn a_change_invalidates_the_cache() {
        let names = Names::default();
        let id = |found: Result<Option<Arc<NamedQueue>>>| found.unwrap().map(|queue| queue.id);
        assert_eq!(id(names.find("a", || Ok(None))), None);
        assert_eq!(id(names.find("a", || queue(1, 0))), Some(1));
        assert_eq!(id(names.find("a", || unreachable!())), Some(1));
        names.changed();
        assert_eq!(id(names.find("a", || Ok(None))), None);
        // A value that is invalidated during the read is not cached.
        let read = || {
            names.changed();
            queue(2, 0)
        };
        assert_eq!(id(names.find("a", read)), Some(2));
        assert_eq!(id(names.find("a", || queue(3, 0))), Some(3));
    }

    #[test]
    fn the_cache_is_bounded() {
        let names = Names::default();
        for n in 0..100 {
            names.find(&n.to_string(), || queue(n, 1 << 20)).unwrap();
            assert!(names.known.read().bytes <= KEPT_BYTES);
        }
        let bytes: usize = names.known.read().queues.len() * (1 << 20);
        assert!((1..=KEPT_BYTES).contains(&bytes), "{bytes}");
    }
}
