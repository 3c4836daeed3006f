//! Writes one gzip member (RFC 1952) per WARC record. The compressor is reused, because creating one costs more than
//! compressing a small record.

use std::io::{self, Read as _};

use flate2::{Compress, Compression, FlushCompress, Status, read::GzEncoder};

use super::record::WarcRecord;
use crate::record::{Payload, read_block};

const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// At level 1, shorter records are stored: resetting the compressor clears 128 KiB, to save about 150 bytes.
const MIN_COMPRESSED: usize = 1 << 10;
/// The capacity that the output buffer keeps after a huge record.
const MAX_RETAINED: usize = 4 << 20;
/// The minimum free space that the compressor is given.
const MIN_SPARE: usize = 16 << 10;

/// The size of the pieces in which a record with an attachment is passed on.
const PIECE: usize = 1 << 20;

pub(super) struct Members {
    level: Compression,
    deflate: Compress,
    /// Whether speed matters more than size.
    fast: bool,
    out: Vec<u8>,
}

impl Members {
    pub(super) fn new(level: u32) -> Self {
        let fast = level <= 1;
        let level = Compression::new(level.min(9));
        Self { level, deflate: Compress::new(level, false), fast, out: Vec::new() }
    }

    /// Passes the member of `record` to `write` and returns its length. `fail` converts an error that is not one of `write`.
    pub(super) fn write<E>(
        &mut self,
        record: &WarcRecord<'_>,
        fail: impl Fn(io::Error) -> E,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<u64, E> {
        let parts = record.parts();
        let Some(attachment) = record.attachment() else {
            let member = self.member(&parts).map_err(fail)?;
            return write(member).map(|()| member.len() as u64);
        };
        let [header, head, _, end] = parts;
        let body = Payload::Attached(attachment).reader().map_err(&fail)?;
        let mut member = GzEncoder::new(header.chain(head).chain(body).chain(end), self.level);
        let mut length = 0;
        loop {
            let piece = read_block(&mut member, PIECE).map_err(&fail)?;
            if piece.is_empty() {
                return Ok(length);
            }
            write(&piece)?;
            length += piece.len() as u64;
        }
    }

    /// A member that holds the concatenation of `parts`.
    fn member(&mut self, parts: &[&[u8]]) -> io::Result<&[u8]> {
        self.out.clear();
        self.out.shrink_to(MAX_RETAINED);
        self.out.extend_from_slice(&HEADER);
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if self.fast && length < MIN_COMPRESSED {
            self.store(parts, length as u16);
        } else {
            self.compress(parts)?;
        }
        let mut crc = crc32fast::Hasher::new();
        parts.iter().for_each(|part| crc.update(part));
        self.out.extend_from_slice(&crc.finalize().to_le_bytes());
        self.out.extend_from_slice(&(length as u32).to_le_bytes());
        Ok(&self.out)
    }

    /// Writes a final stored block (RFC 1951, section 3.2.4).
    fn store(&mut self, parts: &[&[u8]], length: u16) {
        self.out.push(1);
        self.out.extend_from_slice(&length.to_le_bytes());
        self.out.extend_from_slice(&(!length).to_le_bytes());
        parts.iter().for_each(|part| self.out.extend_from_slice(part));
    }

    fn compress(&mut self, parts: &[&[u8]]) -> io::Result<()> {
        self.deflate.reset();
        for part in parts {
            let mut rest = *part;
            while !rest.is_empty() {
                self.out.reserve(MIN_SPARE.max(rest.len() / 4));
                let before = self.deflate.total_in();
                self.deflate.compress_vec(rest, &mut self.out, FlushCompress::None)?;
                rest = &rest[(self.deflate.total_in() - before) as usize..];
            }
        }
        loop {
            self.out.reserve(MIN_SPARE);
            if self.deflate.compress_vec(&[], &mut self.out, FlushCompress::Finish)? == Status::StreamEnd {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_and_compressed_members_decode() {
        for level in [0, 1, 6] {
            let mut members = Members::new(level);
            for length in [0, MIN_COMPRESSED, MIN_COMPRESSED - 1, 100_000, 1] {
                let text = "a".repeat(length);
                let (head, tail) = text.as_bytes().split_at(length / 2);
                let member = members.member(&[head, &[], tail]).unwrap();
                assert_eq!(io::read_to_string(flate2::read::GzDecoder::new(member)).unwrap(), text);
            }
        }
    }
}
