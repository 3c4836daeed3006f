//! Which origins offer HTTP/3, and where it has failed. Pure.

use std::{num::NonZeroUsize, time::Duration};

use dolomedes_netproto::backoff::Backoff;
use lru::LruCache;
use tokio::time::Instant;

const MAX_ORIGINS: NonZeroUsize = NonZeroUsize::new(32_768).unwrap();
const MIN_BACKOFF: Duration = Duration::from_secs(5 * 60);
const MAX_BACKOFF: Duration = Duration::from_secs(48 * 60 * 60);
/// How long the absence of an HTTPS record is remembered.
const NO_RECORD_TTL: Duration = Duration::from_secs(60 * 60);

/// A UDP port that is advertised for HTTP/3.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offer {
    pub(super) port: u16,
    pub(super) expires: Instant,
}

/// How to reach an origin over HTTP/3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) port: u16,
    /// The handshake is likely to succeed, so a request should wait for it.
    pub(super) promising: bool,
}

#[derive(Default)]
struct Origin {
    alt_svc: Option<Offer>,
    record: Option<Offer>,
    next_lookup: Option<Instant>,
    /// The end of the latest backoff and the delays that follow it. A later success clears it.
    backoff: Option<(Instant, Backoff)>,
}

impl Origin {
    fn backs_off(&self, now: Instant) -> bool {
        self.backoff.is_some_and(|(until, _)| now < until)
    }
}

pub(super) struct Origins {
    known: LruCache<String, Origin>,
    /// A handshake was late and none has completed since, so UDP may be blocked for all origins.
    pub(super) udp_in_doubt: bool,
}

impl Origins {
    pub(super) fn new() -> Self {
        Self { known: LruCache::sparse(MAX_ORIGINS), udp_in_doubt: false }
    }

    fn entry(&mut self, origin: &str) -> &mut Origin {
        self.known.get_or_insert_mut_ref(origin, Origin::default)
    }

    pub(super) fn route(&mut self, origin: &str, now: Instant) -> Option<Route> {
        let known = self.known.get(origin).filter(|known| !known.backs_off(now))?;
        let offer = [known.alt_svc, known.record].into_iter().flatten().find(|offer| now < offer.expires)?;
        Some(Route { port: offer.port, promising: known.backoff.is_none() && !self.udp_in_doubt })
    }

    /// Whether the caller should look up the origin's HTTPS records. Only one caller gets `true`.
    pub(super) fn claim_lookup(&mut self, origin: &str, now: Instant) -> bool {
        let known = self.entry(origin);
        let due = !known.backs_off(now) && known.next_lookup.is_none_or(|next| next <= now);
        if due {
            known.next_lookup = Some(now + NO_RECORD_TTL);
        }
        due
    }

    pub(super) fn set_record(&mut self, origin: &str, offer: Offer) {
        let known = self.entry(origin);
        known.record = Some(offer);
        known.next_lookup = Some(offer.expires);
    }

    pub(super) fn set_alt_svc(&mut self, origin: &str, offer: Option<Offer>) {
        self.entry(origin).alt_svc = offer;
    }

    /// Starts a backoff. Requests that fail together count once.
    pub(super) fn failed(&mut self, origin: &str, now: Instant) {
        let known = self.entry(origin);
        if !known.backs_off(now) {
            let mut delays =
                known.backoff.map_or(Backoff::new(MIN_BACKOFF, MAX_BACKOFF), |(_, delays)| delays);
            let until = now + delays.next_delay();
            known.backoff = Some((until, delays));
        }
    }

    pub(super) fn succeeded(&mut self, origin: &str, now: Instant) {
        if let Some(known) = self.known.peek_mut(origin).filter(|known| !known.backs_off(now)) {
            known.backoff = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_until_a_request_succeeds() {
        let (mut origins, mut now) = (Origins::new(), Instant::now());
        for minutes in [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 2880, 2880] {
            origins.failed("a", now);
            origins.failed("a", now);
            origins.succeeded("a", now);
            origins.set_alt_svc("a", Some(Offer { port: 1, expires: now + 2 * MAX_BACKOFF }));
            now += Duration::from_secs(minutes * 60);
            assert_eq!(origins.route("a", now - Duration::from_secs(1)), None);
            assert_eq!(origins.route("a", now), Some(Route { port: 1, promising: false }));
        }
        origins.succeeded("a", now);
        assert!(origins.route("a", now).unwrap().promising);
        origins.udp_in_doubt = true;
        assert!(!origins.route("a", now).unwrap().promising);
    }

    #[test]
    fn alt_svc_precedes_the_record_and_both_expire() {
        let (mut origins, now) = (Origins::new(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        assert!(origins.claim_lookup("a", now) && !origins.claim_lookup("a", now));
        origins.set_record("a", Offer { port: 2, expires: at(20) });
        origins.set_alt_svc("a", Some(Offer { port: 1, expires: at(10) }));
        for (seconds, port) in [(9, Some(1)), (10, Some(2)), (20, None)] {
            assert_eq!(origins.route("a", at(seconds)).map(|route| route.port), port);
            assert_eq!(origins.claim_lookup("a", at(seconds)), port.is_none());
        }
    }
}
