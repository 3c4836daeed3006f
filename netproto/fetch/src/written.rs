//! Detects when a request is written to its connection. The HTTP library writes in the connection's own task,
//! which can be much later if the CPU is busy or an HTTP/2 server is at its stream limit.
//!
//! The library drops an empty request body when it buffers the head (HTTP/1.1) or queues its frame (HTTP/2), and any
//! other body when it has taken its bytes. The system call follows, and the thread may be preempted before it. So the
//! signal is given only when the task that dropped the body has returned to the scheduler.

use std::convert::Infallible;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

/// A body whose drop notifies [`Written`].
struct Signalling {
    bytes: Bytes,
    signal: Option<Arc<Signal>>,
}

/// A waker that notifies [`Written`] when it is used up.
struct Signal {
    _held: oneshot::Sender<Infallible>,
}

#[expect(clippy::manual_noop_waker, reason = "dropping it is the signal")]
impl Wake for Signal {
    fn wake(self: Arc<Self>) {}
}

impl Drop for Signalling {
    fn drop(&mut self) {
        let Some(signal) = self.signal.take() else { return };
        // `yield_now` leaves its waker with the scheduler until the tasks that are ready on this thread have run.
        let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&Waker::from(signal)));
    }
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
    let signal = Some(Arc::new(Signal { _held }));
    (reqwest::Body::wrap(Signalling { bytes, signal }), Written(Some(end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_request_is_not_written_while_the_task_that_took_it_still_runs() {
        let connection = tokio::spawn(async {
            let (body, mut written) = body(Bytes::new());
            drop(body);
            assert!(!written.poll(&mut Context::from_waker(Waker::noop())));
            written
        });
        let mut written = connection.await.unwrap();
        std::future::poll_fn(|cx| if written.poll(cx) { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}
