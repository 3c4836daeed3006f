//! The lines that a crawl writes to pages.jsonl and skipped.jsonl.

mod link_ids;
mod outcome;
mod page;
mod skip;

pub use self::{
    link_ids::LinkIds,
    outcome::{Change, UrlOutcome},
    page::{
        LinkCounts, OptionalKeys, PageRecord, RenderRecord, RobotsFlags, Timings, Word, blake3_digest, millis,
    },
    skip::{SKIPPED_FILE, SkipCounts, SkipReason, SkippedLink},
};
