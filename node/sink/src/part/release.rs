//! Frees the space of what a part's [`Base`] has dropped, by punching holes into its files.
#![expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
};

use rustix::fs::{FallocateFlags, fallocate};

use super::{
    Base, Disk, LOG,
    base::{FILES, KEPT, PAGES},
};
use crate::sink::files_below;

/// A sink recognises its file by the last 4 KiB.
const SPARED_BYTES: u64 = 4_096;

impl Disk {
    /// That of its last entry.
    pub fn base(&self) -> io::Result<Base> {
        Ok(self.last_entry(u64::MAX)?.state.base)
    }

    /// The files that have the lines of pages.jsonl, each with the offset of its first line. See [`super::split_kept`].
    pub fn page_files(&self) -> anyhow::Result<Vec<(PathBuf, u64)>> {
        let base = self.base()?;
        let kept = files_below(&self.0.join(base.kept_name(PAGES, 0)).with_file_name(""))?;
        Ok(kept.into_iter().map(|path| (path, 0)).chain([(self.0.join(PAGES), base.floor(PAGES))]).collect())
    }

    /// `base` is its current base or an earlier one. Safe to repeat.
    pub fn release(&self, base: &Base) -> io::Result<()> {
        let kept = self.0.join(KEPT);
        if kept.exists() {
            for entry in fs::read_dir(kept)? {
                let entry = entry?;
                if entry
                    .file_name()
                    .to_string_lossy()
                    .parse()
                    .is_ok_and(|generation: u64| generation < base.kept.0)
                {
                    fs::remove_dir_all(entry.path())?;
                }
            }
        }

        // The empty files stay, because the sink counts its files by their numbers.
        for path in files_below(&self.0.join("out/warc")).map_err(io::Error::other)? {
            if path.strip_prefix(&self.0).is_ok_and(|name| base.archives.contains(&name.to_string_lossy())) {
                File::options().write(true).open(path)?.set_len(0)?;
            }
        }

        for (name, floor) in FILES.into_iter().zip(base.floors).chain([(LOG, base.start.0)]) {
            let path = self.0.join(name);
            if floor > SPARED_BYTES && path.exists() {
                fallocate(
                    File::options().write(true).open(path)?,
                    FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                    0,
                    floor - SPARED_BYTES,
                )?;
            }
        }
        Ok(())
    }
}
