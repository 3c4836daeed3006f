//! Replaces an appended file with a shorter one, together with its committed offset.
//!
//! The new offset is stored as pending before the file is renamed. After a crash, the offset that matches the file counts.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, BufWriter},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use dolomedes_storage::file::sync_dir;

use crate::sink::{
    CommittedOffsets, LinesFile, OutDir, Result, Stamp,
    files::{
        append::{Output, remove},
        committed::{Committed, CommittedFile},
        pages,
    },
};

/// The file of a default sink, exactly as it was committed.
pub(super) struct Log {
    sink: &'static str,
    out: PathBuf,
    file: CommittedFile,
    committed: Committed,
}

/// A durable replacement, which is removed unless it is committed.
pub(super) struct Staged<'l> {
    log: &'l Log,
    path: PathBuf,
}

fn staged_path(out: &Path, sink: &str) -> PathBuf {
    out.join(format!(".dolomedes-pruned-{sink}"))
}

fn matches(out: &Path, committed: &Committed) -> bool {
    committed.files.iter().all(|file| Output::matches(out, file, committed))
}

impl Log {
    pub(super) fn open(
        out: &OutDir,
        offsets: &CommittedOffsets,
        sink: &'static str,
    ) -> anyhow::Result<Option<Self>> {
        let committed = offsets.load_active(sink)?.unwrap_or_default();
        let Some(file) = committed.files.first().cloned() else { return Ok(None) };
        let path = out.path().join(&file.name);
        let is_whole =
            path.symlink_metadata().is_ok_and(|found| found.is_file() && found.len() == file.bytes);
        ensure!(
            is_whole && matches(out.path(), &committed),
            "`{}` is a link or has been modified, so all lines stay; put the file itself back",
            path.display()
        );
        Ok(Some(Self { sink, out: out.path().to_owned(), file, committed }))
    }

    fn file(&self) -> anyhow::Result<File> {
        File::open(self.out.join(&self.file.name)).with_context(|| format!("cannot read {}", self.file.name))
    }

    pub(super) fn each_line(
        &self,
        progress: &mut dyn FnMut(u64),
        mut visit: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut input = BufReader::with_capacity(1 << 16, self.file()?);
        let mut line = Vec::new();
        let mut number = 0;
        while input.read_until(b'\n', &mut line)? > 0 {
            number += 1;
            progress(number);
            visit(&line).with_context(|| format!("at line {number} of {}", self.file.name))?;
            line.clear();
        }
        Ok(())
    }

    /// Makes a replacement from the output of `write`.
    #[expect(clippy::disallowed_methods, reason = "a temporary file with our own name")]
    pub(super) fn stage(
        &self,
        write: impl FnOnce(&mut BufWriter<File>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Staged<'_>> {
        let staged = Staged { log: self, path: staged_path(&self.out, self.sink) };
        let copy = || -> anyhow::Result<()> {
            let mut copy = BufWriter::new(File::create(&staged.path)?);
            copy.get_ref().set_permissions(self.file()?.metadata()?.permissions())?;
            write(&mut copy)?;
            Ok(copy.into_inner()?.sync_all()?)
        };
        copy().with_context(|| format!("cannot write a shorter copy of {}", self.file.name))?;
        Ok(staged)
    }
}

impl Staged<'_> {
    /// Returns the bytes saved.
    #[expect(clippy::disallowed_methods, reason = "a file that matches its committed offset")]
    pub(super) fn commit(self, offsets: &CommittedOffsets) -> anyhow::Result<u64> {
        let Log { sink, out, file, committed } = self.log;
        let Stamp { bytes, tail_crc } = Stamp::read(&self.path)?;
        if bytes >= file.bytes {
            return Ok(0);
        }
        let next = Committed {
            files: vec![CommittedFile { name: file.name.clone(), bytes, tail_crc }],
            ..committed.clone()
        };
        offsets.store_pending(sink, &next)?;
        fs::rename(&self.path, out.join(&file.name))
            .with_context(|| format!("cannot replace {}", file.name))?;
        settle(offsets, out, sink)?;
        Ok(file.bytes - bytes)
    }
}

impl Drop for Staged<'_> {
    fn drop(&mut self) {
        // The next run tries again.
        let _ = remove(&self.path);
    }
}

/// Commits or drops a pending offset. It stays if `out` has neither version of the file.
fn settle(offsets: &CommittedOffsets, out: &Path, sink: &str) -> Result<()> {
    let Some(pending) = offsets.load_pending(sink)? else { return Ok(()) };
    if !matches(out, &offsets.load_active(sink)?.unwrap_or_default()) {
        if !matches(out, &pending) {
            return Ok(());
        }
        sync_dir(out)?;
        offsets.store(sink, &pending)?;
    }
    offsets.remove_pending(sink)
}

/// Completes or undoes the replacements that a crash has interrupted.
pub(in crate::sink) fn recover(offsets: &CommittedOffsets, out: &Path) -> Result<()> {
    for sink in [LinesFile::Items.name(), LinesFile::Gone.name(), pages::NAME] {
        let staged = staged_path(out, sink);
        if staged.exists() || offsets.load_pending(sink)?.is_some() {
            let out = OutDir::lock(out)?;
            settle(offsets, out.path(), sink)?;
            remove(&staged)?;
        }
    }
    super::archive::recover(offsets, out)
}
