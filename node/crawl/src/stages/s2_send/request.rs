//! Sends a crawl's requests: sets up the fetcher, handles cookies, and fetches robots.txt through its
//! redirects.

use std::{collections::HashSet, sync::Arc, time::Duration};

use anyhow::Context as _;
use dolomedes_document::{url::AsWritten as _, usage::Purpose};
use dolomedes_fetch::{
    Cut, Deadlines, FetchFailure, Fetched, FetcherConfig, HttpVersions, Limits, MinRate, Request,
    StaticNames, cookies::CookieJar, redirect,
};
use dolomedes_options::{HttpChoice, clock::Clock, redact::is_credential};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use parking_lot::Mutex;
use url::Url;

use super::{
    basic_auth::Accounts,
    host_result, millis,
    recipients::Recipients,
    scripts::LocalStorage,
    sender::{Fetchers, Sender},
    shared_robots::SharedRobots,
};
use crate::{
    config::{NetworkConfig, signing::Signer},
    credentials::Credentials,
    middleware::{Call, Chain, Reply, SITE_COOKIES, attempts::Attempts},
    model::{answer::Answer, cause::Cause, challenge, exchange_times::ExchangeTimes},
    observe::Requests,
    politeness::{FetchResult, shared::SharedHosts},
    robots::{self, RobotsAnswer, RobotsPolicy, RobotsVerdict},
    schedule::{
        host_state::{HostState, Identity},
        scheduler::Feedback,
    },
    seal,
};

/// Sites whose cookies are kept at the same time.
const COOKIE_SITES: usize = 10_000;
const MAX_REPORTED_ORIGINS: usize = 50;
/// The window over which a body's minimum rate is measured.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// Makes requests.
pub struct Requester {
    pub(crate) fetchers: Arc<Fetchers>,
    pub(crate) telemetry: Requests,
    pub(super) chain: Chain,
    /// Receives the events that middleware reports.
    pub announce: Box<dyn Fn(String) + Send + Sync>,
    deadlines: Deadlines,
    limits: Limits,
    keep_wire: bool,
    pub(crate) cookies: CookieJar,
    /// Whether the host state gets the cookies only [sealed](seal).
    pub(crate) seals_cookies: bool,
    pub(crate) storage: LocalStorage,
    pub(crate) credentials: Credentials,
    pub(crate) recipients: Recipients,
    pub(crate) attempts: Attempts,
    pub(crate) accounts: Accounts,
    /// The origins that credentials were withheld from.
    withheld_from: Mutex<HashSet<String>>,
    /// The user's headers ask for a 304, or for a 206.
    conditional: bool,
    ranged: bool,
    pub(crate) purposes: Vec<Purpose>,
    pub(super) signer: Option<Arc<Signer>>,
    /// The value of `--header Host:`, which a signature has to cover.
    pub(super) host_header: Option<String>,
    pub(super) robots: RobotsPolicy,
    shared_robots: Option<SharedRobots>,
    pub(crate) identity: Identity,
    pub(crate) clock: Clock,
}

impl Requester {
    /// Creates a requester. `robots_retry_ms` is the first retry delay for an unreachable robots.txt.
    pub fn new(
        config: &NetworkConfig,
        keep_wire: bool,
        robots_retry_ms: u64,
        clock: Clock,
    ) -> anyhow::Result<Self> {
        let mut headers = HeaderMap::new();
        let mut private = HeaderMap::new();
        let mut credentials = Credentials::new(config);
        for (name, value) in &config.headers {
            let (name, value) =
                (HeaderName::try_from(name.as_str())?, HeaderValue::from_bytes(value.as_bytes())?);
            if is_credential(name.as_str()) {
                credentials.add_header(name, value);
            } else if dolomedes_options::redact::is_public_header(name.as_str()) {
                headers.append(name, value);
            } else {
                private.append(name, value);
            }
        }
        let conditional =
            headers.contains_key(header::IF_NONE_MATCH) || headers.contains_key(header::IF_MODIFIED_SINCE);
        let ranged = headers.contains_key(header::RANGE);
        let ca_pem = match &config.ca_file {
            None => None,
            Some(path) => Some(
                std::fs::read(path)
                    .with_context(|| format!("--ca-file: cannot read `{}`", path.display()))?,
            ),
        };
        let mut static_names = StaticNames::default();
        for (pattern, address) in &config.resolve {
            static_names.insert(pattern, *address);
        }
        let deadlines = Deadlines {
            dns: config.dns_timeout,
            connect: config.connect_timeout,
            tls: config.tls_timeout,
            first_byte: config.first_byte_timeout,
            idle: config.idle_timeout,
            total: config.total_timeout,
            min_rate: (config.min_rate > 0).then(|| MinRate {
                bytes: config.min_rate.saturating_mul(RATE_WINDOW.as_secs()),
                window: RATE_WINDOW,
            }),
        };
        let settings = FetcherConfig {
            user_agent: config.user_agent.clone(),
            headers,
            ca_pem,
            proxy: config.proxy.clone(),
            allow_nets: config.allow_nets.clone(),
            static_names,
            http: match config.http {
                HttpChoice::Auto | HttpChoice::Http3 | HttpChoice::Tcp => HttpVersions::Auto,
                HttpChoice::Http1 => HttpVersions::Http1,
                HttpChoice::Http2 => HttpVersions::Http2,
            },
            connect_bound: config.dns_timeout + config.connect_timeout + config.tls_timeout,
            ..FetcherConfig::default()
        };
        let fetchers = Fetchers::new(settings, config.transport.clone(), config.proxy_variables.clone())
            .with_context(|| match &config.ca_file {
                Some(path) => format!("cannot set up the network (--ca-file `{}`)", path.display()),
                None => "cannot set up the network".to_owned(),
            })?;
        Ok(Self {
            fetchers: fetchers.into(),
            telemetry: Requests::new(config.send_traceparent),
            chain: config.middleware.clone(),
            announce: Box::new(|text| tracing::warn!("{text}")),
            deadlines,
            limits: Limits {
                wire_bytes: config.max_body,
                decoded_bytes: config.max_body,
                ..Limits::default()
            },
            keep_wire,
            cookies: CookieJar::new(COOKIE_SITES),
            seals_cookies: false,
            storage: LocalStorage::default(),
            credentials,
            recipients: Recipients::new(
                private,
                config.middleware.unbound_headers.clone(),
                config.transport.identity.is_some(),
            ),
            attempts: Attempts::new(clock, None),
            accounts: Accounts::default(),
            withheld_from: Mutex::default(),
            conditional,
            ranged,
            robots: RobotsPolicy {
                token: robots::product_token(&config.user_agent).to_owned(),
                forbidden_disallows: false,
                retry_min_ms: robots_retry_ms,
            },
            shared_robots: None,
            purposes: config.purposes.clone(),
            signer: config.signer.clone(),
            host_header: config
                .headers
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case("host"))
                .map(|(_, value)| value.clone()),
            identity: Identity::of(config),
            clock,
        })
    }

    /// Sends credentials to the origins of `seeds`. The `earlier` seeds of a resumed crawl keep only their own logins.
    pub fn with_seeds(mut self, seeds: &[String], earlier: &[String]) -> Self {
        let parse = |seed: &String| Url::parse_as_written(seed).ok();
        earlier.iter().filter_map(parse).for_each(|seed| self.credentials.add_login(&seed));
        seeds.iter().filter_map(parse).for_each(|seed| self.add_seed(&seed));
        self
    }

    pub(crate) fn add_seed(&mut self, seed: &Url) {
        self.credentials.add_seed(seed);
        self.recipients.add(seed);
    }

    /// Shares robots.txt with the other jobs and scrapes of `hosts`. `config` is the one that it was created with.
    pub(crate) fn share_robots(&mut self, hosts: &SharedHosts, config: &NetworkConfig) {
        self.shared_robots = SharedRobots::new(hosts.clone(), config);
    }

    /// A requester with the same connections and settings, and with cookies of its own.
    pub(crate) fn session(&self) -> Self {
        Self {
            fetchers: self.fetchers.clone(),
            telemetry: self.telemetry.clone(),
            chain: self.chain.clone(),
            announce: Box::new(|text| tracing::warn!("{text}")),
            cookies: CookieJar::new(COOKIE_SITES),
            seals_cookies: false,
            storage: LocalStorage::default(),
            credentials: self.credentials.clone(),
            recipients: self.recipients.without_sites(),
            attempts: Attempts::new(self.clock, None),
            accounts: Accounts::default(),
            withheld_from: Mutex::default(),
            robots: self.robots.clone(),
            purposes: self.purposes.clone(),
            signer: self.signer.clone(),
            host_header: self.host_header.clone(),
            shared_robots: self.shared_robots.clone(),
            ..*self
        }
    }

    pub(crate) fn has_credentials(&self) -> bool {
        self.credentials.exist()
    }

    /// Warns once for each origin that it gets no credentials.
    pub(crate) fn report_plain_http(&self, url: &Url) {
        let origin = url.origin().ascii_serialization();
        let mut reported = self.withheld_from.lock();
        if reported.len() < MAX_REPORTED_ORIGINS && reported.insert(origin.clone()) {
            (self.announce)(format!(
                "warning: {origin} is not encrypted, so it gets no credentials; to send them anyway, name it with http:// \
                 in a seed, in --credentials-host or in the middleware's `hosts`"
            ));
        }
    }

    /// Counts requests in the metrics of `job`.
    pub(crate) fn for_job(mut self, job: &str) -> Self {
        self.telemetry.set_job(job);
        self
    }

    /// Whether a status is a success for the requests made here: 304 and 206 are only if they were asked for.
    pub(crate) fn is_success(&self, status: StatusCode) -> bool {
        match status {
            StatusCode::NOT_MODIFIED => self.conditional,
            StatusCode::PARTIAL_CONTENT => self.ranged,
            _ => status.is_success(),
        }
    }

    /// Whether the user has given this header, and its value may be a secret.
    pub(super) fn is_private(&self, name: &str) -> bool {
        self.recipients.headers.contains_key(name) || self.chain.private_headers.iter().any(|it| it == name)
    }

    /// Whether a request for `url` would carry cookies that a site has set.
    pub fn has_cookies(&self, url: &Url) -> bool {
        self.cookies.header(SITE_COOKIES, url).is_some()
    }

    /// The address that stands for the URL's host in politeness groups.
    pub(crate) async fn address_of(&self, url: &Url) -> Option<std::net::IpAddr> {
        let fetcher = self.fetchers.get(url, None, true).ok()?;
        fetcher.address_of(url, self.deadlines.dns).await
    }

    /// One exchange for a request that a rule has built. A login waits for `pause` between its requests.
    pub async fn fetch(
        &self,
        url: &Url,
        built: &dolomedes_rules::Request,
        pause: Duration,
    ) -> Result<Fetched, FetchFailure> {
        self.send(Call { pause, ..self.call(url, None).built(built) }, &|| {}).await.result
    }

    /// The call for a page. `max_body` replaces `--max-body`.
    pub(crate) fn call<'a>(&self, url: &Url, max_body: Option<u64>) -> Call<'a> {
        Call::new(self.request(url.clone(), max_body, self.keep_wire))
    }

    /// Passes a call through the middleware and sends it.
    pub(crate) async fn send(&self, call: Call<'_>, sent: &(dyn Fn() + Send + Sync)) -> Reply {
        self.chain.run(call, &Sender { requester: self, sent }).await
    }

    /// The scheduler's feedback after a request for `url`.
    pub(crate) fn feedback(&self, url: &Url, reply: &Reply) -> Feedback {
        let cookies = self.cookies.export(SITE_COOKIES, url);
        Feedback {
            cookies: if self.seals_cookies { seal::close(&cookies) } else { cookies }.into(),
            extra_delay_ms: millis(reply.extra_delay),
            ..Feedback::default()
        }
    }

    /// Imports the cookies from the state of a newly leased host.
    pub(crate) fn restore_cookies(&self, note: &[u8]) {
        let mut session = HostState::session(note);
        session.continue_as(self.identity);
        self.cookies.import(SITE_COOKIES, &seal::open(&session.cookies));
    }

    fn request(&self, mut url: Url, max_body: Option<u64>, keep_wire: bool) -> Request {
        url.set_fragment(None);
        let limits = max_body.map_or(self.limits, |bytes| Limits {
            wire_bytes: bytes,
            decoded_bytes: bytes,
            ..self.limits
        });
        Request { deadlines: self.deadlines, limits, keep_wire, ..Request::get(url) }
    }

    /// Finds out whether a host responds at all, for crawls that do not fetch robots.txt. The verdict allows everything.
    pub(crate) async fn probe(&self, host_key: &str, sent: &(dyn Fn() + Send + Sync)) -> RobotsFetched {
        let mut fetched = self.without_rules();
        if let Ok(url) = Url::parse(host_key) {
            let request = Request { method: http::Method::HEAD, ..self.request(url, None, false) };
            let exchange = self.send(Call::new(request), sent).await.result;
            fetched.result = host_result(&exchange, std::time::SystemTime::now());
            fetched.times = Some(ExchangeTimes::of(&exchange));
            fetched.cause = exchange.as_ref().err().map(Cause::of);
        }
        fetched
    }

    pub(crate) fn without_rules(&self) -> RobotsFetched {
        let verdict = RobotsVerdict::from_answer(
            RobotsAnswer::RedirectsExceeded,
            None,
            &self.robots,
            None,
            self.clock.now_ms(),
        );
        RobotsFetched {
            verdict,
            result: FetchResult::Abandoned,
            redirected: false,
            cause: None,
            challenge: None,
            times: None,
            answer: None,
            free_retry_ms: None,
        }
    }

    /// Fetches a host's robots.txt and returns the verdict and the result for the host throttle. Waits for
    /// `pause` before each redirect, and calls `sent` whenever a request is written.
    pub async fn robots(
        &self,
        host_key: &str,
        previous: Option<Arc<RobotsVerdict>>,
        pause: Duration,
        sent: &(dyn Fn() + Send + Sync),
    ) -> RobotsFetched {
        let mut fetched = self.robots_file(host_key, previous.as_deref(), pause, sent).await;
        if !self.needs_tdmrep()
            || fetched.cause.is_some()
            || fetched.verdict.usage().reserve_all(&self.purposes)
        {
            return fetched;
        }
        fetched.redirected = true;
        if let Err(cause) = Box::pin(self.add_tdmrep(host_key, &mut fetched.verdict, pause, sent)).await {
            fetched.verdict = RobotsVerdict::from_answer(
                RobotsAnswer::Unreachable,
                None,
                &self.robots,
                previous.as_deref(),
                self.clock.now_ms(),
            );
            fetched.cause = Some(cause);
        }
        fetched
    }

    async fn robots_file(
        &self,
        host_key: &str,
        previous: Option<&RobotsVerdict>,
        pause: Duration,
        sent: &(dyn Fn() + Send + Sync),
    ) -> RobotsFetched {
        let verdict = |answer: RobotsAnswer<'_>, url: Option<&Url>| {
            RobotsVerdict::from_answer(answer, url, &self.robots, previous, self.clock.now_ms())
        };
        let mut fetched = self.without_rules();
        let Ok(mut url) = Url::parse(host_key).and_then(|host| host.join("/robots.txt")) else {
            return RobotsFetched { verdict: verdict(RobotsAnswer::Unreachable, None), ..fetched };
        };
        let shared =
            self.shared_robots.as_ref().filter(|_| !self.has_credentials() && !self.has_cookies(&url));
        // A later round must see the site as it is now.
        if previous.is_none()
            && let Some(file) = shared.and_then(|shared| shared.get(host_key))
            && let Ok(status) = u16::try_from(file.status)
        {
            let answer = RobotsAnswer::Response { status, body: &file.body, truncated: false };
            return RobotsFetched {
                verdict: verdict(answer, Url::parse_as_written(&file.url).ok().as_ref()),
                ..fetched
            };
        }
        for hop in 0..=robots::MAX_REDIRECTS {
            if hop > 0 {
                fetched.redirected = true;
                tokio::time::sleep(pause).await;
            }
            let request = self.request(url.clone(), Some(robots::BYTE_LIMIT as u64 + 1), false);
            let exchange = self.send(Call { is_robots: true, ..Call::new(request) }, sent).await.result;
            // Only the first response is known to come from this host.
            if hop == 0 {
                fetched.answer = exchange.as_ref().ok().and_then(|response| Answer::of(&url, response));
                fetched.times = Some(ExchangeTimes::of(&exchange));
                fetched.result = host_result(&exchange, std::time::SystemTime::now());
            }
            match exchange
                .as_ref()
                .map(|response| redirect::location(&url, response.status, &response.headers))
            {
                Ok(Ok(Some(target))) => url = target,
                Ok(Err(_)) => break,
                Ok(Ok(None)) | Err(_) => {
                    let answer = exchange
                        .as_ref()
                        .map_err(Cause::of)
                        .and_then(|response| self.robots_answer(response));
                    fetched.verdict =
                        verdict(*answer.as_ref().unwrap_or(&RobotsAnswer::Unreachable), Some(&url));
                    fetched.cause = answer.err();
                    fetched.challenge =
                        exchange.as_ref().ok().and_then(|it| challenge::vendor(&it.headers, &it.body));
                    if let (Some(shared), Ok(response), None) = (shared, &exchange, fetched.challenge) {
                        shared.offer(host_key, &url, response);
                    }
                    break;
                }
            }
        }
        fetched
    }

    /// The response as a robots.txt, or why the file counts as unreachable. A partial file may lack the rule that
    /// disallows a URL, so it is accepted only if our own size limit truncated it.
    fn robots_answer<'a>(&self, response: &'a Fetched) -> Result<RobotsAnswer<'a>, Cause> {
        let status = response.status.as_u16();
        match (status, response.truncated) {
            (206 | 304, _) if !self.is_success(response.status) => {
                Err(Cause::robots(format_args!("has the unrequested status {status}")))
            }
            (407 | 429 | 500.., _) => Err(Cause::robots(format_args!("has status {status}"))),
            (200..=299, Some(cut)) if !matches!(cut, Cut::WireSize | Cut::DecodedSize) => {
                Err(Cause::robots(format_args!("did not arrive intact ({})", cut.as_str())))
            }
            (_, cut) => Ok(RobotsAnswer::Response { status, body: &response.body, truncated: cut.is_some() }),
        }
    }
}

/// The result of fetching robots.txt.
pub struct RobotsFetched {
    pub verdict: RobotsVerdict,
    /// The result for the host throttle.
    pub result: FetchResult,
    /// Whether further requests followed the first.
    pub redirected: bool,
    /// Why the file is unreachable, if it is.
    pub cause: Option<Cause>,
    /// Whose bot challenge came in its place.
    pub challenge: Option<&'static str>,
    /// Those of the first request.
    pub(crate) times: Option<ExchangeTimes>,
    pub(crate) answer: Option<Answer>,
    /// If the crawl's own load has made it fail: the wait until it is repeated. The verdict is then void.
    pub(crate) free_retry_ms: Option<u64>,
}
