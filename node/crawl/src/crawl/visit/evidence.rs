//! Applies a visit's briefing, and collects its [`Evidence`] and its omissions.

use dolomedes_document::url::{AsWritten as _, action};
use dolomedes_fetch::{Fetched, redirect};
use dolomedes_sink::record::SkipReason;
use http::header;
use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_64;

use super::Stages;
use crate::{
    middleware::{LoginFailure, Reply},
    model::{
        error_code::ErrorCode,
        evidence::{Denial, Evidence},
        known,
        memory::Body,
        omission::Omission,
        shortfall::Kind,
        sign_in,
    },
    stages::{Again, Draft, End, Links, s1_plan::Plan},
};

pub(super) fn of_plan(plan: &Plan<'_>) -> Evidence {
    Evidence {
        page: plan.page(),
        // The pages past the ends of listings are alike, and are judged as such.
        is_plain: plan.is_plain() && plan.request().paging.is_none() && !plan.is_links_only(),
        is_repeatable: plan.is_repeatable(),
        is_target: !plan.work.task.via.is_empty(),
        ..Evidence::default()
    }
}

/// A page that the user has named, or that has been served before, is a loss whatever keeps it away.
fn is_expected(plan: &Plan<'_>) -> bool {
    plan.work.task.is_seed()
        || plan.memory.had_body
        || plan.memory.body.is_some()
        || plan.revisit.request.is_some()
}

fn is_rate_limited(response: &Fetched) -> bool {
    response.headers.iter().any(|(name, value)| {
        name == header::RETRY_AFTER || name.as_str().ends_with("limit-remaining") && value == "0"
    })
}

impl Stages {
    /// Whether the visit is to check a result of this very node.
    pub(super) fn needs_other_node(&self, plan: &Plan<'_>) -> bool {
        plan.is_repeat()
            && plan.revisit.briefing.may_refer
            && plan.is_repeatable()
            && plan.memory.node == self.recorder.frontier.node()
    }

    /// Decides what it means if the reply asks for a login, and returns whether it redirects a crawl with credentials to one.
    pub(super) fn review_denial(
        &self,
        plan: &Plan<'_>,
        reply: &Reply,
        draft: &mut Draft,
    ) -> Result<bool, Again> {
        let url = plan.requested();
        let is_refused =
            matches!(reply.status(), Some(401 | 403)) && !reply.result.as_ref().is_ok_and(is_rate_limited);
        if sign_in::is_sign_in_page(url) {
            if reply.status() == Some(401) && !is_expected(plan) && !draft.evidence.is_target {
                draft.diagnostics.omit(Omission::SignInPage);
            }
            return Ok(false);
        }

        let target =
            reply.result.as_ref().ok().and_then(|it| redirect::location(url, it.status, &it.headers).ok()?);
        let is_sent_away = target.is_some_and(|target| sign_in::is_sign_in_page(&target));
        if self.links.actions.is_anonymous {
            if is_sent_away && !is_expected(plan) {
                draft.diagnostics.omit(Omission::SignInPage);
            }
            if is_sent_away {
                let remedy = "if it needs a login, see --middleware in `dolomedes crawl --help`";
                self.reporter.warn_of_seed(plan.work, format_args!("redirects to a sign-in page; {remedy}"));
            }
            return Ok(false);
        }
        if !is_refused && !is_sent_away && reply.login_failure != Some(LoginFailure::Forbidden) {
            return Ok(false);
        }
        match plan.revisit.briefing.denial {
            Denial::SessionEnded if is_sent_away => {
                draft.diagnostics.lose(
                    Kind::Page(ErrorCode::Login),
                    "the session has ended, so pages redirect to the login",
                );
            }
            _ if is_expected(plan) => {}
            Denial::Untested => {
                draft.evidence.is_denied = true;
                return Err(Again::now("probe"));
            }
            Denial::Deliberate => draft.diagnostics.omit(Omission::Restricted),
            Denial::SessionEnded | Denial::Unexplained => {}
        }
        Ok(is_sent_away)
    }

    /// For a link on trial, whether it has only redirected back to a known page. `None` if the response does not show that.
    pub(super) fn bounces(&self, plan: &Plan<'_>, response: &Fetched) -> Option<bool> {
        let url = plan.requested();
        if !matches!(response.status.as_u16(), 302 | 303 | 307) {
            return (response.status.as_u16() < 400).then_some(false);
        }
        let target =
            self.links.page_url(redirect::location(url, response.status, &response.headers).ok()??).ok()?;
        if sign_in::may_sign_in(&target, url) || target == plan.work.url {
            return None;
        }

        // The page may get a parameter with a message.
        let task = &plan.work.task;
        let is_referrer = [target.as_str(), &target[..Position::AfterPath]].contains(&task.referrer_url()?);
        let is_known = |page| {
            (0..=self.links.rank(task.depth)).any(|rank| self.links.known.contains(known::entry(page, rank)))
        };
        let page = self.links.fingerprint(target.as_str());
        if is_referrer || is_known(page) || self.trial_targets.contains(page) {
            return Some(true);
        }

        // The query of another known page may be a message or select new content. The next link shows which.
        self.trial_targets.insert(page);
        (!is_known(self.links.fingerprint(&target[..Position::AfterPath]))).then_some(false)
    }

    /// Call it before the comparison takes the memory of the last visit.
    pub(super) fn review_end(&self, plan: &mut Plan<'_>, end: End, draft: &mut Draft) {
        if end.error() == Some(ErrorCode::Action) || draft.skips.counts.contains_key(&SkipReason::Action) {
            draft.diagnostics.omit(Omission::Action);
        }
        if end.is_unreachable()
            && !is_expected(plan)
            && !draft.evidence.is_target
            && self.has_plain_twin(plan)
        {
            draft.diagnostics.omit(Omission::HttpsTwin);
        }

        let is_served = end.error().is_none() && matches!(draft.page.status, Some(200 | 304));
        if is_served && plan.work.url.scheme() == "http" {
            self.plain_pages.insert(plan.identity);
        }
        if self.links.is_reconciled {
            let last = std::mem::replace(&mut plan.memory.node, self.recorder.frontier.node());
            let last_round = std::mem::replace(&mut plan.memory.node_round, plan.revisit.granted.round);
            // A page that was missing in an earlier round may simply have come back.
            let is_back =
                is_served && plan.is_repeat() && plan.memory.body.is_none() && last_round == plan.round();
            draft.evidence.refutes = last.filter(|_| is_back && last != plan.memory.node);
        }
        draft.evidence.is_accepted = self.comparer.ends.accepts_gone;
        if draft.evidence.content.is_none() && draft.evidence.is_plain && !draft.diagnostics.is_not_offered()
        {
            set_content(plan, is_served, draft);
        }
    }

    /// An action answers with a redirect, a bare confirmation, or a page whose links are all known.
    pub(super) fn may_be_action(&self, plan: &Plan<'_>, links: &Links, draft: &Draft) -> bool {
        if self.links.actions.is_anonymous || plan.work.task.is_seed() {
            return false;
        }
        draft.page.title.is_none() || links.messages.is_empty() && action::has_argument(&plan.work.url)
    }

    fn has_plain_twin(&self, plan: &Plan<'_>) -> bool {
        let twin = plan
            .work
            .task
            .url
            .strip_prefix("https")
            .and_then(|rest| Url::parse_as_written(&format!("http{rest}")).ok());
        twin.is_some_and(|twin| {
            plan.work.task.referrer_url() == Some(twin.as_str())
                || self.plain_pages.contains(self.links.fingerprint(twin.as_str()))
        })
    }
}

fn set_content(plan: &Plan<'_>, is_served: bool, draft: &mut Draft) {
    let Draft { page, evidence, .. } = draft;
    if page.redirect_to.is_some() && !is_served {
        evidence.content = evidence.answer.map(|answer| answer.hash);
        evidence.is_substitute = !matches!(page.status, Some(301 | 308));
    } else if is_served
        && page.charset.is_some()
        && let Some(digest) = &page.digest
    {
        evidence.content = Some(xxh3_64(digest.as_bytes()));
        // A parameter may well change nothing, but a path should.
        evidence.is_substitute = plan.work.url.query().is_none();
    }
    let digest = page.digest.as_deref().filter(|_| plan.memory.body.is_some()).and_then(Body::parse_digest);
    let last = plan
        .memory
        .body
        .as_ref()
        .filter(|last| evidence.content.is_some() && digest.as_ref() != Some(&last.digest));
    evidence.replaces = last.map(|last| xxh3_64(&last.digest));
}
