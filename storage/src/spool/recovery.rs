//! Verifies the segments of a spool at startup, and makes the last one durable.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

use super::{
    reader::Span,
    segment::{self, HEADER, Header},
};
use crate::{Error, Result, file};

/// A verified segment, without any torn write at its end.
pub(super) struct Checked {
    pub(super) span: Span,
    pub(super) last: u64,
    pub(super) cut: u64,
    /// How many bytes its records show to have been synced.
    synced_bytes: usize,
}

/// Verifies a segment that was synced before the next one began.
pub(super) fn check_closed(path: &Path, first: u64) -> Result<Checked> {
    check(&read(path)?, path, first, false)
}

/// Verifies the last segment and cuts off a torn write. The rest counts as synced from here on.
///
/// After a failed sync, Linux keeps the pages that it could not write and marks them clean. They read well until the next
/// reboot, and no later sync writes them. So this writes again what is not known to be synced.
pub(super) fn recover_last(path: &Path, first: u64) -> Result<Checked> {
    let bytes = read(path)?;
    let checked = check(&bytes, path, first, true)?;
    let doubtful = &bytes[checked.synced_bytes..checked.span.bytes as usize];
    let rewrite = || -> io::Result<()> {
        let segment = File::options().write(true).open(path)?;
        segment.set_len(checked.span.bytes)?;
        segment.write_all_at(doubtful, checked.synced_bytes as u64)?;
        segment.sync_all()?;
        file::sync_name(path)
    };
    rewrite().map_err(|source| Error::io("recover the segment", path, source))?;
    Ok(checked)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|source| Error::io("read the segment", path, source))
}

fn check(bytes: &[u8], path: &Path, first: u64, is_last: bool) -> Result<Checked> {
    let header = Header::decode(bytes, path)?;
    if header.first != first || first == 0 {
        return Err(Error::corrupt(
            format!("spool segment `{}`", path.display()),
            format!("it begins with record {}, which does not match its name", header.first),
        ));
    }
    let mut at = HEADER;
    let mut next = first;
    let mut synced_bytes = HEADER;
    while at < bytes.len() {
        match segment::parse_record(&bytes[at..], header.salt, next) {
            Ok(size) => {
                if segment::follows_sync(&bytes[at..]) {
                    synced_bytes = at;
                }
                at += size;
                next += 1;
            }
            Err(_) if is_last && !segment::proves_damage(&bytes[at..], header.salt, next) => break,
            Err(detail) => {
                return Err(Error::corrupt(
                    format!("spool segment `{}` at byte {at}", path.display()),
                    format!("record {next}: {detail}"),
                ));
            }
        }
    }
    let span = Span { first, salt: header.salt, bytes: at as u64 };
    Ok(Checked { span, last: next - 1, cut: (bytes.len() - at) as u64, synced_bytes })
}
