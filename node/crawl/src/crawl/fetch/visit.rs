//! Processes one URL: fetches it, classifies the response and parses the page. The shell around
//! [`super::classify`] and [`crate::crawl::parse::page`].

mod changes;
mod downloads;
mod keys;
mod listings;
mod logins;
mod masking;
mod record;
mod redirects;
mod rendering;
mod repeats;
mod seed_warnings;
mod spelling;

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};

use dolomedes_document::scan::{ContentType, DocumentKind};
use dolomedes_netproto::fetch::{Cut, FailureKind, FetchFailure, Fetched};
use dolomedes_options::clock::Clock;
use dolomedes_raft::command::{NewMessage, Outcome, QueueId};
use dolomedes_sink::{
    items::{Comparison, Output},
    record::{Extras, PageRecord, UrlOutcome},
};
use url::Url;

use self::record::{Draft, describe};
pub(crate) use self::{changes::options_hash, downloads::StoredFiles, repeats::Repeats};
use super::{
    cause::Cause,
    challenge,
    classify::{self, ResponseClass},
    large_sitemaps::LargeSitemaps,
    login::SignIns,
    preflight::Causes,
    render::Renderer,
    request::Requester,
};
use crate::{
    config::RunConfig,
    crawl::{
        ErrorCode, Frontier, NotRequested,
        commit::finisher::Recorded,
        parse::{
            extractor::Extractor,
            link_rules::{LinkRules, Source},
            page::{Parsed, RuleResults, parse_response},
        },
        recrawl::Revisit,
        schedule::scheduler::{Feedback, LeasedTask},
        status::{stats::Stats, watch::Watch},
        task::TaskKind,
    },
    middleware::{Call, Reply},
    observe,
    politeness::FetchResult,
};

/// Bodies up to this size are parsed inline. Larger ones would delay the thread's other requests, so they are
/// parsed in a blocking section.
const INLINE_BODY: usize = 256 << 10;

/// Attempts before a truncated page is accepted. A broken connection is worth a retry, but a server that
/// sends a wrong length does so every time, and browsers show such pages.
const INCOMPLETE_ATTEMPTS: u32 = 3;

/// The result of a visit.
pub(crate) struct Visited {
    pub outcome: Outcome,
    pub outlinks: Vec<NewMessage>,
    pub record: Option<Recorded>,
    pub extras: Option<Box<Extras>>,
    /// The result for the host throttle, or `None` if no request was made.
    pub host: Option<FetchResult>,
    pub feedback: Option<Feedback>,
    /// Whether an outlink must come before the URLs of the host that are leased already.
    pub yields_host: bool,
    /// The keys to release, because the URL no longer has a page.
    pub gone: Option<Box<keys::Release>>,
}

impl Visited {
    /// Notes the slot of the link that the visit leads to, which may be in another shard.
    pub(crate) fn locate_target(&mut self) {
        let Some(visit) = self.extras.as_mut().and_then(|extras| extras.visit.as_mut()) else { return };
        let Some(target) = visit.leads_to.map(u128::from) else { return };
        let link = self.outlinks.iter().find(|link| link.fingerprint == Some(target));
        visit.leads_to_slot = link.map(|link| dolomedes_raft::command::shards::slot_of(&link.key));
    }

    /// A visit that was cancelled by shutdown.
    pub(crate) fn given_back() -> Self {
        Self { host: Some(FetchResult::Abandoned), ..Self::again(0, "given_back".into(), true) }
    }

    /// A visit to repeat. `free`: it does not count as a failed attempt.
    pub(crate) fn again(after_ms: u64, reason: String, free: bool) -> Self {
        Self {
            outcome: Outcome::Retry { after_ms, reason, free },
            outlinks: Vec::new(),
            record: None,
            extras: None,
            host: None,
            feedback: None,
            gone: None,
            yields_host: false,
        }
    }
}

/// State shared by all visits.
pub(crate) struct Visitor {
    pub requester: Requester,
    /// `None` if no page is rendered.
    pub renderer: Option<Renderer>,
    pub frontier: Frontier,
    pub queue: QueueId,
    pub stored_files: StoredFiles,
    pub extractor: Arc<Extractor>,
    pub rules: Arc<LinkRules>,
    pub watch: Arc<Watch>,
    pub clock: Clock,
    pub job: String,
    pub run: RunConfig,
    /// Whether first visits get a `change` too.
    pub recrawls: bool,
    /// See [`options_hash`].
    pub options_hash: u64,
    pub causes: Causes,
    pub sign_ins: SignIns,
    pub repeats: Repeats,
    pub large_sitemaps: LargeSitemaps,
    /// See [`Cause::attempts`].
    pub nothing_reached: AtomicBool,
}

impl Visitor {
    /// Visits the URL of `work`; `sent` is called when the request goes out.
    pub(crate) async fn visit(
        &self,
        work: &LeasedTask,
        mut revisit: Revisit,
        sent: &(dyn Fn() + Send + Sync),
    ) -> Visited {
        let dropped = self.choose_spelling(work, &mut revisit);
        let mut record = self.blank_record(work, revisit);
        record.page.notes.extend(dropped);
        if record.tracking.is_last() {
            sent();
            return Visited {
                host: Some(FetchResult::Abandoned),
                ..Box::pin(self.release(self.retire(work, record))).await
            };
        }
        if let Some(reason) = self.queued_action(work, &record) {
            sent();
            return Visited {
                host: Some(FetchResult::Abandoned),
                ..self.refuse_action(work, record, reason)
            };
        }
        if let Some(file) = self.known_file(work, &record).filter(|_| !record.tracking.is_links_only()) {
            sent();
            return Visited { host: Some(FetchResult::Abandoned), ..self.reuse_file(work, record, file) };
        }
        let fingerprint = record.tracking.identity;
        let (max_body, _permit) = self.large_sitemaps.allowance(fingerprint, work.task.kind).await.unzip();
        let attempt = observe::attempt(&self.job, fingerprint, work);
        let requested = record.tracking.written().unwrap_or(&work.url).clone();
        record.optional.requested_url = record.tracking.written().map(Url::to_string);
        let visit = pin!(async {
            let mut call = Call {
                referrer: work.task.referrer_url(),
                pause: record.tracking.pause(),
                round: Some(record.tracking.round()),
                ..self.requester.call(&requested, max_body).built(record.tracking.request())
            };
            call.request.conditional =
                record.tracking.ask(self.context(work, self.extractor.current().as_deref()));
            let reply = self.requester.send(call, sent).await;
            let feedback = Some(self.requester.feedback(&work.url, &reply));
            let Reply { result: exchange, source, cookies_changed, login_failure, was_bounced, .. } = reply;
            record.optional.source = source.map(String::from);
            if was_bounced && !work.task.via.is_empty() {
                let path = work.url.path();
                let text = format!(
                    "the session ended while pages redirected to {path}, so they may be missing; if that is a step to the \
                     login page, add `expired: {{url: {path}}}` to the login and use --refresh"
                );
                self.watch.warn("logins", &self.job, self.clock.now_ms(), text);
            }
            if let Some(failure) = login_failure {
                let failed = self.fail_login(work, record, exchange, failure);
                return Visited { host: Some(FetchResult::Abandoned), feedback, ..failed };
            }
            let host = Some(classify::host_result(&exchange, SystemTime::now()));
            let status = exchange.as_ref().map_or(0, |response| response.status.as_u16());
            let class = match classify::classify(&requested, &exchange) {
                ResponseClass::Page if self.run.retry_statuses.contains(&status) => {
                    ResponseClass::Retry(ErrorCode::Status(status))
                }
                class => class,
            };
            describe(&mut record.page, &exchange);
            self.watch.activity().request(&work.url, &record.page);
            if let Ok(response) = &exchange {
                Stats::add(&self.watch.stats.bytes_wire, response.wire_bytes);
                Stats::add(&self.watch.stats.bytes_decoded, response.decoded_bytes);
                self.on_reached();
                self.rules.hsts.learn(&work.url, &response.headers, self.clock.now_ms());
                if max_body.is_none() && self.large_sitemaps.needs_allowance(fingerprint, response) {
                    return Visited { host, feedback, ..Visited::again(0, "large_sitemap".into(), true) };
                }
            }
            if class == ResponseClass::Page && self.retries_canonical(work, &record.tracking, status) {
                return Visited { host, feedback, ..Visited::again(0, "spelling".into(), true) };
            }
            self.report_seed_failure(work, &exchange);
            let challenge = exchange.as_ref().ok().and_then(|it| challenge::vendor(&it.headers, &it.body));
            if let Some(vendor) = challenge {
                self.report_challenge(work, &mut record.page, vendor);
            }
            let visited = match class {
                ResponseClass::Retry(_) if challenge.is_some() => {
                    self.retry(work, record, exchange, ErrorCode::Challenge)
                }
                ResponseClass::Page | ResponseClass::Incomplete if challenge.is_some() => {
                    self.watch.stats.error(&ErrorCode::Challenge.text());
                    self.fail(work, record, exchange, UrlOutcome::Failed, ErrorCode::Challenge)
                }
                ResponseClass::Page => self.page(work, record, exchange).await,
                ResponseClass::Incomplete
                    if work.failures + 1 < self.run.max_attempts.min(INCOMPLETE_ATTEMPTS) =>
                {
                    let cut = exchange.as_ref().ok().and_then(|response| response.truncated);
                    self.retry(work, record, exchange, ErrorCode::Body(cut.unwrap_or(Cut::Incomplete)))
                }
                ResponseClass::Incomplete => self.page(work, record, exchange).await,
                ResponseClass::Redirect(target) => {
                    self.redirect(work, record, exchange, target, cookies_changed)
                }
                ResponseClass::BrokenRedirect(code) => {
                    self.complete(work, record, exchange, UrlOutcome::Failed, Some(code))
                }
                ResponseClass::Retry(reason) => self.retry(work, record, exchange, reason),
                // Refused locally, or failed permanently.
                ResponseClass::Failed(code) => self.fail(work, record, exchange, UrlOutcome::Refused, code),
            };
            let visited =
                if visited.gone.is_some() { Box::pin(self.release(visited)).await } else { visited };
            // A request of a rendered page may have been told to slow down.
            let host = visited.host.filter(|it| matches!(it, FetchResult::Response { .. })).or(host);
            Visited { host, feedback, ..visited }
        });
        attempt.scope(visit).await
    }

    /// Completes a URL without a request, because of robots.txt or the state of its host.
    pub(crate) async fn settle_unvisited(
        &self,
        work: LeasedTask,
        revisit: Revisit,
        reason: NotRequested,
    ) -> Visited {
        let mut record = self.blank_record(&work, revisit);
        if record.tracking.is_last() {
            return self.release(self.retire(&work, record)).await;
        }
        let code = ErrorCode::NotRequested(reason);
        if reason == NotRequested::Robots {
            self.warn_of_seed(
                &work,
                format_args!(
                    "is disallowed by robots.txt; pass --ignore-robots --fresh if the site is yours"
                ),
            );
            return self.refuse(&work, record, code);
        }
        if reason == NotRequested::Excluded {
            return self.refuse(&work, record, code);
        }
        self.watch.stats.error(reason.as_str());
        record.page.notes.extend(self.causes.get(&work.url).map(|cause| cause.to_string()));
        self.give_up(&work, record, None, UrlOutcome::Failed, code)
    }

    fn report_challenge(&self, work: &LeasedTask, record: &mut PageRecord, vendor: &str) {
        record.notes.push(format!("the response is a bot challenge of {vendor}"));
        let text = format!(
            "{} answers with a bot challenge of {vendor}; ask its owner for access or raise --delay, then use --retry-failed, or `queue redrive` for a job",
            work.url.host_str().unwrap_or_default()
        );
        self.watch.warn("challenges", &self.job, self.clock.now_ms(), text);
    }

    /// Notes that a server has responded.
    pub(crate) fn on_reached(&self) {
        self.nothing_reached.store(false, Relaxed);
    }

    /// The number of attempts allowed for a failure.
    pub(crate) fn attempts(&self, cause: &Cause) -> u32 {
        cause.attempts(self.run.max_attempts, self.nothing_reached.load(Relaxed))
    }

    async fn page(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        exchange: Result<Fetched, FetchFailure>,
    ) -> Visited {
        let mut response = match exchange {
            Ok(response) => response,
            Err(_) => {
                return self.fail(
                    work,
                    record,
                    exchange,
                    UrlOutcome::Failed,
                    ErrorCode::Fetch(FailureKind::Protocol),
                );
            }
        };
        let version = self.extractor.current();
        let request = record.tracking.request().clone();
        let written = record.tracking.written().cloned();
        let source = Source::new(&self.rules, work, self.clock.now_ms()).visited(
            record.tracking.round(),
            written.as_ref(),
            &request,
        );
        let context = self.context(work, version.as_deref());
        // A URL is fetched once, so a page or feed that was announced as a sitemap gets its rules now.
        let has_content = || {
            let kind = DocumentKind::of(ContentType::of(&response.headers).as_ref(), &response.body);
            matches!(kind, DocumentKind::Html | DocumentKind::Xhtml | DocumentKind::Feed)
                && source.scope(&work.url).is_in()
        };
        let mut extracted = Output::default();
        let extracts = response.status.is_success()
            && request.download.is_none()
            && self.requester.is_success(response.status)
            && (work.task.kind == TaskKind::Page || has_content());
        let has_rules = extracts && version.is_some();
        if let Some(renderer) = self.renderer.as_ref().filter(|_| extracts)
            && let Err((code, host)) =
                Box::pin(self.render(renderer, work, version.as_ref(), &mut record, &mut response)).await
        {
            return Visited { host, ..self.retry(work, record, Ok(response), code) };
        }
        if extracts {
            let is_partial = record.rendered.as_ref().is_some_and(|it| it.is_partial);
            let with = Comparison { is_partial, ..self.comparison(work, &record.tracking) };
            extracted = self
                .extractor
                .extract(
                    version.clone(),
                    (&work.url, request.clone()),
                    &response,
                    &record.page.fetched_at,
                    with,
                )
                .await;
        }
        self.review_results(&mut extracted, &mut record);
        let mut waiting = Vec::new();
        if !record.tracking.is_links_only() {
            // Boxed, like every rare step, because each visit copies its whole future.
            let claimed = match extracted.held.is_empty() {
                true => Some(Vec::new()),
                false => Box::pin(self.claim(work, &record.tracking, &mut extracted)).await,
            };
            let Some(granted) = claimed else {
                return Visited::given_back();
            };
            waiting = granted;
            extracted.discount_duplicates();
            record.optional.duplicate_items = Some(extracted.duplicates.len()).filter(|count| *count > 0);
            self.extractor.count(&extracted);
        }
        let unchanged = record.tracking.has_processed(&response, context);
        let follow = RuleResults {
            links: &extracted.rest.follow,
            requests: &extracted.requests,
            next_page: extracted.next_page.as_ref(),
            only: version.as_ref().map(|version| &version.rules).filter(|rules| rules.follow_only()),
            data_hash: extracted.data_hash,
            unchanged,
            links_only: record.tracking.is_links_only(),
            navigation: record.rendered.as_ref().and_then(|it| it.navigation.as_ref()),
        };
        let inline = response.body.len() <= INLINE_BODY;
        let read = |response: &Fetched, record: &mut PageRecord| {
            let _span = observe::parse_span();
            parse_response(&source, response, follow, record)
        };
        let Parsed { outlinks, traps, skips, has_links, warnings, is_page, reloads, leads_to } = if inline {
            read(&response, &mut record.page)
        } else {
            tokio::task::block_in_place(|| read(&response, &mut record.page))
        };
        if reloads
            && response.headers.contains_key(http::header::SET_COOKIE)
            && self.repeats_with_cookie(work, &record)
        {
            return Visited::again(0, "cookie".into(), true);
        }
        (record.tracking.leads_to, record.tracking.has_links, record.skips) = (leads_to, has_links, skips);
        record.tracking.read(&record.page, &response, &mut extracted, has_rules, context);
        record.optional.content = record.optional.content.and(Some(extracted.rest.content));
        record.optional.metadata = extracted.metadata.or(record.optional.metadata);
        record.items = extracted.lines;
        record.page.notes.extend(extracted.rest.notes);
        let files = self.request_files(&source, waiting, &mut record);
        for reason in traps {
            if self.watch.stats.skip(&reason.pattern) {
                let text = format!("{reason}; skipping its links (--traps off follows them)");
                self.watch.warn("traps", &self.job, self.clock.now_ms(), text);
            }
        }
        for (topic, text) in warnings {
            self.watch.warn(topic, &self.job, self.clock.now_ms(), text);
        }
        if has_links && matches!(response.truncated, Some(Cut::WireSize | Cut::DecodedSize)) {
            let text =
                format!("{} is larger than --max-body, so its last links are not followed", work.task.url);
            self.watch.warn("large pages", &self.job, self.clock.now_ms(), text);
        }
        match &record.rendered {
            Some(rendered) => rendered.describe(&mut record.page),
            None if self.renderer.is_none() => self.report_shell(&record.page, &response),
            None => {}
        }
        self.report_dead_end(work, &record.page);
        let status = response.status;
        let confirmed = record.tracking.confirm(&mut record.page);
        if confirmed {
            self.watch.stats.rule_health().confirm(&self.comparison(work, &record.tracking).last);
        }
        let error =
            (!confirmed && !self.requester.is_success(status)).then_some(ErrorCode::Status(status.as_u16()));
        let undecodable = |cut: &Cut| {
            status.is_success() && matches!(cut, Cut::Framing | Cut::Damaged | Cut::UnknownCoding)
        };
        let error = error.or(response.truncated.filter(undecodable).map(ErrorCode::Body));
        let error = error.or(record.rendered.as_ref().and_then(|it| it.error));
        let outcome = if is_page { UrlOutcome::Fetched } else { UrlOutcome::Sitemap };
        let mut visited = self.complete(work, record, Ok(response), outcome, error);
        visited.outlinks.splice(..0, outlinks.into_iter().chain(files));
        visited
    }

    /// Schedules a retry, or fails the URL after its last attempt.
    fn retry(
        &self,
        work: &LeasedTask,
        record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        code: ErrorCode,
    ) -> Visited {
        self.watch.stats.error(&code.text());
        let attempts = exchange
            .as_ref()
            .err()
            .map_or(self.run.max_attempts, |failure| self.attempts(&Cause::of(failure)));
        if work.failures + 1 >= attempts {
            return self.fail(work, record, exchange, UrlOutcome::Failed, code);
        }
        Stats::add(&self.watch.stats.retries, 1);
        let salt = record.tracking.identity as u64;
        let after_ms = classify::retry_delay_ms(self.run.retry_delay_ms, work.failures, salt);
        Visited::again(after_ms, code.text().into(), false)
    }

    /// Completes a URL that got a final response, which may be a broken redirect.
    fn complete(
        &self,
        work: &LeasedTask,
        record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        outcome: UrlOutcome,
        error: Option<ErrorCode>,
    ) -> Visited {
        if record.tracking.is_links_only() {
            return self.unrecorded(work, error);
        }
        let is_page = outcome == UrlOutcome::Fetched;
        if let Some(error) = error.map(ErrorCode::text) {
            self.watch.stats.error(if outcome == UrlOutcome::Sitemap {
                "sitemap_unavailable"
            } else {
                &error
            });
            if outcome == UrlOutcome::Failed {
                self.warn_of_seed(
                    work,
                    format_args!("has a broken redirect ({error}); inspect it with `dolomedes fetch`"),
                );
            }
        }
        if is_page {
            Stats::add(&self.watch.stats.pages, 1);
            Stats::add(&self.watch.stats.ok, u64::from(error.is_none()));
        }
        let (units, bytes) = (u32::from(is_page), record.page.bytes_decoded);
        let result = match error {
            // The response is kept, and `--retry-failed` tries again.
            Some(error) if error.may_pass() => Outcome::Dead { reason: error.text().into(), units, bytes },
            _ => Outcome::Done { units, bytes },
        };
        self.recorded(work, record, exchange.ok(), outcome, error, result)
    }

    /// Records as gone a URL that a fresh crawl would no longer reach.
    fn retire(&self, work: &LeasedTask, record: Draft) -> Visited {
        let done = Outcome::Done { units: 0, bytes: 0 };
        self.recorded(work, record, None, UrlOutcome::Refused, Some(ErrorCode::Unlinked), done)
    }

    fn refuse(&self, work: &LeasedTask, record: Draft, code: ErrorCode) -> Visited {
        if record.tracking.is_links_only() {
            return self.unrecorded(work, Some(code));
        }
        self.watch.stats.error(&code.text());
        let done = Outcome::Done { units: 0, bytes: 0 };
        self.recorded(work, record, None, UrlOutcome::Refused, Some(code), done)
    }

    /// Dead-letters a URL after an exchange.
    fn fail(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        outcome: UrlOutcome,
        code: ErrorCode,
    ) -> Visited {
        let response = match exchange {
            Ok(response) => Some(response),
            Err(failure) => {
                record.page.notes.push(failure.message);
                None
            }
        };
        self.give_up(work, record, response, outcome, code)
    }

    fn give_up(
        &self,
        work: &LeasedTask,
        record: Draft,
        response: Option<Fetched>,
        outcome: UrlOutcome,
        code: ErrorCode,
    ) -> Visited {
        if record.tracking.is_links_only() {
            return self.unrecorded(work, Some(code));
        }
        Stats::add(&self.watch.stats.failed, 1);
        let dead = Outcome::Dead { reason: code.text().into(), units: 0, bytes: 0 };
        self.recorded(work, record, response, outcome, Some(code), dead)
    }
}
