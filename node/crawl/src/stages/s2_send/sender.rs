//! The end of the middleware chain: adds credentials and cookies, and sends through the fetcher of the chosen proxy.

use std::sync::Arc;

use dolomedes_fetch::{
    ConfigError, FailureKind, Fetcher, FetcherConfig, TransportOptions,
    cookies::{CookieJar, MAX_PER_SITE},
};
use dolomedes_options::proxy::ProxyVariables;
use dolomedes_rules::secrets;
use http::{HeaderName, HeaderValue, header};
use lru::LruCache;
use parking_lot::Mutex;
use url::Url;

use super::request::Requester;
use crate::{
    credentials::merge_cookies,
    middleware::pins::Pins,
    middleware::{BoxFuture, Call, Reply, SITE_COOKIES, Transport, attempts::Attempts},
    model::{large_body::Receiver, preferences::locale_cookie},
};

/// The jar's partition for mirrors.
const MIRRORS: u64 = SITE_COOKIES + 1;
/// Its partition for unencrypted requests that must not have the session.
const PLAIN_HTTP: u64 = SITE_COOKIES + 2;
/// Proxies whose connections are kept.
const MAX_PROXIES: usize = 1_024;

/// The crawl's fetcher, and one more for each other route.
pub(crate) struct Fetchers {
    default: Fetcher,
    config: FetcherConfig,
    transport: TransportOptions,
    variables: Option<Arc<ProxyVariables>>,
    others: Mutex<LruCache<Route, Fetcher>>,
}

/// How a fetcher differs from the crawl's own.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Route {
    proxy: Option<Url>,
    hides_certificate: bool,
}

impl Fetchers {
    pub(crate) fn new(
        config: FetcherConfig,
        transport: TransportOptions,
        variables: Option<Arc<ProxyVariables>>,
    ) -> Result<Self, ConfigError> {
        Ok(Self {
            default: Fetcher::new(config.clone(), &transport)?,
            config,
            transport,
            variables,
            others: Mutex::new(LruCache::unbounded()),
        })
    }

    /// The fetcher for `url`. `proxy` is the choice of a middleware, and `is_recipient` lets it show the client certificate.
    pub(super) fn get(
        &self,
        url: &Url,
        proxy: Option<Url>,
        is_recipient: bool,
    ) -> Result<Fetcher, ConfigError> {
        let route = Route {
            proxy: proxy.or_else(|| self.variables.as_ref()?.proxy_for(url).cloned()),
            hides_certificate: !is_recipient && self.transport.identity.is_some(),
        };
        if route.proxy.is_none() && !route.hides_certificate {
            return Ok(self.default.clone());
        }

        let mut others = self.others.lock();
        if others.len() > MAX_PROXIES {
            others.pop_lru();
        }
        let create = || {
            let proxy = route.proxy.clone().or_else(|| self.config.proxy.clone());
            let mut transport = self.transport.clone();
            transport.identity.take_if(|_| route.hides_certificate);
            Fetcher::new(FetcherConfig { proxy, ..self.config.clone() }, &transport)
        };
        others.try_get_or_insert(route.clone(), create).cloned()
    }
}

pub(crate) struct Sender<'a> {
    pub requester: &'a Requester,
    /// Called when a request goes out.
    pub sent: &'a (dyn Fn() + Send + Sync),
}

impl Sender<'_> {
    /// Whether the call may have the user's own headers and client certificate.
    fn is_for_recipient(&self, call: &Call<'_>) -> bool {
        let Requester { credentials, recipients, .. } = self.requester;
        let url = &call.request.url;
        recipients.matter() && (call.is_mirrored || credentials.covers(url) || recipients.contains(url))
    }

    /// Adds the user's headers, and removes those that the call must not have.
    fn authorize(&self, call: &mut Call<'_>) {
        let credentials = &self.requester.credentials;
        let mut headers = credentials.headers(&call.request.url);
        if self.is_for_recipient(call) {
            headers.extend(self.requester.recipients.headers.clone());
        } else {
            for name in &self.requester.recipients.unbound {
                call.request.headers.remove(name);
            }
        }
        if call.proxy.is_some() {
            // It is meant for `--proxy`.
            headers.remove(header::PROXY_AUTHORIZATION);
        }
        headers.extend(std::mem::take(&mut call.request.headers));
        let is_secret = |(name, value): &(&HeaderName, &HeaderValue)| {
            value.is_sensitive() && *name != header::PROXY_AUTHORIZATION
        };
        // The user has written a mirror's address with its scheme.
        if headers.iter().any(|it| is_secret(&it))
            && (call.is_anonymous || !call.is_mirrored && self.withholds_from(&call.request.url))
        {
            let kept = headers.iter().filter(|it| !is_secret(it));
            headers = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
        }
        call.request.headers = headers;
    }

    /// Imports the call's cookies, and returns the partition of the jar that it uses.
    fn jar(&self, call: &Call<'_>) -> u64 {
        let Requester { credentials, cookies, .. } = self.requester;
        let url = &call.request.url;
        let jar = if call.is_mirrored { MIRRORS } else { SITE_COOKIES };
        cookies.import(jar, &call.cookies);
        if call.is_mirrored || !credentials.would_leak_cookies(url) {
            return jar;
        }
        if !call.is_anonymous && self.requester.has_cookies(url) {
            self.requester.report_plain_http(url);
        }
        PLAIN_HTTP
    }

    /// Sends an authorized call with its cookies.
    pub(crate) async fn exchange(&self, call: Call<'_>) -> Reply {
        let Requester { fetchers, cookies, .. } = self.requester;
        let jar = self.jar(&call);
        let is_recipient = self.is_for_recipient(&call);
        let mut request = call.request;
        let url = request.url.clone();
        if !call.is_anonymous
            && let Some(cookie) = cookies.header(jar, &url)
        {
            merge_cookies(&mut request.headers, cookie);
        }
        if let Some(host) = self.requester.host_header.as_deref().and_then(|it| it.parse().ok()) {
            request.headers.entry(header::HOST).or_insert(host);
        }
        if let Some(signer) = &self.requester.signer
            && let Err(error) =
                signer.sign(&url, dolomedes_options::clock::wall_ms() / 1_000, &mut request.headers)
        {
            return Reply::unsent(FailureKind::InvalidRequest, format!("cannot sign the request: {error}"));
        }
        let fetcher = match fetchers.get(&url, call.proxy, is_recipient) {
            Ok(fetcher) => fetcher,
            Err(error) => return Reply::unsent(FailureKind::InvalidRequest, error.to_string()),
        };
        let receiver = call.streaming.map(|streaming| Arc::new(Receiver::new(url.clone(), streaming)));
        let overflow = receiver.clone().map(|receiver| receiver as _);
        let mut result =
            self.requester.telemetry.fetch(&fetcher, request, call.body, overflow, self.sent).await;
        let mut streamed = None;
        if let Ok(response) = &mut result {
            streamed = receiver.and_then(|receiver| receiver.body.lock().take());
            let locale = call.keeps_locale.then(|| locale_cookie(&url, &response.headers)).flatten();
            for pins in call.pins.iter().chain(&locale.map(|name| Pins::Named([name].into()))) {
                pins.apply(&mut response.headers);
            }
        }
        let cookies_changed = !call.is_anonymous
            && result.as_ref().is_ok_and(|response| cookies.store(jar, &url, &response.headers));
        if let Some(site) = cookies.take_first_eviction() {
            self.announce(format!(
                "warning: {site} has over {MAX_PER_SITE} cookies or 7 KiB of them, so some are dropped; if a login is \
                 lost, give fewer cookies. Further sites are not reported"
            ));
        }
        Reply { cookies_changed, streamed, ..Reply::new(result) }
    }
}

impl Transport for Sender<'_> {
    fn send<'a>(&'a self, mut call: Call<'a>) -> BoxFuture<'a, Reply> {
        let url = &call.request.url;
        let has_password = || str::from_utf8(&call.body).ok().and_then(secrets::mask_body).is_some();
        if self.requester.credentials.would_leak(url) && has_password() {
            self.requester.report_plain_http(url);
            let message = "its body has a password, which is not sent unencrypted".to_owned();
            return Box::pin(std::future::ready(Reply::unsent(FailureKind::InvalidRequest, message)));
        }
        self.authorize(&mut call);
        match self.requester.accounts.of(&call.request.headers) {
            Some(account) => Box::pin(async move { account.send(self, call).await }),
            None => Box::pin(self.exchange(call)),
        }
    }

    fn withholds_from(&self, url: &Url) -> bool {
        let withholds = self.requester.credentials.would_leak(url);
        if withholds {
            self.requester.report_plain_http(url);
        }
        withholds
    }

    fn attempts(&self) -> Option<&Attempts> {
        Some(&self.requester.attempts)
    }

    fn cookies(&self) -> Option<&CookieJar> {
        Some(&self.requester.cookies)
    }

    fn announce(&self, text: String) {
        (self.requester.announce)(text);
    }
}
