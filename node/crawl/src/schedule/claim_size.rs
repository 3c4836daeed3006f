//! Limits the hosts per claim so that the reply fits a peer frame. Each grant carries its host's state, which the claim's
//! byte limit does not count, and a reply that is too large is lost.

/// The maximum number of new hosts in one claim.
pub(super) const MAX_HOSTS: usize = 1_024;
/// What a frame of 8 MiB has left for host states, beside 4 MiB of URLs and the other fields.
const STATE_BYTES: usize = 3 << 20;
/// This many hosts fit even if each has the largest possible state, 64 KiB.
const SAFE_HOSTS: usize = STATE_BYTES / (64 << 10);

/// Starts with a safe limit and doubles it while the granted states are small. A lost reply starts a new scheduler, and
/// with it a new `ClaimSize`, so the next claim succeeds.
#[derive(Debug)]
pub(super) struct ClaimSize {
    limit: usize,
    /// The hosts that the running claim has granted, and the size of their states.
    hosts: usize,
    bytes: usize,
}

impl ClaimSize {
    pub(super) fn new() -> Self {
        Self { limit: SAFE_HOSTS, hosts: 0, bytes: 0 }
    }

    /// The maximum number of new hosts for the next claim.
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn on_host(&mut self, state_bytes: usize) {
        self.hosts += 1;
        self.bytes += state_bytes;
    }

    pub(super) fn on_claimed(&mut self) {
        let (hosts, bytes) = (std::mem::take(&mut self.hosts), std::mem::take(&mut self.bytes));
        if let Some(average) = bytes.checked_div(hosts) {
            let fitting = STATE_BYTES / average.max(1);
            self.limit = (self.limit + hosts).min(fitting).clamp(SAFE_HOSTS, MAX_HOSTS);
        }
    }
}
