//! Wraps the QUIC backend of `h3`, so that all it reads is bounded: responses pass [`Frames`], and the server's own
//! streams have a byte budget and pass [`GoAways`].

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h3::error::Code;
use h3::quic::{
    Connection, ConnectionErrorIncoming, OpenStreams, RecvStream, SendStream, StreamErrorIncoming, StreamId,
    WriteBuf,
};
use tokio::sync::watch;

use super::frames::{Frames, Violation};
use super::goaway::GoAways;

/// Bytes read from a unidirectional stream in its lifetime. The control stream needs a few dozen.
const MAX_CONTROL_BYTES: usize = 16 * 1024;

type Polled<T> = Poll<Result<T, StreamErrorIncoming>>;

/// A connection, or a handle that opens streams on it.
#[derive(Clone)]
pub(super) struct Bounded<T> {
    pub(super) inner: T,
    /// The lowest stream id that the server has declined with GOAWAY.
    pub(super) declined_from: watch::Sender<u64>,
}

impl<T: OpenStreams<Bytes, BidiStream = h3_quinn::BidiStream<Bytes>>> OpenStreams<Bytes> for Bounded<T> {
    type BidiStream = Stream<T::BidiStream>;
    type SendStream = T::SendStream;

    fn poll_open_bidi(&mut self, cx: &mut Context<'_>) -> Polled<Self::BidiStream> {
        self.inner.poll_open_bidi(cx).map_ok(|stream| Stream::new(stream, Bound::Frames(Frames::default())))
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> Polled<Self::SendStream> {
        self.inner.poll_open_send(cx)
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        self.inner.close(code, reason);
    }
}

impl Connection<Bytes> for Bounded<h3_quinn::Connection> {
    type RecvStream = Stream<h3_quinn::RecvStream>;
    type OpenStreams = Bounded<h3_quinn::OpenStreams>;

    fn poll_accept_recv(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::RecvStream, ConnectionErrorIncoming>> {
        Connection::<Bytes>::poll_accept_recv(&mut self.inner, cx)
            .map_ok(|stream| Stream::new(stream, self.budget(MAX_CONTROL_BYTES)))
    }

    fn poll_accept_bidi(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::BidiStream, ConnectionErrorIncoming>> {
        Connection::<Bytes>::poll_accept_bidi(&mut self.inner, cx)
            .map_ok(|stream| Stream::new(stream, self.budget(0)))
    }

    fn opener(&self) -> Self::OpenStreams {
        Bounded { inner: Connection::<Bytes>::opener(&self.inner), declined_from: self.declined_from.clone() }
    }
}

impl<T> Bounded<T> {
    fn budget(&self, left: usize) -> Bound {
        Bound::Budget { left, goaways: GoAways::default(), declined_from: self.declined_from.clone() }
    }
}

enum Bound {
    Frames(Frames),
    Budget { left: usize, goaways: GoAways, declined_from: watch::Sender<u64> },
}

pub(super) struct Stream<S> {
    inner: S,
    bound: Bound,
    unread: Bytes,
}

impl<S> Stream<S> {
    fn new(inner: S, bound: Bound) -> Self {
        Self { inner, bound, unread: Bytes::new() }
    }
}

impl<S: RecvStream<Buf = Bytes>> RecvStream for Stream<S> {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Polled<Option<Bytes>> {
        let fail = |violation: Violation| StreamErrorIncoming::Unknown(Box::new(violation));
        loop {
            if let Bound::Frames(frames) = &mut self.bound
                && let Some(chunk) = frames.next(&mut self.unread).map_err(fail)?
            {
                return Poll::Ready(Ok(Some(chunk)));
            }
            match (&mut self.bound, ready!(self.inner.poll_data(cx))?) {
                (Bound::Frames(_), Some(chunk)) => self.unread = chunk,
                (Bound::Frames(frames), None) => {
                    return Poll::Ready(frames.end().map(|()| None).map_err(fail));
                }
                (Bound::Budget { left, goaways, declined_from }, Some(chunk)) => {
                    *left = left.checked_sub(chunk.len()).ok_or_else(|| fail(Violation::Flood))?;
                    if let Some(id) = goaways.read(&chunk) {
                        declined_from.send_modify(|first| *first = id.min(*first));
                    }
                    return Poll::Ready(Ok(Some(Bytes::copy_from_slice(&chunk))));
                }
                (Bound::Budget { .. }, None) => return Poll::Ready(Ok(None)),
            }
        }
    }

    fn stop_sending(&mut self, code: u64) {
        self.inner.stop_sending(code);
    }

    fn recv_id(&self) -> StreamId {
        self.inner.recv_id()
    }
}

impl<S: SendStream<Bytes>> SendStream<Bytes> for Stream<S> {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Polled<()> {
        self.inner.poll_ready(cx)
    }

    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, data: T) -> Result<(), StreamErrorIncoming> {
        self.inner.send_data(data)
    }

    fn poll_finish(&mut self, cx: &mut Context<'_>) -> Polled<()> {
        self.inner.poll_finish(cx)
    }

    fn reset(&mut self, code: u64) {
        self.inner.reset(code);
    }

    fn send_id(&self) -> StreamId {
        self.inner.send_id()
    }
}
