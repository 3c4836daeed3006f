//! Detects when a request is written to its connection. The HTTP library writes in the connection's own task,
//! which can be much later if the CPU is busy or an HTTP/2 server is at its stream limit.
//!
//! The library drops an empty request body exactly when it writes the head (HTTP/1.1) or queues its frame
//! (HTTP/2), and any other body when it has taken its bytes. That drop is the signal.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

/// A body whose drop notifies [`Written`].
struct Signalling {
    bytes: Bytes,
    _held: oneshot::Sender<Infallible>,
}

impl Body for Signalling {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let bytes = std::mem::take(&mut self.bytes);
        Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes.len() as u64)
    }
}

/// Reports whether the request has been written or abandoned.
pub(super) struct Written(Option<oneshot::Receiver<Infallible>>);

impl Written {
    /// If this returns `false`, the task is woken when the state changes.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(end) = &mut self.0 {
            if Pin::new(end).poll(cx).is_pending() {
                return false;
            }
            self.0 = None;
        }
        true
    }
}

/// Creates a request body and its [`Written`] handle.
pub(super) fn body(bytes: Bytes) -> (reqwest::Body, Written) {
    let (_held, end) = oneshot::channel();
    (reqwest::Body::wrap(Signalling { bytes, _held }), Written(Some(end)))
}
