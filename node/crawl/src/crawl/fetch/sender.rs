//! The end of the middleware chain: adds credentials and cookies, and sends through the fetcher of the chosen proxy.

use std::sync::{Mutex, PoisonError};

use dolomedes_netproto::fetch::{
    ConfigError, FailureKind, Fetcher, FetcherConfig, TransportOptions,
    cookies::{CookieJar, MAX_PER_SITE},
};
use http::{HeaderName, HeaderValue, header};
use lru::LruCache;
use url::Url;

use super::{
    credentials::merge_cookies,
    request::{JOB, Requester},
};
use crate::middleware::{BoxFuture, Call, Reply, Transport};

/// The jar's partition for mirrors.
const MIRRORS: u64 = JOB + 1;
/// Proxies whose connections are kept.
const MAX_PROXIES: usize = 1_024;

/// The crawl's fetcher, and one more for each proxy that middleware chooses.
pub(crate) struct Fetchers {
    pub default: Fetcher,
    config: FetcherConfig,
    transport: TransportOptions,
    proxied: Mutex<LruCache<Url, Fetcher>>,
}

impl Fetchers {
    pub(crate) fn new(config: FetcherConfig, transport: TransportOptions) -> Result<Self, ConfigError> {
        Ok(Self {
            default: Fetcher::with_transport(config.clone(), &transport)?,
            config,
            transport,
            proxied: Mutex::new(LruCache::unbounded()),
        })
    }

    fn get(&self, proxy: Option<Url>) -> Result<Fetcher, ConfigError> {
        let Some(proxy) = proxy else { return Ok(self.default.clone()) };
        let mut proxied = self.proxied.lock().unwrap_or_else(PoisonError::into_inner);
        if proxied.len() > MAX_PROXIES {
            proxied.pop_lru();
        }
        let create = || {
            Fetcher::with_transport(
                FetcherConfig { proxy: Some(proxy.clone()), ..self.config.clone() },
                &self.transport,
            )
        };
        proxied.try_get_or_insert(proxy.clone(), create).cloned()
    }
}

pub(crate) struct Sender<'a> {
    pub requester: &'a Requester,
    /// Called when a request goes out.
    pub sent: &'a (dyn Fn() + Send + Sync),
}

impl Transport for Sender<'_> {
    fn send<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            let Requester { fetchers, credentials, cookies, .. } = self.requester;
            let mut request = call.request;
            let url = request.url.clone();
            let mut headers = credentials.headers(&url);
            if call.proxy.is_some() {
                // It is meant for `--proxy`.
                headers.remove(header::PROXY_AUTHORIZATION);
            }
            headers.extend(request.headers);
            let jar = if call.is_mirrored { MIRRORS } else { JOB };
            cookies.import(jar, &call.cookies);
            if call.is_anonymous {
                let is_kept = |(name, value): &(&HeaderName, &HeaderValue)| {
                    !value.is_sensitive() || *name == header::PROXY_AUTHORIZATION
                };
                headers = headers
                    .iter()
                    .filter(is_kept)
                    .map(|(name, value)| (name.clone(), value.clone()))
                    .collect();
            } else if let Some(cookie) = cookies.header(jar, &url) {
                merge_cookies(&mut headers, cookie);
            }
            request.headers = headers;
            let fetcher = match fetchers.get(call.proxy) {
                Ok(fetcher) => fetcher,
                Err(error) => return Reply::unsent(FailureKind::InvalidRequest, error.to_string()),
            };
            let result = self.requester.telemetry.fetch(&fetcher, request, call.body, self.sent).await;
            let cookies_changed = !call.is_anonymous
                && result.as_ref().is_ok_and(|response| cookies.store(jar, &url, &response.headers));
            if let Some(site) = cookies.take_first_eviction() {
                self.announce(format!(
                    "warning: {site} has over {MAX_PER_SITE} cookies or 7 KiB of them, so some are dropped; if a login is \
                     lost, give fewer cookies. Further sites are not reported"
                ));
            }
            Reply { cookies_changed, ..Reply::new(result) }
        })
    }

    fn cookies(&self) -> Option<&CookieJar> {
        Some(&self.requester.cookies)
    }

    fn announce(&self, text: String) {
        (self.requester.announce)(text);
    }
}
