//! Filters the frames of a response stream before `h3` reads them. Pure.
//!
//! `h3` buffers any frame but DATA up to its declared length, and reads ahead without bound when a chunk holds
//! several frames. It takes an empty DATA frame, or a stream that ends inside one, for the end of the body. So it gets
//! chunks that never span frames, HEADERS of bounded size, and neither empty nor unknown frames.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::transport::MAX_HEADER_LIST;

const DATA: u64 = 0;
const HEADERS: u64 = 1;
/// Bytes of empty and unknown frames that may follow each other.
const MAX_SKIPPED: u64 = 64 * 1024;

/// What is wrong with a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("the response head is larger than {MAX_HEADER_LIST} bytes")]
    HeadTooLarge,
    #[error("the server sent too many bytes that belong to no response")]
    Flood,
    #[error("the server sent an unexpected frame of type {0:#x}")]
    Unexpected(u64),
    #[error("the server ended the stream early")]
    Truncated,
}

#[derive(Default)]
pub(super) struct Frames {
    /// The frame header so far and, for HEADERS, the payload. Copied, since a slice would keep its datagram alive.
    held: BytesMut,
    /// The type of the current frame and its outstanding payload; `None` while its header is read.
    current: Option<(u64, u64)>,
    skipped: u64,
    seen_headers: bool,
}

impl Frames {
    /// Takes the next chunk for `h3` out of `input`. `None` once the input is used up.
    pub(super) fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, Violation> {
        while !input.is_empty() {
            let Some((kind, left)) = self.current else {
                self.held.put_u8(input.get_u8());
                let mut header = &self.held[..];
                let Some(kind) = varint(&mut header) else { continue };
                let Some(length) = varint(&mut header) else { continue };
                self.begin(kind, length)?;
                if kind == DATA && length > 0 {
                    return Ok(Some(self.held.split().freeze()));
                }
                continue;
            };
            let payload = input.split_to(input.len().min(usize::try_from(left).unwrap_or(usize::MAX)));
            let left = left - payload.len() as u64;
            self.current = (left > 0).then_some((kind, left));
            if kind == DATA {
                return Ok(Some(payload));
            }
            if kind == HEADERS {
                self.held.extend_from_slice(&payload);
                if left == 0 {
                    return Ok(Some(self.held.split().freeze()));
                }
            }
        }
        Ok(None)
    }

    fn begin(&mut self, kind: u64, length: u64) -> Result<(), Violation> {
        match (kind, length) {
            (HEADERS, _) if length > MAX_HEADER_LIST.into() => return Err(Violation::HeadTooLarge),
            (HEADERS, 1..) => self.seen_headers = true,
            (DATA, _) if !self.seen_headers => return Err(Violation::Unexpected(kind)),
            (DATA, 1..) => self.skipped = 0,
            // Empty HEADERS, control frames, server push and HTTP/2's types (RFC 9114 7.2).
            (0x1..=0x9 | 0xd, _) => return Err(Violation::Unexpected(kind)),
            _ => {
                self.skipped = self.skipped.saturating_add(self.held.len() as u64 + length);
                self.held.clear();
            }
        }
        self.current = (length > 0).then_some((kind, length));
        if self.skipped > MAX_SKIPPED { Err(Violation::Flood) } else { Ok(()) }
    }

    /// Checks that the stream may end here.
    pub(super) fn end(&self) -> Result<(), Violation> {
        let complete = self.seen_headers && self.current.is_none() && self.held.is_empty();
        if complete { Ok(()) } else { Err(Violation::Truncated) }
    }
}

/// Takes a variable-length integer (RFC 9000 16), if all of it is there.
pub(super) fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = 1_usize << (bytes.first()? >> 6);
    Some(bytes.try_get_uint(length).ok()? & (u64::MAX >> (66 - 8 * length)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn filter(stream: &[u8], chunk: usize) -> Result<Vec<u8>, Violation> {
        let (mut frames, mut passed) = (Frames::default(), Vec::new());
        for mut input in stream.chunks(chunk).map(Bytes::copy_from_slice) {
            while let Some(chunk) = frames.next(&mut input)? {
                passed.extend(chunk);
            }
        }
        frames.end().map(|()| passed)
    }

    #[test]
    fn only_headers_and_data_pass() {
        let stream = b"\x21\x01?\x01\x02hh\x00\x00\x40\x41\x00\x00\x40\x03abc";
        for chunk in 1..=stream.len() {
            assert_eq!(filter(stream, chunk).unwrap(), b"\x01\x02hh\x00\x40\x03abc");
        }
    }

    proptest! {
        #[test]
        fn chunking_changes_nothing(rest in prop::collection::vec(prop_oneof![0..3_u8, any::<u8>()], 0..40)) {
            let stream = [&b"\x01\x01h"[..], &rest].concat();
            prop_assert_eq!(filter(&stream, 1), filter(&stream, 64));
        }
    }
}
