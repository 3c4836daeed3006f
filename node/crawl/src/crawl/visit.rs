//! Runs the [stages](crate::stages) for one URL of a crawl.

use std::{
    pin::pin,
    sync::Arc,
    time::{Instant, SystemTime},
};

use dolomedes_document::{
    sitemap::{after_notices, is_sitemap},
    url::action,
};
use dolomedes_items::{Comparison, Output, RuleVersion, handlers::CallFailure};
use dolomedes_netproto::fetch::{Cut, FetchFailure, Fetched};
use dolomedes_options::clock::{rfc3339_ms, wall_ms};
use dolomedes_sink::record::{Exchange, Extras, PageRecord, SkipReason, StoredFile, UrlOutcome};
use http::StatusCode;
use tokio::sync::oneshot;
use url::Position;

use super::{advice::Advice, large_bodies::LargeBodies};
use crate::{
    links::{
        actions,
        rules::{LinkRules, Source},
    },
    middleware::{Call, Reply},
    model::{
        bottleneck::{Bottleneck, SlotTimes},
        cause::Cause,
        challenge,
        error_code::{ErrorCode, NotRequested},
        exchange_times::ExchangeTimes,
        overload::Overload,
        revisit::Revisit,
        shortfall::Kind,
        task::LeasedTask,
    },
    observe,
    politeness::FetchResult,
    stages::{
        Again, Draft, End, Links,
        s1_plan::{Plan, Planner, large_sitemaps::LargeSitemaps},
        s2_send::{self, archive, ranges, request::Requester},
        s3_judge::{
            self, Verdict,
            document::{self, Document},
            redirects::{Redirect, Redirects},
            retries::Retries,
        },
        s4_render::{
            Renderer,
            rendered::{self, PageRender, Rendered},
        },
        s5_extract::{self, extractor::Extractor, listings, page::RuleResults},
        s6_compare::{
            Comparer, ends,
            inventory::Found,
            keys::{Deferral, DeferredClaim, Keys, MAX_DEFERRED_BODY},
            reading::{self, Reading},
        },
        s7_commit::{
            downloads::Downloads,
            record::{Parts, Recorder, Visited},
        },
    },
    status::{reporter::Reporter, stats::Stats},
};

/// The stages of one crawl, in their order.
pub(crate) struct Stages {
    pub planner: Planner,
    pub large_sitemaps: LargeSitemaps,
    pub large_bodies: Option<LargeBodies>,
    pub requester: Requester,
    pub retries: Retries,
    pub overload: Overload,
    pub redirects: Redirects,
    /// `None` if no page is rendered.
    pub renderer: Option<Renderer>,
    pub extractor: Arc<Extractor>,
    pub keys: Keys,
    pub comparer: Comparer,
    pub downloads: Downloads,
    pub recorder: Recorder,
    pub links: Arc<LinkRules>,
    pub advice: Advice,
    pub reporter: Reporter,
    pub slot_times: SlotTimes,
}

/// What the stages before the comparison have found.
struct Finding {
    end: End,
    /// The DOM, if the page was rendered.
    response: Option<Fetched>,
    rendered: Option<Box<Rendered>>,
    links: Links,
    reading: Reading,
    /// A download that needed no request.
    file: Option<StoredFile>,
}

impl Finding {
    fn new(end: End, response: Option<Fetched>) -> Self {
        Self {
            end,
            response,
            rendered: None,
            links: Links::default(),
            reading: Reading::default(),
            file: None,
        }
    }
}

/// A response that is ready to be read.
struct Page {
    response: Fetched,
    rendered: Option<Box<Rendered>>,
    rules: Option<Arc<RuleVersion>>,
    /// False for an error page, a sitemap or a download.
    has_content: bool,
    /// That on its document. Only a [`Verdict::Page`] gives items.
    verdict: Verdict,
}

impl Stages {
    /// Visits the URL of `work`; `sent` is called when the request goes out. `defer` may get the claim of its item keys.
    pub(crate) async fn visit(
        &self,
        work: &LeasedTask,
        revisit: Revisit,
        sent: &(dyn Fn() + Send + Sync),
        defer: Option<oneshot::Sender<Box<DeferredClaim>>>,
    ) -> Visited {
        let mut plan =
            self.planner.plan(work, revisit, self.extractor.current().as_deref(), self.reporter.now_ms());
        let mut draft = self.draft(&plan);
        if let Some(finding) = self.without_request(&plan, &mut draft) {
            sent();
            // Boxed, like every rare step, because each visit copies its whole future.
            let visited = Box::pin(self.commit(&mut plan, finding, draft)).await;
            return Visited { host: Some(FetchResult::Abandoned), ..visited };
        }
        let (max_body, _permit) = self.large_sitemaps.allowance(plan.identity, work.task.kind).await.unzip();
        let attempt = observe::attempt(&self.reporter.job, plan.identity, work);
        let visit = pin!(async {
            let streaming = self.large_bodies.as_ref().and_then(|it| it.streaming(&plan, &self.extractor));
            let call =
                || Call { streaming: streaming.clone(), ..s2_send::call(&self.requester, &plan, max_body) };
            let started = Instant::now();
            let mut reply = ranges::send_whole(&self.requester, call, sent).await;
            self.slot_times.add(Bottleneck::Site, started.elapsed());
            let times = Some(ExchangeTimes::of(&reply.result));
            if let Some(again) = self.free_retry(&plan, &reply, started) {
                let feedback = Some(self.requester.feedback(&work.url, &reply));
                return Visited { host: Some(FetchResult::Abandoned), feedback, times, ..again.into() };
            }
            draft.streamed = reply.streamed.take();
            s2_send::note_reply(&reply, &plan, &mut draft, &self.reporter);
            if let Ok(response) = &reply.result {
                let credentials = reply.cookies_changed.then_some(&self.requester.credentials);
                self.advice.on_response(&plan, response, credentials);
            }
            let mut feedback = self.requester.feedback(&work.url, &reply);
            let host = match reply.login_failure {
                Some(_) => FetchResult::Abandoned,
                None => s2_send::host_result(&reply.result, SystemTime::now()),
            };
            let is_small =
                reply.result.as_ref().is_ok_and(|response| response.body.len() <= MAX_DEFERRED_BODY);
            if let Some(sender) =
                defer.filter(|_| is_small && feedback.extra_delay_ms == 0 && self.renderer.is_none())
            {
                draft.deferral =
                    Some(Deferral { sender, result: host, feedback: feedback.clone(), has_links: false });
            }
            let could_defer = draft.deferral.is_some();
            let judged = self.judge(&plan, reply, max_body.is_some(), &mut draft).await;
            if could_defer && draft.deferral.is_none() {
                // The scheduler has these cookies, or newer ones from the requests that it has started since.
                feedback.cookies.clear();
            }
            let visited = match judged {
                Ok(finding) => self.commit(&mut plan, finding, draft).await,
                Err(again) => again.into(),
            };
            feedback.trust = plan.revisit.trust;
            Visited { host: visited.host.or(Some(host)), feedback: Some(feedback), times, ..visited }
        });
        attempt.scope(visit).await
    }

    /// A retry that costs no attempt, if the crawl's own load has made the request time out.
    fn free_retry(&self, plan: &Plan<'_>, reply: &Reply, started: Instant) -> Option<Again> {
        let failure = reply.result.as_ref().err()?;
        // Another method than GET is never sent more often than `--max-attempts` says.
        if plan.request().method.is_some() {
            return None;
        }
        let started = self.reporter.now_ms().saturating_sub(s2_send::millis(started.elapsed()));
        let after_ms = self.overload.free_retry(&plan.work.task.url, failure.kind, started)?;
        Stats::add(&self.reporter.stats().retries, 1);
        Some(Again { after_ms, ..Again::now("overload") })
    }

    /// Completes a URL without a request, because of robots.txt or the state of its host. `cause` is the host's last failure.
    pub(crate) async fn settle(
        &self,
        work: &LeasedTask,
        revisit: Revisit,
        reason: NotRequested,
        cause: Option<Cause>,
    ) -> Visited {
        let mut plan = self.planner.plan(work, revisit, None, self.reporter.now_ms());
        let mut draft = self.draft(&plan);
        let code = ErrorCode::NotRequested(reason);
        let end = match reason {
            _ if plan.is_last() => End::Retired,
            NotRequested::Robots => {
                let problem =
                    "is disallowed by robots.txt; pass --ignore-robots --fresh if the site is yours";
                self.reporter.warn_of_seed(work, format_args!("{problem}"));
                End::Refused(code)
            }
            NotRequested::Excluded => End::Refused(code),
            NotRequested::RobotsUnreachable | NotRequested::HostUnreachable => {
                if let Some(cause) = cause {
                    draft.page.notes.push(cause.to_string());
                    draft.shortfalls.add(Kind::Page(cause.code()), cause.text);
                }
                End::GivenUp(UrlOutcome::Failed, code)
            }
            NotRequested::HostBlocked | NotRequested::Crashes => End::GivenUp(UrlOutcome::Failed, code),
        };
        self.commit(&mut plan, Finding::new(end, None), draft).await
    }

    fn draft(&self, plan: &Plan<'_>) -> Draft {
        let task = &plan.work.task;
        let page = PageRecord {
            url: task.url.clone(),
            attempt: plan.work.failures.saturating_add(1),
            depth: task.depth,
            hops: u32::try_from(task.via.len()).unwrap_or(u32::MAX),
            referrer: task.referrer_url().map(str::to_owned),
            fetched_at: rfc3339_ms(wall_ms()),
            job: self.reporter.job.clone(),
            trace_id: format!("{:032x}", plan.identity),
            ..PageRecord::default()
        };
        let mut draft = Draft { page, ..Draft::default() };
        draft.optional.refetched = plan.revisit.granted.lost;
        draft.optional.content = self.extractor.adds_content().then_some(None);
        draft.optional.metadata = self.extractor.metadata.then(Default::default);
        draft.optional.request = plan.revisit.request.as_ref().map(|request| Box::new(request.record()));
        if let Some(url) = &plan.failed_spelling {
            draft.page.notes.push(format!("it was requested in canonical form, because {url} failed"));
        }
        draft
    }

    fn without_request(&self, plan: &Plan<'_>, draft: &mut Draft) -> Option<Finding> {
        if plan.is_last() {
            return Some(Finding::new(End::Retired, None));
        }
        if let Some(reason) = self.planner.queued_action(plan) {
            let warning = actions::warning(&plan.work.url, reason);
            draft.page.notes.push(warning.clone());
            self.reporter.warn("actions", warning);
            if reason == SkipReason::Action {
                self.reporter.stats().count_actions(action::pattern(&plan.work.url), 1);
            }
            return Some(Finding::new(End::Refused(ErrorCode::Action), None));
        }
        let file = self.downloads.recent(plan)?;
        draft.page.notes.push("not requested, because the file was just fetched for another item".into());
        Some(Finding { file: Some(file), ..Finding::new(End::Answered(UrlOutcome::Fetched, None), None) })
    }

    /// `is_large`: the request had the size limit of a sitemap.
    async fn judge(
        &self,
        plan: &Plan<'_>,
        reply: Reply,
        is_large: bool,
        draft: &mut Draft,
    ) -> Result<Finding, Again> {
        if reply.login_failure.is_some() {
            return Ok(Finding::new(End::GivenUp(UrlOutcome::Failed, ErrorCode::Login), None));
        }
        let verdict = s3_judge::response(plan.requested(), &reply.result, self.retries.policy(plan));
        let response = match (reply.result, &verdict) {
            (Ok(response), _) => response,
            (Err(failure), Verdict::Repeat(code)) => return self.repeat(plan, *code, Err(failure)),
            (Err(failure), _) => {
                return Ok(Finding::new(
                    End::GivenUp(UrlOutcome::Refused, ErrorCode::Fetch(failure.kind)),
                    None,
                ));
            }
        };
        let status = response.status.as_u16();
        self.retries.on_reached();
        if self.links.reach.tries_sitemap
            && !matches!(verdict, Verdict::Follow(_))
            && !(response.status.is_success() && is_sitemap(after_notices(&response.body)))
            && response.status != StatusCode::NOT_MODIFIED
            && plan.source(&self.links, self.reporter.now_ms()).is_guess()
        {
            draft.page.notes.push("the site has no sitemap here".into());
            return Ok(Finding::new(End::Answered(UrlOutcome::Sitemap, None), None));
        }
        self.links.hsts.learn(&plan.work.url, &response.headers, self.reporter.now_ms());
        if !is_large && self.large_sitemaps.needs_allowance(plan.identity, &response) {
            return Err(Again::now("large_sitemap"));
        }
        if self.planner.repeats_in_full(plan, &response) {
            return Err(Again::now("contradicted"));
        }
        draft.is_past_end = verdict == Verdict::Page && ends::is_past_end(plan, status);
        if verdict == Verdict::Page && !draft.is_past_end && self.planner.repeats_canonical(plan, status) {
            return Err(Again::now("spelling"));
        }
        self.report_refusal(plan, &response, &verdict, draft);
        match verdict {
            Verdict::Page => self.render(plan, response, draft).await,
            Verdict::Follow(target) => {
                let has_cookies = self.requester.has_cookies(&target);
                let redirect = Redirect { target, status, sets_cookies: reply.cookies_changed, has_cookies };
                let (end, links) = self.redirects.follow(redirect, &self.planner, plan, draft)?;
                Ok(Finding { links, ..Finding::new(end, Some(response)) })
            }
            Verdict::Repeat(code) => self.repeat(plan, code, Ok(response)),
            Verdict::Fail(code @ ErrorCode::Challenge) => {
                Ok(Finding::new(End::GivenUp(UrlOutcome::Failed, code), Some(response)))
            }
            Verdict::Fail(code) => {
                Ok(Finding::new(End::Answered(UrlOutcome::Failed, Some(code)), Some(response)))
            }
        }
    }

    /// Schedules a retry, or gives up after the last attempt.
    fn repeat(
        &self,
        plan: &Plan<'_>,
        code: ErrorCode,
        result: Result<Fetched, FetchFailure>,
    ) -> Result<Finding, Again> {
        let Some(again) = self.retries.next(plan, code, result.as_ref().err()) else {
            return Ok(Finding::new(End::GivenUp(UrlOutcome::Failed, code), result.ok()));
        };
        self.reporter.stats().error(&code.text());
        Stats::add(&self.reporter.stats().retries, 1);
        Err(again)
    }

    fn report_refusal(&self, plan: &Plan<'_>, response: &Fetched, verdict: &Verdict, draft: &mut Draft) {
        match response.status.as_u16() {
            401 => self.reporter.warn_of_seed(plan.work, format_args!(
                "has status 401; run again with --retry-failed and a valid login in the URL or in --header, and name hosts other than the seed's with --credentials-host"
            )),
            status @ 400.. => self.reporter.warn_of_seed(plan.work, format_args!("has status {status}")),
            _ => {}
        }
        if matches!(verdict, Verdict::Repeat(ErrorCode::Challenge) | Verdict::Fail(ErrorCode::Challenge))
            && let Some(vendor) = challenge::vendor(&response.headers, &response.body)
        {
            let cause = format!("the response is a bot challenge of {vendor}");
            draft.shortfalls.add(Kind::Page(ErrorCode::Challenge), &cause);
            draft.page.notes.push(cause);
            let text = format!(
                "{} answers with a bot challenge of {vendor}; ask its owner for access or raise --delay, then use --retry-failed, or `queue redrive` for a job",
                plan.work.url.host_str().unwrap_or_default()
            );
            self.reporter.warn("challenges", text);
        }
    }

    /// Renders the page if it needs that, and judges the resulting document.
    async fn render(
        &self,
        plan: &Plan<'_>,
        mut response: Fetched,
        draft: &mut Draft,
    ) -> Result<Finding, Again> {
        let rules = self.extractor.current();
        let source = plan.source(&self.links, self.reporter.now_ms());
        let has_content = response.status.is_success()
            && self.requester.is_success(response.status)
            && s5_extract::has_content(&source, &response);
        let mut rendered = None;
        if has_content && let Some(renderer) = &self.renderer {
            let render = PageRender {
                renderer,
                requester: &self.requester,
                reporter: &self.reporter,
                plan,
                rules: rules.as_ref(),
                accepts_partial: self.retries.policy(plan).accepts_partial,
            };
            let started = Instant::now();
            let result = Box::pin(render.run(&mut response, draft)).await;
            self.slot_times.add(Bottleneck::Browser, started.elapsed());
            rendered = match result {
                Ok(rendered) => rendered,
                Err(rendered::Failure { code, throttle }) => {
                    return self
                        .repeat(plan, code, Ok(response))
                        .map_err(|again| Again { throttle, ..again });
                }
            };
        }
        let document = Document {
            url: plan.requested(),
            is_get: plan.request().method.is_none(),
            headers: &response.headers,
            body: &response.body,
            navigation: rendered.as_ref().and_then(|it| it.navigation.as_ref()),
        };
        let mut verdict = if has_content { document::judge(document, true) } else { Verdict::Page };
        if let Verdict::Repeat(_) = verdict {
            if self.planner.repeats_with_cookie(plan) {
                return Err(Again::now("cookie"));
            }
            verdict = document::judge(document, false);
        }
        // A stub has a record like any page, and its target is queued with its links.
        let page = Page { response, rendered, rules, has_content, verdict };
        self.extract(plan, &source, page, draft).await
    }

    async fn extract(
        &self,
        plan: &Plan<'_>,
        source: &Source<'_>,
        page: Page,
        draft: &mut Draft,
    ) -> Result<Finding, Again> {
        let rules = page.rules.as_deref();
        let rendered = page.rendered.as_deref();
        let response = &page.response;
        let is_stub = page.verdict != Verdict::Page;
        let mut output = Output::default();
        if page.has_content {
            let mut with = self.comparer.comparison(plan);
            with.is_partial =
                rendered.is_some_and(|it| it.is_partial) || matches!(page.verdict, Verdict::Fail(_));
            let rules = page.rules.clone().filter(|_| !is_stub);
            let started = Instant::now();
            output = self.extractor.extract(rules, plan, response, &draft.page.fetched_at, with).await;
            self.slot_times.add(Bottleneck::Extraction, started.elapsed());
        }
        if let Some(failure) = output.call_failure.take() {
            return self.unanswered(plan, failure, page, draft);
        }
        let tracked = rules.filter(|_| self.links.is_reconciled);
        let judged = tracked.filter(|_| page.has_content && !is_stub);
        let listed =
            judged.and_then(|rules| self.comparer.ends.judge(plan, rules, &response.body, &mut output));
        let mut listing = listings::review(&mut output, self.links.has_rounds);
        // The response may stay the same while its DOM changes.
        listing.reads_again |= rendered.is_some_and(|it| it.fetched.is_some());
        let results = RuleResults {
            links: &output.rest.follow,
            requests: &output.requests,
            next_page: output.next_page.as_ref(),
            paginates: output.next_page.is_some()
                || output.listings.iter().any(|page| page.ending.is_some() && page.layout.is_some())
                || plan.request().paging.is_some(),
            only: rules.map(|version| &version.rules).filter(|rules| rules.follow_only()),
            data_hash: output.data_hash,
            unchanged: !output.depends_on_headers && reading::is_processed(plan, rules, response, draft),
            links_only: plan.is_links_only(),
            navigation: rendered.and_then(|it| it.navigation.as_ref()),
            is_stub,
            lists_known: tracked.is_some_and(RuleVersion::has_keys),
        };
        let (outcome, mut links) = s5_extract::read_links(source, response, results, draft, &self.reporter);
        let is_listing = listed.is_some()
            || tracked.is_some_and(|rules| self.comparer.ends.expected(plan, rules).is_some());
        let mut found =
            tracked.map(|rules| Box::new(Found::new(plan, rules, &output, listed, &links, draft)));
        found.iter_mut().for_each(|found| found.is_partial |= rendered.is_some_and(|it| it.is_partial));
        let missed = std::mem::take(&mut output.missed);
        let mut held = Vec::new();
        if !plan.is_links_only() {
            if let Some(rules) = rules.filter(|_| !output.held.is_empty()) {
                if let Some(deferral) = &mut draft.deferral {
                    deferral.has_links = !links.messages.is_empty() || links.leads_to.is_some();
                }
                let keeps_slot = draft.deferral.is_none();
                let started = Instant::now();
                held = Box::pin(self.keys.claim(
                    plan,
                    rules,
                    self.comparer.marks_changes(plan),
                    is_listing,
                    &mut output,
                    &mut draft.deferral,
                ))
                .await?;
                if keeps_slot {
                    self.slot_times.add(Bottleneck::Disk, started.elapsed());
                }
            }
            output.discount_duplicates();
            draft.optional.duplicate_items = Some(output.duplicates.len()).filter(|count| *count > 0);
            self.extractor.count(&output);
        }
        let mut body = reading::body(plan, rules, &draft.page, response, &output, listing);
        if page.has_content
            && rules.is_some()
            && let Some(body) = &mut body
        {
            body.items = Some(std::mem::take(&mut output.digests));
        }
        s5_extract::keep(output, plan, draft, &self.reporter);
        links.messages.extend(self.downloads.request_files(source, held, draft));
        match rendered {
            Some(rendered) => rendered.describe(&mut draft.page),
            None if self.renderer.is_none() => rendered::report_shell(&draft.page, response, &self.reporter),
            None => {}
        }
        self.reporter.warn_of_dead_end(plan.work, &draft.page);
        if page.has_content && !plan.is_links_only() {
            self.advice.on_page(plan, &draft.page);
            if let Some(text) = self.links.prefix_warning(plan.work, None) {
                self.reporter.warn("prefixes", text);
            }
        }
        let error = self.error_of(plan, response, draft).or(rendered.and_then(|it| it.error));
        let finding = Finding::new(End::Answered(outcome, error), Some(page.response));
        Ok(Finding {
            rendered: page.rendered,
            links,
            reading: Reading { body, listing, found, missed },
            ..finding
        })
    }

    /// Ends a visit whose callback has failed. It has neither items nor links, so that a retry repeats nothing.
    fn unanswered(
        &self,
        plan: &Plan<'_>,
        failure: CallFailure,
        page: Page,
        draft: &mut Draft,
    ) -> Result<Finding, Again> {
        let code = if failure.is_lost { ErrorCode::Handler } else { ErrorCode::Callback };
        if failure.is_lost {
            self.repeat(plan, code, Ok(page.response.clone()))?;
        }
        self.reporter.warn("callbacks", format!("{}: {}", plan.work.task.url, failure.cause));
        draft.shortfalls.add(Kind::Page(code), &failure.cause);
        draft.page.notes.push(failure.cause);
        draft.page.notes.extend(failure.traceback);
        let finding = Finding::new(End::Answered(UrlOutcome::Fetched, Some(code)), Some(page.response));
        Ok(Finding { rendered: page.rendered, ..finding })
    }

    /// The `error` of a page's record. A body that only lacks its end has none, but has a shortfall.
    fn error_of(&self, plan: &Plan<'_>, response: &Fetched, draft: &mut Draft) -> Option<ErrorCode> {
        if draft.is_past_end {
            draft.page.notes.push("the listing has ended on the page before".into());
            return None;
        }
        let is_confirmed = response.status == StatusCode::NOT_MODIFIED && plan.conditional.is_some();
        if !is_confirmed && !self.requester.is_success(response.status) {
            return Some(ErrorCode::Status(response.status.as_u16()));
        }
        let cut = s3_judge::lost_end(response)?;
        draft.shortfalls.add_error(ErrorCode::Body(cut));
        matches!(cut, Cut::Framing | Cut::Damaged | Cut::UnknownCoding).then_some(ErrorCode::Body(cut))
    }

    /// Compares a finding with the last visit, and makes its record.
    async fn commit(&self, plan: &mut Plan<'_>, finding: Finding, mut draft: Draft) -> Visited {
        let Finding { end, mut response, rendered, mut links, mut reading, file } = finding;
        if plan.is_links_only() {
            return Box::pin(self.recorder.keep_links(plan, end, links)).await;
        }
        if plan.work.task.is_seed() && end.is_unreachable() {
            self.reporter.watch.dead_seeds.count();
        }
        draft.page.outcome = end.outcome().as_str().into();
        draft.page.error = end.error().map(ErrorCode::text);
        let room = response.as_ref().and_then(|response| response.room.clone());
        let mut extras = Box::<Extras>::default();
        extras.file = self.downloads.settle(plan, response.as_ref(), file, &mut links, &mut draft);
        // A page that has given items before keeps those.
        if let Some(cause) = draft.page.error.as_ref().filter(|_| draft.items.is_empty())
            && let Some(rules) = self.extractor.current()
            && rules.rules.keeps_failed(&plan.work.url, plan.request())
            && !plan.is_last()
            && plan.memory.body.is_none()
        {
            let with = Comparison { failure: Some(cause.to_string()), ..self.comparer.comparison(plan) };
            draft.items =
                Box::pin(self.extractor.extract_failed(rules, plan, &draft.page.fetched_at, with)).await;
        }
        let mut digest = None;
        if let Some(rendered) = rendered {
            digest = rendered.fetched_digest();
            response = rendered.fetched.or(response);
            extras.file = rendered.screenshot;
            extras.rendering = rendered.archived;
        }
        if let (Some(large_bodies), Some(response)) = (&self.large_bodies, &mut response)
            && let Err(error) = large_bodies.attach(response, &mut extras, &mut draft)
        {
            self.reporter.warn("large bodies", error.to_string());
            return Again { after_ms: 60_000, is_free: false, ..Again::now("disk") }.into();
        }
        let mut exchange = response.and_then(|response| self.archive(plan, response));
        let rules = self.extractor.current();
        let inventory =
            self.comparer.take_inventory(plan, rules.as_deref(), end, &mut reading, &mut links, &mut draft);
        let archived = exchange.as_ref().map(|exchange| (exchange, extras.large_body.as_ref()));
        let mut compared = self.comparer.compare(plan, inventory, reading, &links, archived, &mut draft);
        if let Some(exchange) = &mut exchange {
            exchange.decoded_digest = digest.or_else(|| draft.page.digest.clone());
        }
        let missed = std::mem::take(&mut compared.missed);
        if !missed.is_empty()
            && let Err(again) =
                Box::pin(self.keys.report_missed(plan, rules.as_deref(), missed, &mut draft)).await
        {
            return again.into();
        }
        links.messages.extend(self.comparer.next_legacy_visit(plan, &draft.page));
        let mut visited = self.recorder.record(plan, Parts { end, links, compared, exchange, extras }, draft);
        if let Some(record) = &mut visited.record {
            record._room = room;
        }
        visited
    }

    /// The page's exchange for the WARC sink, if it was kept.
    fn archive(&self, plan: &Plan<'_>, response: Fetched) -> Option<Exchange> {
        response.wire.as_ref()?;
        let url = &plan.requested()[..Position::AfterQuery];
        let body = plan.request().wire_body();
        let exchange = archive::exchange(&self.requester, response, url, &body, wall_ms())?;
        let task = &plan.work.task;
        Some(Exchange { via: task.referrer_url().map(str::to_owned), depth: task.depth, ..exchange })
    }
}
