//! A body that is too large for its record, and is an attachment of the spool instead.

use std::{
    fs::File,
    io::{self, Read},
    path::PathBuf,
};

/// What a record knows of such a body. It stands for the body of the record's exchange, and for its file.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LargeBody {
    /// In bytes, without content codings.
    #[prost(uint64, tag = "1")]
    pub length: u64,
    /// Its CRC-32.
    #[prost(uint32, tag = "2")]
    pub crc: u32,
    /// Its SHA-1.
    #[prost(bytes = "vec", tag = "3")]
    pub sha1: Vec<u8>,
}

/// A [`LargeBody`] with its file.
#[derive(Clone, Debug)]
pub struct Attachment {
    pub(crate) body: LargeBody,
    pub(crate) path: PathBuf,
}

/// The bytes of a body or a file, wherever they are.
#[derive(Clone, Copy, Debug)]
pub enum Payload<'a> {
    /// In the record.
    Inline(&'a [u8]),
    /// Beside it.
    Attached(&'a Attachment),
}

impl<'a> Payload<'a> {
    /// The attachment if the record has one, and else `bytes`.
    pub(crate) fn of(bytes: &'a [u8], attachment: Option<&'a Attachment>) -> Self {
        attachment.map_or(Self::Inline(bytes), Self::Attached)
    }

    pub(crate) fn len(self) -> u64 {
        match self {
            Self::Inline(bytes) => bytes.len() as u64,
            Self::Attached(attachment) => attachment.body.length,
        }
    }

    /// A reader, which fails at the end if the file is damaged.
    pub(crate) fn reader(self) -> io::Result<Box<dyn Read + Send + 'a>> {
        match self {
            Self::Inline(bytes) => Ok(Box::new(bytes)),
            Self::Attached(attachment) => {
                let file = File::open(&attachment.path).map_err(|error| attachment.failed(&error))?;
                Ok(Box::new(Verifier { attachment, file, crc: crc32fast::Hasher::new(), length: 0 }))
            }
        }
    }
}

impl Attachment {
    fn failed(&self, cause: &dyn std::fmt::Display) -> io::Error {
        io::Error::other(format!("cannot read the body in `{}`: {cause}", self.path.display()))
    }
}

struct Verifier<'a> {
    attachment: &'a Attachment,
    file: File,
    crc: crc32fast::Hasher,
    length: u64,
}

impl Read for Verifier<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer).map_err(|error| self.attachment.failed(&error))?;
        self.crc.update(&buffer[..count]);
        self.length += count as u64;
        let expected = &self.attachment.body;
        let is_end = count == 0 && !buffer.is_empty();
        if is_end && (self.length, self.crc.clone().finalize()) != (expected.length, expected.crc) {
            return Err(self.attachment.failed(&"it is damaged; restore it, or start over with --fresh"));
        }
        Ok(count)
    }
}

/// The next `size` bytes of `input`; fewer only at its end.
pub(crate) fn read_block(input: &mut impl Read, size: usize) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    input.take(size as u64).read_to_end(&mut block)?;
    Ok(block)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_not_delivered() {
        let dir = tempfile::tempdir().unwrap();
        let body = LargeBody { length: 4, crc: crc32fast::hash(b"body"), sha1: Vec::new() };
        let attachment = Attachment { body, path: dir.path().join("file") };
        for (content, is_intact) in [("body", true), ("bode", false), ("bod", false)] {
            std::fs::write(&attachment.path, content).unwrap();
            let read = io::read_to_string(Payload::Attached(&attachment).reader().unwrap());
            assert_eq!(read.is_ok(), is_intact, "{content}");
        }
    }
}
