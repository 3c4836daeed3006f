//! How warm, cold and dead hosts share the slots.

use std::ops::Range;

use super::*;
use crate::schedule::{dead_hosts::Tail, scheduler::HostId};

const OK: FetchResult = FetchResult::Response { status: 200, retry_after_ms: None };

fn scheduler(concurrency: usize, delay_ms: u64) -> HostScheduler {
    let pace = PolitenessRules { delay_ms, ..PolitenessRules::default() };
    let mut scheduler = HostScheduler::new(SchedulerLimits { concurrency, pace, ..limits() });
    scheduler.prefer_warm_hosts();
    scheduler.set_retry_delay(2_000);
    scheduler
}

/// Leases hosts with so many URLs here, and so many more in the frontier.
fn lease(scheduler: &mut HostScheduler, hosts: Range<HostId>, urls: usize, ready_left: u64) {
    for fence in hosts {
        let lease = LeaseRef { key: format!("http://h{fence}.test").into(), fence };
        scheduler.handle_grant(
            Grant { lease, ready_left, ..grant(&vec![("http://a.test/", 0); urls]) },
            0,
            0,
        );
    }
}

fn start_all(scheduler: &mut HostScheduler, now: u64) -> Vec<HostId> {
    let mut hosts = Vec::new();
    while let Some(Start::Fetch { host, .. }) = scheduler.poll_start(now) {
        hosts.push(host);
    }
    hosts
}

#[test]
fn warm_hosts_are_finished_first_without_starving_the_others() {
    for (urls, started) in [(5, 20), (500, 2)] {
        let mut scheduler = scheduler(1, 0);
        lease(&mut scheduler, 1..101, urls, 0);
        let mut newest = 0;
        for now in 0..100 {
            let host = start_all(&mut scheduler, now)[0];
            scheduler.handle_result(host, Some(OK), now);
            newest = newest.max(host);
        }
        assert_eq!(newest, started);
    }
}

#[test]
fn a_warm_host_keeps_its_lease_for_as_long_as_its_connection_would_last() {
    for (delay_ms, result, release) in
        [(1_000, OK, false), (18_000, OK, true), (1_000, FetchResult::Failed, true)]
    {
        let mut scheduler = scheduler(1, delay_ms);
        lease(&mut scheduler, 1..101, 1, 9);
        assert_eq!(fetch(&mut scheduler, result, 0).release, release);
    }
}

#[test]
fn retries_of_dead_hosts_leave_slots_to_live_ones() {
    for (live, dead_slots) in [(100, 4), (6, 10), (0, 12)] {
        let mut scheduler = scheduler(16, 0);
        lease(&mut scheduler, 1..51, 2, 0);
        for _ in 0..50 {
            fetch(&mut scheduler, FetchResult::Failed, 0);
        }
        lease(&mut scheduler, 51..51 + live, 2, 0);
        let started = start_all(&mut scheduler, 1);
        assert_eq!(started.iter().filter(|host| **host < 51).count(), dead_slots);
        assert_eq!(started.len(), 16.min(dead_slots + live as usize));

        // Two waits are left, of two and six seconds.
        assert_eq!(scheduler.tail(50 + live, 1), (live == 0).then_some(Tail { hosts: 50, left_ms: 7_999 }));
        assert_eq!(scheduler.tail(51, 1), None, "the frontier has a host that may be alive");
    }
}

#[test]
fn under_a_page_budget_a_dead_host_gives_its_urls_back() {
    for (result, returned) in [(OK, None), (FetchResult::Failed, Some((2, true)))] {
        let mut scheduler = scheduler(1, 0);
        scheduler.release_dead_hosts();
        lease(&mut scheduler, 1..2, 3, 0);
        fetch(&mut scheduler, result, 0);
        assert_eq!(scheduler.poll_return(0).map(|it| (it.messages.len(), it.release)), returned);
    }
}
