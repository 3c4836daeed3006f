//! Receives a body chunk by chunk, decodes its content codings and stops at the size limits, so memory is
//! bounded whatever the server sends. No I/O and no clock.

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, header};

use super::decode::{Coding, Decoder, Step};

/// Maximum number of stacked content codings. Legitimate servers use no more.
pub const MAX_CODINGS: usize = 2;

/// The compression ratio is not checked below this decoded size, because a mostly blank page compresses very
/// well.
const RATIO_CHECK_THRESHOLD: u64 = 1024 * 1024;

/// Size of the buffer between two stacked codings.
const SCRATCH: usize = 32 * 1024;

/// The most that is decoded at once from a body that does not stay in memory. More counts as a decompression bomb.
const MAX_PASSING: u64 = 128 << 20;

/// Size limits of a response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of the body as received.
    pub wire_bytes: u64,
    /// Bytes of the body after decoding. Also limits the intermediate output of stacked codings.
    pub decoded_bytes: u64,
    /// Maximum decoded bytes per received byte, checked beyond 1 MiB of output. HTML seldom exceeds 20 and
    /// log-like text 100. Deflate cannot exceed 1032; brotli and zstd have no bound.
    pub ratio: u32,
}

impl Default for Limits {
    /// 16 MiB received, 16 MiB decoded, 256 to 1.
    fn default() -> Self {
        Self { wire_bytes: 16 << 20, decoded_bytes: 16 << 20, ratio: 256 }
    }
}

/// Why a body is truncated. The bytes that were kept are a prefix of the full body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cut {
    /// [`Limits::wire_bytes`] was reached.
    WireSize,
    /// [`Limits::decoded_bytes`] was reached.
    DecodedSize,
    /// [`Limits::ratio`] was exceeded.
    Ratio,
    /// The connection or the compressed stream ended early.
    Incomplete,
    /// The framing of the body (chunked coding) is broken.
    Framing,
    /// The compressed data is corrupt, fails its checksum, or needs a zstd window above 8 MiB.
    Damaged,
    /// A content coding is not known, or there are too many: the body is as received.
    UnknownCoding,
}

impl Cut {
    /// A short stable name: snake case, never changed once released.
    pub fn as_str(self) -> &'static str {
        match self {
            Cut::WireSize => "wire_size",
            Cut::DecodedSize => "decoded_size",
            Cut::Ratio => "ratio",
            Cut::Incomplete => "incomplete",
            Cut::Framing => "framing",
            Cut::Damaged => "damaged",
            Cut::UnknownCoding => "unknown_coding",
        }
    }
}

/// Undoes the content codings of a stored body, within the same limits as a fetch. Also returns why the result is
/// incomplete, if it is.
pub fn decode_body(headers: &HeaderMap, wire: Bytes, limits: Limits) -> (Bytes, Option<Cut>) {
    let mut intake = BodyReceiver::new(headers, limits, false, Some(wire.len() as u64));
    intake.push(wire);
    let taken = intake.finish(None);
    (taken.body, taken.cut)
}

/// A received and decoded body.
#[derive(Debug)]
pub(super) struct ReceivedBody {
    pub(super) body: Bytes,
    pub(super) wire: Option<Bytes>,
    pub(super) wire_bytes: u64,
    /// Including discarded ones.
    pub(super) decoded_bytes: u64,
    pub(super) codings: Vec<Coding>,
    pub(super) cut: Option<Cut>,
}

/// Accumulates and decodes a body.
pub(super) struct BodyReceiver {
    limits: Limits,
    /// In decoding order: the coding that was applied last comes first.
    decoders: Vec<Decoder>,
    codings: Vec<Coding>,
    out: Vec<u8>,
    /// The bytes as received: the body itself if there is no coding, the copy for archives if it is wanted.
    wire: ChunkBuffer,
    keep_wire: bool,
    wire_bytes: u64,
    /// Decoded bytes that have been passed on.
    discarded: u64,
    /// Bytes of intermediate output between two codings.
    between: u64,
    cut: Option<Cut>,
    ended: bool,
    hint: usize,
}

/// Concatenates chunks. A single chunk is not copied.
#[derive(Default)]
enum ChunkBuffer {
    #[default]
    None,
    One(Bytes),
    Many(BytesMut),
}

impl ChunkBuffer {
    fn push(&mut self, chunk: Bytes, hint: usize) {
        *self = match std::mem::take(self) {
            ChunkBuffer::None => ChunkBuffer::One(chunk),
            ChunkBuffer::One(first) => {
                let mut all = BytesMut::with_capacity(hint.max(first.len() + chunk.len()));
                all.extend_from_slice(&first);
                all.extend_from_slice(&chunk);
                ChunkBuffer::Many(all)
            }
            ChunkBuffer::Many(mut all) => {
                all.extend_from_slice(&chunk);
                ChunkBuffer::Many(all)
            }
        };
    }

    fn as_slice(&self) -> &[u8] {
        match self {
            ChunkBuffer::None => &[],
            ChunkBuffer::One(bytes) => bytes,
            ChunkBuffer::Many(bytes) => bytes,
        }
    }

    fn into_bytes(self) -> Bytes {
        match self {
            ChunkBuffer::None => Bytes::new(),
            ChunkBuffer::One(bytes) => bytes,
            ChunkBuffer::Many(bytes) => bytes.freeze(),
        }
    }
}

impl BodyReceiver {
    /// For a response with these headers; `length` is the length of the body as received, if it is known.
    pub(super) fn new(headers: &HeaderMap, limits: Limits, keep_wire: bool, length: Option<u64>) -> Self {
        let (codings, cut) = match codings(headers) {
            Some(codings) => (codings, None),
            None => (Vec::new(), Some(Cut::UnknownCoding)),
        };
        // The declared length is untrusted, so the preallocation is capped.
        let hint = usize::try_from(length.unwrap_or(0).min(limits.wire_bytes).min(1 << 20)).unwrap_or(0);
        Self {
            limits,
            decoders: codings.iter().rev().map(|coding| Decoder::new(*coding)).collect(),
            codings,
            out: Vec::new(),
            wire: ChunkBuffer::None,
            keep_wire,
            wire_bytes: 0,
            discarded: 0,
            between: 0,
            cut,
            ended: false,
            hint,
        }
    }

    /// Bytes received so far.
    pub(super) fn wire_bytes(&self) -> u64 {
        self.wire_bytes
    }

    /// Approximate bytes in memory.
    pub(super) fn held_bytes(&self) -> u64 {
        (self.wire.as_slice().len() + self.out.len()) as u64
    }

    /// The decoded bytes in memory.
    pub(super) fn decoded(&self) -> &[u8] {
        if self.decoders.is_empty() { self.wire.as_slice() } else { &self.out }
    }

    /// Frees them. They still count towards the limits, and the bytes as received are no longer kept.
    pub(super) fn discard_decoded(&mut self) {
        self.discarded += self.decoded().len() as u64;
        self.wire = ChunkBuffer::None;
        self.out = Vec::new();
        self.keep_wire = false;
    }

    /// Adds a chunk. Returns `false` when the caller should stop reading.
    pub(super) fn push(&mut self, mut chunk: Bytes) -> bool {
        let plain = self.decoders.is_empty();
        let cap = self.limits.wire_bytes;
        let left = usize::try_from(cap.saturating_sub(self.wire_bytes)).unwrap_or(usize::MAX);
        let mut full = None;
        if chunk.len() > left {
            chunk.truncate(left);
            full = Some(Cut::WireSize);
        }
        if plain {
            let cap = self.limits.decoded_bytes;
            let left = usize::try_from(cap.saturating_sub(self.wire_bytes)).unwrap_or(usize::MAX);
            if chunk.len() > left {
                chunk.truncate(left);
                full = Some(Cut::DecodedSize);
            }
        }
        self.wire_bytes += chunk.len() as u64;
        if self.keep_wire || plain {
            self.wire.push(chunk.clone(), self.hint);
        }
        if !plain && !self.ended && !chunk.is_empty() {
            match self.feed(&chunk) {
                Ok(()) => {}
                // Do not read the rest of a corrupt body or a decompression bomb.
                Err(cut) => full = Some(cut),
            }
        }
        self.cut = self.cut.or(full);
        full.is_none()
    }

    fn feed(&mut self, chunk: &[u8]) -> Result<(), Cut> {
        if self.out.capacity() == 0 {
            self.out.reserve(self.first_reservation(chunk.len()));
        }
        let caps = Caps::new(&self.limits, self.wire_bytes, self.discarded);
        let step = match self.decoders.as_mut_slice() {
            [only] => drain(only, chunk, &mut self.out, &caps)?,
            [outer, inner] => {
                let mut scratch = Vec::with_capacity(SCRATCH);
                let mut input = chunk;
                loop {
                    let step = outer.decode(&mut input, &mut scratch)?;
                    self.between += scratch.len() as u64;
                    let end = drain(inner, &scratch, &mut self.out, &caps)? == Step::End;
                    scratch.clear();
                    if self.between > self.limits.decoded_bytes {
                        return Err(Cut::DecodedSize);
                    }
                    if end || step != Step::OutputFull {
                        break if end { Step::End } else { step };
                    }
                }
            }
            _ => Step::Input,
        };
        self.ended = step == Step::End;
        Ok(())
    }

    /// An initial capacity that lets most pages decode without reallocating.
    fn first_reservation(&self, chunk: usize) -> usize {
        let cap = usize::try_from(self.limits.decoded_bytes).unwrap_or(usize::MAX).saturating_add(1);
        (self.hint.max(chunk) * 5).clamp(4 * 1024, 1024 * 1024).min(cap.max(16))
    }

    /// Finishes the body. `cut` is set if it ended early.
    pub(super) fn finish(mut self, cut: Option<Cut>) -> ReceivedBody {
        self.cut = self.cut.or(cut);
        if self.cut.is_none() && self.wire_bytes > 0 {
            self.cut = self.flush().err();
        }
        let decoded_bytes = self.discarded + self.decoded().len() as u64;
        let wire = self.wire.into_bytes();
        let (body, wire) = match (self.decoders.is_empty(), self.keep_wire) {
            (true, true) => (wire.clone(), Some(wire)),
            (true, false) => (wire, None),
            (false, true) => (Bytes::from(self.out), Some(wire)),
            (false, false) => (Bytes::from(self.out), None),
        };
        ReceivedBody {
            body,
            wire,
            wire_bytes: self.wire_bytes,
            decoded_bytes,
            codings: self.codings,
            cut: self.cut,
        }
    }

    fn flush(&mut self) -> Result<(), Cut> {
        let caps = Caps::new(&self.limits, self.wire_bytes, self.discarded);
        match self.decoders.as_mut_slice() {
            [only] => self.out.extend(only.finish()?),
            [outer, inner] => {
                let rest = outer.finish()?;
                drain(inner, &rest, &mut self.out, &caps)?;
                self.out.extend(inner.finish()?);
            }
            _ => {}
        }
        Ok(())
    }
}

struct Caps {
    decoded: usize,
    by_ratio: usize,
}

impl Caps {
    fn new(limits: &Limits, wire_bytes: u64, discarded: u64) -> Self {
        let mut by_ratio = wire_bytes.saturating_mul(u64::from(limits.ratio)).max(RATIO_CHECK_THRESHOLD);
        if discarded > 0 {
            by_ratio = by_ratio.saturating_sub(discarded).min(MAX_PASSING);
        }
        Self {
            decoded: usize::try_from(limits.decoded_bytes.saturating_sub(discarded))
                .unwrap_or(usize::MAX - 1),
            by_ratio: usize::try_from(by_ratio).unwrap_or(usize::MAX),
        }
    }
}

/// Decodes all of `input` and appends it to `out`, which grows by doubling up to one byte over its cap.
fn drain(decoder: &mut Decoder, mut input: &[u8], out: &mut Vec<u8>, caps: &Caps) -> Result<Step, Cut> {
    loop {
        if out.capacity() - out.len() < 16 {
            let room = out.len().clamp(4 * 1024, 4 * 1024 * 1024);
            out.reserve_exact(room.min((caps.decoded + 1).saturating_sub(out.len())).max(16));
        }
        let step = decoder.decode(&mut input, out);
        if out.len() > caps.decoded {
            out.truncate(caps.decoded);
            return Err(Cut::DecodedSize);
        }
        if out.len() > caps.by_ratio {
            out.truncate(caps.by_ratio);
            return Err(Cut::Ratio);
        }
        match step? {
            Step::OutputFull => {}
            step => return Ok(step),
        }
    }
}

/// The codings of a response in the order in which they were applied; `None` if one is unknown or there are too many.
fn codings(headers: &HeaderMap) -> Option<Vec<Coding>> {
    let mut codings = Vec::new();
    for value in headers.get_all(header::CONTENT_ENCODING) {
        for name in value.to_str().ok()?.split(',').map(str::trim) {
            // Real servers send values such as "none" and "utf-8" to mean no coding.
            if name.is_empty()
                || ["identity", "none", "utf-8", "utf8", "binary"].contains(&&*name.to_ascii_lowercase())
            {
                continue;
            }
            codings.push(Coding::named(name)?);
            if codings.len() > MAX_CODINGS {
                return None;
            }
        }
    }
    Some(codings)
}
