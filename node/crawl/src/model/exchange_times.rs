//! What one exchange says about the state of the network. A core.

use std::time::Duration;

use dolomedes_fetch::{FailureKind, FetchFailure, Fetched};

/// Transfer times are given for this many bytes. A much smaller body arrives with its head, and says nothing.
const TRANSFER_BYTES: u64 = 32 << 10;
const MIN_TRANSFER_BYTES: u64 = 8 << 10;

/// A phase that did not take place is `None`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExchangeTimes {
    pub lookup_ms: Option<u32>,
    pub handshake_ms: Option<u32>,
    pub transfer_ms: Option<u32>,
    pub total_ms: u32,
    /// It has failed in a way that an overloaded network or name server can cause.
    pub is_timeout: bool,
}

impl ExchangeTimes {
    pub(crate) fn of(exchange: &Result<Fetched, FetchFailure>) -> Self {
        let response = match exchange {
            Ok(response) => response,
            Err(failure) => {
                let total_ms = millis(failure.timings.total);
                return Self { total_ms, is_timeout: is_timeout(failure.kind), ..Self::default() };
            }
        };
        let timings = response.timings;
        let handshake = timings.connect.map(|connect| connect + timings.tls.unwrap_or_default());
        let until_head = [timings.dns, handshake, timings.first_byte].into_iter().flatten().sum();
        let units = (response.wire_bytes as f64 / TRANSFER_BYTES as f64).max(1.0);
        let transfer = timings.total.saturating_sub(until_head).div_f64(units);
        Self {
            // A lookup that takes no time came from a cache.
            lookup_ms: timings.dns.map(millis).filter(|ms| *ms > 0),
            handshake_ms: handshake.map(millis),
            transfer_ms: (response.wire_bytes >= MIN_TRANSFER_BYTES).then(|| millis(transfer)),
            total_ms: millis(timings.total),
            is_timeout: false,
        }
    }
}

/// A name server that limits its rate refuses queries instead of dropping them, so that counts too.
pub(crate) fn is_timeout(kind: FailureKind) -> bool {
    use FailureKind::{ConnectTimeout, DnsFailure, DnsTimeout, FirstByteTimeout, TlsTimeout};
    is_slow_transfer(kind)
        || matches!(kind, DnsFailure | DnsTimeout | ConnectTimeout | TlsTimeout | FirstByteTimeout)
}

pub(crate) fn is_slow_transfer(kind: FailureKind) -> bool {
    matches!(kind, FailureKind::IdleTimeout | FailureKind::TotalTimeout | FailureKind::TooSlow)
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
