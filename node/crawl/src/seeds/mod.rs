//! Seed files: lists of start URLs, streamed in bounded memory.
//!
//! `lines` decompresses and decodes the input, `table` finds the URL column of a CSV file, `field` turns one value
//! into a URL, and `reader` combines them. The accepted formats are described in docs/crawling.md.

mod field;
mod lines;
mod reader;
pub mod sites;
mod table;
#[cfg(test)]
mod tests;
mod workbook;

use dolomedes_document::url::{
    canonical::{CanonicalError, CanonicalRules},
    fingerprint::fingerprint,
    host_key::host_key,
    route::page_url,
};
use dolomedes_raft::command::NewMessage;
use url::Url;

pub use self::reader::{BadLine, SeedLine, SeedReader};
use crate::model::task::{self, Task};

/// Builds the queue message of a seed, for a job whose fingerprints are keyed with `hash_seed`. `renders`: a route in its
/// fragment selects the page.
///
/// # Errors
/// If the URL has no canonical form.
pub fn message(
    written: Url,
    rules: &CanonicalRules,
    hash_seed: u64,
    renders: bool,
) -> Result<NewMessage, CanonicalError> {
    let url = page_url(written.clone(), rules, renders)?;
    let task = Task::page(url.as_str().to_owned(), 0);
    let spelling = task::spelling(&written, &url);
    Ok(NewMessage {
        key: host_key(&url).into_owned().into(),
        priority: task.priority(),
        delay_ms: 0,
        fingerprint: Some(fingerprint(url.as_str(), hash_seed)),
        payload: task.encode_with(&task::Details::new(spelling, &Default::default())).into(),
    })
}
