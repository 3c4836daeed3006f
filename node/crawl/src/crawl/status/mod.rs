//! What a crawl reports: live statistics, recent activity and the final summary.

pub mod activity;
pub mod blocked;
pub(super) mod log;
pub(super) mod stats;
pub(super) mod summary;
pub(super) mod watch;
