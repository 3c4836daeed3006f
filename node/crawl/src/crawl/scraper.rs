//! Single pages for many callers at once. They share connections, robots.txt and each host's delay, but no cookies or credentials.

use std::{sync::Arc, time::Duration};

use anyhow::anyhow;
use dolomedes_document::url::host_key;
use dolomedes_fetch::{FailureKind, FetchFailure};
use dolomedes_items::RuleVersion;
use dolomedes_options::{clock::Clock, redact::is_credential};
use dolomedes_rules::{RenderMode, Request, Step};
use http::HeaderMap;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use super::single::{Gate, Single, SinglePage};
use crate::{
    config::{CrawlConfig, NetworkConfig},
    middleware::BoxFuture,
    model::cause::Cause,
    politeness::shared::{Limits, Permit, SharedHosts},
    stages::{
        s2_send::request::Requester,
        s4_render::{Renderer, Robots},
    },
};

/// Why a page is not fetched. Other errors are those of the site.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The host's next turn comes after the deadline.
    #[error(
        "other requests wait for {0}, whose limits apply to all of them; try again later, or raise `timeout`"
    )]
    Busy(String, Duration),
    /// By robots.txt.
    #[error("robots.txt disallows {0}")]
    Disallowed(Url),
    /// By its site.
    #[error("the site has reserved {0} against this --purpose; ask its owner for permission")]
    Reserved(Url),
}

/// Why the request for a scraped page, or for its robots.txt, has got no response.
pub fn failure_kind(error: &anyhow::Error) -> Option<FailureKind> {
    match error.downcast_ref::<FetchFailure>() {
        Some(failure) => Some(failure.kind),
        None => error.downcast_ref::<Cause>()?.kind,
    }
}

/// One caller's request for a page.
#[derive(Clone)]
pub struct Scrape {
    /// An http or https URL, which may hold a login.
    pub url: Url,
    /// They go only to the URL's origin.
    pub headers: HeaderMap,
    /// The rules that it is for, and their carried values.
    pub request: Request,
    /// They may ask for rendering.
    pub rules: Option<Arc<RuleVersion>>,
    /// Replaces `--render`.
    pub mode: Option<RenderMode>,
    /// A request that would have to wait beyond it is refused at once.
    pub deadline: Instant,
    /// What to do in the browser, if the page is rendered.
    pub steps: Vec<Step>,
    /// Whether a PNG is taken then.
    pub screenshot: bool,
}

impl Scrape {
    /// A plain request.
    pub fn new(url: Url, deadline: Instant) -> Self {
        Self {
            url,
            headers: HeaderMap::new(),
            rules: None,
            request: Request::default(),
            mode: None,
            deadline,
            steps: Vec::new(),
            screenshot: false,
        }
    }
}

/// Fetches pages on demand.
pub struct Scraper {
    requester: Requester,
    renderer: Renderer,
    network: NetworkConfig,
    robots: Robots,
    obeys_robots: bool,
    delay: Duration,
    max_crawl_delay: Duration,
    per_host: u32,
    hosts: SharedHosts,
    /// Present if nothing else shares `hosts`.
    _timers: Option<AbortOnDropHandle<()>>,
}

impl Scraper {
    /// Uses the network, politeness and rendering settings of `config`. Without `shared`, its scrapes wait only for each other's
    /// delays, and any number may be in flight.
    pub fn new(config: &CrawlConfig, shared: Option<SharedHosts>, clock: Clock) -> anyhow::Result<Self> {
        let is_alone = shared.is_none();
        let hosts = shared.unwrap_or_default();
        // Scrapes have a concurrency of their own.
        let mut network = config.network.clone();
        network.transport.address_limit = None;
        network.transport.per_host = network.transport.per_host.filter(|_| !is_alone);
        let mut requester = Requester::new(&network, false, config.run.retry_delay_ms, clock)?;
        requester.share_robots(&hosts, &config.network);
        Ok(Self {
            requester,
            renderer: Renderer::new(config.render.clone(), &config.network),
            network,
            robots: Robots::default(),
            obeys_robots: true,
            delay: Duration::from_millis(config.run.delay_ms),
            max_crawl_delay: Duration::from_millis(config.run.max_crawl_delay_ms),
            per_host: if is_alone { u32::MAX } else { config.run.per_host },
            _timers: is_alone.then(|| AbortOnDropHandle::new(tokio::spawn(hosts.clone().run_timers()))),
            hosts,
        })
    }

    /// The page at the end of the redirects. A bot challenge is an error.
    pub async fn scrape(
        &self,
        Scrape { url, headers, mut request, rules, mode, deadline, steps, screenshot }: Scrape,
    ) -> anyhow::Result<SinglePage> {
        let mut requester = self.requester.session();
        // What a caller's credentials have fetched must not reach another through the cache.
        let round = if headers.is_empty() && url.username().is_empty() { 0 } else { fastrand::u64(1..) };
        requester.add_seed(&url);
        for (name, value) in &headers {
            if is_credential(name.as_str()) {
                requester.credentials.add_header(name.clone(), value.clone());
            } else {
                request
                    .headers
                    .insert(name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned());
            }
        }
        let own =
            (screenshot || !steps.is_empty()).then(|| self.renderer.with(&self.network, steps, screenshot));
        let renderer = own.as_ref().or(Some(&self.renderer));
        let single =
            Single { requester: &requester, renderer, mode, rules: rules.as_ref(), round, pause: self.delay };
        let page = single.fetch(url, request, Some(&Turns { scraper: self, deadline })).await?;
        self.unless_reserved(page).await
    }

    /// A scraper for one user, whose credentials go to the hosts of the seeds.
    pub fn for_seeds(config: &CrawlConfig, announce: fn(String)) -> anyhow::Result<Self> {
        let scraper = Self::new(config, None, Clock::start())?;
        let mut requester = scraper.requester.with_seeds(&config.job.seeds, &[]);
        requester.announce = Box::new(announce);
        Ok(Self { requester, obeys_robots: !config.job.ignore_robots, ..scraper })
    }

    /// As [`scrape`](Self::scrape), but all such calls share their cookies and logins.
    pub async fn fetch(
        &self,
        url: Url,
        request: Request,
        rules: Option<&Arc<RuleVersion>>,
        deadline: Instant,
    ) -> anyhow::Result<SinglePage> {
        let single = Single {
            requester: &self.requester,
            renderer: Some(&self.renderer),
            mode: None,
            rules,
            round: 0,
            pause: self.delay,
        };
        let page = single.fetch(url, request, Some(&Turns { scraper: self, deadline })).await?;
        self.unless_reserved(page).await
    }

    async fn unless_reserved(&self, mut page: SinglePage) -> anyhow::Result<SinglePage> {
        let input = &page.input;
        let robots = self.robots.of(&input.url, &self.requester).await;
        page.usage.add(self.requester.usage(&input.url, Some(&robots.verdict), &input.headers, &input.body));
        if page.usage.reserves(&self.requester.purposes, page.screenshot.is_some()) {
            return Err(Refusal::Reserved(page.input.url).into());
        }
        Ok(page)
    }

    /// The sitemaps that the robots.txt of the URL's host names.
    pub async fn sitemaps(&self, url: &Url) -> Vec<Url> {
        self.robots.of(url, &self.requester).await.verdict.sitemaps().to_vec()
    }

    async fn wait_for_turn(&self, url: Url, deadline: Instant) -> anyhow::Result<Option<Permit>> {
        let robots = self.robots.of(&url, &self.requester).await;
        if self.obeys_robots && !robots.verdict.allows(&url) {
            return Err(match &robots.cause {
                Some(cause) => anyhow!(cause.clone()).context(format!("cannot fetch {url}")),
                None => Refusal::Disallowed(url).into(),
            });
        }
        let crawl_delay = robots.verdict.crawl_delay().unwrap_or_default().min(self.max_crawl_delay);
        let limits = Limits {
            delay_ms: self.delay.as_millis() as u64,
            crawl_delay_ms: Some(crawl_delay.as_millis() as u64),
            per_host: self.per_host,
        };
        let host = host_key(&url);
        // So that the caller learns that the host is busy, and not that the page is slow.
        let deadline = deadline - (deadline - Instant::now()) / 20;
        let mut permit = self.hosts.enter(host.as_bytes(), limits, Some(deadline));
        if let Err(wait_ms) = permit.wait().await {
            return Err(Refusal::Busy(host.into_owned(), Duration::from_millis(wait_ms)).into());
        }
        Ok(Some(permit))
    }
}

/// The gate of one scrape.
struct Turns<'a> {
    scraper: &'a Scraper,
    deadline: Instant,
}

impl Gate for Turns<'_> {
    fn before<'a>(&'a self, url: &'a Url) -> BoxFuture<'a, anyhow::Result<Option<Permit>>> {
        Box::pin(self.scraper.wait_for_turn(url.clone(), self.deadline))
    }
}
