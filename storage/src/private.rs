//! Directories that only their owner can read.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::Path,
};

/// Creates a directory with mode 0700. Missing parents get the default mode, and an existing directory keeps its own.
///
/// # Errors
/// If a directory cannot be created.
pub fn create_dir(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}
