//! Lists the committed files in the directory of a part, by the sinks' offsets.

use std::{collections::BTreeMap, io, path::Path};

use crate::{
    part::OUT,
    record::FILES_DIR,
    sink::{CommittedOffsets, Result, SinkError, files_below, finished_files, warc},
};

/// Lengths by path below the part's directory.
pub(super) type Lengths = BTreeMap<String, u64>;

pub(super) fn below_out(files: impl IntoIterator<Item = (String, u64)>) -> Lengths {
    files.into_iter().map(|(name, bytes)| (format!("{OUT}{name}"), bytes)).collect()
}

/// The length of a complete file.
pub(super) fn length(path: &Path) -> Result<u64> {
    Ok(path.metadata().map_err(|source| SinkError::io("read", path, source))?.len())
}

/// The number of the current WARC file, and the finished ones from number `first`.
pub(super) fn finished_archives(
    dir: &Path,
    offsets: &CommittedOffsets,
    first: u32,
) -> Result<(u32, Lengths)> {
    let committed = offsets.load_active(warc::NAME)?.unwrap_or_default();
    let mut found = Lengths::new();
    for name in warc::finished_files(&committed, first) {
        found.insert(format!("{OUT}{name}"), length(&dir.join(OUT).join(name))?);
    }
    Ok((committed.number, found))
}

/// The committed length of every output file of the part in `dir`, by path below `dir`. An export builds its own WARC index.
pub fn committed_files(dir: &Path) -> Result<Lengths> {
    let sinks = dir.join("sinks");
    let out = dir.join(OUT);
    if !sinks.exists() {
        return Ok(Lengths::new());
    }
    let offsets = CommittedOffsets::open(&sinks)?;
    let mut found = below_out(offsets.lengths()?.into_iter().chain(finished_files(&sinks, &out)?));
    found.extend(finished_archives(dir, &offsets, 1)?.1);
    // A new file is in the offset before it is created.
    found.retain(|name, bytes| *bytes > 0 || dir.join(name).exists());
    for path in files_below(&out.join(FILES_DIR))? {
        let name =
            path.strip_prefix(dir).map_err(|error| SinkError::io("list", &path, io::Error::other(error)))?;
        found.insert(name.to_string_lossy().into_owned(), length(&path)?);
    }
    Ok(found)
}
