//! The visit of a URL that redirects.

use dolomedes_netproto::fetch::{FetchFailure, Fetched};
use dolomedes_sink::record::{SkipReason, UrlOutcome};
use url::Url;

use super::{
    Visited, Visitor,
    record::Draft,
    repeats::{Reason, Repeat},
};
use crate::crawl::{
    ErrorCode, Frontier, LeasedTask,
    fetch::{
        actions,
        redirect::{self, Hop},
    },
    parse::link_rules::Source,
};

impl Visitor {
    /// Whether a page that set a cookie and led to itself gets another request that does not count as an attempt.
    pub(super) fn repeats_with_cookie(&self, work: &LeasedTask, record: &Draft) -> bool {
        self.repeats
            .allow(work, Repeat::new(Reason::Cookie, record.tracking.identity, record.tracking.round()))
    }

    /// A single sign-on loops in a cluster, where the node that crawls one host may lack the cookie that the other has set.
    fn report_loop_across_hosts(&self, from: &Url, to: &Url) {
        let mut hosts = [from, to].map(|url| url.host_str().unwrap_or_default());
        hosts.sort_unstable();
        let [one, other] = hosts;
        if one != other && matches!(self.frontier, Frontier::Cluster(_)) {
            let text = format!(
                "pages redirect in a loop between {one} and {other}; if these hosts share a cookie, give it to the job with `cookies-file` and run `job refresh`"
            );
            self.watch.warn("redirect loops", &self.job, self.clock.now_ms(), text);
        }
    }

    pub(super) fn redirect(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        target: Url,
        cookies_changed: bool,
    ) -> Visited {
        let has_cookies = cookies_changed || self.requester.has_cookies(&target);
        let (written, request) = (record.tracking.written().cloned(), record.tracking.request().clone());
        let source = Source::new(&self.rules, work, self.clock.now_ms()).visited(
            record.tracking.round(),
            written.as_ref(),
            &request,
        );
        let status = record.page.status.unwrap_or_default();
        let (url, hop) = match redirect::next_hop(&source, target, status, has_cookies) {
            Ok(next) => next,
            Err(error) => {
                record.page.notes.push(error.to_string());
                return self.complete(
                    work,
                    record,
                    exchange,
                    UrlOutcome::Failed,
                    Some(ErrorCode::RedirectInvalid),
                );
            }
        };
        record.page.redirect_to = Some(hop.shown(&url));
        if self.sign_ins.is_repeated(&url) && self.requester.has_credentials() {
            let page = &url[..url::Position::AfterPath];
            let text = format!(
                "pages keep redirecting to {page}; the login may have expired, so renew it and run again with --refresh"
            );
            self.watch.warn("logins", &self.job, self.clock.now_ms(), text);
        }
        let temporary = matches!(record.page.status, Some(302 | 303 | 307));
        let first_hop = work.failures == 0 && work.task.via.is_empty() && !work.task.is_seed();
        let may_be_gate = cookies_changed
            && temporary
            && request.method.is_none()
            && first_hop
            && url.query().is_none()
            && url.origin() == work.url.origin();
        let mut outlinks = Vec::new();
        let last_attempt = work.failures + 1 >= self.run.max_attempts;
        match hop {
            // The usual cookie check: the same URL again, now with the cookie.
            Hop::ToItself
                if cookies_changed && (!last_attempt || self.repeats_with_cookie(work, &record)) =>
            {
                return Visited::again(0, "cookie".into(), last_attempt);
            }
            Hop::ToItself | Hop::Loop => {
                self.report_loop_across_hosts(&work.url, &url);
                return self.complete(
                    work,
                    record,
                    exchange,
                    UrlOutcome::Failed,
                    Some(ErrorCode::RedirectLoop),
                );
            }
            Hop::TooMany => {
                return self.complete(
                    work,
                    record,
                    exchange,
                    UrlOutcome::Failed,
                    Some(ErrorCode::TooManyRedirects),
                );
            }
            Hop::Follow(_) if may_be_gate && !last_attempt => {
                let outlinks = vec![redirect::to_gate(&source, &url)];
                return Visited {
                    outlinks,
                    ..Visited::again(self.run.retry_delay_ms, "cookie".into(), false)
                };
            }
            Hop::Follow(message) => {
                record.page.links.followed += 1;
                (record.tracking.leads_to, record.tracking.has_links) = (message.fingerprint, true);
                outlinks.push(message);
            }
            Hop::Skipped(reason @ (SkipReason::Logout | SkipReason::Action)) => {
                record.skips.add(&source, url.as_str(), reason, Some("redirect"));
                record.page.links.out_of_scope += 1;
                record.page.notes.push(actions::warning(&url, reason));
                self.watch.warn("actions", &self.job, self.clock.now_ms(), actions::warning(&url, reason));
            }
            Hop::Skipped(reason) => {
                record.skips.add(&source, url.as_str(), reason, Some("redirect"));
                record.page.links.out_of_scope += 1;
                record.page.notes.push(match reason {
                    SkipReason::Scope => {
                        "the redirect leaves the crawl's scope; add its target as a seed to crawl it".into()
                    }
                    _ => format!("the redirect's target is out of scope: {}", reason.cause()),
                });
                if self.rules.assets && url.host_str() != work.url.host_str() {
                    let host = url.host_str().unwrap_or_default();
                    let text = format!(
                        "redirects to {host} are not followed; if it serves assets, pass --assets-host {host}"
                    );
                    self.watch.warn("assets", &self.job, self.clock.now_ms(), text);
                }
                self.report_dead_end(work, &record.page);
            }
        }
        let follows_post = !outlinks.is_empty() && (request.method.is_some() || !request.after.is_empty());
        if follows_post && self.run.per_host > 1 && url.query().is_none() {
            let text = format!(
                "a POST redirects to {url}; if the site keeps the result in its session, results get mixed up unless --per-host is 1"
            );
            self.watch.warn("redirects after POST", &self.job, self.clock.now_ms(), text);
        }
        let mut visited = self.complete(work, record, exchange, UrlOutcome::Redirected, None);
        visited.yields_host = follows_post;
        visited.outlinks.splice(..0, outlinks);
        visited
    }
}
