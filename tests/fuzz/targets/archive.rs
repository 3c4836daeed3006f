//! Packs files, since a mutation of an archive seldom passes its checksums.

use std::io::{Cursor, Write as _};

use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

/// `parts` has the name of a file, a line break and its content, and a form feed before each further file.
pub(crate) fn pack(parts: &[u8]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    for part in parts.split(|byte| *byte == b'\x0c') {
        let Some(end) = part.iter().position(|byte| *byte == b'\n') else { continue };
        if archive.start_file(String::from_utf8_lossy(&part[..end]), options).is_ok() {
            archive.write_all(&part[end + 1..]).unwrap();
        }
    }
    archive.finish().map_or_default(Cursor::into_inner)
}
