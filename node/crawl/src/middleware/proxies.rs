//! Middleware that spreads hosts over a pool of proxies and avoids those that fail.

use std::time::Duration;

use dolomedes_fetch::FailureKind;
use dolomedes_options::redact;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{BoxFuture, Call, Middleware, Next, Reply};

/// Proxies that one request tries.
const MAX_TRIES: usize = 3;
/// Hosts whose failures are remembered, and the proxies for each.
const MAX_HOSTS: usize = 16_384;
const MAX_REMEMBERED: usize = 32;

pub(super) struct ProxyPool {
    proxies: Vec<Proxy>,
    /// Consecutive failures that take a proxy out of use.
    max_failures: u32,
    cooldown: Duration,
    /// For a host that has not answered since: the proxies through which it failed, oldest first.
    tried: Mutex<LruCache<u64, Vec<usize>>>,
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

impl Proxy {}

impl ProxyPool {
    pub(super) fn new(urls: Vec<Url>, max_failures: u32, cooldown: Duration) -> Self {
        let proxies = urls.into_iter().map(|url| Proxy { url, health: Mutex::default() }).collect();
        Self { proxies, max_failures, cooldown, tried: Mutex::new(LruCache::unbounded()) }
    }

    /// The proxies to try. Rendezvous hashing gives a host the same one on every node, and moves only the hosts of a proxy that
    /// fails. Those that have just failed for this host or are down come last, the longest unused first.
    fn ranked(&self, host: u64) -> Vec<usize> {
        let (tried, now) = (self.tried.lock().peek(&host).cloned().unwrap_or_default(), Instant::now());
        let mut ranked: Vec<usize> = (0..self.proxies.len()).collect();
        ranked.sort_by_cached_key(|&at| {
            let proxy = &self.proxies[at];
            let down_until = proxy.health.lock().down_until.filter(|until| *until > now);
            (
                tried.iter().position(|it| *it == at),
                down_until,
                xxh3_64_with_seed(proxy.url.as_str().as_bytes(), host),
            )
        });
        ranked.truncate(MAX_TRIES);
        ranked
    }

    /// Notes a failure, which may be the proxy's or the site's.
    fn on_failure(&self, host: u64, proxy: usize) {
        let mut hosts = self.tried.lock();
        let tried = hosts.get_or_insert_mut(host, Vec::new);
        tried.retain(|it| *it != proxy);
        tried.push(proxy);
        tried.drain(..tried.len().saturating_sub(MAX_REMEMBERED));
        if hosts.len() > MAX_HOSTS {
            hosts.pop_lru();
        }
    }

    /// The site has answered through `proxy`, so the failures through other proxies were theirs.
    fn on_success(&self, host: u64, proxy: usize, next: Next<'_>) {
        let name = |at: usize| redact::url(self.proxies[at].url.as_str());
        if std::mem::take(&mut *self.proxies[proxy].health.lock()).down_until.is_some() {
            next.announce(format!("proxy {} works again", name(proxy)));
        }
        let tried = self.tried.lock().pop(&host);
        for other in tried.into_iter().flatten().filter(|other| *other != proxy) {
            let mut health = self.proxies[other].health.lock();
            health.failures = health.failures.saturating_add(1);
            if health.failures >= self.max_failures
                && health.down_until.replace(Instant::now() + self.cooldown).is_none()
            {
                next.announce(format!("proxy {} is failing; its hosts use the other proxies", name(other)));
            }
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
            let host = xxh3_64(call.request.url.host_str().unwrap_or_default().as_bytes());
            // Without a tunnel, a proxy reports its own errors as a response.
            let is_gateway_error =
                |status: u16| call.request.url.scheme() == "http" && matches!(status, 502..=504);
            let mut ranked = self.ranked(host).into_iter();
            while let Some(proxy) = ranked.next() {
                let reply =
                    next.run(Call { proxy: Some(self.proxies[proxy].url.clone()), ..call.clone() }).await;
                match &reply.result {
                    Ok(response) if !is_gateway_error(response.status.as_u16()) => {
                        self.on_success(host, proxy, next)
                    }
                    Err(failure) if !failure.kind.is_retryable() => {}
                    _ => self.on_failure(host, proxy),
                }
                if !reply.result.as_ref().is_err_and(|failure| is_unsent(failure.kind)) || ranked.len() == 0 {
                    return reply;
                }
            }
            Reply::unsent(FailureKind::Proxy, "the proxy pool is empty".into())
        })
    }
}
