//! Stage 3: turns a response body into a record, links and extracted items.

pub(super) mod extractor;
pub(super) mod link_rules;
pub(super) mod page;
pub(super) mod skips;
