//! Adds up the shortfalls in the records.

use std::collections::{BTreeMap, HashSet};

use dolomedes_machine::command::shortfalls::Account;

use super::records::{JsonLines, Record};

/// `keys`: the URLs that have had any. Their last record counts, even a 304, which clears the failure before it.
pub(super) fn read(file: &mut JsonLines, keys: HashSet<u64>) -> anyhow::Result<Account> {
    let mut account = Account::default();
    if keys.is_empty() {
        return Ok(account);
    }
    let mut latest = BTreeMap::<u64, (String, u64)>::new();
    file.each(|offset, record: Record| {
        if keys.contains(&record.key()) {
            let last = latest.entry(record.key()).or_default();
            if record.fetched_at >= last.0 {
                *last = (record.fetched_at, offset);
            }
        }
    })?;
    for (_, offset) in latest.into_values() {
        for shortfall in file.at(offset)?.shortfalls {
            account.add(1, shortfall);
        }
    }
    Ok(account)
}
