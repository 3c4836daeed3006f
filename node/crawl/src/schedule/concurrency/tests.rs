use super::*;

const LOST: HealthSignal = HealthSignal::Silence { known: true };
const DEAD: HealthSignal = HealthSignal::Silence { known: false };

/// The limit after one round from 64. `ends` holds (requests, signal, hosts).
fn round(lag_ms: u64, ends: &[(u64, HealthSignal, u64)]) -> usize {
    let mut limit = ConcurrencyLimit::new(64);
    for &(times, signal, hosts) in ends {
        (0..times).for_each(|n| limit.on_signal(n % hosts, signal));
    }
    limit.review(lag_ms, 0, 0);
    limit.now()
}

#[test]
fn only_congestion_lowers_the_limit() {
    for (lag_ms, ends, now) in [
        (0, &[][..], 64),
        (100, &[(1_000, HealthSignal::Answer, 1)], 64),
        (500, &[(1_000, HealthSignal::Answer, 1)], 44),
        // Not congestion: one host is down, the hosts never responded, or few of many requests fail.
        (0, &[(50, LOST, 1)], 64),
        (0, &[(50, DEAD, 50)], 64),
        (0, &[(200, HealthSignal::Answer, 100), (5, LOST, 5)], 64),
        (0, &[(200, HealthSignal::Refusal, 100)], 64),
        // Congestion: several hosts stop responding.
        (0, &[(3, LOST, 3)], 44),
        (0, &[(20, HealthSignal::Answer, 20), (5, LOST, 5)], 44),
    ] {
        assert_eq!(round(lag_ms, ends), now, "{lag_ms} ms, {ends:?}");
    }
}

#[test]
fn the_limit_drops_once_for_requests_in_flight_and_recovers_in_steps() {
    let mut limit = ConcurrencyLimit::new(64);
    let lose =
        |limit: &mut ConcurrencyLimit, times: u64| (0..times).for_each(|host| limit.on_signal(host, LOST));
    lose(&mut limit, 10);
    limit.review(0, 50, 0);
    assert_eq!(limit.now(), 44);
    lose(&mut limit, 50);
    limit.review(0, 40, 0);
    assert_eq!(limit.now(), 44);
    lose(&mut limit, 10);
    limit.review(0, 0, 0);
    assert_eq!(limit.now(), 30);
    // The limit rises only while it delays requests.
    limit.review(0, 0, 0);
    assert_eq!(limit.now(), 30);
    for now in [34, 38, 42, 46, 50, 54, 58, 62, 64, 64] {
        limit.on_reached();
        limit.review(0, 0, 0);
        assert_eq!(limit.now(), now);
    }
}

#[test]
fn the_limit_is_at_least_one() {
    for (max, least) in [(1, 1), (2, 1), (64, 4), (1_000, 62)] {
        let mut limit = ConcurrencyLimit::new(max);
        (0..100).for_each(|_| limit.review(10_000, 0, 0));
        assert_eq!(limit.now(), least);
        (0..100).for_each(|_| {
            limit.on_reached();
            limit.review(0, 0, 0);
        });
        assert_eq!(limit.now(), max);
    }
}

/// Hosts that answer after `latency_ms`, behind something that passes `capacity` responses a second.
#[derive(Clone, Copy)]
struct Web {
    latency_ms: usize,
    capacity: usize,
    handshake_ms: usize,
    /// Whether the queue in front of that slows the handshakes.
    shows_queue: bool,
}

const FAST: Web = Web { latency_ms: 400, capacity: 1_000_000, handshake_ms: 50, shows_queue: false };

fn growing() -> ConcurrencyLimit {
    let mut limit = ConcurrencyLimit::new(64);
    limit.allow_growth(4_096);
    limit
}

/// The limits after each of the `rounds`, in all of which the slots are full.
fn crawl(limit: &mut ConcurrencyLimit, web: Web, rounds: std::ops::Range<u64>) -> Vec<usize> {
    let mut limits = Vec::new();
    for round in rounds {
        let slots = limit.now();
        let rate = (slots * 1_000 / web.latency_ms).min(web.capacity);
        let queue_ms = if web.shows_queue { slots * 1_000 / rate - web.latency_ms } else { 0 };
        let handshake_ms = Some((web.handshake_ms + queue_ms) as u32);
        for host in 0..rate / 2 {
            limit.on_exchange(ExchangeTimes { handshake_ms, ..ExchangeTimes::default() });
            limit.on_signal(host as u64, HealthSignal::Answer);
        }
        limit.on_reached();
        limit.review(0, slots, round * 500);
        limits.push(limit.now());
    }
    limits
}

#[test]
fn the_limit_settles_near_the_slots_that_fill_the_network() {
    for (latency_ms, capacity, level) in
        [(400, 40, 64), (400, 1_000, 400), (3_000, 300, 900), (400, 99_999, 4_096)]
    {
        for shows_queue in [false, true] {
            let mut limits = crawl(&mut growing(), Web { latency_ms, capacity, shows_queue, ..FAST }, 0..400);
            limits.sort_unstable();
            assert!((level * 3 / 4..=level * 2).contains(&limits[200]), "{level}: {}", limits[200]);
            assert!(limits[0] >= 64 && limits[399] <= (4 * level).min(4_096), "{level}: {}", limits[399]);
        }
    }
}

#[test]
fn an_explicit_limit_is_the_maximum() {
    for max in [1, 64, 500] {
        assert_eq!(crawl(&mut ConcurrencyLimit::new(max), FAST, 0..40), [max; 40]);
    }
}

#[test]
fn the_limit_falls_when_the_link_narrows_and_recovers_when_hosts_are_only_further_away() {
    let narrow = Web { capacity: 400, shows_queue: true, ..FAST };
    let far = Web { handshake_ms: 900, latency_ms: 1_200, ..FAST };
    for (web, expected) in [(narrow, 64..=500), (far, 4_096..=4_096)] {
        for mut limit in [growing(), ConcurrencyLimit::new(4_096)] {
            assert_eq!(crawl(&mut limit, FAST, 0..14).pop(), Some(4_096));
            assert_eq!(limit.history().congested_at, None);
            let mut limits = crawl(&mut limit, web, 14..400).split_off(300);
            limits.sort_unstable();
            assert!(expected.contains(&limits[20]), "{limits:?}");
            assert!(limit.history().congested_at.is_some());
        }
    }
}

#[test]
fn the_limit_stays_within_the_machine() {
    for (headroom, level, cause) in [
        (Headroom::Full(Bottleneck::Cpu), 256, Bottleneck::Cpu),
        (Headroom::Sockets(0), 256, Bottleneck::OpenFiles),
        (Headroom::Exceeded(Bottleneck::Memory), 64, Bottleneck::Memory),
    ] {
        let mut limit = growing();
        assert_eq!(crawl(&mut limit, FAST, 0..4).pop(), Some(256));
        limit.set_headroom(headroom);
        assert_eq!(crawl(&mut limit, FAST, 4..40).pop(), Some(level));
        assert_eq!((limit.bottleneck(), limit.history().congested_at), (cause, None));
    }
}

#[test]
fn timeouts_of_new_hosts_are_congestion_only_if_most_requests_end_so() {
    for (timeouts, is_congested) in [(13, false), (80, true)] {
        let mut limit = growing();
        crawl(&mut limit, FAST, 0..4);
        for host in 0..100 {
            limit.on_exchange(ExchangeTimes { is_timeout: host < timeouts, ..ExchangeTimes::default() });
        }
        limit.on_reached();
        limit.review(0, 256, 2_000);
        assert_eq!((limit.now() < 256, limit.history().congested_at.is_some()), (is_congested, is_congested));
    }
}

#[test]
fn new_hosts_that_answer_after_a_timeout_lower_the_limit_once() {
    let mut limit = growing();
    crawl(&mut limit, FAST, 0..4);
    for now in [2_000, 2_500] {
        (0..10).for_each(|_| limit.on_recovered(1_000));
        limit.on_reached();
        limit.review(0, 256, now);
        assert_eq!((limit.now(), limit.history().congested_at), (179, Some(2_000)));
    }
}
