//! Makes and answers [referrals](crate::schedule::doubts::referral).

use std::collections::BTreeSet;

use dolomedes_raft::command::rounds::Fingerprint;
use url::Url;
use xxhash_rust::xxh3::xxh3_64;

use super::{HostId, HostScheduler, evidence::Ending};
use crate::{
    model::{
        answer::{Answer, site_of},
        evidence::{Evidence, Symptom},
    },
    politeness::FetchResult,
    robots::VerdictKind,
    schedule::{
        doubts::{
            Conclusion,
            referral::{FILTERED_SITES, Gateway, Offer, Referral},
        },
        host::{Host, Robots},
        share::Share,
    },
};

/// Requests in a row without a response after which another node tries.
const FAILURES: u32 = 3;

/// How long a node refers nothing after it had to take a host back.
const ALONE_MS: u64 = 60_000;

/// The hold of a host that is declined, so that it does not come back at once.
const DECLINED_HOLD_MS: u64 = 200;

/// The hosts whose sites are counted. A node may hold thousands.
const MAX_COMPARED_HOSTS: usize = 32;

impl HostScheduler {
    /// Enables referrals, for the node with this number.
    pub(crate) fn set_node(&mut self, node: u64) {
        self.node = Some(node);
    }

    pub(super) fn may_refer(&self, now: u64) -> bool {
        self.node.is_some() && now >= self.alone_until && self.share.as_ref().is_some_and(Share::has_peers)
    }

    pub(crate) fn handle_robots_answer(&mut self, id: HostId, answer: Option<Answer>) {
        if let Some(host) = self.hosts.get_mut(&id) {
            host.session.doubts.referrals.robots_answer = answer.map(|answer| answer.hash);
            host.has_own_robots = true;
        }
    }

    /// Counts a host whose robots.txt has redirected to a place that does not answer. None of its pages is requested, so
    /// this is the only sign of a portal, which hosts with a known robots.txt then run into.
    pub(super) fn review_robots_redirect(&mut self, id: HostId) {
        let Some(host) = self.hosts.get(&id) else { return };
        let Some(answer) = host.session.doubts.referrals.robots_answer else { return };
        if let Some(site) = host.site() {
            self.filter.on_blanket_answer(&site, answer, None);
        }
    }

    /// Returns whether this node leaves a newly leased host to the others.
    pub(super) fn declines(&mut self, host: &mut Host, now: u64) -> bool {
        let is_alone = !self.may_refer(now);
        let (Some(node), Some(share)) = (self.node, &mut self.share) else { return false };
        match host.session.doubts.referrals.on_offer(node, is_alone, now) {
            Offer::Decline => {
                share.stand_back(now);
                host.pace.hold(now, DECLINED_HOLD_MS);
                return true;
            }
            Offer::TakeBack if !is_alone => self.alone_until = now + ALONE_MS,
            Offer::Take | Offer::TakeBack => {}
        }
        false
    }

    fn refer(&mut self, id: HostId, symptom: Symptom, subject: u64, now: u64) -> bool {
        let Some(node) = self.node.filter(|_| self.may_refer(now)) else { return false };
        let (Some(host), Some(share)) = (self.hosts.get_mut(&id), &mut self.share) else { return false };
        // Any broad crawl has hosts that come and go, while the node reaches all others.
        let is_cut_off = self.silence >= FAILURES && host.answered || !self.has_response;
        let is_excused = symptom == Symptom::Unreachable && !is_cut_off;
        let earlier =
            if symptom == Symptom::Filtered { std::mem::take(&mut self.filter.pages) } else { Vec::new() };
        if !host.session.doubts.referrals.refer(Referral {
            node,
            symptom: symptom.into(),
            subject,
            earlier,
            is_excused,
        }) {
            return false;
        }
        if symptom == Symptom::Filtered {
            host.expire_robots();
        }
        host.leaving = true;
        host.state_changed = true;
        share.stand_back(now);
        true
    }

    /// Returns whether the host is referred. `is_final`: the request has no attempt left.
    fn review_gateway(&mut self, id: HostId, gateway: Option<Gateway>, is_final: bool, now: u64) -> bool {
        let is_due = gateway == Some(Gateway::Refuses) || (gateway.is_some() && is_final);
        if !is_due || !self.refer(id, Symptom::Gateway, 0, now) {
            return false;
        }
        if gateway == Some(Gateway::MayFail) {
            self.excuse(id);
        }
        true
    }

    /// Call it once the host has the verdict of this result.
    pub(super) fn review_robots_gateway(&mut self, id: HostId, result: FetchResult, now: u64) {
        let is_final = self.hosts.get(&id).is_some_and(|host| host.failures() >= self.max_failures());
        if self.review_gateway(id, Gateway::of(result), is_final, now)
            && let Some(host) = self.hosts.get_mut(&id)
        {
            // The next node needs an answer of its own.
            host.robots = Robots::Unknown;
        }
    }

    /// The subject of another node's referral for this symptom.
    fn referred(&self, id: HostId, symptom: Symptom) -> Option<u64> {
        Some(self.hosts.get(&id)?.session.doubts.referrals.to(self.node?, symptom)?.subject)
    }

    fn refute(&mut self, id: HostId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let Some(referral) = host.session.doubts.referrals.refute() else { return };
        host.state_changed = true;
        if !referral.is_excused {
            self.conclusions
                .push((host.lease.key.clone(), Conclusion::Blame(referral.node, referral.symptom())));
        }
        if !referral.earlier.is_empty() {
            self.conclusions.push((host.lease.key.clone(), Conclusion::Repeat(referral.earlier)));
        }
    }

    fn max_failures(&self) -> u32 {
        FAILURES.min(self.limits.give_up_robots)
    }

    /// Call it after the throttle has seen the result.
    pub(super) fn review_reach(&mut self, id: HostId, result: FetchResult, now: u64) {
        let Some(host) = self.hosts.get_mut(&id).filter(|_| self.node.is_some()) else { return };
        if matches!(result, FetchResult::Response { .. }) {
            host.session.doubts.referrals.on_response();
            self.silence = 0;
            self.has_response = true;
            let has_passed = Gateway::of(result).is_none() && self.referred(id, Symptom::Gateway).is_some();
            if has_passed || self.referred(id, Symptom::Unreachable).is_some() {
                self.refute(id);
            }
            return;
        }

        self.silence = self.silence.saturating_add((result == FetchResult::Failed).into());
        let (failures, is_given_up) = (host.failures(), host.given_up(&self.limits, now).is_some());
        // A node with a low weight gives a host away at its first failure.
        let is_leaving = self.share.as_ref().is_some_and(Share::yields_hosts);
        let has_only_failed = !self.has_response && self.silence > 1;
        let is_due = (is_leaving || has_only_failed || failures >= self.max_failures())
            && (result == FetchResult::Failed || is_given_up);
        if is_due
            && self.refer(id, Symptom::Unreachable, 0, now)
            && is_given_up
            && let Some(host) = self.hosts.get_mut(&id)
        {
            // The next node needs an attempt of its own.
            host.pace.reset_breaker();
            if matches!(&host.robots, Robots::Known(verdict) if verdict.kind() == VerdictKind::Unreachable) {
                host.robots = Robots::Unknown;
            }
        }
    }

    /// Returns whether the host is referred. `is_blanket`: it gives this answer for any URL.
    pub(super) fn review_filter(
        &mut self,
        id: HostId,
        url: &Url,
        answer: Answer,
        is_blanket: bool,
        page: Option<Fingerprint>,
        now: u64,
    ) -> bool {
        match self.referred(id, Symptom::Filtered) {
            Some(subject) if subject == answer.hash => {
                return self.refer(id, Symptom::Filtered, subject, now);
            }
            Some(_) => self.refute(id),
            None => {}
        }
        if !is_blanket && !self.filter.is_known(answer.hash) {
            self.filter.on_answer(answer.hash);
            return false;
        }
        if !self.filter.on_blanket_answer(site_of(url), answer.hash, page) {
            return false;
        }
        if !self.may_refer(now) && !std::mem::replace(&mut self.filter.has_other_answers, true) {
            let text = format!(
                "all sites so far give the same answer as {url}, even for robots.txt; check this network for a portal or a filter"
            );
            self.conclusions.push((Default::default(), Conclusion::Warning(text)));
        }
        self.refer(id, Symptom::Filtered, answer.hash, now)
    }

    /// Returns whether another node is to repeat the visit.
    pub(super) fn review_symptoms(
        &mut self,
        id: HostId,
        url: &Url,
        evidence: &Evidence,
        ending: &Ending,
        now: u64,
    ) -> bool {
        let Some(host) = self.hosts.get_mut(&id).filter(|_| evidence.is_repeatable) else { return false };
        let failures = host.failures();
        let referrals = &mut host.session.doubts.referrals;
        let is_blanket = evidence.answer.is_some_and(|it| {
            referrals.robots_answer == Some(it.hash) && !(it.is_page() && ending.has_links)
        });
        referrals.is_blanket = is_blanket;
        if let Some(node) = evidence.refutes {
            referrals.loser = Some(node);
            self.conclusions.push((host.lease.key.clone(), Conclusion::Blame(node, Symptom::Missing)));
        }

        let page = xxh3_64(url.as_str().as_bytes());
        if let Some(symptom) = evidence.symptom {
            return self.refer(id, symptom, page, now);
        }
        if ending.is_unreachable && failures + 1 >= self.max_failures() {
            return self.refer(id, Symptom::Unreachable, 0, now);
        }
        if self.review_gateway(id, ending.gateway, ending.has_record, now) {
            return true;
        }
        let Some(answer) = evidence.answer.filter(|_| ending.has_record) else { return false };
        if self.referred(id, Symptom::Handler) == Some(page) {
            self.refute(id);
        }

        self.has_content |= !answer.leaves_site;
        if answer.leaves_site && self.refer_redirect(id, answer, now) {
            return true;
        }
        // A host's robots.txt may have been read before this node's network changed, or by another node.
        let is_blanket = is_blanket || answer.leaves_site && self.may_refer(now);
        self.review_filter(id, url, answer, is_blanket, Some(evidence.page.into()), now)
    }

    /// Has a second node check a host's first redirect to another site, unless other sites would show a portal.
    fn refer_redirect(&mut self, id: HostId, answer: Answer, now: u64) -> bool {
        let Some(host) = self.hosts.get(&id).filter(|_| self.may_refer(now)) else { return false };
        let referrals = &host.session.doubts.referrals;
        let is_first = referrals.open.as_ref().is_none_or(|open| Some(open.node) == self.node);
        if !is_first || referrals.loser.is_some() {
            return false;
        }

        // Nothing shows that this node gets through: all its pages have redirected, and another node has read the robots.txt.
        if self.limits.robots && !self.has_content && !host.has_own_robots {
            return self.refer(id, Symptom::Filtered, answer.hash, now);
        }
        if !self.has_few_sites() || !self.refer(id, Symptom::Filtered, answer.hash, now) {
            return false;
        }
        // Most such redirects are the site's own, and the next node may start with another page.
        self.excuse(id);
        true
    }

    /// Whether this node has too few sites to notice that all give one answer.
    fn has_few_sites(&self) -> bool {
        let mut sites = BTreeSet::new();
        for host in self.hosts.values().take(MAX_COMPARED_HOSTS) {
            sites.extend(host.site());
        }
        sites.len() < FILTERED_SITES
    }

    fn excuse(&mut self, id: HostId) {
        if let Some(host) = self.hosts.get_mut(&id)
            && let Some(referral) = &mut host.session.doubts.referrals.open
        {
            referral.is_excused = true;
        }
    }
}

impl Host {
    fn site(&self) -> Option<String> {
        Some(site_of(&Url::parse(&String::from_utf8_lossy(&self.lease.key)).ok()?).to_owned())
    }
}
