//! Middleware that spreads hosts over a pool of proxies and avoids those that fail.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dolomedes_netproto::fetch::FailureKind;
use dolomedes_options::redact;
use tokio::time::Instant;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{BoxFuture, Call, Middleware, Next, Reply};

/// Proxies that one request tries.
const MAX_TRIES: usize = 3;

pub(super) struct ProxyPool {
    proxies: Vec<Proxy>,
    /// Consecutive failures that take a proxy out of use.
    max_failures: u32,
    cooldown: Duration,
}

struct Proxy {
    url: Url,
    health: Mutex<Health>,
}

#[derive(Default)]
struct Health {
    failures: u32,
    down_until: Option<Instant>,
}

impl Proxy {
    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProxyPool {
    pub(super) fn new(urls: Vec<Url>, max_failures: u32, cooldown: Duration) -> Self {
        let proxies = urls.into_iter().map(|url| Proxy { url, health: Mutex::default() }).collect();
        Self { proxies, max_failures, cooldown }
    }

    /// The proxies to try. Rendezvous hashing gives a host the same one on every node, and moves only the hosts of a
    /// proxy that fails. Those that are down come last, the longest unused first.
    fn ranked(&self, host: &str) -> Vec<&Proxy> {
        let (seed, now) = (xxh3_64(host.as_bytes()), Instant::now());
        let mut ranked: Vec<&Proxy> = self.proxies.iter().collect();
        ranked.sort_by_cached_key(|proxy| {
            let down_until = proxy.health().down_until.filter(|until| *until > now);
            (down_until, xxh3_64_with_seed(proxy.url.as_str().as_bytes(), seed))
        });
        ranked.truncate(MAX_TRIES);
        ranked
    }

    fn record(&self, proxy: &Proxy, failure: Option<FailureKind>, next: Next<'_>) {
        let mut health = proxy.health();
        let change = match failure {
            None => std::mem::take(&mut *health).down_until.map(|_| "works again".to_owned()),
            Some(kind) if !kind.is_retryable() => None,
            Some(kind) => {
                health.failures = health.failures.saturating_add(1);
                let went_down = health.failures >= self.max_failures
                    && health.down_until.replace(Instant::now() + self.cooldown).is_none();
                went_down.then(|| format!("is failing ({}); its hosts use the other proxies", kind.as_str()))
            }
        };
        if let Some(change) = change {
            next.announce(format!("proxy {} {change}", redact::url(proxy.url.as_str())));
        }
    }
}

/// Whether the request cannot have reached the site, so that sending it again is still polite.
fn is_unsent(kind: FailureKind) -> bool {
    use FailureKind::{ConnectTimeout, Dns, DnsFailure, DnsTimeout, Proxy, TlsTimeout};
    matches!(kind, Proxy | ConnectTimeout | Dns | DnsFailure | DnsTimeout | TlsTimeout)
}

impl Middleware for ProxyPool {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            let mut ranked = self.ranked(call.request.url.host_str().unwrap_or_default()).into_iter();
            while let Some(proxy) = ranked.next() {
                let reply = next.run(Call { proxy: Some(proxy.url.clone()), ..call.clone() }).await;
                let failure = reply.result.as_ref().err().map(|failure| failure.kind);
                self.record(proxy, failure, next);
                if !failure.is_some_and(is_unsent) || ranked.len() == 0 {
                    return reply;
                }
            }
            Reply::unsent(FailureKind::Proxy, "the proxy pool is empty".into())
        })
    }
}
