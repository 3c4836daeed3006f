//! Bounds the buffers of all connections together. When they are too large, the connection with the oldest is closed: a client that
//! keeps up holds none for long.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

const MAX_BYTES: usize = 512 << 20;
/// A connection may have this much input without being counted.
const FREE_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct Memory(Arc<Mutex<Buffers>>);

#[derive(Default)]
struct Buffers {
    by_age: BTreeMap<u64, (usize, CancellationToken)>,
    bytes: usize,
    newest: u64,
}

/// The share of one connection.
#[derive(Clone)]
pub(crate) struct Account {
    buffers: Arc<Mutex<Buffers>>,
    /// Cancelled when the connection has to close.
    pub evicted: CancellationToken,
}

/// Counts a buffer until it is dropped.
pub(crate) struct Held(Arc<Mutex<Buffers>>, u64);

impl Memory {
    pub(crate) fn account(&self) -> Account {
        Account { buffers: self.0.clone(), evicted: CancellationToken::new() }
    }
}

impl Account {
    pub(crate) fn hold(&self, bytes: usize) -> Held {
        let buffers = &mut *self.buffers.lock();
        buffers.newest += 1;
        buffers.bytes += bytes;
        buffers.by_age.insert(buffers.newest, (bytes, self.evicted.clone()));
        while buffers.bytes > MAX_BYTES
            && let Some((_, (bytes, evicted))) = buffers.by_age.pop_first()
        {
            buffers.bytes -= bytes;
            evicted.cancel();
        }
        Held(self.buffers.clone(), buffers.newest)
    }

    pub(crate) fn hold_if_large(&self, bytes: usize) -> Option<Held> {
        (bytes > FREE_BYTES).then(|| self.hold(bytes))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let buffers = &mut *self.0.lock();
        buffers.bytes -= buffers.by_age.remove(&self.1).map_or(0, |(bytes, _)| bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_buffer_makes_room() {
        let memory = Memory::default();
        let accounts = [(); 3].map(|()| memory.account());
        drop(accounts[0].hold(MAX_BYTES));
        let _held = [accounts[1].hold(MAX_BYTES / 2), accounts[2].hold(MAX_BYTES / 2), accounts[0].hold(1)];
        assert_eq!(accounts.map(|account| account.evicted.is_cancelled()), [false, true, false]);
    }
}
