//! `MANIFEST` lists a snapshot's files. Its first line has the format version and the BLAKE3 digest of the
//! JSON that follows.

use anyhow::{Context as _, ensure};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_raft::version::{self, FIRST_CLUSTER_VERSION, MAX_CLUSTER_VERSION};
use serde::{Deserialize, Serialize};

const HEADER: &str = "dolomedes snapshot";
const MIN_FORMAT: u32 = format_at(FIRST_CLUSTER_VERSION);
const MAX_FORMAT: u32 = format_at(MAX_CLUSTER_VERSION);

/// The format rises with the cluster version, so that a binary never restores data it would misread.
const fn format_at(cluster_version: u32) -> u32 {
    cluster_version.saturating_add(1)
}

/// The manifest belongs to another release. It may well be intact.
#[derive(Debug, thiserror::Error)]
#[error("it has format {0}, this program reads {MIN_FORMAT} to {MAX_FORMAT}; use the release that wrote it")]
pub(super) struct UnknownFormat(u32);

fn check_format(format: u32) -> Result<(), UnknownFormat> {
    if (MIN_FORMAT..=MAX_FORMAT).contains(&format) { Ok(()) } else { Err(UnknownFormat(format)) }
}

/// A snapshot's metadata and file list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The cluster's id.
    pub cluster: String,
    /// The release that took it, labelled with the cluster version at that time.
    pub version: String,
    /// Milliseconds since 1970.
    pub taken_at_ms: u64,
    /// All groups, ascending.
    pub groups: Vec<GroupFiles>,
    /// The index of its [results](super::results).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) results: Option<FileInfo>,
}

/// The files of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupFiles {
    pub(crate) group: u32,
    /// Term and index of the last included log entry.
    pub(crate) term: u64,
    pub(crate) index: u64,
    /// In restore order.
    pub(crate) files: Vec<FileInfo>,
}

/// A file beside the manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileInfo {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) blake3: String,
}

impl GroupFiles {
    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add)
    }
}

impl Manifest {
    /// Bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.groups.iter().map(GroupFiles::bytes).fold(0, u64::saturating_add)
    }

    /// Whether it was saved with `--with-results`.
    pub fn has_results(&self) -> bool {
        self.results.is_some()
    }

    /// The log entries that it includes. They order the snapshots of a cluster, whatever its clocks have shown.
    pub(super) fn entries(&self) -> u128 {
        self.groups.iter().map(|group| u128::from(group.index)).sum()
    }

    fn format(&self) -> u32 {
        format_at(version::supported(&self.version))
    }

    pub(super) fn text(&self) -> anyhow::Result<String> {
        let body =
            format!("{}\n", serde_json::to_string_pretty(self).context("cannot serialize the manifest")?);
        Ok(format!("{HEADER} {} {}\n{body}", self.format(), blake3::hash(body.as_bytes()).to_hex()))
    }

    pub(super) fn parse(text: &[u8]) -> anyhow::Result<Self> {
        let text = std::str::from_utf8(text).context("it is not text")?;
        let (head, body) = text.split_once('\n').context("it is too short")?;
        let head = head.strip_prefix(HEADER).with_context(|| format!("it does not begin with `{HEADER}`"))?;
        // Parse strictly. The digest does not cover this line, so a second accepted spelling could hide a flipped bit.
        let line = head.strip_prefix(' ').and_then(|line| line.split_once(' '));
        let (format, digest) = line.context("its first line is damaged")?;
        let format: u32 = format.parse().context("its first line is damaged")?;
        check_format(format)?;
        ensure!(digest == blake3::hash(body.as_bytes()).to_hex().as_str(), "its checksum does not match");
        let manifest: Self = serde_json::from_str(body).context("its content is invalid")?;
        // The first release's client writes its own format whatever the cluster version is.
        ensure!([MIN_FORMAT, manifest.format()].contains(&format), "its first line is damaged");
        check_format(manifest.format())?;
        Ok(manifest)
    }
}

/// The snapshot name for a time, such as 20261217T181500Z. Names sort chronologically.
pub(super) fn name_at(unix_ms: u64) -> String {
    let time = rfc3339_ms(unix_ms);
    let second = time.split_once('.').map_or(&time[..], |(second, _)| second);
    format!("{}Z", second.replace(['-', ':'], ""))
}

/// Whether a folder has the name of a snapshot.
pub(super) fn is_name(folder: &str) -> bool {
    folder.len() == 16
        && folder.bytes().enumerate().all(|(at, byte)| match at {
            8 => byte == b'T',
            15 => byte == b'Z',
            _ => byte.is_ascii_digit(),
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn a_manifest() -> impl Strategy<Value = Manifest> {
        let file = ("[a-z0-9-]{1,9}", any::<u64>(), "[0-9a-f]{8}")
            .prop_map(|(name, bytes, blake3)| FileInfo { name, bytes, blake3 });
        let group = (any::<(u32, u64, u64)>(), prop::collection::vec(file, 0..4))
            .prop_map(|((group, term, index), files)| GroupFiles { group, term, index, files });
        ("[0-9a-f]{32}", ".{0,9}", any::<u64>(), prop::collection::vec(group, 0..4)).prop_map(
            |(cluster, version, taken_at_ms, groups)| Manifest {
                cluster,
                version,
                taken_at_ms,
                groups,
                results: None,
            },
        )
    }

    proptest! {
        #[test]
        fn a_manifest_round_trips_and_corruption_is_detected(manifest in a_manifest(), at in any::<prop::sample::Index>(), bit in 0..8_u8) {
            let text = manifest.text().unwrap().into_bytes();
            prop_assert_eq!(Manifest::parse(&text).unwrap(), manifest);
            let mut damaged = text.clone();
            damaged[at.index(text.len())] ^= 1_u8 << bit;
            prop_assert!(Manifest::parse(&damaged).is_err());
            prop_assert!(Manifest::parse(&text[..at.index(text.len())]).is_err());
        }
    }

    #[test]
    fn names_sort_by_time_and_are_recognized() {
        assert_eq!(name_at(1_797_531_300_999), "20261217T181500Z");
        assert!(name_at(1_797_531_300_000) < name_at(1_797_531_301_000));
        assert!(is_name(&name_at(0)));
        for other in
            ["", "latest", "20261217T181500", "20261217 181500Z", "20261217T18150aZ", "x20261217T181500Z"]
        {
            assert!(!is_name(other), "{other}");
        }
    }

    #[test]
    fn the_format_follows_the_cluster_version() {
        for (label, format, readable) in
            [("a", 2, true), ("b+cluster.2", 3, true), ("c+cluster.9", 10, false)]
        {
            let manifest = Manifest {
                cluster: "c".into(),
                version: label.into(),
                taken_at_ms: 0,
                groups: Vec::new(),
                results: None,
            };
            let text = manifest.text().unwrap();
            let rest = text.strip_prefix(&format!("{HEADER} {format} ")).unwrap();
            let by_old_client = format!("{HEADER} 2 {rest}");
            for text in [&text, &by_old_client] {
                assert_eq!(Manifest::parse(text.as_bytes()).is_ok(), readable, "{text}");
            }
        }
    }

    #[test]
    fn another_format_is_named() {
        for format in [MIN_FORMAT - 1, MAX_FORMAT + 1] {
            let text = format!("dolomedes snapshot {format} 00\n{{}}");
            let error = Manifest::parse(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(&format!("format {format}")), "{error}");
        }
    }
}
