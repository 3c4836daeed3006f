//! What a crawl's output means: the format of its lines, their one reader, and which line of a page or item counts.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod fault;
mod items;
mod lines;
pub mod record;
pub mod retention;
mod state;
mod stored;
#[cfg(test)]
mod tests;

pub use self::{
    items::CurrentItems,
    lines::{Line, Lines, Reader},
    state::{Event, Observation, Rank, State, States},
    stored::{Item, Record, page_key},
};

/// The file of records in an output directory.
pub const PAGES_FILE: &str = "pages.jsonl";
