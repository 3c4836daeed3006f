//! Puts a probe in the place of a host's next request, so that it keeps the host's delay, and acts on its result.

use std::sync::Arc;

use dolomedes_document::url::AsWritten as _;
use url::Url;

use super::{HostId, HostScheduler};
use crate::{
    model::answer::Answer,
    politeness::{FetchResult, RejectionRules, Transition},
    robots::RobotsVerdict,
    schedule::{
        doubts::{Probe, notice::Finding},
        host::Robots,
        host_state::BlockedHost,
    },
};

impl HostScheduler {
    /// Enables the breaker and the doubts. The driver must then call [`Self::probe`], and pass on each result.
    pub(crate) fn set_rejection_rules(&mut self, rules: RejectionRules) {
        self.rejection_rules = rules;
    }

    pub(crate) fn robots(&self, id: HostId) -> Option<Arc<RobotsVerdict>> {
        match &self.hosts.get(&id)?.robots {
            Robots::Known(verdict) | Robots::Fetching(Some(verdict)) => Some(verdict.clone()),
            Robots::Unknown | Robots::Fetching(None) => None,
        }
    }

    /// What to request instead of `next`, if anything.
    pub(crate) fn probe(&mut self, id: HostId, next: &Url, now: u64) -> Option<(Probe, Url)> {
        let host = self.hosts.get(&id).filter(|host| host.needs_probe())?;
        let robots = self.robots(id);
        let allowed = |url: &Url| robots.as_ref().map_or(!self.limits.robots, |robots| robots.allows(url));
        let Some((probe, url)) =
            host.session.doubts.probe().filter(|_| !host.session.breaker.needs_probe(&self.rejection_rules))
        else {
            let candidates = [Url::parse(host.session.breaker.served()), next.join("/")];
            return Some((
                Probe::Rejection,
                candidates.into_iter().flatten().find(allowed).unwrap_or_else(|| next.clone()),
            ));
        };
        let url = Url::parse_as_written(url).ok().filter(allowed);
        if url.is_none() {
            self.handle_probe(id, probe, next, FetchResult::Abandoned, None, now);
        }
        Some((probe, url?))
    }

    /// Passes a page's result to the breaker. Call it before [`Self::handle_result`]. `url` is empty unless a probe may repeat it.
    pub(crate) fn handle_status(
        &mut self,
        id: HostId,
        url: &str,
        result: FetchResult,
        now: u64,
    ) -> Option<(Transition, BlockedHost)> {
        let transition = self.hosts.get_mut(&id)?.session.breaker.on_result(
            &self.rejection_rules,
            url,
            result,
            false,
            now,
        )?;
        self.apply(id, transition, now)
    }

    /// The same for a probe.
    pub(crate) fn handle_probe(
        &mut self,
        id: HostId,
        probe: Probe,
        url: &Url,
        result: FetchResult,
        answer: Option<Answer>,
        now: u64,
    ) -> Option<(Transition, BlockedHost)> {
        let (host, rules) = (self.hosts.get_mut(&id)?, &self.rejection_rules);
        let (breaker, doubts) = (&mut host.session.breaker, &mut host.session.doubts);
        let status = match result {
            FetchResult::Response { status, .. } => Some(status),
            FetchResult::Failed | FetchResult::Abandoned => None,
        };
        host.state_changed = true;

        let mut transition = None;
        match probe {
            Probe::Rejection => transition = breaker.on_result(rules, url.as_str(), result, true, now),
            // Requests that have waited for other jobs may ask one question twice.
            _ if doubts.probe().is_none_or(|(wanted, _)| wanted != probe) => {}
            Probe::GoodPage | Probe::Suspect => {
                let has_failed = result == FetchResult::Failed || matches!(status, Some(403 | 429 | 500..));
                // A cookie check stops redirecting too, and returns to each of its pages by itself.
                let may_be_cookie_check = probe == Probe::Suspect
                    && doubts.notices.suspects_redirect()
                    && !host.session.cookies.is_empty();
                transition =
                    match doubts.notices.on_probe(answer.filter(|_| !may_be_cookie_check), has_failed) {
                        Finding::Nothing => None,
                        Finding::Blocked => Some(breaker.on_notice(rules, now)),
                        Finding::Unblocked => breaker.close(),
                    };
                host.leaving |= !doubts.notices.wrong.is_empty();
            }
            Probe::Anonymous | Probe::Session => doubts.session.on_probe(status),
            Probe::Volatile => doubts.second_fetch = None,
        }

        let transition = transition?;
        if let Some(answer) = answer
            && self.review_filter(id, url, answer, transition == Transition::Opened, None, now)
        {
            return None;
        }
        self.apply(id, transition, now)
    }

    fn apply(&mut self, id: HostId, transition: Transition, now: u64) -> Option<(Transition, BlockedHost)> {
        let host = self.hosts.get_mut(&id)?;
        let pause_ms = host
            .session
            .breaker
            .pause_ms(&self.rejection_rules, self.limits.pace.breaker_min_ms.saturating_mul(3));
        host.state_changed = true;
        if transition == Transition::Opened {
            host.pace.hold(now, pause_ms);
            host.leaving = true;
        }
        let blocked = BlockedHost {
            host: String::from_utf8_lossy(&host.lease.key).into_owned(),
            until_ms: now.saturating_add(pause_ms),
            reason: host.session.breaker.reason(),
        };
        Some((transition, blocked))
    }
}
