//! The body of a reply on a node's port. HTTP/2 stops asking for it while its reader takes nothing, so a task has to notice that.

use std::{
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::admission::{STALL_TIMEOUT, Serving};

/// A large message goes out in pieces, so that a slow reader shows progress.
const PIECE_BYTES: usize = 64 << 10;

pub(super) struct Reply {
    state: Arc<Mutex<State>>,
    _serving: Option<Serving>,
}

struct State {
    /// `None` once the reader is dropped.
    body: Option<tonic::body::Body>,
    rest: Bytes,
    /// When the last piece was taken, unless the next has been asked for since.
    taken_at: Option<Instant>,
}

impl Reply {
    /// `is_resumable`: the reader can go on where it was, so the reply ends if that has stalled.
    pub(super) fn new(body: tonic::body::Body, serving: Option<Serving>, is_resumable: bool) -> Self {
        let state = Arc::new(Mutex::new(State { body: Some(body), rest: Bytes::new(), taken_at: None }));
        if is_resumable {
            tokio::spawn(drop_if_stalled(Arc::downgrade(&state)));
        }
        Self { state, _serving: serving }
    }
}

async fn drop_if_stalled(state: Weak<Mutex<State>>) {
    loop {
        sleep(STALL_TIMEOUT / 4).await;
        let Some(state) = state.upgrade() else { return };
        let mut state = state.lock();
        if state.taken_at.is_some_and(|time| time.elapsed() >= STALL_TIMEOUT) {
            (state.body, state.rest) = (None, Bytes::new());
            return;
        }
    }
}

impl Body for Reply {
    type Data = Bytes;
    /// It resets the stream, so a reply that is cut short never looks whole.
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let state = &mut *self.state.lock();
        state.taken_at = None;
        let Some(body) = &mut state.body else {
            return Poll::Ready(Some(Err(Status::unavailable("the reader has stalled"))));
        };

        if state.rest.is_empty() {
            match ready!(Pin::new(body).poll_frame(cx)).map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => state.rest = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                None => return Poll::Ready(None),
            }
        }
        state.taken_at = Some(Instant::now());
        Poll::Ready(Some(Ok(Frame::data(state.rest.split_to(state.rest.len().min(PIECE_BYTES))))))
    }

    fn is_end_stream(&self) -> bool {
        let state = self.state.lock();
        state.rest.is_empty() && state.body.as_ref().is_some_and(Body::is_end_stream)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, Full};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_reader_that_takes_nothing_is_dropped() {
        for (pause, is_resumable, is_whole) in [
            (STALL_TIMEOUT / 2, true, true),
            (STALL_TIMEOUT * 2, true, false),
            (STALL_TIMEOUT * 2, false, true),
        ] {
            let body = tonic::body::Body::new(Full::new(Bytes::from(vec![0; 10 * PIECE_BYTES])));
            let mut reply = Reply::new(body, None, is_resumable);
            let mut received = 0;
            while let Some(Ok(frame)) = reply.frame().await {
                received += frame.into_data().unwrap().len();
                sleep(pause).await;
            }
            assert_eq!((received == 10 * PIECE_BYTES, reply.is_end_stream()), (is_whole, is_whole));
        }
    }
}
