//! Briefs each visit on the doubts about its host, and feeds its evidence back to them.

use bytes::Bytes;
use dolomedes_document::url::{AsWritten as _, action, pattern::UrlPatterns};
use dolomedes_raft::command::MessageId;
use url::Url;

use super::{HostId, HostScheduler};
use crate::{
    model::{
        evidence::{Briefing, Evidence},
        revisit::Revisit,
        task::{LeasedTask, TaskKind},
    },
    schedule::{
        doubts::{
            Conclusion, MAX_URL_BYTES,
            referral::Gateway,
            trials::{self, Standing},
        },
        host::Host,
    },
};

/// How a visit has ended, as far as the doubts need to know.
pub(crate) struct Ending {
    pub has_record: bool,
    pub has_links: bool,
    /// It has got no response, and has no attempt left.
    pub is_unreachable: bool,
    pub gateway: Option<Gateway>,
}

/// The pattern of a request that may be an action. `allowed` are those that the user has vouched for.
fn pattern_on_trial(work: &LeasedTask, revisit: Option<&Revisit>, allowed: &[UrlPatterns]) -> Option<String> {
    let request = revisit.and_then(|revisit| revisit.request.as_ref());
    let is_built = request.is_some_and(|it| it.is_deliberate || it.method.is_some() || it.download.is_some());
    if is_built
        || work.task.kind != TaskKind::Page
        || !work.task.via.is_empty()
        || allowed.iter().any(|it| it.is_match(&work.url))
    {
        return None;
    }
    Some(action::link_pattern(&work.url, Url::parse_as_written(work.task.referrer_url()?).ok()?.path()))
}

impl Host {
    /// Puts the next URL on trial if its pattern is. Returns false if it has to wait for another of that pattern.
    pub(super) fn admit_next(&mut self, allowed: &[UrlPatterns]) -> bool {
        let Some(work) = self.queue.front() else { return true };
        let Some(pattern) = pattern_on_trial(work, self.revisits.get(&work.id), allowed) else { return true };
        let key = trials::key(&pattern);
        match self.session.doubts.trials.standing(key) {
            Standing::Harmless => {}
            Standing::Stopped => self.revisits.entry(work.id).or_default().briefing.action = Some(pattern),
            Standing::OnTrial if self.on_trial.iter().any(|(_, other)| *other == key) => return false,
            Standing::OnTrial => {
                self.on_trial.push((work.id, key));
                self.revisits.entry(work.id).or_default().briefing.is_trial = true;
            }
        }
        true
    }
}

impl HostScheduler {
    /// Says that the crawl has credentials. Links that match one of `allowed` need no trial.
    pub(crate) fn set_login(&mut self, allowed: Vec<UrlPatterns>) {
        self.login = Some(allowed);
    }

    pub(crate) fn brief(&mut self, id: HostId, url: &Url, briefing: &mut Briefing, now: u64) {
        briefing.may_refer = self.may_refer(now);
        briefing.robots = self.robots(id);
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let doubts = &mut host.session.doubts;
        briefing.notice = doubts.notices.notice;
        if self.login.is_some() {
            briefing.denial = doubts.session.take_denial(url.as_str(), doubts.notices.last_good_page());
        }
    }

    /// Call it for every URL that was started.
    pub(crate) fn end_visit(&mut self, id: HostId, message: MessageId, bounces: Option<bool>) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let overtaken_by = host.started.front().map_or(0, |(_, ended)| host.ended - ended);
        host.session.doubts.notices.trim(overtaken_by);
        if let Some(at) = host.started.iter().position(|(own, _)| *own == message) {
            host.started.remove(at);
        }
        host.ended += 1;

        let Some(at) = host.on_trial.iter().position(|(own, _)| *own == message) else { return };
        let (_, pattern) = host.on_trial.swap_remove(at);
        if let Some(bounces) = bounces {
            host.session.doubts.trials.on_result(pattern, bounces);
            host.state_changed |= bounces;
        }
    }

    /// Call it before [`Self::handle_result`]. Returns whether the result is discarded, so that the URL is requested again.
    pub(crate) fn handle_evidence(
        &mut self,
        id: HostId,
        url: &Url,
        evidence: &Evidence,
        ending: &Ending,
        now: u64,
    ) -> bool {
        if self.review_symptoms(id, url, evidence, ending, now) {
            return true;
        }
        let Some(host) = self.hosts.get_mut(&id) else { return false };
        let is_last = host.queue.is_empty()
            && host.in_flight == 1
            && host.available() + host.unsent_links == 0
            && !ending.has_links;
        let doubts = &mut host.session.doubts;
        if evidence.is_denied {
            doubts.session.on_denied(url.as_str(), doubts.notices.last_good_page().unwrap_or_default());
        }
        if evidence.wants_second_fetch && evidence.is_plain && url.as_str().len() <= MAX_URL_BYTES {
            doubts.second_fetch = Some(url.to_string());
        }
        if self.rejection_rules.threshold == 0 {
            return false;
        }

        if let Some(answer) = evidence.answer.filter(|answer| evidence.is_plain && !answer.is_refusal()) {
            // Under a login, many URLs with one answer may well be actions that are confirmed.
            let may_be_action =
                evidence.may_be_action || self.login.is_some() && doubts.notices.is_recent(answer);
            host.state_changed |= doubts.notices.is_recent(answer);
            doubts.notices.on_page(url.as_str(), evidence.page.into(), answer, may_be_action);
            if is_last && ending.has_record && !may_be_action && doubts.notices.probe().is_some() {
                // A probe takes the turn of a URL, so one has to be left.
                return true;
            }
        }
        if ending.has_record
            && !evidence.is_target
            && let Some(conclusion) = doubts.majority.on_page(url.as_str(), evidence, is_last)
        {
            host.state_changed = true;
            self.conclusions.push((host.lease.key.clone(), conclusion));
        }
        false
    }

    /// The conclusions since the last call, each with its host.
    pub(crate) fn take_conclusions(&mut self) -> Vec<(Bytes, Conclusion)> {
        std::mem::take(&mut self.conclusions)
    }
}
