//! Scheduler behaviour that whole crawls cannot show in reasonable time.

mod classes;

use bytes::Bytes;
use dolomedes_raft::command::{Grant, LeaseRef, Message, MessageId};

use super::{
    host_state::{HostState, Session},
    scheduler::{HostScheduler, LeaseUpdate, SchedulerLimits, Start},
    weight::WeightChange,
};
use crate::{
    model::task::Task,
    politeness::{FetchResult, HostThrottle, PolitenessRules},
    robots::{RobotsAnswer, RobotsPolicy, RobotsVerdict},
};

fn limits() -> SchedulerLimits {
    SchedulerLimits {
        concurrency: 4,
        robots: false,
        max_crawl_delay_ms: 0,
        pace: PolitenessRules { delay_ms: 0, per_host: 4, ..PolitenessRules::default() },
        give_up_probes: 3,
        give_up_robots: 3,
        max_lost: 100,
        lease_ms: 60_000,
        poll_ms: None,
        worker: 1,
    }
}

fn grant(urls: &[(&str, u32)]) -> Grant {
    let message = |(id, (url, lost)): (usize, &(&str, u32))| Message {
        id: MessageId { index: 1, ordinal: id as u32 },
        attempt: lost + 1,
        failures: 0,
        lost: *lost,
        priority: 5,
        payload: Bytes::from(Task::page((*url).to_owned(), 0).encode()),
    };
    Grant {
        lease: LeaseRef { key: Bytes::from_static(b"http://a.test"), fence: 1 },
        ttl_ms: 60_000,
        hold_ms: 0,
        delay_ms: 0,
        note: None,
        messages: urls.iter().enumerate().map(message).collect(),
        ready_left: 0,
    }
}

#[test]
fn a_url_leased_during_many_crashes_fails_without_a_request() {
    let mut scheduler = HostScheduler::new(limits());
    let urls = [("http://a.test/new", 0), ("http://a.test/unlucky", 99), ("http://a.test/suspect", 100)];
    assert!(scheduler.handle_grant(grant(&urls), 0, 0).is_empty());
    let mut started = Vec::new();
    while let Some(start) = scheduler.poll_start(0) {
        match start {
            Start::Fetch { work, .. } => started.push((work.task.url, None)),
            Start::Settle { work, reason, .. } => started.push((work.task.url, Some(reason.as_str()))),
            Start::Robots { .. } => panic!("robots.txt is not wanted here"),
        }
    }
    let expected = [(urls[0].0, None), (urls[1].0, None), (urls[2].0, Some("crashes"))];
    assert_eq!(started, expected.map(|(url, reason)| (url.to_owned(), reason)));
}

#[test]
fn a_host_kept_for_a_refill_is_released_when_it_has_no_urls() {
    let mut scheduler = HostScheduler::new(limits());
    let urls =
        ["http://a.test/1", "http://a.test/2", "http://a.test/3", "http://a.test/4"].map(|url| (url, 0));
    let granted = Grant { ready_left: 5, ..grant(&urls) };
    let lease = granted.lease.clone();
    scheduler.handle_grant(granted, 0, 0);
    // The host has enough local URLs, so this claim is for other hosts.
    assert_eq!(scheduler.claim_plan(0).unwrap().more, []);
    let ok = FetchResult::Response { status: 200, retry_after_ms: None };
    let released: Vec<bool> = (0..4).map(|_| fetch(&mut scheduler, ok, 0).release).collect();
    assert_eq!(released, [false; 4]);
    // The frontier turns out to have no more URLs for it: they were duplicates, or over a budget.
    scheduler.handle_verdict(&lease, true, 0, 0);
    scheduler.handle_claimed(false, None, 0);
    assert_eq!(scheduler.poll_return(0).map(|returned| returned.lease), Some(lease));
    assert!(scheduler.is_empty());
}

/// Otherwise another node could send a request to the host while this one is still in flight.
#[test]
fn a_host_is_not_released_while_its_robots_txt_is_in_flight() {
    let pace = PolitenessRules { delay_ms: 200, ..PolitenessRules::default() };
    let mut scheduler = HostScheduler::new(SchedulerLimits { robots: true, pace, ..limits() });
    scheduler.handle_grant(grant(&[("http://a.test/", 0)]), 1_000, 1_000);
    let Some(Start::Robots { host, .. }) = scheduler.poll_start(1_000) else { panic!("no robots.txt") };
    scheduler.stop();
    let returned = scheduler.poll_return(1_050).unwrap();
    assert_eq!((returned.messages.len(), returned.release, scheduler.holds_nothing()), (1, false, false));
    scheduler.handle_sent(host, 1_100);
    scheduler.handle_robots_given_up(host, 1_110);
    let returned = scheduler.poll_return(1_110).unwrap();
    assert_eq!((returned.messages.len(), returned.release, returned.pace.hold_ms), (0, true, 190));
    assert!(scheduler.is_empty() && scheduler.holds_nothing());
}

/// Each failed probe of a dead host lengthens the wait for the next, up to an hour.
#[test]
fn a_late_link_to_a_dead_host_does_not_hold_up_the_end() {
    let policy = RobotsPolicy { token: String::new(), forbidden_disallows: false, retry_min_ms: 30_000 };
    let unreachable = |previous: Option<&RobotsVerdict>| {
        RobotsVerdict::from_answer(RobotsAnswer::Unreachable, None, &policy, previous, 0)
    };
    let verdict = (0..6).fold(unreachable(None), |verdict, _| unreachable(Some(&verdict)));
    assert_eq!(verdict.expires_ms(), 3_600_000);
    let mut scheduler = HostScheduler::new(SchedulerLimits { robots: true, ..limits() });
    scheduler.handle_grant(grant(&[("http://a.test/", 0)]), 0, 0);
    let Some(Start::Robots { host, .. }) = scheduler.poll_start(0) else { panic!("no robots.txt") };
    scheduler.handle_robots(host, verdict, FetchResult::Failed, false, 0);
    let Some(Start::Settle { host, .. }) = scheduler.poll_start(0) else { panic!("it is not given up") };
    let after = scheduler.handle_result(host, None, 0);
    assert_eq!((after.release, after.pace.unwrap().hold_ms), (true, 120_000));
}

/// A host is granted once its hold is over. Times in its state come from a clock that may be hours ahead.
#[test]
fn the_last_owners_clock_does_not_keep_others_waiting() {
    let rules = PolitenessRules { breaker_failures: 1, ..PolitenessRules::default() };
    let mut pace = HostThrottle::new(rules);
    let (now, ahead) = (1_000, 3_601_000);
    pace.on_start(ahead);
    pace.on_result(ahead, FetchResult::Response { status: 503, retry_after_ms: Some(10_000) });
    pace.on_start(ahead);
    pace.on_result(ahead, FetchResult::Failed);
    let policy = RobotsPolicy { token: String::new(), forbidden_disallows: false, retry_min_ms: 30_000 };
    let verdict = RobotsVerdict::from_answer(RobotsAnswer::Unreachable, None, &policy, None, ahead);
    let note = Some(HostState::encode(Some(&verdict), &pace, &[2], 0, &Default::default()).into());
    let mut scheduler = HostScheduler::new(SchedulerLimits { robots: true, poll_ms: Some(500), ..limits() });
    scheduler.handle_grant(Grant { note, ..grant(&[("http://a.test/", 0)]) }, now, now);
    std::assert_matches!(scheduler.poll_start(now), Some(Start::Robots { .. }));
}

/// One of three nodes, holding its share: four URLs each of `hosts` hosts, with more in the frontier.
fn among_others(hosts: u64) -> HostScheduler {
    let mut scheduler =
        HostScheduler::new(SchedulerLimits { concurrency: 64, poll_ms: Some(500), ..limits() });
    scheduler.set_share(3 * hosts, 3);
    assert_eq!(scheduler.claim_plan(1_000).unwrap().keys, hosts as u32);
    for number in 1..=hosts {
        let urls: Vec<String> = (0..4).map(|page| format!("http://h{number}.test/{page}")).collect();
        let urls: Vec<(&str, u32)> = urls.iter().map(|url| (url.as_str(), 0)).collect();
        let lease = LeaseRef { key: format!("http://h{number}.test").into(), fence: number };
        let grant = Grant { lease, ready_left: 10, ..grant(&urls) };
        assert!(scheduler.handle_grant(grant, 1_000, 1_000).is_empty());
    }
    scheduler.handle_claimed(true, None, 1_000);
    scheduler
}

/// Starts a request and ends it with `result`.
fn fetch(scheduler: &mut HostScheduler, result: FetchResult, now: u64) -> LeaseUpdate {
    match scheduler.poll_start(now) {
        Some(Start::Fetch { host, .. }) => scheduler.handle_result(host, Some(result), now),
        other => panic!("{other:?}"),
    }
}

#[test]
fn three_consecutive_rejections_release_most_hosts() {
    let refused = FetchResult::Response { status: 503, retry_after_ms: None };
    let mut scheduler = among_others(20);
    assert_eq!((scheduler.hosts(), scheduler.slots(), scheduler.weight()), (20, 64, 100));
    (0..2).for_each(|_| _ = fetch(&mut scheduler, refused, 1_000));
    assert_eq!((scheduler.poll_return(1_000), scheduler.take_change()), (None, None));
    fetch(&mut scheduler, refused, 1_000);
    assert_eq!(
        (scheduler.slots(), scheduler.weight(), scheduler.take_change()),
        (6, 10, Some(WeightChange::Fell))
    );
    let mut returned: Vec<String> = std::iter::from_fn(|| scheduler.poll_return(1_000))
        .map(|returned| String::from_utf8(returned.lease.key.to_vec()).unwrap())
        .collect();
    returned.sort();
    // Two of twenty hosts stay. Those that reject requests are released, since they may serve other nodes.
    assert_eq!((returned.len(), scheduler.hosts()), (18, 2));
    for host in scheduler.describe(1_000, 3) {
        assert!(!host.contains("blocked"), "{host}");
    }
    // Other nodes claim first; then this node claims one more host.
    assert_eq!(scheduler.claim_plan(8_499), None);
    assert_eq!(scheduler.claim_plan(8_500).unwrap().keys, 1);
}

#[test]
fn a_yielded_host_is_released_once_its_requests_have_ended() {
    let mut scheduler = among_others(1);
    let started: Vec<Start> = std::iter::from_fn(|| scheduler.poll_start(1_000)).collect();
    assert_eq!(started.len(), 4);
    let refused = FetchResult::Response { status: 503, retry_after_ms: Some(0) };
    let mut released = Vec::new();
    for start in started {
        let Start::Fetch { host, .. } = start else { panic!("{start:?}") };
        released.push(scheduler.handle_result(host, Some(refused), 1_000).release);
        assert_eq!(scheduler.poll_return(1_000), None);
    }
    assert_eq!((released, scheduler.hosts()), (vec![false, false, false, true], 0));
}

#[test]
fn a_host_that_rejects_other_nodes_too_costs_no_weight() {
    let refused = FetchResult::Response { status: 503, retry_after_ms: Some(0) };
    for (others, weight) in [(&[][..], 10), (&[1], 10), (&[7], 100), (&[1, 7], 100)] {
        let mut scheduler = among_others(1);
        let pace = HostThrottle::new(PolitenessRules::default());
        let note = Some(HostState::encode(None, &pace, others, 0, &Default::default()).into());
        let lease = LeaseRef { key: Bytes::from_static(b"http://h1.test"), fence: 9 };
        let urls = ["http://h1.test/1", "http://h1.test/2", "http://h1.test/3"].map(|url| (url, 0));
        scheduler.handle_grant(Grant { lease, note, ..grant(&urls) }, 1_000, 1_000);
        (0..3).for_each(|_| _ = fetch(&mut scheduler, refused, 1_000));
        assert_eq!(scheduler.weight(), weight, "{others:?}");
    }
}

#[test]
fn a_node_with_low_weight_skips_hosts_that_rejected_it() {
    let refused = FetchResult::Response { status: 503, retry_after_ms: None };
    // The workers that the host rejected, and whether this one keeps it.
    for (rejected_workers, stays) in [(&[][..], true), (&[1], false), (&[7], true), (&[1, 7], true)] {
        let mut scheduler = among_others(20);
        (0..3).for_each(|_| _ = fetch(&mut scheduler, refused, 1_000));
        while scheduler.poll_return(1_000).is_some() {}
        let held = scheduler.hosts();
        assert_eq!(scheduler.claim_plan(8_500).unwrap().keys, 1);
        let note = Some(
            HostState::encode(
                None,
                &HostThrottle::new(PolitenessRules::default()),
                rejected_workers,
                0,
                &Default::default(),
            )
            .into(),
        );
        let lease = LeaseRef { key: Bytes::from_static(b"http://h30.test"), fence: 30 };
        let granted = Grant { lease, note, ..grant(&[("http://h30.test/", 0)]) };
        let again = Grant { lease: LeaseRef { fence: 31, ..granted.lease.clone() }, ..granted.clone() };
        scheduler.handle_grant(granted, 8_500, 8_500);
        let back = scheduler.poll_return(8_500).map(|returned| returned.lease.fence);
        scheduler.handle_claimed(true, None, 8_500);
        assert_eq!((back, scheduler.hosts() - held), if stays { (None, 1) } else { (Some(30), 0) });
        // Other nodes have half a second to claim the host. After that, this node keeps it.
        assert!(stays || scheduler.claim_plan(8_999).is_none());
        scheduler.handle_grant(again, 20_000, 20_000);
        assert_eq!((scheduler.poll_return(20_000), scheduler.hosts() - held), (None, 1));
    }
}

#[test]
fn a_sole_node_keeps_its_concurrency() {
    let refused = FetchResult::Response { status: 503, retry_after_ms: None };
    for poll_ms in [None, Some(500)] {
        let mut scheduler = HostScheduler::new(SchedulerLimits { poll_ms, ..limits() });
        scheduler.set_share(1, 1);
        let urls = ["http://a.test/1", "http://a.test/2", "http://a.test/3"].map(|url| (url, 0));
        scheduler.handle_grant(grant(&urls), 0, 0);
        for now in [0, 5_000, 15_000] {
            fetch(&mut scheduler, refused, now);
        }
        assert_eq!(scheduler.slots(), 4);
    }
}

#[test]
fn fewer_requests_are_made_at_once_while_the_node_lags() {
    let mut scheduler = among_others(40);
    scheduler.review(600, 1_000);
    let started = std::iter::from_fn(|| scheduler.poll_start(1_000)).count();
    assert_eq!((started, scheduler.slots()), (44, 44));
    scheduler.review(0, 1_500);
    assert_eq!(std::iter::from_fn(|| scheduler.poll_start(1_500)).count(), 4);
}

#[test]
fn the_crawl_delay_is_capped_only_by_the_option() {
    let policy = RobotsPolicy { token: String::new(), forbidden_disallows: false, retry_min_ms: 1 };
    let answer =
        RobotsAnswer::Response { status: 200, body: b"User-agent: *\nCrawl-delay: 90", truncated: false };
    for (max_crawl_delay_ms, expected) in [(120_000, 90_000), (60_000, 60_000)] {
        let mut scheduler =
            HostScheduler::new(SchedulerLimits { robots: true, max_crawl_delay_ms, ..limits() });
        scheduler.handle_grant(grant(&[("http://a.test/", 0)]), 0, 0);
        let Some(Start::Robots { host, .. }) = scheduler.poll_start(0) else { panic!("no robots.txt") };
        let ok = FetchResult::Response { status: 200, retry_after_ms: None };
        scheduler.handle_robots(
            host,
            RobotsVerdict::from_answer(answer, None, &policy, None, 0),
            ok,
            false,
            0,
        );
        assert_eq!(scheduler.poll_return(0).unwrap().pace.hold_ms, expected);
    }
}

#[test]
fn a_large_politeness_group_shares_one_delay_and_leaves_room_for_others() {
    let mut scheduler = HostScheduler::new(SchedulerLimits { pace: PolitenessRules::default(), ..limits() });
    scheduler.enable_groups();
    for fence in 0..13 {
        let lease = LeaseRef { key: format!("http://h{fence}.test").into(), fence };
        scheduler.handle_grant(Grant { lease, ..grant(&[("http://a.test/", 0)]) }, 0, 0);
        let (host, _) = scheduler.poll_ungrouped().unwrap();
        scheduler.handle_group(host, if fence < 12 { "farm" } else { "other" }.to_owned(), 0);
    }
    let deferred: Vec<u64> =
        std::iter::from_fn(|| scheduler.poll_return(0)).map(|back| back.pace.hold_ms).collect();
    assert_eq!(deferred, [3_000, 2_000, 1_000]);
    let mut started = Vec::new();
    for now in (0..3_000).step_by(100) {
        while let Some(Start::Fetch { host, lease, .. }) = scheduler.poll_start(now) {
            scheduler.handle_sent(host, now);
            scheduler.handle_result(
                host,
                Some(FetchResult::Response { status: 200, retry_after_ms: None }),
                now,
            );
            started.push((now, lease.fence));
        }
    }
    assert_eq!(started, [(0, 0), (0, 12), (1_000, 1), (2_000, 2)]);
}

/// Crawls an endless web of endless hosts for 10 simulated seconds. Returns the requests and claims of the last second,
/// and the hosts held.
fn broad_crawl(delay_ms: u64, latency_ms: u64, note: Option<Bytes>) -> (usize, usize, usize) {
    let pace = PolitenessRules { delay_ms, ..PolitenessRules::default() };
    let mut scheduler = HostScheduler::new(SchedulerLimits { concurrency: 64, pace, ..limits() });
    let (mut in_flight, mut fences) = (std::collections::VecDeque::new(), 1_u64..);
    let (mut requests, mut claims) = (0, 0);
    for now in 0..10_000 {
        if now % 1_000 == 0 {
            (requests, claims) = (0, 0);
        }
        if now % 500 == 0 {
            scheduler.review(0, now);
        }
        while let Some((_, host)) = in_flight.pop_front_if(|(end, _)| *end <= now) {
            scheduler.handle_result(
                host,
                Some(FetchResult::Response { status: 200, retry_after_ms: None }),
                now,
            );
        }
        while let Some(Start::Fetch { host, .. }) = scheduler.poll_start(now) {
            scheduler.handle_sent(host, now);
            in_flight.push_back((now + latency_ms, host));
            requests += 1;
        }
        let Some(plan) = scheduler.claim_plan(now) else { continue };
        claims += 1;
        let new = fences.by_ref().take(plan.keys as usize);
        let new =
            new.map(|fence| (LeaseRef { key: format!("http://h{fence}.test").into(), fence }, plan.per_key));
        for (lease, urls) in new.chain(plan.more.into_iter().map(|more| (more.lease, more.messages))) {
            let urls = vec![("http://a.test/", 0); urls as usize];
            scheduler.handle_grant(
                Grant { lease, note: note.clone(), ready_left: 99, ..grant(&urls) },
                now,
                now,
            );
        }
        scheduler.handle_claimed(true, None, now);
    }
    (requests, claims, scheduler.hosts())
}

#[test]
fn a_broad_crawl_leases_enough_hosts_to_fill_its_slots_with_few_claims() {
    for (delay_ms, latency_ms, min_requests, max_hosts) in [
        (1_000, 10, 6_000, 7_500),
        (1_000, 200, 300, 1_100),
        (0, 10, 6_000, 1_100),
        (1_000, 1, 15_000, 16_384),
    ] {
        let (requests, claims, hosts) = broad_crawl(delay_ms, latency_ms, None);
        let case = format!("{delay_ms}, {latency_ms}: {requests} requests, {claims} claims, {hosts} hosts");
        assert!(requests >= min_requests && claims <= 40 && hosts <= max_hosts, "{case}");
    }
}

#[test]
fn hosts_with_large_state_stop_further_leases() {
    let session = Session { cookies: vec![0; 16 << 10].into(), ..Session::default() };
    let state = HostState::encode(None, &HostThrottle::new(PolitenessRules::default()), &[], 0, &session);
    let (.., hosts) = broad_crawl(1_000, 1, Some(state.into()));
    assert!((1_024..6_000).contains(&hosts), "{hosts}");
}

#[test]
fn the_host_states_in_a_claim_reply_fit_a_peer_frame() {
    for (cookie_bytes, expected_hosts) in [(0, 1_024..=1_024), (8 << 10, 300..=384), (60 << 10, 48..=51)] {
        let session = Session { cookies: vec![0; cookie_bytes].into(), ..Session::default() };
        let state = HostState::encode(None, &HostThrottle::new(PolitenessRules::default()), &[], 0, &session);
        let mut scheduler =
            HostScheduler::new(SchedulerLimits { concurrency: 4_096, poll_ms: Some(500), ..limits() });
        scheduler.set_share(1_000_000, 1);
        let (mut fences, mut hosts) = (1_u64.., 0);
        for now in 0..7 {
            hosts = scheduler.claim_plan(now).unwrap().keys as usize;
            assert!(hosts * state.len() <= 3 << 20, "{hosts} hosts with {} bytes each", state.len());
            for fence in fences.by_ref().take(hosts) {
                let lease = LeaseRef { key: format!("http://h{fence}.test").into(), fence };
                let note = Some(state.clone().into());
                scheduler.handle_grant(Grant { lease, note, ..grant(&[("http://a.test/", 0)]) }, now, now);
            }
            scheduler.handle_claimed(true, None, now);
        }
        assert!(expected_hosts.contains(&hosts), "{hosts} hosts with {} bytes each", state.len());
    }
}

#[test]
fn slow_group_lookups_stop_further_leases() {
    let (mut scheduler, mut fences) = (HostScheduler::new(limits()), 1_u64..);
    scheduler.enable_groups();
    for now in 0..5_000 {
        let Some(plan) = scheduler.claim_plan(now) else { continue };
        for fence in fences.by_ref().take(plan.keys as usize) {
            let lease = LeaseRef { key: format!("http://h{fence}.test").into(), fence };
            scheduler.handle_grant(Grant { lease, ..grant(&[("http://a.test/", 0)]) }, now, now);
        }
        scheduler.handle_claimed(true, None, now);
    }
    assert_eq!(scheduler.hosts(), 16 * limits().concurrency);
}

#[test]
fn commands_can_wait_only_while_every_host_has_a_url_for_after_its_delay() {
    for (delay_ms, urls, ready_left, is_shared, expected) in [
        (1_000, 2, 5, true, true),
        (1_000, 1, 0, true, true),
        (1_000, 1, 5, true, false),
        (500, 2, 5, true, false),
        (1_000, 2, 5, false, false),
    ] {
        let pace = PolitenessRules { delay_ms, ..PolitenessRules::default() };
        let poll_ms = is_shared.then_some(500);
        let mut scheduler = HostScheduler::new(SchedulerLimits { pace, poll_ms, ..limits() });
        assert!(!scheduler.can_wait());

        let urls = &[("http://a.test/1", 0), ("http://a.test/2", 0)][..urls];
        scheduler.handle_grant(Grant { ready_left, ..grant(urls) }, 0, 0);
        assert!(!scheduler.can_wait(), "further hosts may be waiting");

        scheduler.claim_plan(0);
        assert!(scheduler.poll_start(0).is_some());
        assert_eq!(scheduler.can_wait(), expected, "{delay_ms} ms, {urls:?}, {ready_left} more");
        scheduler.stop();
        assert!(!scheduler.can_wait());
    }
}
