//! Turns a redirect into a crawl's next message.

use std::{num::NonZeroUsize, sync::Arc};

use dolomedes_document::url::host_key;
use dolomedes_sink::record::{SkipReason, UrlOutcome};
use lru::LruCache;
use parking_lot::Mutex;
use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    config::RunConfig,
    links::{
        actions,
        redirect::{self, Hop},
        rules::LinkRules,
    },
    model::{error_code::ErrorCode, shortfall::Kind, sign_in::SignIns},
    stages::{
        Again, Draft, End, Links,
        s1_plan::{Plan, Planner},
    },
    status::reporter::Reporter,
};

const MAX_TARGETS: NonZeroUsize = NonZeroUsize::new(1 << 16).unwrap();

/// A response with a `Location`.
pub(crate) struct Redirect {
    pub target: Url,
    pub status: u16,
    /// Whether it has changed the site's cookies.
    pub sets_cookies: bool,
    /// Whether a request for the target would have cookies.
    pub has_cookies: bool,
}

pub(crate) struct Redirects {
    links: Arc<LinkRules>,
    reporter: Reporter,
    /// Present if the crawl has credentials.
    sign_ins: Option<SignIns>,
    in_cluster: bool,
    max_attempts: u32,
    retry_delay_ms: u64,
    is_parallel: bool,
    /// By target and round, the hash of the first carried values that a redirect has brought there.
    carried: Mutex<LruCache<(u128, u64), u64>>,
}

impl Redirects {
    pub(crate) fn new(run: &RunConfig, links: Arc<LinkRules>, reporter: Reporter, in_cluster: bool) -> Self {
        Self {
            sign_ins: (!links.actions.is_anonymous).then(SignIns::default),
            links,
            reporter,
            in_cluster,
            max_attempts: run.max_attempts,
            retry_delay_ms: run.retry_delay_ms,
            is_parallel: run.per_host > 1,
            carried: Mutex::new(LruCache::sparse(MAX_TARGETS)),
        }
    }

    pub(crate) fn follow(
        &self,
        redirect: Redirect,
        planner: &Planner,
        plan: &Plan<'_>,
        draft: &mut Draft,
    ) -> Result<(End, Links), Again> {
        if let Some(text) = self.links.prefix_warning(plan.work, Some(&redirect.target)) {
            self.reporter.warn("prefixes", text);
        }
        let Redirect { target, status, sets_cookies, has_cookies } = redirect;
        let broken = |code| Ok((End::Answered(UrlOutcome::Failed, Some(code)), Links::default()));
        let work = plan.work;
        let request = plan.request();
        let source = plan.source(&self.links, self.reporter.now_ms());
        let (url, hop) = match redirect::next_hop(&source, target, status, sets_cookies || has_cookies) {
            Ok(next) => next,
            Err(error) => {
                draft.diagnostics.note(error.to_string());
                return broken(ErrorCode::RedirectInvalid);
            }
        };
        draft.page.redirect_to = Some(hop.shown(&url));
        self.report_sign_in(&url, draft);
        let is_last_attempt = work.failures.saturating_add(1) >= self.max_attempts;
        let is_first_hop = work.failures == 0 && work.task.via.is_empty() && !work.task.is_seed();
        // An action may set a cookie with a message, and must not be repeated.
        let may_be_gate = sets_cookies
            && draft.evidence.bounces != Some(true)
            && matches!(status, 302 | 303 | 307)
            && request.method.is_none()
            && is_first_hop
            && url.query().is_none()
            && url.origin() == work.url.origin();
        let mut links = Links::default();
        match hop {
            // The usual cookie check: the same URL again, now with the cookie.
            Hop::ToItself if sets_cookies && (!is_last_attempt || planner.repeats_with_cookie(plan)) => {
                return Err(Again { is_free: is_last_attempt, ..Again::now("cookie") });
            }
            Hop::ToItself | Hop::Loop => {
                self.report_loop_across_hosts(&work.url, &url);
                return broken(ErrorCode::RedirectLoop);
            }
            Hop::TooMany => return broken(ErrorCode::TooManyRedirects),
            Hop::Follow(_) if may_be_gate && !is_last_attempt => {
                let first = vec![redirect::to_gate(&source, &url)];
                return Err(Again {
                    after_ms: self.retry_delay_ms,
                    is_free: false,
                    first,
                    ..Again::now("cookie")
                });
            }
            Hop::Follow(message) => {
                draft.page.links.followed += 1;
                links.leads_to = message.fingerprint;
                if message.fingerprint.is_some_and(|target| self.loses_carried(plan, target)) {
                    let text = format!(
                        "requests with different carried values redirect to {}, which gets only the first; in Python, pass repeat=True to keep them all",
                        &url[..Position::AfterPath]
                    );
                    draft.diagnostics.warn("carried values", text);
                }
                links.depend_on_depth = true;
                links.go_first = request.method.is_some() || !request.after.is_empty();
                links.messages.push(message);
            }
            Hop::Skipped(reason) => {
                draft.skips.add(&source, url.as_str(), reason, Some("redirect"));
                draft.page.links.out_of_scope += 1;
                self.report_skipped(plan, &url, reason, draft);
            }
        }
        if links.go_first && self.is_parallel && url.query().is_none() {
            let text = format!(
                "a POST redirects to {url}; if the site keeps the result in its session, results get mixed up unless --per-host is 1"
            );
            draft.diagnostics.warn("redirects after POST", text);
        }
        Ok((End::Answered(UrlOutcome::Redirected, None), links))
    }

    fn loses_carried(&self, plan: &Plan<'_>, target: u128) -> bool {
        let carried = plan.request().carried();
        if carried.is_empty() {
            return false;
        }
        let hash = xxh3_64(serde_json::json!(carried).to_string().as_bytes());
        *self.carried.lock().get_or_insert((target, plan.round()), || hash) != hash
    }

    fn report_sign_in(&self, target: &Url, draft: &mut Draft) {
        if !draft.diagnostics.is_not_offered()
            && self.sign_ins.as_ref().is_some_and(|sign_ins| sign_ins.is_repeated(target))
        {
            let cause = format!("pages keep redirecting to {}", &target[..Position::AfterPath]);
            let text =
                format!("{cause}; the login may have expired, so renew it and run again with --refresh");
            draft.diagnostics.warn("logins", text);
            draft.diagnostics.summarize(Kind::Page(ErrorCode::Login), cause);
        }
    }

    fn report_skipped(&self, plan: &Plan<'_>, target: &Url, reason: SkipReason, draft: &mut Draft) {
        let note = match reason {
            SkipReason::Logout | SkipReason::Action => {
                return draft.diagnostics.warn("actions", actions::warning(target, reason));
            }
            SkipReason::Scope => {
                "the redirect leaves the crawl's scope; add its target as a seed to crawl it".into()
            }
            _ => format!("the redirect's target is out of scope: {}", reason.cause()),
        };
        if reason == SkipReason::TooLong {
            draft.diagnostics.lose(Kind::Links, note);
        } else {
            draft.diagnostics.note(note);
        }
        if reason == SkipReason::Scope && plan.work.task.is_seed() {
            let cause = format!("the seed redirects to another site, {}", host_key(target));
            draft.diagnostics.summarize(Kind::MovedSeed, cause);
        }
        if self.links.assets && target.host_str() != plan.work.url.host_str() {
            let host = target.host_str().unwrap_or_default();
            let text = format!(
                "redirects to {host} are not followed; if it serves assets, pass --assets-host {host}"
            );
            draft.diagnostics.warn("assets", text);
        }
        self.reporter.warn_of_dead_end(plan.work, &draft.page);
    }

    /// A single sign-on loops in a cluster, where the node that crawls one host may lack the cookie that the other has set.
    fn report_loop_across_hosts(&self, from: &Url, to: &Url) {
        let mut hosts = [from, to].map(|url| url.host_str().unwrap_or_default());
        hosts.sort_unstable();
        let [one, other] = hosts;
        if one != other && self.in_cluster {
            let text = format!(
                "pages redirect in a loop between {one} and {other}; if these hosts share a cookie, give it to the job with `cookies-file` and run `job refresh`"
            );
            self.reporter.warn("redirect loops", text);
        }
    }
}
