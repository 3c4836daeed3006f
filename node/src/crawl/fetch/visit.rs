//! Processes one URL: fetches it, classifies the response and parses the page. The shell around
//! [`super::classify`] and [`crate::crawl::parse::page`].

use std::{
    borrow::Cow,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};

use bytes::Bytes;
use dolomedes_netproto::fetch::{Cut, FetchFailure, Fetched};
use dolomedes_raft::command::{NewMessage, Outcome};
use http::Version;
use url::Url;

use super::{
    cause::Cause,
    classify::{self, ResponseClass},
    large_sitemaps::LargeSitemaps,
    preflight::Causes,
    redirect::{self, Hop},
    request::Requester,
    revisit::{self, Revisit},
};
use crate::{
    clock::Clock,
    config::PolitenessBy,
    crawl::{
        commit::finisher::Recorded,
        parse::{
            extractor::Extractor,
            link_rules::{LinkRules, Source},
            page::{Parsed, RuleResults, parse_response},
        },
        schedule::scheduler::{Feedback, LeasedTask},
        status::{stats::Stats, watch::Watch},
        task::TaskKind,
    },
    extract::{ContentType, DocumentKind},
    items::Output,
    middleware::{Call, Reply},
    politeness::FetchResult,
    record::{Exchange, OptionalKeys, PageRecord, Timings, Truncated, millis, rfc3339_ms},
    telemetry,
    totals::Class,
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
    /// The result for the host throttle, or `None` if no request was made.
    pub host: Option<FetchResult>,
    pub feedback: Option<Feedback>,
}

impl Visited {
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
            host: None,
            feedback: None,
        }
    }
}

/// A URL's record, and what was extracted for it, before they are serialised.
struct Draft {
    page: PageRecord,
    optional: OptionalKeys,
    revisit: Option<Revisit>,
    items: Bytes,
}

/// State shared by all visits.
pub(crate) struct Visitor {
    pub requester: Requester,
    pub extractor: Arc<Extractor>,
    pub rules: Arc<LinkRules>,
    pub watch: Arc<Watch>,
    pub clock: Clock,
    pub job: String,
    pub max_attempts: u32,
    pub retry_delay_ms: u64,
    pub politeness_by: PolitenessBy,
    /// Whether first visits get a `change` too.
    pub recrawls: bool,
    /// See `--every`.
    pub every_ms: Option<u64>,
    pub causes: Causes,
    pub large_sitemaps: LargeSitemaps,
    /// See [`Cause::attempts`].
    pub nothing_reached: AtomicBool,
}

impl Visitor {
    /// Visits the URL of `work`; `sent` is called when the request goes out.
    pub(crate) async fn visit(
        &self,
        work: &LeasedTask,
        revisit: Option<Revisit>,
        sent: &(dyn Fn() + Send + Sync),
    ) -> Visited {
        let mut record = self.blank_record(work, revisit);
        let fingerprint = self.rules.fingerprint(&work.task.url);
        let (max_body, _permit) = self.large_sitemaps.allowance(fingerprint, work.task.kind).await.unzip();
        let attempt = telemetry::attempt(&self.job, fingerprint, work);
        let visit = async {
            let mut call =
                Call { referrer: work.task.referrer_url(), ..self.requester.call(&work.url, max_body) };
            call.request.conditional = record.revisit.as_ref().and_then(|revisit| revisit.last.conditional());
            let reply = self.requester.send(call, sent).await;
            let feedback = Some(self.requester.feedback(&work.url, &reply));
            let Reply { result: exchange, source, cookies_changed, .. } = reply;
            record.optional.source = source.map(String::from);
            let host = Some(classify::host_result(&exchange, SystemTime::now()));
            let class = classify::classify(&work.url, &exchange);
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
            self.report_seed_failure(work, &exchange);
            let visited = match class {
                ResponseClass::Page => self.page(work, record, exchange).await,
                ResponseClass::Incomplete
                    if work.failures + 1 < self.max_attempts.min(INCOMPLETE_ATTEMPTS) =>
                {
                    self.retry(work, record, exchange, Cut::Incomplete.as_str().into())
                }
                ResponseClass::Incomplete => self.page(work, record, exchange).await,
                ResponseClass::Redirect(target) => {
                    self.redirect(work, record, exchange, target, cookies_changed)
                }
                ResponseClass::BrokenRedirect(code) => {
                    self.complete(work, record, exchange, "failed", Some(code.into()))
                }
                ResponseClass::Retry(reason) => self.retry(work, record, exchange, reason),
                // Refused locally, or failed permanently.
                ResponseClass::Failed(code) => self.fail(work, record, exchange, "refused", code.into()),
            };
            Visited { host, feedback, ..visited }
        };
        attempt.scope(visit).await
    }

    /// Completes a URL without a request, because of robots.txt or the state of its host.
    pub(crate) fn settle_unvisited(
        &self,
        work: LeasedTask,
        revisit: Option<Revisit>,
        reason: &'static str,
    ) -> Visited {
        let mut record = self.blank_record(&work, revisit);
        if reason == "robots" {
            self.warn_of_seed(
                &work,
                format_args!(
                    "is disallowed by robots.txt; pass --ignore-robots --fresh if the site is yours"
                ),
            );
            return self.refuse(&work, record, reason);
        }
        self.watch.stats.error(reason);
        record.page.notes.extend(self.causes.get(&work.url).map(|cause| cause.to_string()));
        self.give_up(&work, record, None, "failed", reason.into())
    }

    fn blank_record(&self, work: &LeasedTask, revisit: Option<Revisit>) -> Draft {
        let task = &work.task;
        let page = PageRecord {
            url: task.url.clone(),
            attempt: work.attempt,
            depth: task.depth,
            hops: u32::try_from(task.via.len()).unwrap_or(u32::MAX),
            referrer: task.referrer_url().map(str::to_owned),
            fetched_at: rfc3339_ms(self.clock.now_ms()),
            job: self.job.clone(),
            trace_id: format!("{:032x}", self.rules.fingerprint(&task.url)),
            ..PageRecord::default()
        };
        let optional = OptionalKeys {
            content: self.extractor.adds_content().then_some(None),
            ..OptionalKeys::default()
        };
        Draft { page, optional, revisit, items: Bytes::new() }
    }

    /// Notes that a server has responded.
    pub(crate) fn on_reached(&self) {
        self.nothing_reached.store(false, Relaxed);
    }

    /// The attempts that a failure deserves.
    pub(crate) fn attempts(&self, cause: &Cause) -> u32 {
        cause.attempts(self.max_attempts, self.nothing_reached.load(Relaxed))
    }

    /// Tells the user of a problem with `work` if it is a seed.
    pub(crate) fn warn_of_seed(&self, work: &LeasedTask, problem: fmt::Arguments<'_>) {
        if work.task.is_seed() {
            self.watch.warn(
                "seeds",
                &self.job,
                self.clock.now_ms(),
                format!("seed {} {problem}", work.task.url),
            );
        }
    }

    fn report_seed_failure(&self, work: &LeasedTask, exchange: &Result<Fetched, FetchFailure>) {
        match exchange.as_ref().map(|response| response.status.as_u16()) {
            Err(failure) => self.warn_of_seed(work, format_args!("cannot be reached: {}", Cause::of(failure))),
            Ok(401) => self.warn_of_seed(work, format_args!(
                "has status 401; start over with --fresh and a valid login in the URL or in --header, and name hosts other than the seed's with --credentials-host"
            )),
            Ok(status @ 400..) => self.warn_of_seed(work, format_args!("has status {status}")),
            Ok(_) => {}
        }
    }

    /// Tells the user when the scope leaves nothing to follow from a seed.
    fn report_dead_end(&self, work: &LeasedTask, record: &PageRecord) {
        if record.links.followed > 0 || record.links.out_of_scope == 0 {
            return;
        }
        match &record.redirect_to {
            Some(target) => self.warn_of_seed(work, format_args!(
                "redirects to another site, {target}, which is not followed; add that URL as a seed to crawl it"
            )),
            None => self.warn_of_seed(work, format_args!("has only links that are out of scope; see --scope, --include and --exclude")),
        }
    }

    async fn page(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        exchange: Result<Fetched, FetchFailure>,
    ) -> Visited {
        let response = match exchange {
            Ok(response) => response,
            Err(_) => return self.fail(work, record, exchange, "failed", "protocol".into()),
        };
        let version = self.extractor.current();
        let follow_only = version.as_ref().is_some_and(|version| version.rules.follow_only());
        let source = Source::new(&self.rules, work, self.clock.now_ms());
        // A URL is fetched once, so a page or feed that was announced as a sitemap gets its rules now.
        let has_content = || {
            let kind = DocumentKind::of(ContentType::of(&response.headers).as_ref(), &response.body);
            matches!(kind, DocumentKind::Html | DocumentKind::Xhtml | DocumentKind::Feed)
                && source.scope(&work.url).is_in()
        };
        let mut extracted = Output::default();
        if response.status.is_success()
            && self.requester.is_success(response.status)
            && (work.task.kind == TaskKind::Page || has_content())
        {
            extracted = self.extractor.extract(version, &work.url, &response, &record.page.fetched_at).await;
        }
        let last = record.revisit.as_ref().map(|revisit| &revisit.last);
        let unchanged = last.is_some_and(|last| last.has_body(&response.body));
        let follow = RuleResults {
            links: &extracted.rest.follow,
            only: follow_only,
            data_hash: extracted.data_hash,
            unchanged,
        };
        let inline = response.body.len() <= INLINE_BODY;
        let read = |response: &Fetched, record: &mut PageRecord| {
            let _span = telemetry::parse_span();
            parse_response(&source, response, follow, record)
        };
        let Parsed { outlinks, skipped, is_page, reloads } = if inline {
            read(&response, &mut record.page)
        } else {
            tokio::task::block_in_place(|| read(&response, &mut record.page))
        };
        if reloads && work.attempt == 1 && response.headers.contains_key(http::header::SET_COOKIE) {
            return Visited::again(0, "cookie".into(), true);
        }
        record.optional.content = record.optional.content.and(Some(extracted.rest.content));
        record.items = extracted.lines;
        record.page.notes.extend(extracted.rest.notes);
        for reason in skipped {
            if self.watch.stats.skip(&reason.pattern) {
                let text = format!("{reason}; skipping its links (--traps off follows them)");
                self.watch.warn("traps", &self.job, self.clock.now_ms(), text);
            }
        }
        self.report_dead_end(work, &record.page);
        let status = response.status;
        let confirmed = last.filter(|last| status == 304 && last.conditional().is_some());
        if let Some(last) = confirmed {
            last.confirm(&mut record.page);
        }
        let error = (confirmed.is_none() && !self.requester.is_success(status))
            .then(|| Cow::from(format!("status_{}", status.as_u16())));
        let outcome = if is_page { "fetched" } else { "sitemap" };
        let mut visited = self.complete(work, record, Ok(response), outcome, error);
        visited.outlinks.splice(..0, outlinks);
        visited
    }

    fn redirect(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        target: Url,
        cookies_changed: bool,
    ) -> Visited {
        let has_cookies = cookies_changed || self.requester.has_cookies(&target);
        let source = Source::new(&self.rules, work, self.clock.now_ms());
        let (url, hop) = match redirect::next_hop(&source, target, has_cookies) {
            Ok(next) => next,
            Err(error) => {
                record.page.notes.push(error.to_string());
                return self.complete(work, record, exchange, "failed", Some("redirect_invalid".into()));
            }
        };
        record.page.redirect_to = Some(url.to_string());
        let temporary = matches!(record.page.status, Some(302 | 303 | 307));
        let first_hop = work.failures == 0 && work.task.via.is_empty() && !work.task.is_seed();
        let may_be_gate = cookies_changed
            && temporary
            && first_hop
            && url.query().is_none()
            && url.origin() == work.url.origin();
        let mut outlinks = Vec::new();
        let last_attempt = work.failures + 1 >= self.max_attempts;
        match hop {
            // The usual cookie check: the same URL again, now with the cookie.
            Hop::ToItself if cookies_changed && (!last_attempt || work.attempt == 1) => {
                return Visited::again(0, "cookie".into(), last_attempt);
            }
            Hop::ToItself | Hop::Loop => {
                return self.complete(work, record, exchange, "failed", Some("redirect_loop".into()));
            }
            Hop::TooMany => {
                return self.complete(work, record, exchange, "failed", Some("too_many_redirects".into()));
            }
            Hop::Follow(_) if may_be_gate && !last_attempt => {
                let outlinks = vec![redirect::to_gate(&source, &url)];
                return Visited { outlinks, ..Visited::again(self.retry_delay_ms, "cookie".into(), false) };
            }
            Hop::Follow(message) => {
                record.page.links.followed += 1;
                outlinks.push(message);
            }
            Hop::OutOfScope => {
                record.page.links.out_of_scope += 1;
                record.page.notes.push(
                    "the redirect leaves the crawl's scope; add its target as a seed to crawl it".into(),
                );
                self.report_dead_end(work, &record.page);
            }
        }
        let mut visited = self.complete(work, record, exchange, "redirected", None);
        visited.outlinks.splice(..0, outlinks);
        visited
    }

    /// Schedules a retry, or fails the URL after its last attempt.
    fn retry(
        &self,
        work: &LeasedTask,
        record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        reason: String,
    ) -> Visited {
        self.watch.stats.error(&reason);
        let attempts =
            exchange.as_ref().err().map_or(self.max_attempts, |failure| self.attempts(&Cause::of(failure)));
        if work.failures + 1 >= attempts {
            return self.fail(work, record, exchange, "failed", reason.into());
        }
        Stats::add(&self.watch.stats.retries, 1);
        let salt = self.rules.fingerprint(&work.task.url) as u64;
        let after_ms = classify::retry_delay_ms(self.retry_delay_ms, work.failures, salt);
        Visited::again(after_ms, reason, false)
    }

    /// Completes a URL that got a final response, which may be a broken redirect.
    fn complete(
        &self,
        work: &LeasedTask,
        record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        outcome: &'static str,
        error: Option<Cow<'static, str>>,
    ) -> Visited {
        let is_page = outcome == "fetched";
        if let Some(error) = error.as_deref() {
            self.watch.stats.error(if outcome == "sitemap" { "sitemap_unavailable" } else { error });
            if outcome == "failed" {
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
        let done = Outcome::Done { units: u32::from(is_page), bytes: record.page.bytes_decoded };
        self.recorded(work, record, exchange.ok(), outcome, error, done)
    }

    fn refuse(&self, work: &LeasedTask, record: Draft, code: &'static str) -> Visited {
        self.watch.stats.error(code);
        let done = Outcome::Done { units: 0, bytes: 0 };
        self.recorded(work, record, None, "refused", Some(code.into()), done)
    }

    /// Dead-letters a URL after an exchange.
    fn fail(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        outcome: &'static str,
        code: Cow<'static, str>,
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
        outcome: &'static str,
        code: Cow<'static, str>,
    ) -> Visited {
        Stats::add(&self.watch.stats.failed, 1);
        let dead = Outcome::Dead { reason: code.to_string(), units: 0, bytes: 0 };
        self.recorded(work, record, response, outcome, Some(code), dead)
    }

    fn recorded(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        response: Option<Fetched>,
        outcome: &'static str,
        error: Option<Cow<'static, str>>,
        result: Outcome,
    ) -> Visited {
        let class = match (outcome, &error) {
            ("fetched", None) => Class::Ok,
            ("fetched", Some(_)) => Class::ErrorStatus,
            ("redirected", _) => Class::Redirect,
            ("refused", _) => Class::Refused,
            ("sitemap", _) => Class::Sitemap,
            _ => Class::Failed,
        };
        record.page.outcome = outcome.into();
        record.page.error = error;
        telemetry::recorded(&record.page);
        self.watch.activity().record(&record.page, &record.items);
        let outlinks = self.track_change(work, &mut record).into_iter().collect();
        let line = match record.page.to_line_with(&record.optional) {
            Ok(line) => line,
            Err(reason) => {
                tracing::error!(url = record.page.url, %reason, "cannot serialize a record as JSON");
                let reduced = PageRecord {
                    url: record.page.url.clone(),
                    outcome: "failed".into(),
                    ..PageRecord::default()
                };
                reduced.to_line().unwrap_or_default()
            }
        };
        let _room = response.as_ref().and_then(|response| response.room.clone());
        let exchange = response.and_then(|response| self.exchange(work, &record.page, response));
        let trace_id = self.rules.fingerprint(&work.task.url);
        let recorded =
            Recorded { trace_id, class, line: Bytes::from(line), items: record.items, exchange, _room };
        Visited { outcome: result, outlinks, record: Some(recorded), host: None, feedback: None }
    }

    /// In a recrawl, marks what changed and returns the URL's next scheduled visit.
    fn track_change(&self, work: &LeasedTask, record: &mut Draft) -> Option<NewMessage> {
        let Revisit { round, last, .. } = record.revisit.take().or(self.recrawls.then(Revisit::default))?;
        let version = revisit::Version::of(&record.page);
        record.optional.change = version.as_ref().map(|version| version.change_since(&last));
        self.watch.stats.count_change(record.optional.change.unwrap_or("unknown"));
        let delay_ms = self.every_ms?;
        let next = Revisit::message(
            &self.rules,
            &work.url,
            &work.task,
            round.wrapping_add(1),
            version.unwrap_or(last),
        );
        Some(NewMessage { delay_ms, ..next })
    }

    /// The raw exchange for the WARC sink, if it was kept.
    fn exchange(&self, work: &LeasedTask, record: &PageRecord, response: Fetched) -> Option<Exchange> {
        let protocol = response.protocol().to_owned();
        let tls = response.tls.as_ref().and_then(|tls| tls.version).and_then(|version| match version {
            "TLSv1.2" => Some("tls/1.2".to_owned()),
            "TLSv1.3" => Some("tls/1.3".to_owned()),
            _ => None,
        });
        Some(Exchange {
            url: work.task.url.clone(),
            fetched_at_ms: self
                .clock
                .now_ms()
                .saturating_sub(u64::try_from(response.timings.total.as_millis()).unwrap_or(0)),
            took_ms: u64::try_from(response.timings.total.as_millis()).unwrap_or(u64::MAX),
            remote_ip: response.remote_addr.map(|address| address.ip()),
            protocols: std::iter::once(protocol).chain(tls).collect(),
            request_head: response.request_head?,
            response_head: response.response_head?,
            body: response.wire?,
            truncated: response.truncated.map(|cut| match cut {
                Cut::WireSize | Cut::DecodedSize | Cut::Ratio => Truncated::Length,
                Cut::Incomplete => Truncated::Disconnect,
                _ => Truncated::Unspecified,
            }),
            decoded_digest: record.digest.clone(),
            via: record.referrer.clone(),
            depth: work.task.depth,
        })
    }
}

/// Copies the exchange's status, sizes and timings into the record.
fn describe(record: &mut PageRecord, exchange: &Result<Fetched, FetchFailure>) {
    let timings = match exchange {
        Ok(response) => {
            record.status = Some(response.status.as_u16());
            record.protocol = Some(Cow::Borrowed(match response.version {
                Version::HTTP_3 => "HTTP/3",
                Version::HTTP_2 => "HTTP/2",
                Version::HTTP_10 => "HTTP/1.0",
                _ => "HTTP/1.1",
            }));
            record.bytes_wire = response.wire_bytes;
            record.bytes_decoded = response.decoded_bytes;
            record.truncated = response.truncated.is_some();
            record.cap = response.truncated.map(|cut| cut.as_str().into());
            record.remote_addr = response.remote_addr.map(|address| address.to_string());
            &response.timings
        }
        Err(failure) => &failure.timings,
    };
    record.timings = Timings {
        dns: timings.dns.map(millis),
        connect: timings.connect.map(millis),
        tls: timings.tls.map(millis),
        first_byte: timings.first_byte.map(millis),
        total: Some(millis(timings.total)),
    };
}
