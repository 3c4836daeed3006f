//! Bounds the requests in flight to one IP address or proxy, however many host names lead there.
//!
//! The limit is in the fetcher, because only the fetcher knows where a request goes.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A request that has waited this long goes ahead. Its caller may hold a large body that the requests before it wait for.
const MAX_WAIT: Duration = Duration::from_secs(600);

/// The other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Destination {
    Address(IpAddr),
    /// Its host and port.
    Proxy(Arc<str>),
}

impl From<IpAddr> for Destination {
    fn from(address: IpAddr) -> Self {
        Self::Address(address.to_canonical())
    }
}

/// A limit that all fetchers with a clone of it share. Further requests wait in arrival order, with their deadlines paused.
#[derive(Clone, Debug)]
pub struct AddressLimit {
    limit: usize,
    /// Only destinations that have requests.
    busy: Arc<Mutex<HashMap<Destination, Busy>>>,
}

#[derive(Debug)]
struct Busy {
    slots: Arc<Semaphore>,
    /// In flight or waiting.
    requests: usize,
}

/// Numbers of requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddressLoad {
    /// In flight or waiting.
    pub requests: usize,
    /// Those whose destination is at its limit, or nearly so.
    pub at_full: usize,
    /// Those that wait.
    pub waiting: usize,
}

impl AddressLimit {
    /// Allows `limit` requests per address or proxy.
    pub fn new(limit: usize) -> Self {
        Self { limit: limit.clamp(1, Semaphore::MAX_PERMITS), busy: Arc::default() }
    }

    /// How far the limit affects the current requests.
    pub fn load(&self) -> AddressLoad {
        let mut load = AddressLoad::default();
        for busy in self.busy.lock().values() {
            load.requests += busy.requests;
            load.waiting += busy.requests.saturating_sub(self.limit);
            // Some of a caller's slots are always between two requests.
            if busy.requests >= self.limit - self.limit / 4 {
                load.at_full += busy.requests;
            }
        }
        load
    }

    pub(super) async fn acquire(&self, destination: Destination) -> AddressPermit {
        let slots = {
            let mut all = self.busy.lock();
            let idle = || Busy { slots: Arc::new(Semaphore::new(self.limit)), requests: 0 };
            let busy = all.entry(destination.clone()).or_insert_with(idle);
            busy.requests += 1;
            Arc::clone(&busy.slots)
        };
        // The permit exists before the wait, so that a cancelled request is no longer counted.
        let mut permit = AddressPermit { limit: self.clone(), destination, slot: None };
        if let Ok(Ok(slot)) = tokio::time::timeout(MAX_WAIT, slots.acquire_owned()).await {
            permit.slot = Some(slot);
        }
        permit
    }
}

/// The right to have one request in flight to a destination.
#[derive(Debug)]
pub(super) struct AddressPermit {
    limit: AddressLimit,
    pub(super) destination: Destination,
    slot: Option<OwnedSemaphorePermit>,
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut all = self.limit.busy.lock();
        let Some(busy) = all.get_mut(&self.destination) else { return };
        busy.requests -= 1;
        if busy.requests == 0 {
            all.remove(&self.destination);
        }
    }
}
