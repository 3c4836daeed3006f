//! Reads files in chunks, without checksums.

use std::{fs, io::Read as _, path::PathBuf};

use anyhow::Context as _;
use dolomedes_netproto::wire::v1;

/// Bytes of a file in one chunk.
pub(super) const CHUNK: usize = 256 << 10;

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
