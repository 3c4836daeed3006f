//! Encodes a group's rows as snapshot chunks, which [`super::rpc`] transfers. Keys omit the group and generation, so
//! all nodes produce the same chunks at the same applied index.

use std::ops::ControlFlow;

use bytes::Bytes;
use dolomedes_storage::{
    Result,
    codec::{
        DecodeError, Decoder, Encoder,
        key::{KeyBuilder, successor},
    },
    engine::{Family, Reader},
};

const VERSION: u8 = 1;

/// A chunk, or a page of a scan, ends with the row that reaches this size.
pub const CHUNK_BYTES: usize = 1 << 20;

/// The families that hold rows of the state machine, in the order in which they are sent.
pub(super) const FAMILIES: [Family; 2] = [Family::State, Family::Seen];

/// The last row of a chunk: the position of its family in [`FAMILIES`], and its key.
pub type ChunkCursor = (u8, Bytes);

/// Rows by key.
pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// The key prefix of a generation. It must match the state machine's tables.
pub(crate) fn prefix(group: u32, generation: u64) -> Vec<u8> {
    KeyBuilder::new().u32(group).u64(generation).build()
}

/// The next rows of `family` after the key `after`, with `prefix` stripped. Empty at the end.
pub(super) fn page(reader: &dyn Reader, family: Family, prefix: &[u8], after: Option<&[u8]>) -> Result<Rows> {
    let Some(end) = successor(prefix) else { return Ok(Rows::new()) };
    let start = match after {
        Some(after) => [prefix, after, &[0]].concat(),
        None => prefix.to_vec(),
    };
    let (mut rows, mut bytes) = (Rows::new(), 0);
    reader.scan(family, &start, &end, &mut |key, value| {
        bytes += key.len() + value.len();
        rows.push((key[prefix.len()..].to_vec(), value.to_vec()));
        if bytes >= CHUNK_BYTES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(rows)
}

/// The chunk after the cursor `after`, and the next cursor; `None` at the end.
pub(crate) fn next_chunk(
    reader: &dyn Reader,
    prefix: &[u8],
    after: Option<&ChunkCursor>,
) -> Result<Option<(Bytes, ChunkCursor)>> {
    let first = after.map_or(0, |(family, _)| *family);
    for number in first..FAMILIES.len() as u8 {
        let key = after.filter(|(family, _)| *family == number).map(|(_, key)| &key[..]);
        let rows = page(reader, FAMILIES[usize::from(number)], prefix, key)?;
        if let Some((last, _)) = rows.last() {
            let place = (number, Bytes::copy_from_slice(last));
            return Ok(Some((encode(number, &rows), place)));
        }
    }
    Ok(None)
}

fn encode(family: u8, rows: &Rows) -> Bytes {
    let mut encoder = Encoder::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 4);
    encoder.u8(VERSION).u8(family).list(rows, |encoder, (key, value)| {
        encoder.bytes(key).bytes(value);
    });
    encoder.finish().into()
}

/// Reads a chunk: the position of its family, and its rows, at least one, in ascending order.
pub fn decode(bytes: &[u8]) -> std::result::Result<(u8, Rows), DecodeError> {
    let mut decoder = Decoder::new("a snapshot chunk", bytes);
    if decoder.u8()? != VERSION {
        return Err(decoder.error("its version is not supported by this release"));
    }
    let family = decoder.u8()?;
    if usize::from(family) >= FAMILIES.len() {
        return Err(decoder.error("its family is not supported by this release"));
    }
    let rows = decoder.list(|decoder| Ok((decoder.bytes()?.to_vec(), decoder.bytes()?.to_vec())))?;
    if rows.is_empty() || rows.windows(2).any(|pair| pair[0].0 >= pair[1].0) {
        return Err(decoder.error("its rows are not sorted"));
    }
    decoder.finish()?;
    Ok((family, rows))
}
