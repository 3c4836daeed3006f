//! Whether the page on which a broken link was first found is known to have it still. A core.

use std::collections::HashMap;

use dolomedes_results::{Record, record::Change};

use super::hash;

/// Times in Unix milliseconds, by the hash of a URL.
#[derive(Default)]
pub(super) struct Referrers {
    first_failure: HashMap<u64, u64>,
    last_change: HashMap<u64, u64>,
}

impl Referrers {
    /// Takes every record, in any order.
    pub(super) fn add(&mut self, record: &Record) {
        if record.error.is_some() {
            let first = self.first_failure.entry(hash(&record.url)).or_insert(u64::MAX);
            *first = record.time_ms().min(*first);
        }
        if matches!(record.change, Some(Change::Changed | Change::Gone)) {
            let last = self.last_change.entry(hash(&record.url)).or_insert(u64::MIN);
            *last = record.time_ms().max(*last);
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
