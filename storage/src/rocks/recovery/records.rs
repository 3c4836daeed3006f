//! Reads RocksDB's log format, which the write-ahead log and the MANIFEST share (`db/log_format.h`).
//!
//! A file consists of blocks, and a record of one fragment in each block that it touches. A fragment has a masked CRC-32C, a
//! length (u16), a type (u8) and a body. Integers are little endian.

use std::io::{self, Read};

const BLOCK: usize = 32 << 10;
const HEADER: usize = 7;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
const CRC_MASK: u32 = 0xa282_ead8;
/// The smallest unit that a disk writes whole or not at all.
const SECTOR: usize = 512;
/// A sector that ends with this many zeros may have reached the disk while it was being filled.
const UNFILLED: usize = 32;
/// How much of a record the visitor is sure to get.
const HEAD: usize = 256;

/// The start of a record.
#[derive(Clone, Copy)]
pub(super) enum Record<'a> {
    /// It is whole, and so are all before it.
    Intact(&'a [u8]),
    /// It follows an invalid one.
    Stray(&'a [u8]),
}

/// How a file ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// With a whole record.
    Clean,
    /// The record at this offset lacks its end or a sector, as after an interrupted write.
    Torn(u64),
    /// The record at this offset is invalid in another way.
    Damaged(u64),
}

struct Fragment<'a> {
    kind: u8,
    body: &'a [u8],
}

/// Visits the records of a file.
pub(super) fn scan(mut file: impl Read, mut visit: impl FnMut(Record<'_>)) -> io::Result<End> {
    let mut block = Vec::with_capacity(BLOCK);
    let mut block_start = 0;
    let mut intact_bytes = 0;
    let mut head = Vec::with_capacity(HEAD);
    let mut end = End::Clean;
    // Whether the first invalid fragment is continued in the next block. If that part is missing, the record was never synced.
    let mut is_continued = false;
    while (&mut file).take(BLOCK as u64).read_to_end(&mut block)? > 0 {
        if std::mem::take(&mut is_continued) && block.iter().take(SECTOR).all(|byte| *byte == 0) {
            end = End::Torn(intact_bytes);
        }
        let mut at = 0;
        while at + HEADER <= block.len() {
            let Some(Fragment { kind, body }) = fragment(&block[at..]) else {
                if end == End::Clean {
                    end = if looks_torn(&block, at) {
                        End::Torn(intact_bytes)
                    } else {
                        End::Damaged(intact_bytes)
                    };
                    is_continued = block[at + HEADER - 1] == FIRST && fragment_end(&block, at) == BLOCK;
                }
                at += 1;
                continue;
            };
            at += HEADER + body.len();
            if end != End::Clean {
                if matches!(kind, FULL | FIRST) {
                    visit(Record::Stray(body));
                }
                continue;
            }
            head.extend_from_slice(&body[..body.len().min(HEAD - head.len())]);
            if matches!(kind, FULL | LAST) {
                visit(Record::Intact(&head));
                head.clear();
                intact_bytes = block_start + at as u64;
            }
        }
        block_start += block.len() as u64;
        block.clear();
    }
    if is_continued || end == End::Clean && intact_bytes < block_start {
        end = End::Torn(intact_bytes);
    }
    Ok(end)
}

/// The valid fragment at the start of `bytes`. Our options make RocksDB write no other types.
fn fragment(bytes: &[u8]) -> Option<Fragment<'_>> {
    let &[.., low, high, _] = bytes.first_chunk::<HEADER>()?;
    fragment_of_length(bytes, u16::from_le_bytes([low, high]).into())
}

fn fragment_of_length(bytes: &[u8], length: usize) -> Option<Fragment<'_>> {
    let &[a, b, c, d, _, _, kind] = bytes.first_chunk::<HEADER>()?;
    if !matches!(kind, FULL | FIRST | MIDDLE | LAST) {
        return None;
    }
    let checked = bytes.get(HEADER - 1..HEADER + length)?;
    let crc = crc_fast::crc32_iscsi(checked).rotate_right(15).wrapping_add(CRC_MASK);
    (crc == u32::from_le_bytes([a, b, c, d])).then_some(Fragment { kind, body: &checked[1..] })
}

/// Where the fragment at `at` ends, according to its header.
fn fragment_end(block: &[u8], at: usize) -> usize {
    at + HEADER + usize::from(u16::from_le_bytes([block[at + 4], block[at + 5]]))
}

/// Whether an interrupted write explains the invalid fragment at `at`. What was never written reads as zeros, which is also
/// how etcd recognises a torn entry.
fn looks_torn(block: &[u8], at: usize) -> bool {
    let end = fragment_end(block, at);
    if end > block.len() {
        let length = end - at - HEADER;
        // The checksum does not cover the length.
        let is_flipped = |bit| fragment_of_length(&block[at..], length ^ (1_usize << bit)).is_some();
        return end <= BLOCK && !(0..u16::BITS).any(is_flipped);
    }
    let mut from = at;
    while from < end {
        let to = (from + 1).next_multiple_of(SECTOR).min(block.len());
        let zeros = block[from..to].iter().rev().take_while(|byte| **byte == 0).count();
        if to - zeros < end && zeros >= UNFILLED.min(to - from) {
            return true;
        }
        from = to;
    }
    false
}
