//! How fast one host may be asked: a pure state machine per host key ([`HostThrottle`]) and the `Retry-After` header
//! ([`retry_after`]). What it learns is kept with the replicated key, so that it outlives the node. No timers here.

mod rejection;
mod retry_after;
mod throttle;

pub use rejection::RejectionRules;
pub(crate) use rejection::{RejectionBreaker, Transition};
pub use retry_after::retry_after;
pub use throttle::{BreakerState, FetchResult, HostThrottle, PolitenessRules};

/// The former name of [`HostThrottle`].
#[deprecated(note = "renamed to `HostThrottle`")]
pub type HostPace = HostThrottle;

/// The former name of [`PolitenessRules`].
#[deprecated(note = "renamed to `PolitenessRules`")]
pub type PaceRules = PolitenessRules;
