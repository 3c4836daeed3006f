//! The safeguards that a node keeps when it is started without their flags: its job policy and its scheduled snapshots.
//!
//! Each is a JSON file in the data directory. Flags replace it, and the operator ends it by deleting it.

use std::{io::ErrorKind, path::Path};

use anyhow::Context as _;
use dolomedes_server::jobs::PolicyFlags;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const POLICY: &str = "POLICY";
const BACKUPS: &str = "BACKUPS";
/// Begins the `POLICY` file of 0.1.3, which does not say what the policy allows.
const BARE_MARKER: &[u8] = b"this node has run with a job policy";

/// `--snapshots` and the flags that go with it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Backups {
    pub place: String,
    pub every_ms: u64,
    pub keep: usize,
    #[serde(default)]
    pub without_results: bool,
}

/// The policy that applies to the node in `dir`.
pub(super) fn policy(dir: &Path, given: PolicyFlags) -> anyhow::Result<PolicyFlags> {
    let path = dir.join(POLICY);
    let given = Some(given).filter(|flags| *flags != PolicyFlags::default());
    if given.is_none() && std::fs::read(&path).is_ok_and(|bytes| bytes.starts_with(BARE_MARKER)) {
        return Ok(PolicyFlags::only(Vec::new(), Vec::new()));
    }
    Ok(store_or_load(&path, given)?.unwrap_or_default())
}

/// The scheduled snapshots of the node in `dir`.
pub(super) fn backups(dir: &Path, mut given: Option<Backups>) -> anyhow::Result<Option<Backups>> {
    // The next start may have another working directory.
    if let Some(Backups { place, .. }) = &mut given
        && !place.contains("://")
    {
        *place = std::path::absolute(&place)?.to_string_lossy().into_owned();
    }
    store_or_load(&dir.join(BACKUPS), given)
}

fn store_or_load<T: Serialize + DeserializeOwned>(
    path: &Path,
    given: Option<T>,
) -> anyhow::Result<Option<T>> {
    let stored = std::fs::read(path);
    if let Some(value) = &given {
        let bytes = serde_json::to_vec(value)?;
        // A node must be able to restart on a full disk.
        if stored.ok().as_ref() != Some(&bytes) {
            dolomedes_storage::file::replace_private(path, &bytes)?;
        }
        return Ok(given);
    }

    if stored.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Ok(None);
    }
    let parse = || anyhow::Ok(serde_json::from_slice(&stored?)?);
    let value = parse()
        .with_context(|| format!("cannot read `{}`; pass its flags again, or delete it", path.display()))?;
    dolomedes_telemetry::notice!(
        "using the flags in `{}`; delete that file to start without them",
        path.display()
    );
    Ok(Some(value))
}
