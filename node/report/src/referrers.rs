//! Whether the page on which a broken link was first found is known to have it still. A core.

use std::collections::HashMap;

use super::records::{Record, hash};

/// Times in Unix milliseconds, by the hash of a URL.
#[derive(Default)]
pub(super) struct Referrers {
    first_failure: HashMap<u64, i64>,
    last_change: HashMap<u64, i64>,
}

impl Referrers {
    /// Takes every record, in any order.
    pub(super) fn add(&mut self, record: &Record) {
        if record.error.is_some() {
            let first = self.first_failure.entry(hash(&record.url)).or_insert(i64::MAX);
            *first = record.time().min(*first);
        }
        if matches!(record.change.as_deref(), Some("changed" | "gone")) {
            let last = self.last_change.entry(hash(&record.url)).or_insert(i64::MIN);
            *last = record.time().max(*last);
        }
    }

    /// Whether `referrer` has changed since `url` first failed.
    pub(super) fn has_changed(&self, url: &str, referrer: &str) -> bool {
        match (self.first_failure.get(&hash(url)), self.last_change.get(&hash(referrer))) {
            (Some(failed), Some(changed)) => changed > failed,
            _ => false,
        }
    }
}
