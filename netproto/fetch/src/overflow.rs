//! Passes a large body on while it arrives, so that it need not fit in memory.

use std::io;

use bytes::Bytes;
use http::HeaderMap;

use super::body::BodyReceiver;
use super::failure::FetchFailure;

/// The decoded size above which a body is offered to an [`Overflow`].
pub const OVERFLOW_BYTES: u64 = 16 << 20;
/// How much of such a body stays in [`Fetched::body`](super::Fetched::body).
pub const OVERFLOW_START_BYTES: usize = 64 << 10;
/// Bytes that are collected for one write.
const WRITE_BYTES: u64 = 512 << 10;

/// Takes the decoded body of one successful response. See [`Fetcher::send`](super::Fetcher::send).
pub trait Overflow: Send + Sync {
    /// Whether it takes the body that begins with `start`.
    fn accepts(&self, headers: &HeaderMap, start: &[u8]) -> bool;

    /// Whether to read on after the first [`OVERFLOW_START_BYTES`]. Otherwise the body is cut as by a limit on its size.
    fn wants_rest(&self, _headers: &HeaderMap, _start: &[u8]) -> bool {
        true
    }

    /// Where a body that it does not take is cut, as by a limit on its size.
    fn max_held_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Adds the next bytes. An error fails the exchange.
    fn write(&self, bytes: &[u8]) -> io::Result<()>;

    /// The body has ended in a timeout. The response is returned as incomplete, so that the caller can ask for the rest.
    fn timed_out(&self, failure: FetchFailure);
}

/// The state of an [`Overflow`] during one body.
pub(super) struct Diversion<'a> {
    /// `None` once it has declined.
    target: Option<&'a dyn Overflow>,
    headers: &'a HeaderMap,
    /// Present once it has accepted.
    start: Option<Bytes>,
    is_wanted: Option<bool>,
    max_held_bytes: u64,
    pub(super) error: Option<io::Error>,
}

impl<'a> Diversion<'a> {
    pub(super) fn new(target: Option<&'a dyn Overflow>, headers: &'a HeaderMap) -> Self {
        let max_held_bytes = target.map_or(u64::MAX, Overflow::max_held_bytes);
        Self { target, headers, start: None, is_wanted: None, max_held_bytes, error: None }
    }

    /// The overflow, if it has taken the body.
    pub(super) fn taker(&self) -> Option<&'a dyn Overflow> {
        self.target.filter(|_| self.start.is_some())
    }

    pub(super) fn has_enough(&mut self, intake: &BodyReceiver) -> bool {
        if self.target.is_none() {
            return intake.decoded().len() as u64 > self.max_held_bytes;
        }
        let Some(target) = self.target.filter(|_| intake.decoded().len() > OVERFLOW_START_BYTES) else {
            return false;
        };
        !*self.is_wanted.get_or_insert_with(|| target.wants_rest(self.headers, intake.decoded()))
    }

    /// Passes on what `intake` has collected, if that is due. Returns whether it did.
    pub(super) fn drain(&mut self, intake: &mut BodyReceiver) -> bool {
        let Some(target) = self.target else { return false };
        let held = intake.decoded();
        let due = if self.start.is_some() { WRITE_BYTES } else { OVERFLOW_BYTES };
        if held.len() as u64 <= due {
            return false;
        }
        if self.start.is_none() {
            if !target.accepts(self.headers, held) {
                self.target = None;
                return false;
            }
            self.start = Some(Bytes::copy_from_slice(&held[..OVERFLOW_START_BYTES]));
        }
        self.error = target.write(held).err();
        intake.discard_decoded();
        true
    }

    /// Passes on the `rest` of a body that the overflow has taken. Returns what stays in memory.
    pub(super) fn finish(self, rest: Bytes) -> io::Result<Bytes> {
        let (Some(target), Some(start)) = (self.target, self.start) else { return Ok(rest) };
        match self.error {
            Some(error) => Err(error),
            None => target.write(&rest).map(|()| start),
        }
    }
}
