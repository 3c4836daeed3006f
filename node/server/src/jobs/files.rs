//! Lists and reads a node's output files of a job, up to their committed offsets.

use std::{
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use dolomedes_netproto::wire::v1;
use dolomedes_sink::{
    record::FILES_DIR,
    sink::{CommittedOffsets, files_below, finished_files},
};

/// Bytes of a file in one chunk.
const CHUNK: usize = 256 << 10;

/// A file below the job's OUT.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Deliverable {
    /// Its path below OUT, with `/`.
    pub name: String,
    /// Its path on this node.
    pub path: PathBuf,
    /// Its committed length.
    pub bytes: u64,
}

/// The job's files in `dir`, sorted by name. Per-node indexes are omitted, because an export builds its own.
pub(crate) fn deliverables(dir: &Path) -> anyhow::Result<Vec<Deliverable>> {
    let sinks = dir.join("sinks");
    if !sinks.exists() {
        return Ok(Vec::new());
    }
    // Open files end at their committed offset. The others are complete.
    let marked = CommittedOffsets::open(&sinks)?.lengths()?;
    let out = dir.join("out");
    let mut found = Vec::new();
    for below in ["", "warc"] {
        let folder = out.join(below);
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries.with_context(|| format!("cannot list `{}`", folder.display()))?,
        };
        for entry in entries {
            let entry = entry.with_context(|| format!("cannot list `{}`", folder.display()))?;
            let Ok(file) = entry.file_name().into_string() else { continue };
            let name = if below.is_empty() { file.clone() } else { format!("{below}/{file}") };
            let wanted = match below {
                "" => [
                    "pages.jsonl",
                    dolomedes_items::FILE,
                    dolomedes_items::GONE_FILE,
                    dolomedes_sink::record::SKIPPED_FILE,
                ]
                .contains(&&*file),
                _ => file.ends_with(".warc.gz") || (file.ends_with(".cdxj") && file != "index.cdxj"),
            };
            if !wanted {
                continue;
            }
            let path = entry.path();
            let length = entry.metadata().with_context(|| format!("cannot read `{}`", path.display()))?.len();
            let bytes = marked.get(&name).copied().unwrap_or(length);
            found.push(Deliverable { name, path, bytes });
        }
    }
    for (name, bytes) in finished_files(&sinks, &out)? {
        found.push(Deliverable { path: out.join(&name), name, bytes });
    }
    for path in files_below(&out.join(FILES_DIR))? {
        let bytes = path.metadata().with_context(|| format!("cannot read `{}`", path.display()))?.len();
        found.push(Deliverable {
            name: path.strip_prefix(&out)?.to_string_lossy().into_owned(),
            path,
            bytes,
        });
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

/// Passes the files to `send` in chunks, until it returns false. An empty file also gets a chunk.
pub(crate) fn read_chunks(
    files: &[Deliverable],
    mut send: impl FnMut(v1::ExportChunk) -> bool,
) -> anyhow::Result<()> {
    for file in files {
        let unreadable = || format!("cannot read `{}`", file.path.display());
        let (mut from, mut left) = (fs::File::open(&file.path).with_context(unreadable)?, file.bytes);
        loop {
            let mut data = vec![0; usize::try_from(left).unwrap_or(CHUNK).min(CHUNK)];
            from.read_exact(&mut data).with_context(unreadable)?;
            left -= data.len() as u64;
            if !send(v1::ExportChunk { file: file.name.clone(), data: data.into() }) {
                return Ok(());
            }
            if left == 0 {
                break;
            }
        }
    }
    Ok(())
}
