//! File operations that survive a power cut.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use crate::error::{Error, Result};

/// Makes the names in `dir` durable.
pub fn sync_dir(dir: &Path) -> Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| Error::io("sync directory", dir, error))
}

/// Makes the name of `path` in its directory durable.
pub fn sync_parent(path: &Path) -> Result<()> {
    sync_dir(parent(path))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes the name of `path` durable where that is possible. A user may name a path in a directory that cannot be read, or
/// on a file system that cannot sync directories.
pub(crate) fn sync_name(path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    match File::open(parent(path)).and_then(|dir| dir.sync_all()) {
        Err(error)
            if matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

/// Makes a file or directory durable, with its name.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()?;
    sync_name(path)
}

/// As [`fs::create_dir_all`], and durable on return.
pub fn create_dirs(path: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    fs::create_dir_all(path)?;
    missing.into_iter().try_for_each(sync_name)
}

/// As [`fs::write`], and durable on return. It suits a path that the user names, which may be a link, a pipe or a device.
pub fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    if file.metadata()?.is_file() {
        file.sync_all()?;
        sync_name(path)?;
    }
    Ok(())
}

/// Atomically replaces `path` with `bytes`. After a crash it has either the old or the new content.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<()> {
    replace_via(path, &path.with_extension("tmp"), |file| file.write_all(bytes)).map(drop)
}

/// As [`replace`], for a file that only its owner can ever read and write.
pub fn replace_private(path: &Path, bytes: &[u8]) -> Result<()> {
    let write = |file: &mut File| {
        // A file left by a crash may have another mode.
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.write_all(bytes)
    };
    stage_and_rename(path, &path.with_extension("tmp"), 0o600, write).map(drop)
}

/// As [`replace`], with what `write` writes to the file `staged`, which a crash may leave behind. Returns the open file.
pub fn replace_via(
    path: &Path,
    staged: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<File> {
    stage_and_rename(path, staged, 0o666, write)
}

/// Creates a private directory unless it exists. Durable on return.
pub fn create_private_dir(path: &Path) -> Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        Err(error) => return Err(Error::io("create", path, error)),
    }
    sync_parent(path)
}

fn stage_and_rename(
    path: &Path,
    staged: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<File> {
    let replace = || {
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(staged)?;
        write(&mut file)?;
        file.sync_all()?;
        fs::rename(staged, path)?;
        Ok(file)
    };
    let file = replace().map_err(|error| Error::io("write", path, error))?;
    sync_parent(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_file_stays_private_despite_leftovers() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("keys");
        create_private_dir(&folder).unwrap();
        create_private_dir(&folder).unwrap();
        let path = folder.join("key.pem");
        fs::write(folder.join("key.tmp"), "left behind, longer than the key").unwrap();
        replace_private(&path, b"secret").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"secret");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&folder)), (0o600, 0o700));
    }
}
