//! The steps before a host's pages are fetched: looking up its politeness group, fetching its robots.txt with the
//! sitemaps listed there, and probing it if its circuit breaker is open. Keeps the cause of each failure for the
//! records of that host.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use dolomedes_document::url::{host_key, registrable_domain};
use dolomedes_options::PolitenessBy;
use dolomedes_raft::command::NewMessage;
use lru::LruCache;
use url::Url;

use super::{
    cause::Cause,
    classify,
    request::RobotsFetched,
    visit::{Visited, Visitor},
};
use crate::{
    crawl::{parse::link_rules::Source, schedule::scheduler::LeasedTask},
    politeness::FetchResult,
    robots::RobotsVerdict,
};

/// A probe needs only the status.
const PROBE_BODY_BYTES: u64 = 64 << 10;
/// Hosts whose last failure is remembered.
const MAX_CAUSES: usize = 16_384;

/// The last failure of each host that recently failed.
pub(crate) struct Causes(Mutex<LruCache<String, Cause>>);

impl Causes {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(LruCache::unbounded()))
    }

    pub(crate) fn get(&self, url: &Url) -> Option<Cause> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(host_key(url).as_ref()).cloned()
    }

    fn put(&self, host: &str, cause: Cause) {
        let mut causes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        causes.put(host.to_owned(), cause);
        if causes.len() > MAX_CAUSES {
            causes.pop_lru();
        }
    }
}

impl Visitor {
    /// The politeness group of a host key. A host without a known address falls back to its domain.
    pub(crate) async fn group(&self, host: &str) -> String {
        let Ok(url) = Url::parse(host) else { return host.to_owned() };
        if self.run.politeness_by == PolitenessBy::Ip
            && let Some(address) = self.requester.address_of(&url).await
        {
            return address.to_string();
        }
        registrable_domain(&url).or(url.host_str()).unwrap_or(host).to_owned()
    }

    /// Probes a host that rejects requests. The URL that was next is requeued, and nothing is recorded.
    pub(crate) async fn probe_page(&self, url: &Url, sent: &(dyn Fn() + Send + Sync)) -> Visited {
        let reply = self.requester.send(self.requester.call(url, Some(PROBE_BODY_BYTES)), sent).await;
        Visited {
            host: Some(classify::host_result(&reply.result, SystemTime::now())),
            feedback: Some(self.requester.feedback(url, &reply)),
            ..Visited::again(0, "probe".into(), true)
        }
    }

    /// Fetches the robots.txt of a host and returns the sitemaps to queue. `next` is the URL that waits for it.
    pub(crate) async fn check_host(
        &self,
        host: &str,
        next: Option<LeasedTask>,
        previous: Option<Arc<RobotsVerdict>>,
        pause: Duration,
        sent: &(dyn Fn() + Send + Sync),
    ) -> (RobotsFetched, Vec<NewMessage>) {
        let mut fetched = if self.rules.ignore_robots && !self.rules.sitemaps {
            self.requester.probe(host, sent).await
        } else {
            self.requester.robots(host, previous, pause, sent).await
        };
        if let Some(vendor) = fetched.challenge {
            let text = format!(
                "the robots.txt of {host} is a bot challenge of {vendor}, so its rules and sitemaps are unknown; ask its owner for access"
            );
            self.watch.warn("challenges", &self.job, self.clock.now_ms(), text);
        }
        let sitemaps = fetched.verdict.take_sitemaps();
        if self.rules.ignore_robots {
            fetched.verdict = self.requester.without_rules().verdict;
            if fetched.cause.is_some() && self.rules.sitemaps {
                let text =
                    format!("the robots.txt of {host} cannot be read, so its sitemaps are not crawled");
                self.watch.warn("sitemaps", &self.job, self.clock.now_ms(), text);
            }
            match fetched.result {
                FetchResult::Response { .. } => fetched.cause = None,
                // Only the pages count against the host. A probe without a response still fails.
                _ => fetched.result = FetchResult::Abandoned,
            }
        }
        match fetched.cause.take() {
            None => self.on_reached(),
            Some(cause) => {
                if let Some(work) = &next {
                    self.warn_of_seed(work, format_args!("cannot be reached: {cause}"));
                }
                if fetched.verdict.failures() >= self.attempts(&cause) {
                    fetched.verdict.give_up(self.run.max_attempts, self.clock.now_ms());
                }
                self.causes.put(host, cause);
            }
        }
        let version = self.extractor.current();
        let reads = |work: &LeasedTask| {
            version.as_ref().is_none_or(|it| it.rules.reads_sitemaps(self.rules.starts_at_front_page(work)))
        };
        let is_seeded = next.as_ref().is_some_and(|work| sitemaps.contains(&work.url));
        let next = next.filter(reads);
        if next.is_none()
            && !is_seeded
            && version.is_some_and(|it| it.rules.omits_sitemaps())
            && self.rules.sitemaps
            && !sitemaps.is_empty()
        {
            let text = format!(
                "the sitemaps in the robots.txt of {host} are not read under `follow-only`; set `sitemaps` in the rules"
            );
            self.watch.warn("sitemaps", &self.job, self.clock.now_ms(), text);
        }
        let messages =
            next.map(|work| Source::new(&self.rules, &work, self.clock.now_ms()).robots_sitemaps(sitemaps));
        (fetched, messages.unwrap_or_default())
    }
}
