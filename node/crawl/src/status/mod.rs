//! What a crawl reports: live statistics, recent activity and the final summary.

pub mod activity;
pub mod blocked;
pub mod budget;
pub mod completeness;
pub(crate) mod control;
mod dead_seeds;
mod failing;
pub mod faults;
pub(crate) mod log;
pub(crate) mod reporter;
pub(crate) mod stats;
pub(crate) mod summary;
pub(crate) mod watch;
