//! Checks writes guarded by a lock's fencing token (promises 5 and 8).

use std::collections::BTreeMap;

use super::Span;
use crate::invariant::{Violation, violation};

/// A write that the lock guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guarded {
    /// The client that wrote.
    pub client: u32,
    /// The fencing token it presented.
    pub fence: u64,
    /// Whether the client had already released the lock.
    pub late: bool,
    /// The version it created, or `None` if it was rejected or its outcome is unknown.
    pub version: Option<u64>,
    /// The interval of the request.
    pub span: Span,
}

/// Checks all guarded writes of one lock.
pub fn check(writes: &[Guarded]) -> Vec<Violation> {
    let mut found = Vec::new();
    if let Some(late) = writes.iter().find(|write| write.late && write.version.is_some()) {
        found.push(violation(
            "5: late workers change nothing",
            format!("a write succeeded after the lock was released: {late:?}"),
        ));
    }
    let mut owners = BTreeMap::new();
    for write in writes {
        if *owners.entry(write.fence).or_insert(write.client) != write.client {
            found
                .push(violation("8: one holder", format!("two clients held the fencing token of {write:?}")));
            break;
        }
    }
    let mut in_order: Vec<&Guarded> = writes.iter().filter(|write| write.version.is_some()).collect();
    in_order.sort_by_key(|write| write.version);
    for pair in in_order.windows(2) {
        if pair[0].version == pair[1].version {
            found.push(violation("8: one holder", format!("two writes created the same version: {pair:?}")));
        } else if pair[0].fence > pair[1].fence {
            found.push(violation(
                "8: one holder",
                format!("an older fencing token was accepted after a newer one: {pair:?}"),
            ));
        } else {
            continue;
        }
        break;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_planted_bug_violates_the_expected_promise() {
        let write = |client, fence, version| {
            let span = Span { asked: fence, ended: fence + 1 };
            Guarded { client, fence, late: false, version, span }
        };
        let good = [write(1, 5, Some(1)), write(1, 5, Some(2)), write(2, 9, Some(4)), write(2, 9, None)];
        assert_eq!(check(&good), []);
        for (fault, promise) in [
            (Guarded { late: true, ..write(2, 9, Some(5)) }, "5: late workers change nothing"),
            (write(3, 9, Some(5)), "8: one holder"),
            (write(1, 5, Some(5)), "8: one holder"),
            (write(2, 9, Some(4)), "8: one holder"),
        ] {
            let found = check(&[&good[..], &[fault]].concat());
            assert_eq!(found.iter().map(|found| found.promise).collect::<Vec<_>>(), [promise], "{fault:?}");
        }
    }
}
