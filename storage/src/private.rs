//! Directories that only their owner can read.

use std::{fs::DirBuilder, io, os::unix::fs::DirBuilderExt as _, path::Path};

/// Creates a directory with mode 0700, durably. Missing parents get the default mode, and an existing directory keeps its own.
///
/// # Errors
/// If a directory cannot be created.
pub fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), crate::file::create_dirs)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    crate::file::sync_name(path)
}
