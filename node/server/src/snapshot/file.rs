//! The format of a snapshot data file: a sequence of chunks from one group, each a length (u32, little
//! endian) followed by Zstandard data. The file's checksum is in the manifest.

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, Bytes};

/// Fast, and still compresses rows by a factor of three to five.
const LEVEL: i32 = 1;
/// Maximum chunk size. A chunk ends soon after 1 MiB, and a row is no larger than a command.
const CHUNK_BYTES: usize = 16 << 20;
const HEAD: usize = 4;

/// Compresses a chunk.
pub(super) fn compress(chunk: &[u8]) -> std::io::Result<Vec<u8>> {
    zstd::bulk::compress(chunk, LEVEL)
}

/// Appends a compressed chunk to a file.
pub(super) fn append(file: &mut Vec<u8>, chunk: &[u8]) -> anyhow::Result<()> {
    let length = u32::try_from(chunk.len()).context("a snapshot chunk is too large")?;
    file.extend_from_slice(&length.to_le_bytes());
    file.extend_from_slice(chunk);
    Ok(())
}

/// Removes the first chunk from a non-empty file and decompresses it.
pub(super) fn take_first(file: &mut Bytes) -> anyhow::Result<Bytes> {
    ensure!(file.len() >= HEAD, "a snapshot file is truncated");
    let length = file.get_u32_le() as usize;
    ensure!(file.len() >= length, "a snapshot file is truncated");
    let chunk = zstd::bulk::decompress(&file.split_to(length), CHUNK_BYTES);
    Ok(chunk.context("cannot decompress a snapshot chunk")?.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn chunks_round_trip_in_order(chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..9)) {
            let mut file = Vec::new();
            for chunk in &chunks {
                append(&mut file, &compress(chunk).unwrap()).unwrap();
            }
            let mut file = Bytes::from(file);
            for chunk in &chunks {
                prop_assert_eq!(&take_first(&mut file).unwrap()[..], &chunk[..]);
            }
            prop_assert!(file.is_empty());
        }

        #[test]
        fn garbage_is_an_error(garbage in prop::collection::vec(any::<u8>(), 1..100)) {
            // Four zeros are the length of an empty chunk.
            prop_assume!(!garbage.starts_with(&[0; HEAD]));
            prop_assert!(take_first(&mut Bytes::from(garbage.clone())).is_err());
            let mut framed = Vec::new();
            append(&mut framed, &garbage).unwrap();
            prop_assert!(take_first(&mut Bytes::from(framed)).is_err());
        }
    }
}
