//! Frames outgoing payloads and verifies incoming ones. Both ends of a stream use the same code.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Status, Streaming};

use super::wire::Frame;
use super::{NodeNumber, PeerError, STREAM_DEPTH, frame, status};

/// How long to wait for the peer to close its direction before resetting the stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Propagates the end of one direction to the other.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamEnd {
    ended: CancellationToken,
    reason: Arc<OnceLock<PeerError>>,
}

impl StreamEnd {
    /// Ends both directions. The first reason counts.
    fn end(&self, reason: Option<PeerError>) {
        if let Some(reason) = reason {
            // A later error is only a consequence of the first.
            let _ = self.reason.set(reason);
        }
        self.ended.cancel();
    }
}

/// The outgoing frames. Ends when the sender is dropped or the stream closes; an error item tells the peer why.
pub(super) struct Outgoing {
    peer: NodeNumber,
    first: Option<Frame>,
    over: bool,
    queue: mpsc::Receiver<Bytes>,
    closure: StreamEnd,
    ended: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Outgoing {
    /// Returns the sender and the stream that it feeds.
    pub(super) fn new(
        peer: NodeNumber,
        first: Option<Frame>,
        closure: &StreamEnd,
    ) -> (mpsc::Sender<Bytes>, Self) {
        let (sender, queue) = mpsc::channel(STREAM_DEPTH);
        let ended = Box::pin(closure.ended.clone().cancelled_owned());
        (sender, Self { peer, first, over: false, queue, closure: closure.clone(), ended })
    }
}

impl Stream for Outgoing {
    type Item = Result<Frame, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.over {
            return Poll::Ready(None);
        }
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        if self.ended.as_mut().poll(cx).is_ready() {
            self.queue.close();
            // Discards queued frames, so that blocked senders fail at once.
            while self.queue.try_recv().is_ok() {}
            let reason = self.closure.reason.get().cloned();
            self.over = true;
            return match reason {
                None => Poll::Ready(Some(Ok(frame::last(true)))),
                Some(reason) => Poll::Ready(Some(Err(Status::data_loss(reason.to_string())))),
            };
        }
        match self.queue.poll_recv(cx) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(None) => {
                self.over = true;
                Poll::Ready(Some(Ok(frame::last(false))))
            }
            Poll::Ready(Some(payload)) => match frame::seal(payload) {
                Ok(frame) => Poll::Ready(Some(Ok(frame))),
                Err(error) => {
                    let reason = PeerError::Refused { node: self.peer, detail: error.to_string() };
                    self.closure.end(Some(reason));
                    self.over = true;
                    Poll::Ready(Some(Err(status::unusable(error))))
                }
            },
        }
    }
}

/// The same for a client, whose requests can end but not fail.
pub(super) struct Requests(pub(super) Outgoing);

impl Stream for Requests {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        Pin::new(&mut self.0).poll_next(cx).map(|next| next.and_then(Result::ok))
    }
}

/// Which end of a stream this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The client. The end of the responses closes the stream.
    Opener,
    /// The server. It may keep sending after the last request.
    Accepter,
}

/// Forwards incoming frames to `inbox` until either closes. `held` is kept alive as long as the stream.
pub(super) async fn pump<H: Send>(
    mut incoming: Streaming<Frame>,
    inbox: mpsc::Sender<Result<Bytes, PeerError>>,
    peer: NodeNumber,
    closure: StreamEnd,
    end: End,
    held: H,
) {
    let error = loop {
        let next = tokio::select! {
            biased;
            () = closure.ended.cancelled() => break closure.reason.get().cloned(),
            () = inbox.closed() => break None,
            next = incoming.message() => next,
        };
        match next {
            Ok(Some(frame)) if frame.last && !frame.gone && end == End::Accepter => return,
            Ok(Some(frame)) if frame.last => break None,
            Ok(Some(frame)) => match frame::open(frame) {
                // Backpressure: a full inbox fills the flow-control window and blocks the peer.
                Ok(payload) => {
                    if inbox.send(Ok(payload)).await.is_err() {
                        break None;
                    }
                }
                Err(error) => break Some(PeerError::Lost { node: peer, detail: error.to_string() }),
            },
            // Only the final frame distinguishes a clean close from an abandoned connection.
            Ok(None) => {
                let detail = "the stream closed unexpectedly".to_owned();
                break Some(PeerError::Lost { node: peer, detail });
            }
            Err(status) => break Some(status::peer_error(peer, &status)),
        }
    };
    closure.end(error.clone());
    if let Some(error) = error {
        drop(incoming);
        drop(held);
        // The receiver may already be dropped.
        let _ = inbox.send(Err(error)).await;
        return;
    }
    drop(inbox);
    // Dropping `incoming` now would reset the stream before the final frame is sent.
    let rest = async { while let Ok(Some(_)) = incoming.message().await {} };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, rest).await;
    drop(held);
}
