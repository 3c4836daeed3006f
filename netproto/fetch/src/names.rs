//! Resolves a host name to permitted addresses: static mappings first, then [`super::dns`], then the address
//! guard. The HTTP library uses this as its resolver and dials only the addresses returned here, so DNS
//! rebinding cannot bypass the guard.

use std::{
    future::Future,
    net::{IpAddr, SocketAddr},
    num::NonZeroUsize,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use super::{
    address_limit::AddressLimit,
    failing_names::FailingNames,
    failover::Failover,
    guard::AddressGuard,
    phase::{self, Phase},
    static_names::StaticNames,
};

/// Addresses that are remembered as having failed before a response.
const MAX_DEMOTED: NonZeroUsize = NonZeroUsize::new(4096).unwrap();
/// How long such an address is tried last.
const DEMOTION: Duration = Duration::from_secs(10 * 60);

/// What [`Resolve::resolve`] returns.
pub type Resolving = Pin<Box<dyn Future<Output = Result<Vec<IpAddr>, ResolveError>> + Send>>;

/// What [`Resolve::http3_record`] returns.
pub type Http3Lookup = Pin<Box<dyn Future<Output = Option<Http3Record>> + Send>>;

/// An HTTPS record (RFC 9460) that offers HTTP/3 on the origin's own host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Http3Record {
    /// The UDP port.
    pub port: u16,
    /// How long the record is valid.
    pub ttl: Duration,
}

/// Finds the addresses of a name.
pub trait Resolve: Send + Sync + 'static {
    /// Resolves `name` (lower case, ASCII, no trailing dot), with the preferred address first. The future is
    /// dropped at the request's DNS timeout.
    fn resolve(&self, name: &str) -> Resolving;

    /// Looks up the HTTPS records of the origin with this name and port. `None`, the default, skips the lookup.
    fn http3_record(&self, _name: &str, _port: u16) -> Option<Http3Lookup> {
        None
    }

    /// A number that changes with the name servers. The failures of earlier ones are then forgotten.
    fn generation(&self) -> u64 {
        0
    }
}

/// A name without usable addresses.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ResolveError {
    /// The kind of error.
    pub kind: ResolveErrorKind,
    /// A human-readable description that includes the name.
    pub message: String,
}

/// Kinds of [`ResolveError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ResolveErrorKind {
    /// There is no such name, or it has no address.
    NoAddress,
    /// The name servers failed, or there are none.
    Failed,
    /// The name servers did not answer in time.
    Timeout,
    /// All its addresses are refused by the guard.
    Refused,
}

/// The resolver that the HTTP library gets.
#[derive(Clone)]
pub(super) struct Names {
    shared: Arc<Shared>,
}

struct Shared {
    table: StaticNames,
    resolver: Arc<dyn Resolve>,
    guard: AddressGuard,
    /// The proxy's host name. The operator chose it, so the address guard does not apply.
    unguarded: Option<String>,
    failing: Mutex<FailingNames>,
    /// When a request to an address last failed.
    demoted: Mutex<LruCache<IpAddr, Instant>>,
    /// Bounds look-ups in flight.
    permits: Semaphore,
    /// `None` behind a proxy, which counts as one destination whatever its addresses are.
    address_limit: Option<AddressLimit>,
}

impl Names {
    pub(super) fn new(
        table: StaticNames,
        resolver: Arc<dyn Resolve>,
        guard: AddressGuard,
        unguarded: Option<String>,
        concurrency: usize,
        address_limit: Option<AddressLimit>,
    ) -> Self {
        let failing = Mutex::default();
        let demoted = Mutex::new(LruCache::sparse(MAX_DEMOTED));
        let permits = Semaphore::new(concurrency.clamp(1, Semaphore::MAX_PERMITS));
        let address_limit = address_limit.filter(|_| unguarded.is_none());
        let shared = Shared { table, resolver, guard, unguarded, failing, demoted, permits, address_limit };
        Self { shared: Arc::new(shared) }
    }

    /// Makes later connections try `address` after the other addresses of its host.
    pub(super) fn demote(&self, address: IpAddr) {
        self.shared.demoted.lock().put(address, Instant::now());
    }

    /// The order in which to dial `addresses`.
    pub(super) fn order(&self, addresses: Vec<IpAddr>) -> Failover {
        self.shared.order(addresses)
    }

    /// As [`Resolve::http3_record`]. Static names are never sent to a name server.
    pub(super) fn http3_record(&self, name: &str, port: u16) -> Option<Http3Lookup> {
        if self.shared.table.get(name).is_some() {
            return None;
        }
        self.shared.resolver.http3_record(name.trim_suffix('.'), port)
    }

    /// The permitted addresses of `name`.
    pub(super) async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, ResolveError> {
        self.shared.addresses(name).await
    }
}

impl reqwest::dns::Resolve for Names {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let address = match phase::failover(|failover| failover.current()).flatten() {
                Some(next) => Some(next),
                None => shared.first_address(name.as_str()).await?,
            };
            if let (Some(limit), Some(address), Some(progress)) =
                (&shared.address_limit, address, phase::current())
            {
                progress.queue_for(limit, address.into()).await;
            }
            // Port 0 stands for the port of the URL.
            let addresses = address.into_iter().map(|address| SocketAddr::new(address, 0));
            Ok(Box::new(addresses) as reqwest::dns::Addrs)
        })
    }
}

impl Shared {
    /// Resolves `name`, leaves its addresses with the exchange for failover, and returns the one to dial first.
    async fn first_address(&self, name: &str) -> Result<Option<IpAddr>, ResolveError> {
        phase::enter(Phase::Dns);
        let addresses = self.addresses(name).await?;
        phase::enter(Phase::Connect);
        let order = self.order(addresses);
        let first = order.current();
        phase::failover(|failover| *failover = order);
        Ok(first)
    }

    fn order(&self, addresses: Vec<IpAddr>) -> Failover {
        Failover::new(addresses, |address| {
            self.demoted.lock().peek(address).copied().filter(|at| at.elapsed() < DEMOTION)
        })
    }

    async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, ResolveError> {
        let name = name.trim_suffix('.');
        let found = match self.table.get(name) {
            Some(addresses) => addresses.to_vec(),
            None => self.look_up(name).await?,
        };
        self.permitted(name, found)
    }

    async fn look_up(&self, name: &str) -> Result<Vec<IpAddr>, ResolveError> {
        let generation = self.resolver.generation();
        self.failing.lock().set_generation(generation);
        if let Some(message) = self.failing.lock().get(name, Instant::now()) {
            let message = format!("{message} (remembered)");
            return Err(ResolveError { kind: ResolveErrorKind::Failed, message });
        }
        let _permit = phase::queue_for_dns(&self.permits, 1).await;
        let answer = self.resolver.resolve(name).await;
        if self.resolver.generation() != generation {
            return answer;
        }
        let mut failing = self.failing.lock();
        match &answer {
            Err(error) if matches!(error.kind, ResolveErrorKind::Failed | ResolveErrorKind::Timeout) => {
                failing.failed(name, &error.message, Instant::now());
            }
            _ => failing.answered(name),
        }
        answer
    }

    fn permitted(&self, name: &str, mut found: Vec<IpAddr>) -> Result<Vec<IpAddr>, ResolveError> {
        let mut refusal = None;
        if self.unguarded.as_deref() != Some(name) {
            found.retain(|address| match self.guard.check(*address) {
                Ok(()) => true,
                Err(refused) => {
                    refusal.get_or_insert(refused);
                    false
                }
            });
        }
        if !found.is_empty() {
            return Ok(found);
        }
        Err(match refusal {
            Some(refused) => {
                ResolveError { kind: ResolveErrorKind::Refused, message: format!("{name}: {refused}") }
            }
            None => {
                ResolveError { kind: ResolveErrorKind::NoAddress, message: format!("{name} has no address") }
            }
        })
    }
}
