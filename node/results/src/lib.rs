//! What a crawl's output means: the format of its lines, their one reader, and which line of a page or item counts.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod fault;
pub mod feed;
mod items;
mod lines;
mod log;
pub mod publication;
pub mod record;
pub mod retention;
mod state;
mod stored;
#[cfg(test)]
mod tests;
pub mod timeline;

pub use self::{
    items::CurrentItems,
    lines::{Line, Lines, Reader},
    log::{ItemLog, Standing},
    state::{Event, Observation, Rank, State, States},
    stored::{Item, Record, page_key},
};

/// The file of records in an output directory.
pub const PAGES_FILE: &str = "pages.jsonl";
/// That of the items.
pub const ITEMS_FILE: &str = "items.jsonl";
/// That of the `gone` lines of a crawl without `--only-changes`.
pub const GONE_FILE: &str = "gone.jsonl";
/// That of the [`Publication`](publication::Publication).
pub const PUBLICATION_FILE: &str = "published/sites.jsonl";
/// That of the rows from before `--fresh`.
pub const EARLIER_FILE: &str = "published/earlier.jsonl";
