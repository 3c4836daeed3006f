//! Makes one gzip member (RFC 1952) of each WARC record.

use std::io::{self, Read};

use flate2::{Compression, read::GzEncoder};
use libdeflater::{CompressionLvl, Compressor};

use super::record::WarcRecord;
use crate::record::{Attachment, Payload};

const MAX_LEVEL: u32 = 9;
/// At level 1, shorter records are stored: their Huffman codes would cost as much time as those of a page, to save about 200 bytes.
const MIN_COMPRESSED: usize = 1 << 10;

/// Is reused, because creating a compressor costs more than compressing a small record.
pub(super) struct Members {
    compressor: Compressor,
    /// For short records, if speed matters more than size.
    storer: Option<Compressor>,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Members {
    pub(super) fn new(level: u32) -> Self {
        let at = |level: u32| Compressor::new(CompressionLvl::new(level.cast_signed()).unwrap_or_default());
        Self {
            compressor: at(level.min(MAX_LEVEL)),
            storer: (level == 1).then(|| at(0)),
            input: Vec::new(),
            output: Vec::new(),
        }
    }

    /// A member that holds the concatenation of `parts`.
    pub(super) fn member(&mut self, parts: &[&[u8]]) -> io::Result<Vec<u8>> {
        self.input.clear();
        for part in parts {
            self.input.extend_from_slice(part);
        }
        let is_short = self.input.len() < MIN_COMPRESSED;
        let compressor = self.storer.as_mut().filter(|_| is_short).unwrap_or(&mut self.compressor);
        let bound = compressor.gzip_compress_bound(self.input.len());
        if self.output.len() < bound {
            self.output = vec![0; bound];
        }
        let length = compressor.gzip_compress(&self.input, &mut self.output).map_err(io::Error::other)?;
        Ok(self.output[..length].to_vec())
    }
}

/// The member of a record whose body does not fit in memory.
pub(super) fn stream<'a>(
    record: &'a WarcRecord<'_>,
    body: &'a Attachment,
    level: u32,
) -> io::Result<impl Read + 'a> {
    let [header, head, _, end] = record.parts();
    let body = Payload::Attached(body).reader()?;
    Ok(GzEncoder::new(header.chain(head).chain(body).chain(end), Compression::new(level.min(MAX_LEVEL))))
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
                assert_eq!(io::read_to_string(flate2::read::GzDecoder::new(&*member)).unwrap(), text);
            }
        }
    }
}
