//! The file that holds a committed offset: a format byte, a body and a CRC-32 of both. It is replaced atomically.

use std::{fs, io, io::Write as _, path::Path};

use dolomedes_storage::Error;

use super::append::replace;
use crate::sink::{Result, SinkError};

const FORMAT: u8 = 1;

/// Replaces the file durably.
pub(crate) fn store(path: &Path, body: &[u8]) -> Result<()> {
    let mut bytes = [&[FORMAT], body].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    replace(path, |file| file.write_all(&bytes))
}

/// The body of the file; `None` if there is no file.
pub(crate) fn load(path: &Path) -> Result<Option<Vec<u8>>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|source| SinkError::io("read", path, source))?,
    };
    let Some((checked @ [format, body @ ..], crc)) = bytes.split_last_chunk::<4>() else {
        return Err(damaged(path, "it is truncated"));
    };
    // A newer format may have another checksum.
    if *format > FORMAT {
        return Err(Error::UnknownFormat {
            place: place(path),
            found: (*format).into(),
            known: FORMAT.into(),
        }
        .into());
    }
    if crc32fast::hash(checked).to_le_bytes() != *crc {
        return Err(damaged(path, "its checksum is wrong"));
    }
    Ok(Some(body.to_vec()))
}

/// The error for a file that cannot be decoded.
pub(crate) fn damaged(path: &Path, detail: impl Into<String>) -> SinkError {
    Error::corrupt(place(path), detail.into()).into()
}

fn place(path: &Path) -> String {
    format!("the offset `{}`", path.display())
}
