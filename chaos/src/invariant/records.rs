//! Promises 2 and 6: each reachable URL has exactly one record with the expected outcome, and there are no others.

use std::collections::BTreeMap;

use super::{Violation, violation};
use crate::crawler::Expected;

const PROMISE: &str = "6: one record per URL";

/// Checks the durable records of a running crawl for duplicates and unexpected outcomes.
pub fn so_far(
    records: &[(String, Expected)],
    truth: &BTreeMap<String, Expected>,
) -> Result<BTreeMap<String, Expected>, Violation> {
    let mut found = BTreeMap::new();
    for (url, outcome) in records {
        if found.insert(url.clone(), *outcome).is_some() {
            return Err(violation(PROMISE, format!("{url} has two records")));
        }
        match truth.get(url) {
            Some(expected) if expected == outcome => {}
            expected => {
                return Err(violation(PROMISE, format!("{url} is {outcome:?} instead of {expected:?}")));
            }
        }
    }
    Ok(found)
}

/// Like [`so_far`], and also checks that no record is missing.
pub fn at_end(records: &[(String, Expected)], truth: &BTreeMap<String, Expected>) -> Result<(), Violation> {
    let found = so_far(records, truth)?;
    match truth.keys().find(|url| !found.contains_key(*url)) {
        Some(missing) => Err(violation(PROMISE, format!("{missing} has no record"))),
        None => Ok(()),
    }
}
