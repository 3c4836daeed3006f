//! Runs the [stages](crate::stages) for one URL of a crawl.

mod commit;
mod errback;
mod evidence;
mod judge;
mod read;
mod replay;
mod usage;

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use dolomedes_document::url::action;
use dolomedes_fetch::Fetched;
use dolomedes_options::clock::{rfc3339_ms, wall_ms};
use dolomedes_sink::record::{PageRecord, SkipReason, StoredFile, UrlOutcome};
use tokio::sync::oneshot;

use super::{advice::Advice, large_bodies::LargeBodies};
use crate::{
    links::{actions, rules::LinkRules},
    middleware::{Call, Reply},
    model::{
        bottleneck::{Bottleneck, SlotTimes},
        cause::Cause,
        error_code::{ErrorCode, NotRequested},
        evidence::Symptom,
        exchange_times::ExchangeTimes,
        known::KnownCache,
        overload::Overload,
        revisit::Revisit,
        shortfall::Kind,
        task::LeasedTask,
    },
    observe,
    politeness::FetchResult,
    schedule::outside::{self, OwnSites as _},
    stages::{
        Again, Draft, End, Links,
        s1_plan::{Plan, Planner, large_sitemaps::LargeSitemaps},
        s2_send::{self, ranges, request::Requester},
        s3_judge::{redirects::Redirects, retries::Retries},
        s4_render::{Renderer, rendered::Rendered},
        s5_extract::extractor::Extractor,
        s6_compare::{
            Comparer,
            keys::{Deferral, DeferredClaim, Keys, MAX_DEFERRED_BODY},
            reading::Reading,
        },
        s7_commit::{
            downloads::Downloads,
            record::{Recorder, Visited},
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
    /// If present, it takes the place of the network.
    pub replay: Option<dolomedes_sink::replay::Replay>,
    pub retries: Retries,
    pub overload: Overload,
    pub redirects: Redirects,
    /// `None` if no page is rendered.
    pub renderer: Option<Renderer>,
    pub extractor: Arc<Extractor>,
    pub keys: Keys,
    pub comparer: Comparer,
    pub downloads: Downloads,
    /// Whether the options store the images of pages.
    pub stores_images: bool,
    pub recorder: Recorder,
    pub links: Arc<LinkRules>,
    pub advice: Advice,
    pub reporter: Reporter,
    pub slot_times: SlotTimes,
    pub consumer: dolomedes_raft::command::Consumer,
    /// The fingerprints of the pages that were fetched without TLS.
    pub plain_pages: KnownCache,
    /// Those of the pages that links on trial have redirected to.
    pub trial_targets: KnownCache,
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
        let (links, reading) = Default::default();
        Self { end, response, rendered: None, links, reading, file: None }
    }
}

/// Why a visit skips the remaining stages before the commit.
enum Stop {
    Again(Again),
    Ended(Box<Finding>),
}

impl Stop {
    fn ended(end: End, response: Option<Fetched>) -> Self {
        Self::Ended(Box::new(Finding::new(end, response)))
    }
}

impl From<Again> for Stop {
    fn from(again: Again) -> Self {
        Self::Again(again)
    }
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

        let visited = if self.needs_other_node(&plan) {
            sent();
            draft.evidence.symptom = Some(Symptom::Missing);
            Visited::given_back()
        } else if let Some(finding) = self.without_request(&plan, &mut draft) {
            sent();
            // Boxed, like every rare step, because each visit copies its whole future.
            let visited = Box::pin(self.commit(&mut plan, finding, &mut draft)).await;
            Visited { host: Some(FetchResult::Abandoned), ..visited }
        } else if let Some(replay) = &self.replay {
            sent();
            Box::pin(self.answer_from(replay, &mut plan, &mut draft)).await
        } else {
            let (max_body, _permit) =
                self.large_sitemaps.allowance(plan.identity, work.task.kind).await.unzip();
            let attempt = observe::attempt(&self.reporter.job, plan.identity, work);
            attempt.scope(pin!(self.request(&mut plan, max_body, sent, defer, &mut draft))).await
        };

        for (topic, text) in draft.diagnostics.warnings() {
            self.reporter.warn(topic, text.clone());
        }
        Visited { evidence: Some(draft.evidence), ..visited }
    }

    /// Sends the request, has its reply read and committed, and adds what the scheduler needs to know about the host.
    async fn request(
        &self,
        plan: &mut Plan<'_>,
        max_body: Option<u64>,
        sent: &(dyn Fn() + Send + Sync),
        defer: Option<oneshot::Sender<Box<DeferredClaim>>>,
        draft: &mut Draft,
    ) -> Visited {
        let streaming = self.large_bodies.as_ref().and_then(|it| it.streaming(plan, &self.extractor));
        let call = || {
            let mut call =
                Call { streaming: streaming.clone(), ..s2_send::call(&self.requester, plan, max_body) };
            if self.links.checks() && !self.links.covers(plan.work) {
                let total = &mut call.request.deadlines.total;
                *total = Duration::from_millis(outside::BUDGET_MS).min(*total);
            }
            call
        };
        let started = Instant::now();
        let reply = ranges::send_whole(&self.requester, call, sent).await;
        self.slot_times.add(Bottleneck::Site, started.elapsed());

        let times = Some(ExchangeTimes::of(&reply.result));
        let mut feedback = self.requester.feedback(&plan.work.url, &reply);
        if let Some(again) = self.free_retry(plan, &reply, started) {
            let host = Some(FetchResult::Abandoned);
            return Visited { host, feedback: Some(feedback), times, ..again.into() };
        }
        let host = match s2_send::host_result(&reply.result, SystemTime::now()) {
            _ if reply.login_failure.is_some() => FetchResult::Abandoned,
            FetchResult::Response { status, .. }
                if self.links.reach.accepted.iter().any(|it| it.contains(&status)) =>
            {
                FetchResult::Response { status: 200, retry_after_ms: None }
            }
            result => result,
        };

        // A small page may give up its request slot while its item keys are claimed.
        let is_small = reply.result.as_ref().is_ok_and(|response| response.body.len() <= MAX_DEFERRED_BODY);
        let may_defer =
            defer.is_some() && is_small && feedback.extra_delay_ms == 0 && self.renderer.is_none();
        let mut deferral = None;
        if may_defer && let Some(sender) = defer {
            deferral = Some(Deferral {
                sender,
                result: host,
                feedback: feedback.clone(),
                has_links: false,
                is_plain: plan.is_plain(),
            });
        }

        let visited = self.run_stages(plan, reply, max_body.is_some(), &mut deferral, draft).await;
        if may_defer && deferral.is_none() {
            // The scheduler has these cookies, or newer ones from the requests that it has started since.
            feedback.cookies.clear();
        }
        feedback.trust = plan.revisit.trust;
        Visited { host: visited.host.or(Some(host)), feedback: Some(feedback), times, ..visited }
    }

    /// Takes a reply through the remaining stages, in their order. `is_large`: the request had the size limit of a sitemap.
    async fn run_stages(
        &self,
        plan: &mut Plan<'_>,
        reply: Reply,
        is_large: bool,
        deferral: &mut Option<Deferral>,
        draft: &mut Draft,
    ) -> Visited {
        let found = async {
            self.read_usage(plan, &reply, draft);
            let response = self.judge(plan, reply, is_large, draft)?;
            let source = plan.source(&self.links, self.reporter.now_ms());
            self.withhold(plan, &source, &response, draft)?;
            let mut page = self.render(plan, &source, response, draft).await?;
            self.withhold(plan, &source, &page.response, draft)?;
            self.extract(plan, &mut page, draft).await?;
            self.read_links(plan, &source, &mut page, draft);
            self.claim_keys(plan, &mut page, deferral, draft).await?;
            Ok(self.finding(plan, &source, page, draft))
        };
        let finding = match found.await {
            Ok(finding) => finding,
            Err(Stop::Ended(finding)) => *finding,
            Err(Stop::Again(again)) => return again.into(),
        };
        self.commit(plan, finding, draft).await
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
                let fresh = if self.links.checks() { "" } else { " --fresh" };
                self.reporter.warn_of_seed(
                    work,
                    format_args!(
                        "is disallowed by robots.txt; pass --ignore-robots{fresh} if the site is yours"
                    ),
                );
                End::Refused(code)
            }
            NotRequested::Excluded => End::Refused(code),
            NotRequested::RobotsUnreachable | NotRequested::HostUnreachable => {
                if let Some(cause) = cause {
                    draft.diagnostics.note(cause.to_string());
                    draft.diagnostics.summarize(Kind::Page(cause.code()), cause.text);
                }
                End::GivenUp(UrlOutcome::Failed, code)
            }
            NotRequested::HostBlocked | NotRequested::Crashes => End::GivenUp(UrlOutcome::Failed, code),
        };
        self.commit(&mut plan, Finding::new(end, None), &mut draft).await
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
        let mut draft = Draft { page, evidence: evidence::of_plan(plan), ..Draft::default() };
        draft.optional.round = (plan.round() > 0).then(|| plan.round().saturating_add(1));
        draft.optional.refetched = plan.revisit.granted.lost;
        draft.optional.content = self.extractor.adds_content().then_some(None);
        draft.optional.metadata = self.extractor.metadata.then(Default::default);
        draft.optional.request = plan.revisit.request.as_ref().map(|request| Box::new(request.record()));
        if let Some(url) = &plan.failed_spelling {
            draft.diagnostics.note(format!("it was requested in canonical form, because {url} failed"));
        }
        draft
    }

    fn without_request(&self, plan: &Plan<'_>, draft: &mut Draft) -> Option<Finding> {
        if plan.is_last() {
            return Some(Finding::new(End::Retired, None));
        }
        if let Some(reason) = self.planner.queued_action(plan) {
            draft.diagnostics.warn("actions", actions::warning(&plan.work.url, reason));
            if reason == SkipReason::Action {
                self.reporter.stats().count_actions(action::pattern(&plan.work.url), 1);
            }
            return Some(Finding::new(End::Refused(ErrorCode::Action), None));
        }
        if let Some(pattern) = plan.revisit.briefing.action.as_ref().filter(|_| plan.memory.body.is_none()) {
            let text = format!(
                "two links like {pattern} have only redirected back to known pages, and may have changed the site; the others are skipped. If they only read, pass --follow-action REGEX"
            );
            draft.diagnostics.warn("actions", text);
            self.reporter.stats().count_actions(pattern.clone(), 1);
            if self
                .extractor
                .current()
                .is_some_and(|it| it.rules.expects_item(&plan.work.url, plan.request()))
            {
                let cause = format!(
                    "a rule wants this page, but it was not requested, because two links like {pattern} have behaved like actions"
                );
                draft.diagnostics.lose(Kind::Withheld, cause);
            }
            return Some(Finding::new(End::Refused(ErrorCode::Action), None));
        }
        if self.is_host_reserved(plan, draft) {
            return Some(Finding::new(usage::RESERVED, None));
        }
        let file = self.downloads.recent(plan)?;
        draft.diagnostics.note("not requested, because the file was just fetched for another item");
        Some(Finding { file: Some(file), ..Finding::new(End::Answered(UrlOutcome::Fetched, None), None) })
    }
}
