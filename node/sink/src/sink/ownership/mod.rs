//! Which crawl owns an output directory, and which files in it are ours.

pub(super) mod adopt;
pub(super) mod ledger;
pub(super) mod owner;
