//! The operator's request to rebuild a group from this node's replica: a file, which the next start acts on.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use dolomedes_storage::{Error, Result, file, log::LogSync};

use crate::{
    command::{Command, skip::SkipNumbers},
    group::rebuild::make_sole_voter,
};

fn marker(dir: &Path, group: u32) -> PathBuf {
    dir.join(format!("REBUILD-{group}"))
}

/// The caller has checked that all other members of the group are removed from the cluster.
///
/// # Errors
/// If the file cannot be written.
pub fn request(dir: &Path, group: u32) -> Result<()> {
    file::replace(&marker(dir, group), b"the next start makes this node the group's only voter\n")
}

/// Carries out the requests, before the groups are opened. Safe to repeat after a crash.
pub(super) async fn carry_out(
    dir: &Path,
    sync: &Arc<LogSync>,
    node: u64,
    last_group: u32,
    now_ms: u64,
) -> Result<()> {
    for group in (1..=last_group).filter(|group| marker(dir, *group).exists()) {
        // Clients may have kept numbers from entries that only the lost members had.
        let skip = Command::SkipNumbers(SkipNumbers { now_ms });
        make_sole_voter(sync, group, node, vec![skip]).await?;

        let path = marker(dir, group);
        std::fs::remove_file(&path)
            .and_then(|()| file::sync(dir))
            .map_err(|error| Error::io("remove", path, error))?;
        tracing::warn!(group, "rebuilt the group from this node's replica");
    }
    Ok(())
}
