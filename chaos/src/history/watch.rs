//! Checks that a watcher received every acknowledged write in order (promise 9).

use std::ops::Range;

use crate::invariant::{Violation, violation};

/// A change of a key, as its writer or a watcher knows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// Its revision.
    pub revision: u64,
    /// The key.
    pub key: String,
    /// Its value.
    pub value: u64,
}

/// Checks a watch that spans all the writes. `gaps` are the revisions that were reported as compacted.
pub fn check(acknowledged: &[Change], received: &[Change], gaps: &[Range<u64>]) -> Vec<Violation> {
    const PROMISE: &str = "9: a watch has no gaps";
    if let Some(pair) = received.windows(2).find(|pair| pair[0].revision >= pair[1].revision) {
        return vec![violation(PROMISE, format!("changes arrived out of order or twice: {pair:?}"))];
    }
    let at = |change: &Change| received.binary_search_by_key(&change.revision, |received| received.revision);
    let is_compacted = |change: &&Change| gaps.iter().any(|gap| gap.contains(&change.revision));
    let missing = acknowledged
        .iter()
        .filter(|change| !is_compacted(change))
        .find(|change| at(change).map_or(true, |at| received[at] != **change));
    missing
        .map(|change| violation(PROMISE, format!("a change is missing or altered: {change:?}")))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_planted_fault_is_found() {
        let change = |revision| Change { revision, key: "k".to_owned(), value: revision };
        let received: Vec<Change> = [3, 4, 7, 8].map(change).into();
        assert_eq!(check(&[change(4), change(3), change(8)], &received, &[]), []);
        assert_eq!(check(&[change(5)], &received, &[]).len(), 1);
        assert_eq!(check(&[change(5), change(6)], &received, &[5..6, 6..7]), []);
        assert_eq!(check(&[change(5), change(6)], &received, &[4..5, 5..6]).len(), 1);
        assert_eq!(check(&[Change { value: 0, ..change(4) }], &received, &[]).len(), 1);
        for order in [[3, 3], [4, 3]] {
            assert_eq!(check(&[], &order.map(change), &[]).len(), 1);
        }
    }
}
