//! The order in which a host's addresses are dialled, and how long each attempt may take. Pure.
//!
//! Attempts follow each other, so a request never holds more than one socket. An address that refuses is dropped. One
//! that hangs goes to the back of the queue and gets twice the time at its next turn.

use std::{collections::VecDeque, net::IpAddr, time::Duration};

use dolomedes_netproto::backoff::Backoff;

/// Maximum number of addresses tried per name.
const MAX_ADDRESSES: usize = 8;
/// Timeout of the first attempt on an address while others remain.
const FIRST_ATTEMPT: Duration = Duration::from_secs(1);

/// The addresses left to try, each with the number of times it has timed out.
#[derive(Debug, Default)]
pub(super) struct Failover(VecDeque<(IpAddr, u32)>);

impl Failover {
    /// Alternates between the address families, and puts those with a recent failure last. `failed` gives its time, so that they
    /// take turns if all have failed.
    pub(super) fn new<T: Copy + Ord>(addresses: Vec<IpAddr>, failed: impl Fn(&IpAddr) -> Option<T>) -> Self {
        let mut seen = [0_usize; 2];
        let mut ranked = Vec::with_capacity(addresses.len());
        for address in addresses {
            let turn = &mut seen[usize::from(address.is_ipv6())];
            *turn += 1;
            ranked.push(((failed(&address), *turn), address));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        Self(ranked.into_iter().take(MAX_ADDRESSES).map(|(_, address)| (address, 0)).collect())
    }

    /// The address to dial now.
    pub(super) fn current(&self) -> Option<IpAddr> {
        self.0.front().map(|(address, _)| *address)
    }

    pub(super) fn has_others(&self) -> bool {
        self.0.len() > 1
    }

    /// How much of the time `left` for connecting this attempt gets. An attempt on a proxy includes the proxy's own
    /// connection to the host, so it gets more.
    pub(super) fn timeout(&self, left: Duration, via_proxy: bool) -> Duration {
        let Some(&(_, timeouts)) = self.0.front().filter(|_| self.has_others()) else { return left };
        match (timeouts, via_proxy) {
            (0, false) => FIRST_ATTEMPT.min(left / 2),
            (0, true) => left / 2,
            (_, false) => Backoff::new(FIRST_ATTEMPT, left).delay(timeouts),
            (_, true) => left,
        }
    }

    /// Moves on to the next address and returns the one that failed; `None` if there is no other.
    pub(super) fn advance(&mut self, timed_out: bool) -> Option<IpAddr> {
        if !self.has_others() {
            return None;
        }
        let (address, timeouts) = self.0.pop_front()?;
        if timed_out {
            self.0.push_back((address, timeouts + 1));
        }
        Some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_alternate_and_slow_addresses_get_another_turn() {
        let [bad, a, b, six] = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "::1"].map(|it| it.parse().unwrap());
        let mut failover = Failover::new(vec![a, bad, b, six], |address| (*address == bad).then_some(1));
        for (address, seconds, hangs) in
            [(a, 1, true), (six, 1, false), (b, 1, true), (bad, 1, false), (a, 2, false), (b, 10, true)]
        {
            assert_eq!(failover.current(), Some(address));
            assert_eq!(failover.timeout(Duration::from_secs(10), false).as_secs(), seconds);
            assert_eq!(failover.advance(hangs).is_some(), seconds < 10);
        }
    }
}
