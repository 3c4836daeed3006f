//! Single pages for many callers at once. They share connections, robots.txt and each host's delay, but no cookies or credentials.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use anyhow::anyhow;
use dolomedes_document::url::host_key;
use dolomedes_items::RuleVersion;
use dolomedes_netproto::fetch::{FetchFailure, Fetched};
use dolomedes_options::{clock::Clock, redact::is_credential};
use dolomedes_rules::{RenderMode, Request};
use http::HeaderMap;
use lru::LruCache;
use tokio::time::Instant;
use url::Url;

use super::single::{Gate, Single, SinglePage};
use crate::{
    config::CrawlConfig,
    middleware::BoxFuture,
    politeness::FetchResult,
    stages::{
        s2_send::{host_result, request::Requester},
        s4_render::{Renderer, Robots},
    },
};

/// Hosts whose next turn is remembered.
const MAX_HOSTS: usize = 65_536;
/// The longest `Retry-After` that is obeyed.
const MAX_HOLD: Duration = Duration::from_secs(3_600);

/// Why a page is not fetched. Other errors are those of the site.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The host's next turn comes after the deadline.
    #[error(
        "other requests wait for {0}, whose delay applies to all of them; try again later, or raise `timeout`"
    )]
    Busy(String, Duration),
    /// By robots.txt.
    #[error("robots.txt disallows {0}")]
    Disallowed(Url),
}

/// One caller's request for a page.
#[derive(Clone)]
pub struct Scrape {
    /// An http or https URL, which may hold a login.
    pub url: Url,
    /// They go only to the URL's origin.
    pub headers: HeaderMap,
    /// They may ask for rendering.
    pub rules: Option<Arc<RuleVersion>>,
    /// Replaces `--render`.
    pub mode: Option<RenderMode>,
    /// A request that would have to wait beyond it is refused at once.
    pub deadline: Instant,
}

/// Fetches pages on demand.
pub struct Scraper {
    requester: Requester,
    renderer: Renderer,
    robots: Robots,
    delay: Duration,
    max_crawl_delay: Duration,
    /// When each host may get its next request.
    turns: Mutex<LruCache<String, Instant>>,
}

impl Scraper {
    /// Uses the network, politeness and rendering settings of `config`.
    pub fn new(config: &CrawlConfig, clock: Clock) -> anyhow::Result<Self> {
        Ok(Self {
            requester: Requester::new(&config.network, false, config.run.retry_delay_ms, clock)?,
            renderer: Renderer::new(config.render.clone(), &config.network),
            robots: Robots::default(),
            delay: Duration::from_millis(config.run.delay_ms),
            max_crawl_delay: Duration::from_millis(config.run.max_crawl_delay_ms),
            turns: Mutex::new(LruCache::unbounded()),
        })
    }

    /// The page at the end of the redirects. A bot challenge is an error.
    pub async fn scrape(
        &self,
        Scrape { url, headers, rules, mode, deadline }: Scrape,
    ) -> anyhow::Result<SinglePage> {
        let (mut requester, mut request) = (self.requester.session(), Request::default());
        // What a caller's credentials have fetched must not reach another through the cache.
        let round = if headers.is_empty() && url.username().is_empty() { 0 } else { fastrand::u64(1..) };
        requester.credentials.add_seed(&url);
        for (name, value) in &headers {
            if is_credential(name.as_str()) {
                requester.credentials.add_header(name.clone(), value.clone());
            } else {
                request
                    .headers
                    .insert(name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned());
            }
        }
        let renderer = Some(&self.renderer);
        let single =
            Single { requester: &requester, renderer, mode, rules: rules.as_ref(), round, pause: self.delay };
        single.fetch_through(url, request, Some(&Turns { scraper: self, deadline })).await
    }

    /// The sitemaps that the robots.txt of the URL's host names.
    pub async fn sitemaps(&self, url: &Url) -> Vec<Url> {
        self.robots.of(url, &self.requester).await.verdict.sitemaps().to_vec()
    }

    fn with_turn<T>(&self, url: &Url, change: impl FnOnce(&mut Instant) -> T) -> T {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        if turns.len() > MAX_HOSTS {
            turns.pop_lru();
        }
        change(turns.get_or_insert_mut_ref(&*host_key(url), Instant::now))
    }

    async fn wait_for_turn(&self, url: Url, deadline: Instant) -> anyhow::Result<()> {
        let robots = self.robots.of(&url, &self.requester).await;
        if !robots.verdict.allows(&url) {
            return Err(match &robots.cause {
                Some(cause) => anyhow!("cannot fetch {url}: {cause}"),
                None => Refusal::Disallowed(url).into(),
            });
        }
        let delay =
            self.delay.max(robots.verdict.crawl_delay().unwrap_or_default().min(self.max_crawl_delay));
        let now = Instant::now();
        let turn = self.with_turn(&url, |next| {
            let turn = now.max(*next);
            if turn >= deadline {
                return Err(Refusal::Busy(host_key(&url).into_owned(), turn - now));
            }
            *next = turn + delay;
            Ok(turn)
        })?;
        if turn > Instant::now() {
            tokio::time::sleep_until(turn).await;
        }
        Ok(())
    }
}

/// The gate of one scrape.
struct Turns<'a> {
    scraper: &'a Scraper,
    deadline: Instant,
}

impl Gate for Turns<'_> {
    fn before<'a>(&'a self, url: &'a Url) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(self.scraper.wait_for_turn(url.clone(), self.deadline))
    }

    fn after(&self, url: &Url, result: &Result<Fetched, FetchFailure>) {
        if let FetchResult::Response { status: 429 | 503, retry_after_ms: Some(ms) } =
            host_result(result, SystemTime::now())
        {
            let until = Instant::now() + Duration::from_millis(ms).min(MAX_HOLD);
            self.scraper.with_turn(url, |next| *next = until.max(*next));
        }
    }
}
