//! The cluster version: the newest set of commands, formats and job options that every member supports. Pure.
//!
//! Each node record holds a release label such as `0.1.0+cluster.2`, and the cluster version is the lowest among them. The
//! state machine rejects labels below it, so it never falls. Raising it takes no command or row that an older binary could
//! fail to decode. `CONTRIBUTING.md` has the rules for adding a version.

/// The cluster version of the first release, whose label has no suffix.
pub const FIRST_CLUSTER_VERSION: u32 = 1;

/// Starts the suffix, which is build metadata in Semantic Versioning.
const SEPARATOR: &str = "+cluster.";

/// The label of a `release` that supports cluster versions up to `version`.
pub fn label(release: &str, version: u32) -> String {
    if version > FIRST_CLUSTER_VERSION {
        format!("{release}{SEPARATOR}{version}")
    } else {
        release.to_owned()
    }
}

/// Splits a label into the release and the newest cluster version it supports.
pub fn parse(label: &str) -> (&str, u32) {
    label
        .rsplit_once(SEPARATOR)
        .and_then(|(release, version)| Some((release, version.parse().ok()?)))
        .filter(|(_, version)| *version >= FIRST_CLUSTER_VERSION)
        .unwrap_or((label, FIRST_CLUSTER_VERSION))
}

/// The newest cluster version that a label supports.
pub fn supported(label: &str) -> u32 {
    parse(label).1
}

/// The version of a cluster whose members have these labels.
pub fn of_cluster(labels: impl IntoIterator<Item = impl AsRef<str>>) -> u32 {
    labels.into_iter().map(|label| supported(label.as_ref())).min().unwrap_or(FIRST_CLUSTER_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_round_trip() {
        for (version, text) in [(1, "0.1.0"), (2, "0.1.0+cluster.2"), (10, "0.1.0+cluster.10")] {
            assert_eq!(label("0.1.0", version), text);
            assert_eq!(parse(text), ("0.1.0", version));
        }
    }

    #[test]
    fn a_malformed_label_counts_as_the_first_version() {
        for text in ["", "2", "1+cluster.", "1+cluster.0", "1+cluster.x", "1+cluster.99999999999"] {
            assert_eq!(parse(text), (text, 1));
        }
    }

    #[test]
    fn the_oldest_member_decides() {
        assert_eq!(of_cluster([""; 0]), 1);
        assert_eq!(of_cluster(["b+cluster.2", "a"]), 1);
        assert_eq!(of_cluster(["c+cluster.10", "b+cluster.2"]), 2);
    }
}
