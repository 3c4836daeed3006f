//! Finds GOAWAY frames in the streams that a server opens. Pure.
//!
//! The frame names the first request that the server will not process, and the server need not reset that request's stream
//! (RFC 9114 5.2). `h3` keeps the id to itself, so such a request would wait for its timeout.

use bytes::{Buf, BytesMut};

use super::frames::varint;

const CONTROL_STREAM: u64 = 0;
const GOAWAY: u64 = 7;

/// Reads one unidirectional stream. The caller limits its length.
#[derive(Default)]
pub(super) struct GoAways {
    stream_type: Option<u64>,
    /// The start of an incomplete frame.
    held: BytesMut,
}

impl GoAways {
    /// Returns the stream id in the last GOAWAY frame that `chunk` completes.
    pub(super) fn read(&mut self, chunk: &[u8]) -> Option<u64> {
        if self.stream_type.is_some_and(|stream_type| stream_type != CONTROL_STREAM) {
            return None;
        }
        self.held.extend_from_slice(chunk);
        let mut rest = &self.held[..];
        if self.stream_type.is_none() {
            self.stream_type = Some(varint(&mut rest)?);
        }

        let mut id = None;
        while self.stream_type == Some(CONTROL_STREAM)
            && let Some((kind, mut payload, after)) = split_frame(rest)
        {
            if kind == GOAWAY {
                id = varint(&mut payload);
            }
            rest = after;
        }
        self.held.advance(self.held.len() - rest.len());
        id
    }
}

/// The type and payload of the first frame, and the bytes after it.
fn split_frame(mut bytes: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let kind = varint(&mut bytes)?;
    let length = usize::try_from(varint(&mut bytes)?).ok()?;
    let (payload, after) = bytes.split_at_checked(length)?;
    Some((kind, payload, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_found_however_the_stream_is_cut() {
        let cases: [(&[u8], Option<u64>); 5] = [
            (&[0, 4, 0, 7, 1, 8], Some(8)),
            (&[0x40, 0, 4, 2, 7, 1, 7, 2, 0x41, 0, 7, 1, 4], Some(4)),
            (&[0, 4, 3, 7, 1, 8], None),
            (&[0, 7, 2, 0x41], None),
            (&[2, 7, 1, 8], None),
        ];
        for (stream, expected) in cases {
            for size in 1..=stream.len() {
                let mut reader = GoAways::default();
                let found: Vec<u64> = stream.chunks(size).filter_map(|chunk| reader.read(chunk)).collect();
                assert_eq!(found.last().copied(), expected, "{stream:?} in chunks of {size}");
            }
        }
    }
}
