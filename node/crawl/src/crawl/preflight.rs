//! The steps before a host's pages are fetched: looking up its politeness group, fetching its robots.txt with the
//! sitemaps listed there, and probing it. Keeps the cause of each failure for the
//! records of that host.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use dolomedes_document::{
    scan::{self, ContentType, DocumentKind},
    url::{host_key, registrable_domain},
};
use dolomedes_fetch::redirect;
use dolomedes_options::PolitenessBy;
use dolomedes_raft::command::NewMessage;
use lru::LruCache;
use parking_lot::Mutex;
use url::Url;

use super::visit::Stages;
use crate::{
    links::rules::Source,
    middleware::Call,
    model::{
        answer::Answer, bottleneck::Bottleneck, cause::Cause, evidence::Evidence, shortfall::Kind,
        task::LeasedTask,
    },
    politeness::FetchResult,
    robots::RobotsVerdict,
    schedule::doubts::Probe,
    stages::{
        Again,
        s2_send::{self, request::RobotsFetched},
        s5_extract::outline::charset_hints,
        s7_commit::record::Visited,
    },
};

/// For a probe that needs only the status.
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
        self.0.lock().get(host_key(url).as_ref()).cloned()
    }

    fn put(&self, host: &str, cause: Cause) {
        let mut causes = self.0.lock();
        causes.put(host.to_owned(), cause);
        if causes.len() > MAX_CAUSES {
            causes.pop_lru();
        }
    }
}

pub(crate) struct Preflight {
    pub stages: Arc<Stages>,
    pub politeness_by: PolitenessBy,
    pub causes: Causes,
}

impl Preflight {
    /// The politeness group of a host key. A host without a known address falls back to its domain.
    pub(crate) async fn group(&self, host: &str) -> String {
        let Ok(url) = Url::parse(host) else { return host.to_owned() };
        if self.politeness_by == PolitenessBy::Ip
            && let Some(address) = self.stages.requester.address_of(&url).await
        {
            return address.to_string();
        }
        registrable_domain(&url).or(url.host_str()).unwrap_or(host).to_owned()
    }

    /// Sends a probe. The URL that was next is requeued, and nothing is recorded.
    pub(crate) async fn probe_page(
        &self,
        probe: Probe,
        url: &Url,
        robots: Option<Arc<RobotsVerdict>>,
        pause_ms: u64,
        sent: &(dyn Fn() + Send + Sync),
    ) -> Visited {
        let Stages { requester, links, .. } = &*self.stages;
        let max_body =
            matches!(probe, Probe::Rejection | Probe::Anonymous | Probe::Session).then_some(PROBE_BODY_BYTES);
        // The page may be a link that switches the currency or language.
        let call = Call {
            is_anonymous: probe == Probe::Anonymous,
            keeps_locale: true,
            ..requester.call(url, max_body)
        };
        let mut reply = requester.send(call, sent).await;

        // A gate that only renews a cookie is no block.
        if probe == Probe::GoodPage
            && let Ok(response) = &reply.result
            && let Ok(Some(gate)) = redirect::location(url, response.status, &response.headers)
            && gate.origin() == url.origin()
            && links.action(&gate).is_none()
            && !links.is_excluded(&gate)
            && robots.is_none_or(|robots| robots.allows(&gate))
        {
            tokio::time::sleep(Duration::from_millis(pause_ms) + reply.extra_delay).await;
            let next = requester.send(requester.call(&gate, Some(PROBE_BODY_BYTES)), sent).await;
            if next.cookies_changed && matches!(next.status(), Some(300..400)) {
                reply = next;
            }
        }

        let response = reply.result.as_ref().ok();

        if probe == Probe::Volatile
            && let Some((traps, response)) = links.traps.as_ref().zip(response)
            && response.status.is_success()
        {
            let content_type = ContentType::of(&response.headers);
            let hints = charset_hints(url, content_type.as_ref(), DocumentKind::Html);
            traps.compare(
                &links.page_url(url.clone()).unwrap_or_else(|_| url.clone()),
                &scan::decode(&response.body, hints).text,
            );
        }
        Visited {
            host: Some(s2_send::host_result(&reply.result, SystemTime::now())),
            feedback: Some(requester.feedback(url, &reply)),
            evidence: Some(Evidence {
                answer: response.and_then(|response| Answer::of(url, response)),
                ..Evidence::default()
            }),
            ..Again::now("probe").into()
        }
    }

    async fn lose_sitemaps(&self, host: &str, cause: &str) {
        let Stages { recorder, links, .. } = &*self.stages;
        if links.sitemaps {
            let shortfall = Kind::Sitemap.at(&format!("{host}/robots.txt"), cause);
            recorder.frontier.set_shortfall(recorder.queue, host, shortfall, false).await;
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
        let Stages { requester, retries, extractor, links, reporter, overload, advice, slot_times, .. } =
            &*self.stages;
        let started = reporter.now_ms();
        let mut fetched = if links.ignore_robots && !links.sitemaps {
            requester.probe(host, sent).await
        } else {
            requester.robots(host, previous, pause, sent).await
        };
        slot_times.add(Bottleneck::Site, Duration::from_millis(reporter.now_ms().saturating_sub(started)));
        if let Some(kind) = fetched.cause.as_ref().and_then(|cause| cause.kind)
            && let Some(wait_ms) = overload.free_retry(host, kind, started)
        {
            return (RobotsFetched { free_retry_ms: Some(wait_ms), ..fetched }, Vec::new());
        }
        if let Some(vendor) = fetched.challenge {
            let text = format!(
                "the robots.txt of {host} is a bot challenge of {vendor}, so its rules and sitemaps are unknown; ask its owner for access"
            );
            self.lose_sitemaps(host, &text).await;
            reporter.warn("challenges", text);
        }
        let sitemaps = fetched.verdict.take_sitemaps();
        if links.ignore_robots {
            fetched.verdict = requester.without_rules().verdict;
            if fetched.cause.is_some() && links.sitemaps {
                let text =
                    format!("the robots.txt of {host} cannot be read, so its sitemaps are not crawled");
                // The pages of a host that does not respond have shortfalls of their own.
                if matches!(fetched.result, FetchResult::Response { .. }) {
                    self.lose_sitemaps(host, &text).await;
                    reporter.warn("sitemaps", text);
                } else {
                    advice.warn_of_sitemaps_if_alive(host, text);
                }
            }
            match fetched.result {
                FetchResult::Response { .. } => fetched.cause = None,
                // Only the pages count against the host. A probe without a response still fails.
                _ => fetched.result = FetchResult::Abandoned,
            }
        }
        match fetched.cause.take() {
            None => retries.on_reached(),
            Some(cause) => {
                if let Some(work) = &next {
                    reporter.warn_of_unreachable_seed(work, &cause);
                }
                if fetched.verdict.failures() >= retries.attempts(&cause) {
                    fetched.verdict.give_up(retries.max_attempts, reporter.now_ms());
                }
                self.causes.put(host, cause);
            }
        }
        let version = extractor.current();
        let reads = |work: &LeasedTask| {
            version.as_ref().is_none_or(|it| it.rules.reads_sitemaps(links.starts_at_front_page(work)))
        };
        let is_seeded = next.as_ref().is_some_and(|work| sitemaps.contains(&work.url));
        let next = next.filter(reads);
        if next.is_none()
            && !is_seeded
            && version.is_some_and(|it| it.rules.omits_sitemaps())
            && links.sitemaps
            && !sitemaps.is_empty()
        {
            let text = format!(
                "the sitemaps in the robots.txt of {host} are not read under `follow-only`; set `sitemaps` in the rules"
            );
            reporter.warn("sitemaps", text);
        }
        let messages = next.map(|work| {
            Source::new(links, &work, reporter.now_ms())
                .robots_sitemaps(sitemaps, |url| fetched.verdict.allows(url))
        });
        (fetched, messages.unwrap_or_default())
    }
}
