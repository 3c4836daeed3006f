//! The titles of the promises in `docs/guarantees.md`.
//!
//! A violation names its promise by an identifier such as `8: one holder`. Scripts compare these identifiers, so they never
//! change; text and HTML reports show the title with the same number instead.

const TITLES: [&str; 13] = [
    "1: acknowledged writes are durable and linearizable",
    "2: accepted URLs and messages are never lost",
    "3: deduplication is exact",
    "4: politeness survives failures",
    "5: stale fencing tokens are rejected",
    "6: records are written exactly once",
    "7: retries are counted and bounded",
    "8: locks and leases are exclusive",
    "9: watches miss no changes",
    "10: replicas and replays reach the same state",
    "11: a node stops if and only if it is damaged",
    "14: budgets and termination are exact",
    "18: results survive a lost disk",
];

/// The title for an identifier or a bare number. An identifier without a known number is its own title.
pub(crate) fn title(id: &str) -> &str {
    let number = id.split(':').next();
    TITLES.into_iter().find(|title| title.split(':').next() == number).unwrap_or(id)
}
