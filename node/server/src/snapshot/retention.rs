//! The retention policy: which snapshots to delete after saving one. A pure core.

/// How long a folder without a manifest is assumed to be in progress, in milliseconds.
pub(super) const UNFINISHED_MS: u64 = 24 * 60 * 60 * 1_000;

/// Tolerated clock skew. A timestamp further in the future is considered wrong.
pub(super) const MAX_CLOCK_SKEW_MS: u64 = 5 * 60 * 1_000;

/// The state of a snapshot folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind<'a> {
    /// A snapshot of the cluster with this id.
    Of(&'a str),
    /// There is no manifest.
    Unfinished,
    /// The manifest is unreadable. The folder is left for an operator to inspect.
    Damaged,
}

/// Returns the snapshots to delete: all but the newest `keep` of this cluster, and incomplete ones older than
/// `unfinished`. Snapshots of other clusters are kept. `found` is sorted oldest first.
pub(super) fn obsolete<'a>(
    found: &[(&'a str, Kind<'_>)],
    cluster: &str,
    keep: usize,
    unfinished: &str,
) -> Vec<&'a str> {
    let own = found.iter().filter(|(_, kind)| *kind == Kind::Of(cluster)).count();
    let mut left = own.saturating_sub(keep);
    let goes = |(name, kind): &(&'a str, Kind<'_>)| match kind {
        Kind::Of(of) if *of == cluster && left > 0 => {
            left -= 1;
            Some(*name)
        }
        Kind::Unfinished if *name < unfinished => Some(*name),
        _ => None,
    };
    found.iter().filter_map(goes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_snapshots_and_those_of_other_clusters_are_kept() {
        use Kind::{Damaged, Of, Unfinished};
        let found = [
            ("1", Of("a")),
            ("2", Unfinished),
            ("3", Of("b")),
            ("4", Of("a")),
            ("5", Damaged),
            ("6", Of("a")),
            ("7", Unfinished),
        ];
        for (keep, unfinished, gone) in [
            (9, "0", vec![]),
            (3, "5", vec!["2"]),
            (2, "0", vec!["1"]),
            (1, "7", vec!["1", "2", "4"]),
            (1, "8", vec!["1", "2", "4", "7"]),
        ] {
            assert_eq!(obsolete(&found, "a", keep, unfinished), gone, "{keep} {unfinished}");
        }
    }
}
