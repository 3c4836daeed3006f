//! The compressed frames that carry blocks. Each frame names its codec, which the sender chooses. A core.

use anyhow::{Context as _, bail, ensure};

/// A checksum, the codec, and the sizes with and without compression.
pub(super) const HEADER: usize = CHECKSUM + 9;
const CHECKSUM: usize = 16;
/// The data in one frame that is sent. Servers use the same size.
const FRAME_BYTES: usize = 1 << 20;
const MAX_FRAME_BYTES: usize = 64 << 20;
const NONE: u8 = 0x02;
const LZ4: u8 = 0x82;
const ZSTD: u8 = 0x90;

/// Appends `data` as LZ4 frames, which every server reads.
pub(super) fn compress(data: &[u8], to: &mut Vec<u8>) -> anyhow::Result<()> {
    for chunk in data.chunks(FRAME_BYTES) {
        let packed = lz4::block::compress(chunk, None, false)?;
        let start = to.len();
        to.extend([0; CHECKSUM]);
        to.push(LZ4);
        to.extend(((HEADER - CHECKSUM + packed.len()) as u32).to_le_bytes());
        to.extend((chunk.len() as u32).to_le_bytes());
        to.extend_from_slice(&packed);
        let (sum, rest) = to[start..].split_at_mut(CHECKSUM);
        sum.copy_from_slice(&checksum(rest));
    }
    Ok(())
}

/// The length of the whole frame that starts with `header`.
pub(super) fn length(header: &[u8]) -> anyhow::Result<usize> {
    Ok((CHECKSUM + size_at(header, CHECKSUM + 1)?).max(HEADER))
}

/// The data of a whole frame.
pub(super) fn decompress(frame: &[u8]) -> anyhow::Result<Vec<u8>> {
    let size = size_at(frame, CHECKSUM + 5)?;
    ensure!(frame[..CHECKSUM] == checksum(&frame[CHECKSUM..]), "a compressed frame has a wrong checksum");
    let packed = &frame[HEADER..];
    let data = match frame[CHECKSUM] {
        NONE => packed.to_vec(),
        LZ4 => lz4::block::decompress(packed, Some(size.try_into()?)).context("invalid LZ4 data")?,
        ZSTD => zstd::bulk::decompress(packed, size).context("invalid ZSTD data")?,
        codec => bail!(
            "the server compresses with the unknown codec {codec:#04x}; set the user's network_compression_method to LZ4, \
             ZSTD or NONE"
        ),
    };
    ensure!(data.len() == size, "a compressed frame has {} bytes instead of {size}", data.len());
    Ok(data)
}

fn size_at(frame: &[u8], at: usize) -> anyhow::Result<usize> {
    let bytes = frame.get(at..).and_then(<[u8]>::first_chunk).context("a compressed frame is cut off")?;
    let size = u32::from_le_bytes(*bytes) as usize;
    ensure!(size <= MAX_FRAME_BYTES, "a compressed frame has {size} bytes; the limit is {MAX_FRAME_BYTES}");
    Ok(size)
}

/// CityHash 1.0.2, with the high half first.
fn checksum(bytes: &[u8]) -> [u8; CHECKSUM] {
    cityhash_rs::cityhash_102_128(bytes).rotate_left(64).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_round_trip_and_faults_are_named() {
        let (data, mut frames) = (b"dolomedes ".repeat(FRAME_BYTES / 8), Vec::new());
        compress(&data, &mut frames).unwrap();
        let (first, second) = frames.split_at(length(&frames).unwrap());
        assert!([first, second].map(|frame| decompress(frame).unwrap()).concat() == data);

        let mut plain = [&[0; CHECKSUM][..], b"\x02\x0c\0\0\0\x03\0\0\0abc"].concat();
        let sum = checksum(&plain[CHECKSUM..]);
        plain[..CHECKSUM].copy_from_slice(&sum);
        assert_eq!((length(&plain).unwrap(), decompress(&plain).unwrap()), (plain.len(), b"abc".to_vec()));

        let error = |at: usize, byte: u8, sealed: bool| {
            let mut frame = second.to_vec();
            frame[at] = byte;
            if sealed {
                let sum = checksum(&frame[CHECKSUM..]);
                frame[..CHECKSUM].copy_from_slice(&sum);
            }
            decompress(&frame).unwrap_err().to_string()
        };
        assert!(error(HEADER + 1, 0, false).contains("checksum"));
        assert!(error(CHECKSUM, 0x93, true).contains("unknown codec 0x93"));
        assert!(error(CHECKSUM, ZSTD, true).contains("invalid ZSTD"));
        assert!(error(HEADER - 1, 0xff, true).contains("the limit"));
    }
}
