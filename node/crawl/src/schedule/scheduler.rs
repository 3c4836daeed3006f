//! The host scheduler: decides which request may start, and which hosts to claim, renew or release. A pure core that
//! knows nothing of HTTP; `now` is in milliseconds of a monotonic clock.
//!
//! After each `handle_*` call, drain [`HostScheduler::poll_return`] and [`HostScheduler::poll_start`], then call
//! [`HostScheduler::claim_plan`] and [`HostScheduler::next_timeout`].

pub(crate) mod balance;
mod claims;
mod classes;
mod evidence;
mod feedback;
mod groups;
mod leases;
mod permits;
mod prefetch;
mod probes;
mod referrals;
mod results;
mod steps;
mod waits;

use std::{
    collections::{BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use dolomedes_document::url::{pattern::UrlPatterns, scope::Scope};
use dolomedes_raft::command::LeaseRef;

pub use self::steps::{ClaimPlan, HostId, LeaseUpdate, Returned, Start};
pub(crate) use self::{evidence::Ending, feedback::Feedback};
use self::{
    groups::{GroupEvent, Groups},
    prefetch::Prefetch,
};
use super::{
    claim_size::ClaimSize,
    concurrency::ConcurrencyLimit,
    dead_hosts::DeadHosts,
    doubts::{Conclusion, referral::FilterWatch},
    due::{Class, DueHosts},
    host::{Host, MAX_LOCAL_HOLD_MS, Robots},
    host_state::Identity,
    share::Share,
    weight::{HealthSignal, WeightChange},
};
use crate::{
    config::retired::Retired,
    model::{
        bottleneck::Bottleneck,
        error_code::NotRequested,
        task::{LeasedTask, TaskKind},
    },
    politeness::{BreakerState, FetchResult, PolitenessRules, RejectionRules},
    robots::RobotsVerdict,
    schedule::outside::OutsideHosts,
};

/// Default lease TTL. Leases are renewed at half of it.
pub const LEASE_TTL_MS: u64 = 60_000;
/// No request is started under a lease with less than this left.
const LEASE_MARGIN_MS: u64 = 5_000;
/// A host with an empty local queue is kept for a refill if its next request is due within this time.
const REFILL_GRACE_MS: u64 = 100;

/// Settings of a [`HostScheduler`].
#[derive(Clone, Debug)]
pub struct SchedulerLimits {
    /// Maximum requests in flight. The actual limit is lower under congestion.
    pub concurrency: usize,
    /// Whether robots.txt is to be fetched and obeyed.
    pub robots: bool,
    /// Longest crawl delay that is obeyed, in milliseconds.
    pub max_crawl_delay_ms: u64,
    /// Politeness rules for each host.
    pub pace: PolitenessRules,
    /// Failed probes after which a host is given up: its URLs fail without requests while its breaker is open.
    pub give_up_probes: u32,
    /// Consecutive robots.txt failures after which a host is given up.
    pub give_up_robots: u32,
    /// Crashes with a URL leased after which it fails without a request, as their likely cause.
    pub max_lost: u32,
    /// Lease TTL in milliseconds, which is how long a crashed node blocks its hosts.
    pub lease_ms: u64,
    /// In a cluster, the interval at which to poll an empty frontier, in milliseconds.
    pub poll_ms: Option<u64>,
    /// This worker's id, recorded in the state of hosts that reject it.
    pub worker: u64,
}

/// Schedules the requests of one job on one node.
#[derive(Debug)]
pub struct HostScheduler {
    limits: SchedulerLimits,
    hosts: HashMap<HostId, Host>,
    by_key: HashMap<Bytes, HostId>,
    due: DueHosts,
    prefers_warm: bool,
    max_waiting_dead: usize,
    dead: DeadHosts,
    /// The dead hosts with a request in flight. Each has only one.
    retrying: HashSet<HostId>,
    /// Hosts that may need more URLs.
    refills: BTreeSet<HostId>,
    /// Memory of all hosts at the last [`Self::review`].
    host_bytes: usize,
    next_id: HostId,
    in_flight: usize,
    /// Started requests that wait for other jobs, without a slot.
    suspended: usize,
    /// Hosts to release.
    leaving: Vec<HostId>,
    /// When the frontier may have new work.
    claim_at: Option<u64>,
    last_claim_at: u64,
    claiming: bool,
    claim_size: ClaimSize,
    /// Leases that the running claim refills.
    asked_more: Vec<LeaseRef>,
    /// Whether the running claim asks for further hosts.
    asked_keys: bool,
    /// New hosts kept from the running claim.
    brought: usize,
    /// The running claim brought hosts that reject only this worker, and which are left to others.
    passed_on: bool,
    /// Hosts left to others, newest first, until they are granted again.
    passed_on_before: VecDeque<Bytes>,
    stopping: bool,
    /// Adaptive concurrency.
    pub(crate) limit: ConcurrencyLimit,
    /// This shard's fraction of the slots, and the number of other shards on this node.
    portion: Option<(f64, usize)>,
    /// In a cluster, this node's share of the hosts.
    share: Option<Share>,
    balance: balance::Balance,
    change: Option<WeightChange>,
    /// Present if hosts share politeness limits.
    groups: Option<Groups>,
    run: u64,
    rejection_rules: RejectionRules,
    /// Queued links outside this scope are not requested.
    exclusions: Option<Scope>,
    retired: Arc<Retired>,
    outside: Option<OutsideHosts>,
    identity: Option<Identity>,
    prefetch: Option<Prefetch>,
    /// Until when the host that was released last has to wait, and why.
    released_wait: Option<(u64, Bottleneck)>,
    /// See [`Self::set_login`].
    login: Option<Vec<UrlPatterns>>,
    /// See [`Self::set_node`].
    node: Option<u64>,
    /// Until this time, no other node is expected to take a referred host.
    alone_until: u64,
    /// Requests in a row without a response, over all hosts, and whether any has had one.
    silence: u32,
    has_response: bool,
    /// Whether any page has answered with something else than a redirect to another site.
    has_content: bool,
    filter: FilterWatch,
    conclusions: Vec<(Bytes, Conclusion)>,
}

impl HostScheduler {
    /// An empty scheduler, ready to claim.
    pub fn new(limits: SchedulerLimits) -> Self {
        Self {
            hosts: HashMap::new(),
            by_key: HashMap::new(),
            due: DueHosts::default(),
            prefers_warm: false,
            max_waiting_dead: classes::MAX_WAITING_DEAD,
            dead: DeadHosts::new(limits.give_up_robots, 0),
            retrying: HashSet::new(),
            refills: BTreeSet::new(),
            host_bytes: 0,
            next_id: 1,
            in_flight: 0,
            suspended: 0,
            leaving: Vec::new(),
            claim_at: Some(0),
            last_claim_at: 0,
            claiming: false,
            claim_size: ClaimSize::new(),
            asked_more: Vec::new(),
            asked_keys: false,
            brought: 0,
            passed_on: false,
            passed_on_before: VecDeque::new(),
            stopping: false,
            limit: ConcurrencyLimit::new(limits.concurrency),
            portion: None,
            share: limits.poll_ms.map(Share::new),
            balance: Default::default(),
            change: None,
            groups: None,
            run: 0,
            rejection_rules: RejectionRules::default(),
            exclusions: None,
            retired: Arc::default(),
            outside: None,
            identity: None,
            prefetch: None,
            released_wait: None,
            login: None,
            node: None,
            alone_until: 0,
            silence: 0,
            has_response: false,
            has_content: false,
            filter: FilterWatch::default(),
            conclusions: Vec::new(),
            limits,
        }
    }

    /// Numbers the run of an embedded crawl, from 1. Hosts that another run gave up get a new chance.
    pub(crate) fn set_run(&mut self, run: u64) {
        self.run = run;
    }

    /// Stored host state that belongs to another identity is dropped.
    pub(crate) fn set_identity(&mut self, identity: Identity) {
        self.identity = Some(identity);
    }

    /// The URL that is next in a host's queue.
    pub(crate) fn next_work(&self, id: HostId) -> Option<&LeasedTask> {
        self.hosts.get(&id)?.queue.front()
    }

    /// The lease TTL to request, in milliseconds.
    pub fn lease_ms(&self) -> u64 {
        self.limits.lease_ms
    }

    /// The number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The current concurrency limit.
    pub fn slots(&self) -> usize {
        let level = self.limit.level();
        let mut slots = self.limit.now();
        if let Some(share) = &self.share {
            slots = slots.min(usize::try_from(share.part_of(level as u64)).unwrap_or(1));
        }
        if let Some((fraction, others)) = self.portion {
            slots = slots.min(1 + (level.saturating_sub(others + 1) as f64 * fraction) as usize);
        }
        slots.max(1)
    }

    /// See [`Control::set_portion`](crate::status::control::Control::set_portion).
    pub(crate) fn set_portion(&mut self, portion: Option<(f64, usize)>) {
        self.portion = portion;
    }

    /// This node's load-balancing weight, in percent.
    pub fn weight(&self) -> u32 {
        self.share.as_ref().map_or(100, Share::weight)
    }

    /// The weight change since the last call, if any.
    pub fn take_change(&mut self) -> Option<WeightChange> {
        self.change.take()
    }

    /// The number of leased hosts.
    pub fn hosts(&self) -> usize {
        self.hosts.len()
    }

    /// Whether no host is leased and nothing is in flight.
    pub fn is_empty(&self) -> bool {
        self.hosts.is_empty() && self.in_flight == 0
    }

    /// Whether no URL is queued and no request is in flight.
    pub fn holds_nothing(&self) -> bool {
        self.hosts.values().all(|host| host.queue.is_empty() && host.in_flight == 0)
    }

    fn crawl_delay(&self, verdict: &RobotsVerdict) -> u64 {
        let asked =
            verdict.crawl_delay().map_or(0, |delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        asked.min(self.limits.max_crawl_delay_ms)
    }

    fn forget(&mut self, id: HostId, now: u64) {
        if let Some(host) = self.hosts.remove(&id) {
            let cause = waits::wait_of(&host, self.limits.pace.delay_ms, now);
            self.released_wait = Some((now.saturating_add(host.pace.asked_to_wait(now)), cause));
            self.update_group(id, GroupEvent::Left(host.pace.in_flight()), now);
            if let Some(place) = host.due {
                self.due.remove(place);
            }
            if self.by_key.get(&host.lease.key) == Some(&id) {
                self.by_key.remove(&host.lease.key);
            }
        }
        self.refills.remove(&id);
    }

    /// Updates a host's entry in `due`.
    fn reschedule(&mut self, id: HostId, now: u64) {
        self.check_refill(id, now);
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if let Some(place) = host.due.take() {
            self.due.remove(place);
        }
        if host.queue.is_empty() {
            return;
        }
        if self.stopping || host.leaving {
            return self.leaving.push(id);
        }
        if matches!(host.robots, Robots::Fetching(_)) {
            return;
        }
        let given_up = host.given_up(&self.limits, now).is_some();
        let mut at = if given_up {
            now
        } else if host.needs_probe() && host.in_flight > 0 || self.retrying.contains(&id) {
            return;
        } else {
            match host.pace.next_at(now) {
                Some(at) => at.max(host.robots_retry_at(now)),
                None => return,
            }
        };
        if at > now + MAX_LOCAL_HOLD_MS {
            return self.leaving.push(id);
        }
        if let Some(groups) = self.groups.as_ref().filter(|_| !given_up) {
            let Some(free_at) = groups.next_at(id, now) else { return };
            at = at.max(free_at);
        }
        // The URLs of a host that was given up need no request, and so no share.
        let class = if host.is_warm || given_up {
            Class::Warm
        } else if host.is_dead() {
            Class::Dead
        } else {
            Class::Cold
        };
        host.due = Some(self.due.insert(class, at, id));
    }

    /// The next request to make, if one may be made now.
    pub fn poll_start(&mut self, now: u64) -> Option<Start> {
        let slots = self.slots();
        loop {
            let place @ (class, (.., id)) = self.due.next(self.order(), now)?;
            if self.stopping || !self.can_suspend() {
                return None;
            }
            if self.in_flight >= slots {
                self.limit.on_reached();
                return None;
            }
            self.due.take(place);
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            host.due = None;
            if host.lease_until < now + LEASE_MARGIN_MS {
                self.leaving.push(id);
                continue;
            }
            let given_up = host.given_up(&self.limits, now);
            if given_up.is_none()
                && self.groups.as_ref().is_some_and(|groups| groups.next_at(id, now) != Some(now))
            {
                // It was scheduled while it was given up, which does not wait for the group.
                self.reschedule(id, now);
                continue;
            }
            if let (Some(outside), Some(work)) = (&mut self.outside, host.queue.front()) {
                outside.on_start(&host.lease.key, work, now);
            }
            // The next URL may belong to the broken section that opened the breaker, so it says little about the host.
            let probe = host.pace.breaker(now) == BreakerState::HalfOpen;
            let is_excluded = host.queue.front().is_some_and(|work| {
                self.retired.covers(&work.url)
                    || self.exclusions.as_ref().is_some_and(|scope| is_excluded(scope, work))
            });
            let verdict = match &host.robots {
                _ if is_excluded || given_up.is_some() || !self.limits.robots && !probe => None,
                Robots::Known(verdict) if verdict.is_fresh(now) && !probe => Some(verdict.clone()),
                Robots::Fetching(_) => continue,
                Robots::Known(_) | Robots::Unknown => {
                    // Other requests to this host may still be in flight under the old verdict, which its lifetime
                    // allows.
                    let previous = match &host.robots {
                        Robots::Known(verdict) => Some(verdict.clone()),
                        Robots::Unknown | Robots::Fetching(_) => None,
                    };
                    host.robots = Robots::Fetching(previous.clone());
                    host.in_flight += 1;
                    self.in_flight += 1;
                    host.pace.on_start(now);
                    if class == Class::Dead {
                        self.retrying.insert(id);
                    }
                    let pause_ms = host.pace.delay_ms();
                    let key = host.lease.key.clone();
                    self.update_group(id, GroupEvent::Started, now);
                    return Some(Start::Robots { host: id, key, previous, pause_ms });
                }
            };
            // The end of the request on trial schedules the host again.
            if self.login.as_ref().is_some_and(|allowed| !host.admit_next(allowed)) {
                continue;
            }
            let Some(work) = host.queue.pop_front() else { continue };
            if host.in_flight == 0 {
                host.started.clear();
            }
            host.started.push_back((work.id, host.ended));
            host.in_flight += 1;
            self.in_flight += 1;
            if let Some(prefetch) = &self.prefetch {
                host.demand.is_distant = prefetch.is_distant();
                host.demand.on_start(now, prefetch.window_ms());
            }
            let lease = host.lease.clone();
            let forbidden = || {
                let verdict = verdict.as_ref().filter(|_| obeys_robots(work.task.kind))?;
                (!verdict.allows(&work.url)).then_some(NotRequested::Robots)
            };
            let suspect = (work.lost >= self.limits.max_lost).then_some(NotRequested::Crashes);
            let excluded = is_excluded.then_some(NotRequested::Excluded);
            let start = match excluded.or(given_up).or(suspect).or_else(forbidden) {
                Some(reason) => Start::Settle { host: id, lease, work, reason },
                None => {
                    host.pace.on_start(now);
                    if class == Class::Dead {
                        self.retrying.insert(id);
                    }
                    let paced = host.pace.delay_ms() > 0;
                    self.update_group(id, GroupEvent::Started, now);
                    Start::Fetch { host: id, lease, work, paced }
                }
            };
            self.reschedule(id, now);
            return Some(start);
        }
    }

    /// Skips the queued links that are outside `scope`, for a job whose `--exclude` can grow.
    pub(crate) fn set_exclusions(&mut self, scope: Scope) {
        self.exclusions = Some(scope);
    }

    /// Sends no request for these sites, not even for robots.txt.
    pub(crate) fn set_retired(&mut self, retired: Arc<Retired>) {
        self.retired = retired;
    }

    /// Gives up the hosts of other sites that cost too much time.
    pub(crate) fn set_outside(&mut self, outside: OutsideHosts) {
        self.outside = Some(outside);
    }

    /// The result that the host's pace gets. A host that is written off is not waited for.
    fn charge_outside(&mut self, id: HostId, result: FetchResult, now: u64) -> FetchResult {
        let (Some(outside), Some(host)) = (&mut self.outside, self.hosts.get_mut(&id)) else { return result };
        let mut pace = host.pace.clone();
        pace.on_result(now, result);
        let blocked_ms = pace.blocked_until(now).map_or(0, |until| until - now);
        let wait_ms = blocked_ms.max(pace.delay_ms()).saturating_sub(self.limits.pace.delay_ms);
        host.is_written_off = outside.on_result(&host.lease.key, result, wait_ms, now);
        if host.is_written_off { FetchResult::Abandoned } else { result }
    }

    /// Records that the host's latest request was written to its connection.
    pub fn handle_sent(&mut self, id: HostId, now: u64) {
        if let Some(host) = self.hosts.get_mut(&id) {
            host.pace.on_sent(now);
            self.update_group(id, GroupEvent::Sent, now);
            self.reschedule(id, now);
        }
    }

    /// Records a robots.txt result. `redirected` means that it took several requests, so the delay starts again now.
    pub fn handle_robots(
        &mut self,
        id: HostId,
        verdict: RobotsVerdict,
        result: FetchResult,
        redirected: bool,
        now: u64,
    ) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.update_group(id, GroupEvent::Ended, now);
        self.retrying.remove(&id);
        let verdict = match self.hosts.get(&id).map(|host| &host.robots) {
            // A failed probe does not make the rules expire sooner.
            Some(Robots::Fetching(Some(known)))
                if verdict.failures() > 0 && known.failures() == 0 && known.is_fresh(now) =>
            {
                known.clone()
            }
            _ => Arc::new(verdict),
        };
        let crawl_delay = self.crawl_delay(&verdict);
        if let Some(host) = self.hosts.get_mut(&id) {
            host.pace.set_crawl_delay(crawl_delay);
        }
        let result = self.charge_outside(id, result, now);
        let Some(host) = self.hosts.get_mut(&id) else { return };
        host.in_flight = host.in_flight.saturating_sub(1);
        host.state_changed = true;
        let signal = host.signal(result, self.limits.worker, now);
        // A probe that could not be sent has failed, or it would be repeated without end.
        let unsent_probe =
            result == FetchResult::Abandoned && host.pace.breaker(now) == BreakerState::HalfOpen;
        host.pace.on_result(now, if unsent_probe { FetchResult::Failed } else { result });
        if redirected {
            host.pace.hold(now, host.pace.delay_ms());
        }
        host.robots_bytes = verdict.heap_bytes();
        // A portal may redirect to a name that does not resolve.
        let is_cut_short = redirected && verdict.failures() > 0;
        host.robots = Robots::Known(verdict);
        if is_cut_short {
            self.review_robots_redirect(id);
        }
        self.review_reach(id, if is_cut_short { FetchResult::Failed } else { result }, now);
        self.review_robots_gateway(id, result, now);
        self.reclassify(id, now);
        self.take_signal(id, signal, now);
        self.after_robots(id, now);
    }

    /// Records that a robots.txt request was cancelled or never sent.
    pub fn handle_robots_given_up(&mut self, id: HostId, now: u64) {
        self.retrying.remove(&id);
        self.update_group(id, GroupEvent::Ended, now);
        self.in_flight = self.in_flight.saturating_sub(1);
        let Some(host) = self.hosts.get_mut(&id) else { return };
        host.in_flight = host.in_flight.saturating_sub(1);
        host.pace.on_result(now, FetchResult::Abandoned);
        host.robots = match std::mem::replace(&mut host.robots, Robots::Unknown) {
            Robots::Fetching(previous) => previous.map_or(Robots::Unknown, Robots::Known),
            other => other,
        };
        self.after_robots(id, now);
    }

    /// Resumes the host, or releases it if only this request kept it.
    fn after_robots(&mut self, id: HostId, now: u64) {
        self.reschedule(id, now);
        let goes = |host: &Host| (self.stopping || host.leaving) && host.is_done();
        if self.hosts.get(&id).is_some_and(goes) {
            self.leaving.push(id);
        }
    }

    /// Feeds a health signal to the concurrency limit and the weight.
    fn take_signal(&mut self, id: HostId, signal: Option<HealthSignal>, now: u64) {
        let Some(signal) = signal else { return };
        self.limit.on_signal(id, signal);
        let Some(share) = &mut self.share else { return };
        let before = share.weight();
        self.change = share.on_signal(id, signal, now).or(self.change);
        let yields_hosts = signal != HealthSignal::Answer && share.yields_hosts();
        if share.weight() < before {
            self.shed(now);
        }
        if let Some(host) = self.hosts.get_mut(&id).filter(|_| yields_hosts) {
            // Further requests would only extend the host's block, for other nodes too.
            host.leaving = true;
        }
    }

    /// Releases hosts beyond this node's share, blocked and failing ones first, since they may serve other nodes.
    fn shed(&mut self, now: u64) {
        let Some(share) = &self.share else { return };
        let surplus = self.hosts.len().saturating_sub(share.hosts());
        let mut hosts: Vec<(bool, HostId)> = self
            .hosts
            .iter()
            .map(|(&id, host)| (host.pace.blocked_until(now).is_none() && host.pace.failures() == 0, id))
            .collect();
        hosts.sort_unstable();
        for (_, id) in hosts.into_iter().take(surplus) {
            if let Some(host) = self.hosts.get_mut(&id) {
                host.leaving = true;
                self.leaving.push(id);
            }
        }
    }

    /// Adjusts concurrency and weight. Call it about twice a second, with the lag of the caller's timer.
    pub fn review(&mut self, lag_ms: u64, now: u64) {
        self.limit.review(lag_ms, self.in_flight.saturating_sub(self.retrying.len()), now);
        self.host_bytes = self.hosts.values().map(Host::bytes).sum();
        if let Some(groups) = &mut self.groups {
            groups.expire(now);
        }
        if let Some(share) = &mut self.share {
            self.change = share.rise(now).or(self.change);
        }
    }

    /// Sets the job's number of hosts with work, and of nodes that crawl them.
    pub fn set_share(&mut self, hosts: u64, crawlers: usize) {
        if let Some(share) = &mut self.share {
            share.set(hosts, crawlers);
        }
    }

    /// As [`HostScheduler::set_share`]. If crawlers have joined, it also releases hosts for them.
    pub(crate) fn rebalance(&mut self, hosts: u64, crawlers: usize, now: u64) {
        let held = self.hosts.len();
        if self.share.as_mut().is_some_and(|share| share.rebalance(hosts, crawlers, held, now)) {
            self.shed(now);
        }
    }

    /// Starts no further request and releases all unstarted URLs.
    pub fn stop(&mut self) {
        self.stopping = true;
        self.leaving.extend(self.hosts.keys().copied());
        self.leaving.sort_unstable();
    }

    /// When to poll again if no event arrives.
    pub fn next_timeout(&self) -> Option<u64> {
        if self.stopping {
            return None;
        }
        let start = (self.in_flight < self.slots() && self.can_suspend())
            .then(|| self.due.earliest(self.order()).map(|(_, (at, ..))| at))
            .flatten();
        start.into_iter().chain(self.next_claim_at()).min()
    }

    /// Status lines for the `limit` hosts with the largest backlog.
    pub fn describe(&self, now: u64, limit: usize) -> Vec<String> {
        let mut hosts: Vec<&Host> = self.hosts.values().collect();
        let load = |host: &Host| host.ready_left + host.queue.len() as u64 + u64::from(host.in_flight);
        let order = |a: &&Host, b: &&Host| load(b).cmp(&load(a)).then_with(|| a.lease.key.cmp(&b.lease.key));
        if limit < hosts.len() {
            hosts.select_nth_unstable_by(limit, order);
            hosts.truncate(limit);
        }
        hosts.sort_unstable_by(order);
        hosts.iter().map(|host| host.describe(now)).collect()
    }
}

/// Whether robots.txt applies to a kind of task. A sitemap listed in robots.txt is exempt.
pub(crate) fn obeys_robots(kind: TaskKind) -> bool {
    matches!(kind, TaskKind::Page)
}

/// The user has named a seed together with the patterns, so only one for its whole site applies to it.
fn is_excluded(exclusions: &Scope, work: &LeasedTask) -> bool {
    if work.task.is_seed() { exclusions.excludes_site(&work.url) } else { exclusions.is_excluded(&work.url) }
}
