//! Per-host rate limiting: a pure state machine ([`HostThrottle`]) and the `Retry-After` header
//! ([`retry_after`]). Its state is replicated with the host's key, so it survives the loss of a node.

mod rejection;
pub mod shared;
mod throttle;

pub use rejection::RejectionRules;
pub(crate) use rejection::{RejectionBreaker, Transition};
pub use throttle::{BreakerState, FetchResult, HostThrottle, PolitenessRules};
