//! Seed files: lists of start URLs, streamed in bounded memory.
//!
//! `lines` decompresses and decodes the input, `table` finds the URL column of a CSV file, `field` turns one value
//! into a URL, and `reader` combines them. The accepted formats are described in docs/configuration.md.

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

/// Builds the queue message of a seed, for a job whose fingerprints are keyed with `hash_seed`.
///
/// # Errors
/// If the URL has no canonical form.
pub fn message(url: Url, rules: &CanonicalRules, hash_seed: u64) -> Result<NewMessage, CanonicalError> {
    spelled_message(url, rules, hash_seed, false, false)
}

/// As [`message`]. `as_written`: the seed is requested as it is given, which needs cluster version 3.
/// `renders`: a route in its fragment selects the page.
pub fn spelled_message(
    written: Url,
    rules: &CanonicalRules,
    hash_seed: u64,
    as_written: bool,
    renders: bool,
) -> Result<NewMessage, CanonicalError> {
    let url = page_url(written.clone(), rules, renders)?;
    let task = Task::page(url.as_str().to_owned(), 0);
    let spelling = task::spelling(&written, &url).filter(|_| as_written);
    Ok(NewMessage {
        key: host_key(&url).into_owned().into(),
        priority: task.priority(),
        delay_ms: 0,
        fingerprint: Some(fingerprint(url.as_str(), hash_seed)),
        payload: task.encode_with(&task::Details::new(spelling, &Default::default())).into(),
    })
}
