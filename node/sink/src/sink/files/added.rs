//! Saves what somebody else has appended to a crawl's files, before the sinks truncate or remove them.

use std::{
    fs::File,
    io::{self, Seek as _, SeekFrom},
    path::Path,
};

use dolomedes_storage::spool::{Spool, SpoolOptions};

use super::{
    append::{Output, replace},
    committed::{Committed, CommittedFile},
    pages,
};
use crate::sink::{CommittedOffsets, LinesFile, OutDir, Result, Stamp, pipeline::offset::Offset};

/// Copies such bytes to a file beside their own, and returns a warning for each. `dir` holds the committed offsets.
///
/// Bytes after the committed offset are the crawl's own if the spool has records after it: they are delivered again.
pub fn save_added_rows(dir: &Path, out: &Path) -> Result<Vec<String>> {
    let offsets = CommittedOffsets::open(dir)?;
    crate::sink::retention::recover(&offsets, out)?;
    let mut files = appended_files(&offsets, out)?;
    files.retain(|(file, _)| out.join(&file.name).metadata().is_ok_and(|found| found.len() > file.bytes));
    let mut warnings = Vec::new();
    if files.is_empty() {
        return Ok(warnings);
    }
    let locked = OutDir::lock(out)?;
    if !locked.check_crawl(&offsets)? {
        return Ok(warnings);
    }
    let out = locked.path();
    // Without a usable spool, nothing shows that the bytes are ours.
    let spool = Spool::open(&dir.with_file_name("spool"), SpoolOptions::default());
    let last_seq = spool.map_or(0, |(spool, _)| spool.last_seq());
    for (file, committed) in files {
        let committed = Committed { out: out.display().to_string(), ..committed };
        if last_seq > committed.seq || !Output::matches(out, &file, &committed) {
            continue;
        }
        let path = out.join(&file.name);
        let copy = out.join(format!("{}.added-{:08x}", file.name, Stamp::read(&path)?.tail_crc));
        if !copy.exists() {
            replace(&copy, |copy| {
                let mut source = File::open(&path)?;
                source.seek(SeekFrom::Start(file.bytes))?;
                io::copy(&mut source, copy).map(drop)
            })?;
        }
        warnings.push(format!(
            "warning: `{}` has rows after those that this data directory wrote; they are moved to `{}`",
            path.display(),
            copy.display()
        ));
    }
    Ok(warnings)
}

fn appended_files(offsets: &CommittedOffsets, out: &Path) -> Result<Vec<(CommittedFile, Committed)>> {
    let mut files = Vec::new();
    for name in [pages::NAME, LinesFile::Items.name(), LinesFile::Gone.name(), LinesFile::Skipped.name()] {
        let committed = offsets.load(name)?.unwrap_or_default();
        files.extend(committed.files.iter().map(|file| (file.clone(), committed.clone())));
    }
    for Offset { state, .. } in Offset::load_all(offsets.dir())? {
        files.extend(state.files.iter().map(|file| file.committed_file(out, state.committed)));
    }
    Ok(files)
}
