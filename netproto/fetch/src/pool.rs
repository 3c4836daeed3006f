//! The connection pool's policy, for any transport: a connection is a value that closes when its last clone is dropped.
//!
//! Every request in flight counts as one descriptor, and so does every pooled connection. That includes requests on a
//! multiplexed connection, since each may have to reconnect. Requests wait for a slot in FIFO order, and pooled
//! connections make room for them, least recently used origin first.

use std::{collections::VecDeque, hash::Hash};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Duration, Instant},
};

/// A broad crawl returns to each host after one politeness delay, in turn. Evicting by LRU within that time would close
/// every connection just before its next use.
const RECENT: Duration = Duration::from_millis(2_500);

/// The bounds of a [`Pool`].
#[derive(Clone, Copy, Debug)]
pub(super) struct PoolLimits {
    /// Requests in flight and pooled connections together.
    pub(super) total: usize,
    /// Requests in flight.
    pub(super) active: usize,
    /// Pooled connections.
    pub(super) idle: usize,
    /// Pooled connections, while all origins were used within [`RECENT`].
    pub(super) recent: usize,
}

/// Connections `C` by origin `K`.
pub(super) struct Pool<K, C> {
    limits: PoolLimits,
    slots: Semaphore,
    state: Mutex<State<K, C>>,
}

struct State<K, C> {
    origins: LruCache<K, Origin<C>>,
    pooled: usize,
    active: usize,
}

struct Origin<C> {
    /// Oldest first, never empty.
    connections: VecDeque<C>,
    /// There is one connection, which stays in the pool while requests use it.
    multiplexed: bool,
    used: Instant,
}

impl<K, C> Pool<K, C> {}

impl<K: Hash + Eq + Clone, C: Clone> Pool<K, C> {
    pub(super) fn new(limits: PoolLimits) -> Self {
        let state = State { origins: LruCache::unbounded(), pooled: 0, active: 0 };
        Self { limits, slots: Semaphore::new(limits.active), state: Mutex::new(state) }
    }

    /// Waits for a slot. If no pooled connection comes with it, the caller may open one.
    pub(super) async fn acquire(&self, key: K) -> (Slot<'_, K, C>, Option<C>) {
        // The semaphore is never closed.
        let permit = self.slots.acquire().await.ok();
        let mut state = self.state.lock();
        state.active += 1;
        let (connection, shared) = match state.touch(&key) {
            Some(origin) if origin.multiplexed => (origin.connections.front().cloned(), true),
            Some(_) => (state.take(&key, VecDeque::pop_back), false),
            None => (None, false),
        };
        state.evict(self.limits);
        (Slot { pool: self, key, shared, counted: true, _permit: permit }, connection)
    }

    pub(super) fn free_slots(&self) -> usize {
        self.slots.available_permits()
    }

    /// Closes the pooled connections of the origins that have had no request for `unused`.
    pub(super) fn close_unused(&self, unused: Duration) {
        let mut state = self.state.lock();
        while let Some((key, oldest)) = state.origins.peek_lru()
            && oldest.used.elapsed() > unused
        {
            let key = key.clone();
            state.remove(&key);
        }
    }

    /// Closes the pooled connections of the origins that match.
    pub(super) fn close(&self, matches: impl Fn(&K) -> bool) {
        let State { origins, pooled, .. } = &mut *self.state.lock();
        origins.retain(|key, origin| {
            let close = matches(key);
            if close {
                *pooled -= origin.connections.len();
            }
            !close
        });
    }
}

impl<K: Hash + Eq + Clone, C> State<K, C> {
    fn touch(&mut self, key: &K) -> Option<&Origin<C>> {
        let origin = self.origins.get_mut(key)?;
        origin.used = Instant::now();
        Some(origin)
    }

    fn take(&mut self, key: &K, pop: fn(&mut VecDeque<C>) -> Option<C>) -> Option<C> {
        let origin = self.origins.peek_mut(key)?;
        let connection = pop(&mut origin.connections)?;
        self.pooled -= 1;
        if origin.connections.is_empty() {
            self.origins.pop(key);
        }
        Some(connection)
    }

    fn remove(&mut self, key: &K) {
        self.pooled -= self.origins.pop(key).map_or(0, |origin| origin.connections.len());
    }

    fn put_shared(&mut self, key: &K, connection: C, limits: PoolLimits) {
        self.remove(key);
        self.origins.put(
            key.clone(),
            Origin { connections: [connection].into(), multiplexed: true, used: Instant::now() },
        );
        self.pooled += 1;
        self.evict(limits);
    }

    fn evict(&mut self, limits: PoolLimits) {
        let room = limits.total.saturating_sub(self.active);
        while self.pooled > limits.idle.min(room) {
            let Some((key, oldest)) = self.origins.peek_lru() else { return };
            if self.pooled <= limits.recent.min(room) && oldest.used.elapsed() < RECENT {
                return;
            }
            let key = key.clone();
            self.take(&key, VecDeque::pop_front);
        }
    }
}

/// The right to have one request in flight. Dropping it returns no connection to the pool.
pub(super) struct Slot<'a, K, C> {
    pool: &'a Pool<K, C>,
    key: K,
    /// The request uses the origin's multiplexed connection.
    shared: bool,
    /// Still part of [`State::active`].
    counted: bool,
    _permit: Option<SemaphorePermit<'a>>,
}

impl<K: Hash + Eq + Clone, C: Clone> Slot<'_, K, C> {
    /// Offers a multiplexed connection to all requests for the origin. If another was offered first, returns that one.
    pub(super) fn share(&mut self, connection: &C) -> Option<C> {
        if std::mem::replace(&mut self.shared, true) {
            return None;
        }
        let mut state = self.pool.state.lock();
        if let Some(origin) = state.origins.get(&self.key).filter(|origin| origin.multiplexed) {
            return origin.connections.front().cloned();
        }
        state.put_shared(&self.key, connection.clone(), self.pool.limits);
        None
    }

    /// Applies `usable` to the origin's multiplexed connection. If that yields nothing, `open` creates a replacement.
    pub(super) fn shared_or<T: Clone + Into<C>>(
        &mut self,
        usable: impl FnOnce(&C) -> Option<T>,
        open: impl FnOnce() -> T,
    ) -> T {
        self.shared = true;
        let mut state = self.pool.state.lock();
        let origin = state.origins.get(&self.key).filter(|origin| origin.multiplexed);
        if let Some(connection) = origin.and_then(|origin| origin.connections.front()).and_then(usable) {
            return connection;
        }
        let connection = open();
        state.put_shared(&self.key, connection.clone().into(), self.pool.limits);
        connection
    }

    /// Withdraws the shared connection, if this request used it. The origin's next request opens another.
    pub(super) fn unshare(&self) {
        if self.shared {
            self.pool.state.lock().remove(&self.key);
        }
    }

    /// Ends the request and pools its exclusive connection, unless the origin already has `per_origin` idle ones.
    pub(super) fn keep(mut self, connection: C, per_origin: usize) {
        if self.shared || per_origin == 0 {
            return;
        }
        let mut state = self.pool.state.lock();
        self.counted = false;
        state.active -= 1;
        let empty = || Origin { connections: VecDeque::new(), multiplexed: false, used: Instant::now() };
        let origin = state.origins.get_or_insert_mut_ref(&self.key, empty);
        if !origin.multiplexed && origin.connections.len() < per_origin {
            origin.connections.push_back(connection);
            state.pooled += 1;
            state.evict(self.pool.limits);
        }
    }
}

impl<K, C> Drop for Slot<'_, K, C> {
    fn drop(&mut self) {
        if self.counted {
            self.pool.state.lock().active -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use proptest::prelude::*;

    use super::*;

    const LIMITS: PoolLimits = PoolLimits { total: 4, active: 3, idle: 3, recent: 3 };

    #[tokio::test]
    async fn the_least_recently_used_origin_is_evicted() {
        let pool = Pool::new(LIMITS);
        let mut reused = String::new();
        for origin in "abcadacb".chars() {
            let (slot, connection) = pool.acquire(origin).await;
            reused.push(connection.unwrap_or('-'));
            slot.keep(origin, 1);
        }
        assert_eq!(reused, "---a-ac-");
    }

    #[tokio::test(start_paused = true)]
    async fn recently_used_connections_may_exceed_the_idle_limit() {
        for (interval, expected) in [(RECENT / 4, "---abc"), (RECENT, "------")] {
            let pool = Pool::new(PoolLimits { idle: 1, ..LIMITS });
            let mut reused = String::new();
            for origin in "abcabc".chars() {
                let (slot, connection) = pool.acquire(origin).await;
                reused.push(connection.unwrap_or('-'));
                slot.keep(origin, 1);
                tokio::time::advance(interval).await;
            }
            assert_eq!(reused, expected);
        }
    }

    #[tokio::test]
    async fn the_first_multiplexed_connection_serves_all_until_it_is_withdrawn() {
        let pool = Pool::new(LIMITS);
        let (mut first, mut second) = (pool.acquire('a').await.0, pool.acquire('a').await.0);
        assert_eq!((first.share(&1), second.share(&2)), (None, Some(1)));
        assert_eq!(pool.acquire('a').await.1, Some(1));
        first.unshare();
        assert_eq!(pool.acquire('a').await.1, None);
    }

    proptest! {
        #[test]
        fn open_connections_stay_within_the_limits(steps in prop::collection::vec((0..8, 0..5), 0..100)) {
            let (pool, open) = (Pool::new(LIMITS), Arc::new(()));
            let mut held = VecDeque::new();
            for (step, origin) in steps {
                if step < 4 {
                    let acquired = pool.acquire(origin).now_or_never();
                    prop_assert_eq!(acquired.is_some(), held.len() < LIMITS.active);
                    held.extend(acquired.map(|(slot, kept)| (slot, kept.unwrap_or_else(|| open.clone()))));
                } else if let Some((mut slot, connection)) = held.pop_front() {
                    match step {
                        4 => drop(slot.share(&connection)),
                        5 => slot.unshare(),
                        _ => slot.keep(connection, 2),
                    }
                }
                prop_assert!(Arc::strong_count(&open) - 1 <= LIMITS.total.min(held.len() + LIMITS.idle));
            }
            drop(held);
            pool.close(|_| true);
            let state = pool.state.lock();
            prop_assert_eq!((Arc::strong_count(&open), state.pooled, state.active), (1, 0, 0));
        }
    }
}
