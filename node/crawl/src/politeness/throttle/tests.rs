use proptest::prelude::*;

use super::*;

const T: u64 = 1_800_000_000_000;

fn response(status: u16, retry_after_ms: Option<u64>) -> FetchResult {
    FetchResult::Response { status, retry_after_ms }
}

/// Runs a history of (start, end, result), all in milliseconds from `T`, and returns when the next start may be.
fn play(pace: &mut HostThrottle, history: &[(u64, u64, FetchResult)]) -> u64 {
    for &(start, end, result) in history {
        assert!(
            pace.next_at(T + start).is_some_and(|at| at <= T + start),
            "no start at {start} in {history:?}"
        );
        pace.on_start(T + start);
        pace.on_result(T + end, result);
    }
    pace.next_at(T).unwrap() - T
}

#[test]
fn histories() {
    use FetchResult::{Abandoned, Failed};
    let ok = response(200, None);
    for (history, next) in [
        (&[][..], 0),
        (&[(0, 50, ok)], 1000),
        (&[(0, 5000, ok)], 1000),
        (&[(0, 50, ok), (1000, 1050, ok)], 2000),
        (&[(0, 50, Abandoned)], 1000),
        // Retry-After in seconds, capped, on a redirect, and on a successful response.
        (&[(0, 50, response(429, Some(120_000)))], 120_050),
        (&[(0, 50, response(503, Some(0)))], 1000),
        (&[(0, 50, response(503, Some(u64::MAX)))], 3_600_050),
        (&[(0, 50, response(301, Some(7_000)))], 7_050),
        (&[(0, 50, response(200, Some(7_000)))], 1000),
        (&[(0, 50, response(500, None))], 1000),
        // Without the header the block doubles, and any other response undoes one doubling.
        (&[(0, 50, response(429, None))], 5_050),
        (&[(0, 50, response(429, None)), (5_050, 5_100, response(503, None))], 15_100),
        (
            &[
                (0, 0, response(429, None)),
                (5_000, 5_000, response(429, None)),
                (15_000, 15_000, response(429, None)),
            ],
            35_000,
        ),
        (
            &[
                (0, 0, response(429, None)),
                (5_000, 5_000, response(429, None)),
                (15_000, 15_000, ok),
                (16_000, 16_000, response(429, None)),
            ],
            26_000,
        ),
        // The breaker: five failures, a failed probe, a good one.
        (&[(0, 0, Failed), (1000, 1000, Failed), (2000, 2000, Failed), (3000, 3000, Failed)], 4000),
        (
            &[
                (0, 0, Failed),
                (1000, 1000, Failed),
                (2000, 2000, Failed),
                (3000, 3000, Failed),
                (4000, 4000, Failed),
            ],
            34_000,
        ),
        (
            &[
                (0, 0, Failed),
                (1000, 1000, Failed),
                (2000, 2000, Failed),
                (3000, 3000, Failed),
                (4000, 4000, Failed),
                (34_000, 34_500, Failed),
            ],
            94_500,
        ),
        (
            &[
                (0, 0, Failed),
                (1000, 1000, Failed),
                (2000, 2000, Failed),
                (3000, 3000, Failed),
                (4000, 4000, Failed),
                (34_000, 34_500, response(500, None)),
                (35_000, 35_000, Failed),
            ],
            36_000,
        ),
        // A response in between resets the count.
        (
            &[
                (0, 0, Failed),
                (1000, 1000, Failed),
                (2000, 2000, Failed),
                (3000, 3000, Failed),
                (4000, 4000, response(404, None)),
                (5000, 5000, Failed),
            ],
            6000,
        ),
    ] {
        let mut pace = HostThrottle::new(PolitenessRules::default());
        assert_eq!(play(&mut pace, history), next, "{history:?}");
        assert_eq!(pace.pace(T, None), PolitenessUpdate { hold_ms: next, delay_ms: 1000, note: None });
        let end = T + history.last().map_or(0, |(_, end, _)| *end);
        let restored = HostThrottle::restore(PolitenessRules::default(), &pace.encode(), end).unwrap();
        assert_eq!(restored, HostThrottle { last_start_ms: None, ..pace }, "{history:?}");
    }
}

#[test]
fn blocks_have_a_ceiling() {
    let mut pace = HostThrottle::new(PolitenessRules::default());
    let mut now = T;
    let mut waits = Vec::new();
    for _ in 0..40 {
        pace.on_start(now);
        pace.on_result(now, response(429, None));
        let next = pace.next_at(now).unwrap();
        waits.push((next - now) / 1000);
        now = next;
    }
    assert_eq!(waits[..9], [5, 10, 20, 40, 80, 160, 320, 600, 600]);
    assert_eq!(waits[39], 600);

    let mut pace = HostThrottle::new(PolitenessRules { breaker_failures: 1, ..PolitenessRules::default() });
    let mut waits = Vec::new();
    for _ in 0..40 {
        pace.on_start(now);
        pace.on_result(now, FetchResult::Failed);
        let next = pace.next_at(now).unwrap();
        waits.push((next - now) / 1000);
        now = next;
    }
    assert_eq!(waits[..8], [30, 60, 120, 240, 480, 960, 1800, 1800]);
    assert_eq!(waits[39], 1800);
}

/// DNS, connecting and TLS may take longer than the delay.
#[test]
fn the_delay_counts_from_when_a_request_goes_out() {
    let mut pace = HostThrottle::new(PolitenessRules { per_host: 2, ..PolitenessRules::default() });
    pace.on_start(T);
    assert_eq!(pace.next_at(T + 5_000), None);
    pace.on_sent(T + 5_000);
    assert_eq!(pace.next_at(T + 5_000), Some(T + 6_000));
    pace.on_start(T + 6_000);
    pace.on_sent(T + 6_010);
    pace.on_result(T + 6_020, response(200, None));
    assert_eq!(pace.next_at(T + 6_020), Some(T + 7_010));
    assert_eq!(pace.pace(T + 6_020, None).hold_ms, 990);
    // A request that is never sent must not block the others forever.
    pace.on_start(T + 7_010);
    pace.on_result(T + 7_020, FetchResult::Failed);
    pace.on_result(T + 7_030, response(200, None));
    assert_eq!(pace.next_at(T + 7_030), Some(T + 8_010));
}

#[test]
fn concurrent_requests() {
    let mut pace =
        HostThrottle::new(PolitenessRules { delay_ms: 0, per_host: 2, ..PolitenessRules::default() });
    pace.on_start(T);
    assert_eq!(pace.next_at(T), Some(T));
    pace.on_start(T);
    assert_eq!(pace.next_at(T), None);
    // Two concurrent rejections count as one block.
    pace.on_result(T + 10, response(429, None));
    pace.on_result(T + 20, response(429, None));
    assert_eq!(pace.next_at(T + 20), Some(T + 5_010));
    pace.on_start(T + 5_010);
    pace.on_result(T + 5_010, response(429, None));
    assert_eq!(pace.next_at(T), Some(T + 15_010));
}

#[test]
fn the_breaker_lets_one_probe_through() {
    let rules =
        PolitenessRules { delay_ms: 0, per_host: 8, breaker_failures: 2, ..PolitenessRules::default() };
    let mut pace = HostThrottle::new(rules);
    for _ in 0..4 {
        pace.on_start(T);
    }
    for _ in 0..4 {
        pace.on_result(T + 5, FetchResult::Failed);
    }
    assert_eq!(pace.breaker(T + 5), BreakerState::Open);
    assert_eq!(pace.next_at(T + 5), Some(T + 30_005));
    assert_eq!(pace.blocked_until(T + 5), Some(T + 30_005));
    assert_eq!(pace.breaker(T + 30_005), BreakerState::HalfOpen);
    pace.on_start(T + 30_005);
    assert_eq!(pace.next_at(T + 30_005), None);
    pace.on_result(T + 30_100, FetchResult::Abandoned);
    assert_eq!(pace.next_at(T + 30_100), Some(T + 30_100));
    pace.on_start(T + 30_100);
    pace.on_result(T + 30_200, response(200, None));
    assert_eq!((pace.breaker(T + 30_200), pace.failures()), (BreakerState::Closed, 0));
    for _ in 0..8 {
        assert_eq!(pace.next_at(T + 30_200), Some(T + 30_200));
        pace.on_start(T + 30_200);
    }
    assert_eq!((pace.next_at(T + 30_200), pace.in_flight()), (None, 8));
}

#[test]
fn the_longer_delay_counts() {
    let mut pace = HostThrottle::new(PolitenessRules::default());
    pace.set_crawl_delay(3000);
    pace.on_start(T);
    pace.on_result(T, response(200, None));
    assert_eq!(pace.next_at(T), Some(T + 3000));
    pace.set_crawl_delay(10);
    assert_eq!(pace.delay_ms(), 1000);
    pace.hold(T, 60_000);
    assert_eq!(pace.next_at(T), Some(T + 60_000));
}

/// A crash may lose the host state but not the key's delay. robots.txt is then fetched again, and its delay
/// must apply from that request.
#[test]
fn a_crawl_delay_counts_from_the_robots_txt_request() {
    let mut pace = HostThrottle::new(PolitenessRules { delay_ms: 200, ..PolitenessRules::default() });
    pace.on_start(T);
    pace.on_result(T + 400, response(200, None));
    pace.set_crawl_delay(2_000);
    assert_eq!(pace.next_at(T + 400), Some(T + 2_000));
}

#[test]
fn a_wrong_clock_does_not_block_for_ever() {
    let mut pace = HostThrottle::new(PolitenessRules { breaker_failures: 1, ..PolitenessRules::default() });
    let far = T * 2;
    pace.on_start(far);
    pace.on_result(far, response(429, Some(5000)));
    pace.on_start(far);
    pace.on_result(far, FetchResult::Failed);
    let restored = HostThrottle::restore(PolitenessRules::default(), &pace.encode(), T).unwrap();
    assert_eq!(restored.next_at(T), Some(T + 60 * 60_000));
    assert!(HostThrottle::restore(PolitenessRules::default(), &[7], T).is_err());
}

proptest! {
    /// Every history respects the delay and the concurrency limit, and nothing overflows.
    #[test]
    fn any_history_is_polite(
        steps in prop::collection::vec((0_u64..200_000, 0_u8..6, any::<u64>()), 0..40),
        per_host in 0_u32..4,
        delay_ms in 0_u64..3000,
    ) {
        let mut pace = HostThrottle::new(PolitenessRules { per_host, delay_ms, ..PolitenessRules::default() });
        let (mut now, mut last) = (T, None::<u64>);
        for (step, action, value) in steps {
            now += step;
            match action {
                0..=2 => if let Some(at) = pace.next_at(now) {
                    prop_assert!(at >= now);
                    prop_assert!(last.is_none_or(|last| at >= last + delay_ms));
                    pace.on_start(at);
                    now = at + value % 5_000;
                    pace.on_sent(now);
                    last = Some(now);
                    prop_assert!(pace.in_flight() <= per_host.max(1));
                },
                3 => pace.on_result(now, response(429, Some(value).filter(|value| value % 2 == 0))),
                4 => pace.on_result(now, response(200, None)),
                _ => pace.on_result(now, FetchResult::Failed),
            }
            prop_assert!(pace.pace(now, None).hold_ms <= 60 * 60_000);
            let note = pace.encode();
            prop_assert!(note.len() <= 64);
            let restored = HostThrottle::restore(pace.rules.clone(), &note, now).unwrap();
            prop_assert_eq!(restored.pace(now, None), pace.pace(now, None));
        }
    }
}
