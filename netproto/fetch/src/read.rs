//! Reading a response body under its deadlines and the bound on large bodies.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use hyper::body::Body as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};

use super::body::{BodyReceiver, Cut};
use super::config::Deadlines;
use super::deadline::{earliest, within};
use super::failure::{FailureKind, walk};
use super::overflow::Diversion;

/// Maximum number of bodies over 1 MiB in memory. Others wait, with their timeouts suspended. With the
/// default size limits, this bounds memory to about 300 MiB whatever servers send.
pub const LARGE_BODIES: usize = 8;
/// The size, received or decoded, at which a body counts as large.
const LARGE_BODY: u64 = 1 << 20;

/// The permit to hold a large body in memory.
pub(super) struct LargeBodyPermit<'a> {
    pub(super) semaphore: &'a Arc<Semaphore>,
    pub(super) taken: Option<OwnedSemaphorePermit>,
}

impl LargeBodyPermit<'_> {
    /// Acquires a permit. The wait is finite, because every holder has timeouts.
    async fn wait(&mut self) {
        // The semaphore is never closed.
        self.taken = self.semaphore.clone().acquire_owned().await.ok();
    }
}

/// A response body from either transport.
pub(super) trait Chunks {
    /// The next bytes, or `None` at the proper end.
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, Cut>> + Send;
}

impl Chunks for reqwest::Body {
    async fn next(&mut self) -> Result<Option<Bytes>, Cut> {
        while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut *self).poll_frame(cx)).await {
            if let Ok(data) = frame.map_err(|error| cut_of(&error))?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

/// Reads the body to its end or to a cap. `Ok(Some)`: it ended too early or is broken.
pub(super) async fn read_body(
    mut body: impl Chunks,
    intake: &mut BodyReceiver,
    room: &mut LargeBodyPermit<'_>,
    diversion: &mut Diversion<'_>,
    deadlines: &Deadlines,
    started: Instant,
    mut sleep: Pin<&mut Sleep>,
) -> Result<Option<Cut>, FailureKind> {
    let mut end = started + deadlines.total;
    let mut last = Instant::now();
    let mut window_end = last;
    let mut window_bytes = 0;
    if let Some(rate) = deadlines.min_rate {
        window_end += rate.window;
    }
    loop {
        let received = intake.wire_bytes();
        let due = |now: Instant| {
            let next = earliest(
                now,
                [(last + deadlines.idle, FailureKind::IdleTimeout), (end, FailureKind::TotalTimeout)],
            )?;
            let Some(rate) = deadlines.min_rate else { return Ok(next) };
            if now >= window_end {
                if received - window_bytes < rate.bytes {
                    return Err(FailureKind::TooSlow);
                }
                window_bytes = received;
                window_end = now + rate.window;
            }
            Ok(next.min(window_end))
        };
        let mut chunk = std::pin::pin!(body.next());
        match within(sleep.as_mut(), due, |cx| chunk.as_mut().poll(cx)).await? {
            Ok(Some(bytes)) => {
                if !intake.push(bytes) {
                    return Ok(None);
                }
                if diversion.has_enough(intake) {
                    return Ok(Some(Cut::DecodedSize));
                }
                let since = Instant::now();
                if diversion.drain(intake) {
                    room.taken = None;
                } else if intake.held_bytes() > LARGE_BODY
                    && room.taken.is_none()
                    && diversion.taker().is_none()
                {
                    room.wait().await;
                } else {
                    last = since;
                    continue;
                }
                if diversion.error.is_some() {
                    return Ok(Some(Cut::Incomplete));
                }
                // Waiting for the disk or for a permit does not count against the server's timeouts.
                last = Instant::now();
                end += last - since;
                window_end += last - since;
            }
            Ok(None) => return Ok(None),
            Err(cut) => return Ok(Some(cut)),
        }
    }
}

/// Maps a read error to a truncation reason.
fn cut_of(error: &reqwest::Error) -> Cut {
    let mut cut = Cut::Incomplete;
    walk(error, &mut |error| {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            use std::io::ErrorKind as K;
            if matches!(error.kind(), K::InvalidInput | K::InvalidData) && error.raw_os_error().is_none() {
                cut = Cut::Framing;
            }
        }
        if let Some(error) = error.downcast_ref::<h2::Error>()
            && error.reason() == Some(h2::Reason::PROTOCOL_ERROR)
        {
            cut = Cut::Framing;
        }
    });
    cut
}
