//! The flow-control windows of HTTP/2 and HTTP/3, within one memory budget for the process.
//!
//! A server can send one window per round trip, and a request that stops reading has to buffer as much. Neither library can
//! change the stream window of an open connection. So a connection gets a wide window when it is opened, if the budget has one,
//! and a narrow connection that carries a large body is replaced.
//!
//! hyper's adaptive window is not used, because it has no bound over all connections.

use std::{num::NonZeroUsize, sync::Arc};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The stream window that needs no budget.
const NARROW_STREAM: u32 = 256 << 10;
/// Enough for 300 Mbit/s at a round trip of 200 ms.
const WIDE_STREAM: u32 = 8 << 20;
/// The streams of a wide connection divide this among them.
const WIDE_CONNECTION: u32 = 32 << 20;
const BUDGET_BYTES: usize = 128 << 20;
/// The part of the budget that is kept for origins with large bodies. A broad crawl would spend all on small pages.
const RESERVED_BYTES: usize = BUDGET_BYTES / 2;
/// A body of this size takes enough round trips on a narrow connection to repay a handshake.
const LARGE_BODY: u64 = 4 * NARROW_STREAM as u64;
const DEFAULT_STREAMS: u32 = 4;
const MAX_STREAMS: u32 = 4_096;
const MAX_ORIGINS: NonZeroUsize = NonZeroUsize::new(1_024).unwrap();

static BUDGET: Semaphore = Semaphore::const_new(BUDGET_BYTES);

/// The windows of one connection, in bytes. Dropping the last clone returns them to the budget.
#[derive(Clone)]
pub(super) struct Window {
    pub(super) stream: u32,
    /// Covers all streams, so that those which wait for memory cannot block the others.
    pub(super) connection: u32,
    charge: Option<Arc<SemaphorePermit<'static>>>,
}

impl Window {
    pub(super) fn is_wide(&self) -> bool {
        self.charge.is_some()
    }

    /// For a connection that turns out to use HTTP/1.1.
    pub(super) fn refund(&mut self) {
        self.charge = None;
    }
}

/// Chooses the windows of one fetcher.
pub(super) struct Windows {
    budget: &'static Semaphore,
    /// Concurrent requests per connection.
    streams: u32,
    large_origins: Mutex<LruCache<String, ()>>,
}

impl Windows {
    pub(super) fn new(streams: Option<u32>) -> Self {
        Self {
            budget: &BUDGET,
            streams: streams.unwrap_or(DEFAULT_STREAMS).clamp(1, MAX_STREAMS),
            large_origins: Mutex::new(LruCache::sparse(MAX_ORIGINS)),
        }
    }

    pub(super) fn narrow(&self) -> Window {
        Window {
            stream: NARROW_STREAM,
            connection: NARROW_STREAM * self.streams.max(DEFAULT_STREAMS),
            charge: None,
        }
    }

    /// The window for a new connection.
    pub(super) fn open(&self, origin: &str) -> Window {
        let reserved = if self.large_origins.lock().contains(origin) { 0 } else { RESERVED_BYTES };
        self.wide(reserved).unwrap_or_else(|| self.narrow())
    }

    /// Notes that a body has arrived through `window`, and returns whether a new connection would serve the origin better.
    pub(super) fn is_outgrown(&self, origin: &str, window: &Window, body_bytes: u64) -> bool {
        if body_bytes < LARGE_BODY {
            return false;
        }
        self.large_origins.lock().put(origin.to_owned(), ());
        !window.is_wide() && self.wide(0).is_some()
    }

    fn wide(&self, reserved: usize) -> Option<Window> {
        let stream = WIDE_STREAM.min(WIDE_CONNECTION / self.streams);
        let connection = stream * self.streams;
        if stream <= NARROW_STREAM || self.budget.available_permits() < reserved + connection as usize {
            return None;
        }
        let charge = self.budget.try_acquire_many(connection).ok()?;
        Some(Window { stream, connection, charge: Some(Arc::new(charge)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_windows_stay_within_the_budget_and_half_is_kept_for_large_bodies() {
        static OWN: Semaphore = Semaphore::const_new(BUDGET_BYTES);
        let charged = |open: &[Window]| -> usize {
            open.iter().filter(|window| window.is_wide()).map(|window| window.connection as usize).sum()
        };
        for streams in [1, 8, 64] {
            let windows = Windows { budget: &OWN, ..Windows::new(Some(streams)) };
            let mut open: Vec<Window> = (0..100).map(|_| windows.open("pages")).collect();
            assert_eq!(charged(&open), BUDGET_BYTES / 2);
            assert!(!windows.is_outgrown("pages", &open[99], 100_000));
            assert!(!windows.is_outgrown("files", &open[0], 5 << 20));
            assert!(windows.is_outgrown("files", &open[99], 5 << 20));

            open.extend((0..100).map(|_| windows.open("files")));
            assert_eq!(charged(&open), BUDGET_BYTES);
            assert!(!windows.is_outgrown("files", &open[99], 5 << 20));
            assert!(open.iter().all(|window| window.connection >= streams * window.stream));
        }
    }
}
