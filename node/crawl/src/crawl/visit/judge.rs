//! Stage 3 of a visit: whether a reply is a page, a redirect or a failure.

use dolomedes_document::sitemap::{after_notices, is_sitemap};
use dolomedes_fetch::{FetchFailure, Fetched};
use dolomedes_sink::record::UrlOutcome;
use http::StatusCode;

use super::{Finding, Stages, Stop};
use crate::{
    middleware::Reply,
    model::{
        answer::Answer,
        challenge,
        error_code::{ErrorCode, NotRequested},
        shortfall::Kind,
    },
    stages::{
        Again, Draft, End, Links,
        s1_plan::Plan,
        s2_send,
        s3_judge::{self, Verdict, redirects::Redirect},
        s6_compare::ends,
    },
    status::stats::Stats,
};

impl Stages {
    /// Returns the response if it is a page to read.
    pub(super) fn judge(
        &self,
        plan: &Plan<'_>,
        mut reply: Reply,
        is_large: bool,
        draft: &mut Draft,
    ) -> Result<Fetched, Stop> {
        draft.streamed = reply.streamed.take();
        s2_send::note_reply(&reply, plan, draft, &self.reporter);
        if let Ok(response) = &reply.result {
            let credentials = reply.cookies_changed.then_some(&self.requester.credentials);
            self.advice.on_response(plan, response, credentials);
        }
        let is_sent_to_login = self.review_denial(plan, &reply, draft)?;
        if reply.login_failure.is_some() {
            return Err(Stop::ended(End::GivenUp(UrlOutcome::Failed, ErrorCode::Login), None));
        }

        let verdict = s3_judge::response(plan.requested(), &reply.result, self.retries.policy(plan));
        let response = reply.result.map_err(|failure| match verdict {
            Verdict::Repeat(code) => self.repeat(plan, code, Err(failure)),
            _ => Stop::ended(End::GivenUp(UrlOutcome::Refused, ErrorCode::Fetch(failure.kind)), None),
        })?;
        self.retries.on_reached();

        let briefing = &plan.revisit.briefing;
        let answer = Answer::of(plan.requested(), &response)
            .filter(|_| !is_sent_to_login && !matches!(verdict, Verdict::Repeat(_) | Verdict::Fail(_)));
        if answer.is_some_and(|answer| Some(answer.hash) == briefing.notice) {
            let code = ErrorCode::NotRequested(NotRequested::HostBlocked);
            draft.evidence.answer = answer;
            draft.diagnostics.lose(
                Kind::Page(code),
                "the response is a notice that the host serves in place of its pages",
            );
            if !plan.is_repeatable() {
                return Err(Stop::ended(End::GivenUp(UrlOutcome::Failed, code), Some(response)));
            }
            return Err(self.repeat(plan, code, Ok(response)));
        }
        if briefing.is_trial {
            draft.evidence.bounces = self.bounces(plan, &response);
        }
        if draft.evidence.bounces == Some(true) {
            let link = dolomedes_document::url::action::without_tokens(plan.requested());
            let text = format!(
                "{link} has only redirected back to a known page, as an action does, and may have changed the site"
            );
            draft.diagnostics.warn("requested actions", text);
        }

        if self.links.reach.tries_sitemap
            && !matches!(verdict, Verdict::Follow(_))
            && !(response.status.is_success() && is_sitemap(after_notices(&response.body)))
            && response.status != StatusCode::NOT_MODIFIED
            && plan.source(&self.links, self.reporter.now_ms()).is_guess()
        {
            draft.diagnostics.note("the site has no sitemap here");
            return Err(Stop::ended(End::Answered(UrlOutcome::Sitemap, None), None));
        }
        self.links.hsts.learn(&plan.work.url, &response.headers, self.reporter.now_ms());

        // Some responses show that the request has to be made differently.
        if !is_large && self.large_sitemaps.needs_allowance(plan.identity, &response) {
            return Err(Again::now("large_sitemap").into());
        }
        if self.planner.repeats_in_full(plan, &response) {
            return Err(Again::now("contradicted").into());
        }
        let status = response.status.as_u16();
        draft.is_past_end = verdict == Verdict::Page && ends::is_past_end(plan, status);
        if verdict == Verdict::Page && !draft.is_past_end && self.planner.repeats_canonical(plan, status) {
            return Err(Again::now("spelling").into());
        }

        self.report_refusal(plan, &response, &verdict, draft);
        let (end, links) = match verdict {
            Verdict::Page => {
                draft.evidence.answer = answer;
                return Ok(response);
            }
            Verdict::Repeat(code) => return Err(self.repeat(plan, code, Ok(response))),
            Verdict::Follow(target) => {
                let has_cookies = self.requester.has_cookies(&target);
                let redirect = Redirect { target, status, sets_cookies: reply.cookies_changed, has_cookies };
                self.redirects.follow(redirect, &self.planner, plan, draft)?
            }
            Verdict::Fail(code @ ErrorCode::Challenge) => {
                (End::GivenUp(UrlOutcome::Failed, code), Links::default())
            }
            Verdict::Fail(code) => (End::Answered(UrlOutcome::Failed, Some(code)), Links::default()),
        };
        draft.evidence.answer = answer;
        Err(Stop::Ended(Box::new(Finding { links, ..Finding::new(end, Some(response)) })))
    }

    /// Schedules a retry, or gives up after the last attempt.
    pub(super) fn repeat(
        &self,
        plan: &Plan<'_>,
        code: ErrorCode,
        result: Result<Fetched, FetchFailure>,
    ) -> Stop {
        let Some(again) = self.retries.next(plan, code, result.as_ref().err()) else {
            return Stop::ended(End::GivenUp(UrlOutcome::Failed, code), result.ok());
        };
        self.reporter.stats().error(&code.text());
        Stats::add(&self.reporter.stats().retries, 1);
        Stop::Again(again)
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
            draft.diagnostics.lose(Kind::Page(ErrorCode::Challenge), cause);
            let text = format!(
                "{} answers with a bot challenge of {vendor}; ask its owner for access or raise --delay, then use --retry-failed, or `queue redrive` for a job",
                plan.work.url.host_str().unwrap_or_default()
            );
            self.reporter.warn("challenges", text);
        }
    }
}
