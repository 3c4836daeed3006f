//! The recrawl's part of a visit: the conditional request, the record's `change`, and what the frontier stores for next time.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use dolomedes_netproto::fetch::{Conditional, Cut, Fetched};
use dolomedes_options::redact::is_credential;
use dolomedes_raft::{
    command::{NewMessage, rounds::Visit},
    machine::limits::PAYLOAD_BYTES,
};
use dolomedes_rules::Request;
use dolomedes_sink::{
    items::{self, Comparison, Digests, Output, RuleVersion},
    record::{Capture, Exchange, Extras, PageRecord, UrlOutcome, blake3_digest},
};
use prost::Message as _;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Visitor, keys::Release, record::Draft};
use crate::{
    config::CrawlConfig,
    crawl::{
        LeasedTask,
        recrawl::{
            Revisit,
            memory::{Body, Found, Memory, redirect_key},
        },
    },
};

const ROBOTS_TAG: &str = "x-robots-tag";

/// The recrawl state of one visit.
pub(super) struct Tracking {
    revisit: Revisit,
    memory: Memory,
    /// Whether the request was conditional.
    asked: bool,
    /// What the page's body gave, if it was read.
    body: Option<Body>,
    /// The fingerprint of the redirect's message.
    pub leads_to: Option<u128>,
    /// See [`Visit::has_links`].
    pub has_links: bool,
    /// The fingerprint of the request.
    pub identity: u128,
    /// Whether the page makes requests that run only when it is read.
    pub makes_requests: bool,
    /// Whether the same body may give other results next time, so that a 304 would not do.
    pub reads_again: bool,
    /// Whether the extraction had a problem, so that the listing may go on as it did before.
    pub may_lack_next_page: bool,
    /// The keys of a page that is no longer there.
    pub gone: Option<Box<Release>>,
}

impl Tracking {
    pub(super) fn request(&self) -> &Arc<Request> {
        static PLAIN: LazyLock<Arc<Request>> = LazyLock::new(Arc::default);
        self.revisit.request.as_ref().unwrap_or(&PLAIN)
    }

    pub(super) fn pause(&self) -> Duration {
        Duration::from_millis(self.revisit.pause_ms)
    }

    /// Whether the record of an earlier visit was lost.
    pub(super) fn is_lost(&self) -> bool {
        self.revisit.granted.lost
    }

    fn has_data(&self) -> bool {
        self.revisit.request.as_ref().is_some_and(|request| request.depends_on_page())
    }

    pub(super) fn round(&self) -> u64 {
        self.revisit.granted.round
    }

    pub(super) fn written(&self) -> Option<&url::Url> {
        self.revisit.written.as_ref()
    }

    pub(super) fn is_links_only(&self) -> bool {
        self.revisit.granted.links_only
    }

    /// Whether the frontier is about to forget the URL.
    pub(super) fn is_last(&self) -> bool {
        self.revisit.granted.last
    }

    /// Whether a redirect chain has returned to the URL, so that the memory is that of the chain's start.
    fn returns(&self) -> bool {
        self.revisit.granted.subject.is_some()
    }

    /// The last body, if it was processed under `context`.
    fn processed(&self, context: u64) -> Option<&Body> {
        // A revisit of cluster version 2 has no context, and that release trusted it.
        let is_legacy = self.revisit.legacy.is_some() && self.revisit.granted.memory.is_empty();
        self.memory.current_body(self.returns()).filter(|body| is_legacy || body.context == Some(context))
    }

    /// The validators to send.
    pub(super) fn ask(&mut self, context: u64) -> Option<Conditional> {
        let conditional = self.processed(context).filter(|_| !self.has_data())?.conditional();
        self.asked = conditional.is_some();
        conditional
    }

    /// Whether the last visit has done all that there is to do with this body.
    pub(super) fn has_processed(&self, response: &Fetched, context: u64) -> bool {
        self.processed(context)
            .filter(|last| last.context.is_none() || last.headers == headers_hash(response))
            .is_some_and(|last| {
                Body::parse_digest(&blake3_digest(&response.body)).as_ref() == Some(&last.digest)
            })
    }

    /// Completes the record of a 304 to our own validators, and returns whether it is one.
    pub(super) fn confirm(&mut self, record: &mut PageRecord) -> bool {
        let last = self.memory.body.as_mut().filter(|_| self.asked && record.status == Some(304));
        last.map(|last| last.confirm(record)).is_some()
    }

    /// Takes what was read from a body under `context`. `has_rules`: they ran on it.
    pub(super) fn read(
        &mut self,
        record: &PageRecord,
        response: &Fetched,
        output: &mut Output,
        has_rules: bool,
        context: u64,
    ) {
        let Some(digest) = record.digest.as_deref().and_then(Body::parse_digest).filter(|_| !output.failed)
        else {
            return;
        };
        let is_complete = !record.truncated && output.rest.notes.is_empty();
        // A 304 would neither repeat a meta refresh nor show that a header's `nofollow` is gone.
        let hides_links = record.robots.nofollow && response.headers.contains_key(ROBOTS_TAG);
        let is_final = is_complete && !self.makes_requests && !self.reads_again && !self.has_data();
        let validator = |header| {
            Body::validator(header).filter(|_| is_final && !hides_links && record.redirect_to.is_none())
        };
        self.body = Some(Body {
            digest,
            content: output.rest.content.as_ref().map(|content| xxh3_64(content.as_bytes())),
            context: is_complete.then_some(context),
            etag: validator(&record.etag),
            last_modified: validator(&record.last_modified),
            capture: None,
            headers: headers_hash(response),
            items: has_rules.then(|| std::mem::take(&mut output.digests)),
        });
    }
}

/// The hash of the response headers that decide which links a body yields.
fn headers_hash(response: &Fetched) -> u64 {
    let values =
        ["content-type", "link", ROBOTS_TAG].into_iter().flat_map(|name| response.headers.get_all(name));
    values.fold(0, |hash, value| xxh3_64_with_seed(value.as_bytes(), hash))
}

/// The hash of the options that decide what a body yields. `seeds` are those that define the scope.
pub(crate) fn options_hash(config: &CrawlConfig, seeds: &[String]) -> u64 {
    let CrawlConfig { run, network, extract, .. } = config;
    let content = extract.content.map(|content| (content.format as u8, content.main));
    let change_by = run.change_by.unwrap_or_default() as u8;
    let agent = crate::robots::product_token(&network.user_agent);
    // A token may be renewed for every run.
    let headers: Vec<_> = network.headers.iter().filter(|(name, _)| !is_credential(name)).collect();
    let options = serde_json::json!([
        content,
        extract.metadata,
        change_by,
        run.traps,
        run.follow_logout,
        run.assets_hosts,
        run.skipped,
        network.max_body,
        agent,
        headers,
        seeds
    ]);
    let mut hash = xxh3_64(options.to_string().as_bytes());
    // A page that was read without the guard is read again, for the markup of its links.
    hash ^= u64::from(crate::crawl::fetch::credentials::are_in_crawl(config)) << 63;
    for pattern in run.follow_actions.patterns() {
        hash = xxh3_64_with_seed(pattern.as_bytes(), hash);
    }
    match config.render.is_enabled {
        true => xxh3_64_with_seed(config.render.selection().as_bytes(), hash),
        false => hash,
    }
}

impl Visitor {
    pub(super) fn tracking(&self, work: &LeasedTask, revisit: Revisit) -> Tracking {
        let memory = match &revisit.legacy {
            Some(legacy) if revisit.granted.memory.is_empty() => legacy.last.to_memory(&self.rules),
            // Unreadable memory only makes the page count as new.
            _ => Memory::decode(revisit.granted.memory.clone()).unwrap_or_default(),
        };
        let identity = match &revisit.request {
            Some(request) => self.rules.identity(&work.task.url, request),
            None => self.rules.fingerprint(&work.task.url),
        };
        Tracking {
            revisit,
            memory,
            asked: false,
            body: None,
            leads_to: None,
            has_links: false,
            identity,
            makes_requests: false,
            reads_again: false,
            may_lack_next_page: false,
            gone: None,
        }
    }

    /// The hash of all that decides what the body of `work` yields.
    pub(super) fn context(&self, work: &LeasedTask, rules: Option<&RuleVersion>) -> u64 {
        let seed = self.options_hash ^ u64::from(self.rules.rank(work.task.depth));
        let seed = xxh3_64_with_seed(work.task.scope_root().unwrap_or_default().as_bytes(), seed);
        xxh3_64_with_seed(rules.map_or("", |rules| &rules.id).as_bytes(), seed)
    }

    pub(super) fn marks_changes(&self, tracking: &Tracking) -> bool {
        self.recrawls || tracking.round() > 0 || tracking.revisit.legacy.is_some()
    }

    pub(super) fn comparison(&self, work: &LeasedTask, tracking: &Tracking) -> Comparison {
        let last = tracking.memory.body.as_ref().and_then(|body| body.items.clone()).unwrap_or_default();
        let canonical = || self.rules.page_url(work.url.clone()).ok().map(String::from);
        let id_url = tracking.returns().then(canonical).flatten();
        let url = id_url.as_deref().unwrap_or(&work.task.url);
        let id_url =
            tracking.revisit.request.as_ref().and_then(|it| items::id_url(url, &it.record())).or(id_url);
        Comparison {
            last,
            marks: self.marks_changes(tracking),
            only_changes: self.run.only_changes,
            id_url,
            is_partial: false,
        }
    }

    /// `None` if the record does not show what the URL holds, as after a timeout or a 403.
    fn found(&self, record: &mut Draft, exchange: Option<&Exchange>) -> Option<Found> {
        let Draft { page, tracking, .. } = record;
        // A chain's return has no content of its own.
        if tracking.is_last() {
            return (!tracking.returns()).then_some(Found::Gone);
        }
        match page.status? {
            404 | 410 => Some(Found::Gone),
            _ if page.error.is_some() || page.cap.as_deref() == Some(Cut::Incomplete.as_str()) => None,
            304 if tracking.asked => Some(Found::NotModified),
            200..=299 => {
                let body = tracking.body.take()?;
                let capture = exchange.filter(|_| body.conditional().is_some()).map(Capture::of);
                Some(Found::Body(Box::new(Body { capture, ..body })))
            }
            status => {
                let target = redirect_key(page.redirect_to.as_ref()?, &self.rules.canonical);
                let for_good =
                    matches!(status, 301 | 308) && target != redirect_key(&page.url, &self.rules.canonical);
                Some(Found::Redirect { target, for_good, round: tracking.round() })
            }
        }
    }

    /// Marks the record's change, and returns what its completion stores.
    pub(super) fn track(
        &self,
        work: &LeasedTask,
        record: &mut Draft,
        exchange: Option<&Exchange>,
    ) -> Option<Box<Extras>> {
        let found = self.found(record, exchange);
        let Draft { page, tracking, optional, items, .. } = record;
        let has_content = matches!(found, Some(Found::Body(_) | Found::NotModified));
        let (returns, schedule) = (tracking.returns(), self.run.schedule());
        let updated =
            found.map(|found| tracking.memory.update(found, self.run.change_by.unwrap_or_default(), returns));
        let (change, lost) = updated.unzip();
        if let Some(last) = lost.flatten().and_then(|body| body.items) {
            let (with, rules) =
                (Comparison { last, ..self.comparison(work, tracking) }, self.extractor.current());
            let none = Digests::default();
            *items = with.gone_lines(&none, &page.url, &page.fetched_at, rules.as_deref()).into();
            let keyed = with.gone_keys(&none, &page.url, &page.fetched_at, rules.as_deref());
            tracking.gone = Release::of(tracking, keyed);
        }
        if self.marks_changes(tracking) {
            let is_unknown = |change: &&str| *change == "new" && tracking.revisit.has_no_history();
            optional.change = change.map(|change| change.as_str()).filter(|change| !is_unknown(change));
            self.watch.stats.count_change(optional.change.unwrap_or("unknown"));
        }
        let memory = &mut tracking.memory;
        // The items of an incomplete body were written, so the next ones must be compared with them.
        let partial = tracking.body.take().and_then(|body| body.items).filter(|_| change.is_none());
        let partial = partial
            .zip(memory.body.as_mut())
            .map(|(items, last)| (last.items, last.context) = (Some(items), None));
        if let Some((change, schedule)) = change.zip(schedule) {
            memory.adapt(change, schedule);
        }
        if memory.encoded_len() > PAYLOAD_BYTES {
            memory.body.iter_mut().for_each(|body| body.items = None);
            page.notes.push("the page has too many items to compare; they count as new at each visit".into());
        }
        // Other URLs are revisited only as often as the redirect, sitemap or listing that leads to them.
        let leads_on = tracking.leads_to.is_some()
            || tracking.makes_requests
            || UrlOutcome::parse(&page.outcome) == Some(UrlOutcome::Sitemap);
        let visit = Visit {
            sequence: 0,
            fingerprint: tracking.identity.into(),
            memory: (change.is_some() || partial.is_some()).then(|| memory.encode_to_vec().into()),
            answered: change.is_some() && !(tracking.may_lack_next_page && tracking.leads_to.is_none()),
            leads_to: tracking.leads_to.map(Into::into),
            leads_to_slot: None,
            has_content,
            interval_ms: if leads_on { 0 } else { memory.interval_ms },
            rank: self.rules.rank(work.task.depth),
            last: tracking.revisit.granted.last,
            has_links: self.rules.max_depth.is_some() && (tracking.has_links || page.status == Some(304)),
        };
        let capture = memory.body.as_ref().filter(|_| has_content).and_then(|body| body.capture.clone());
        self.rules.has_rounds.then(|| Box::new(Extras { visit: Some(visit), capture, ..Extras::default() }))
    }

    /// The URL's next visit under `--every`, in a cluster that cannot have rounds yet.
    pub(super) fn next_legacy_visit(&self, work: &LeasedTask, record: &mut Draft) -> Option<NewMessage> {
        let delay_ms = self.run.every_ms.filter(|_| !self.rules.has_rounds)?;
        Some(record.tracking.revisit.legacy.take().unwrap_or_default().next(
            &self.rules,
            work,
            &record.page,
            delay_ms,
        ))
    }
}
