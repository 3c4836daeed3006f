//! Ends the connections that a node authenticated before it stopped trusting a CA.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time for the requests in flight to finish after an epoch has ended.
const GRACE: Duration = Duration::from_secs(2);

/// A period in which no CA is distrusted. A connection belongs to the epoch in which its handshake began.
#[derive(Clone, Debug, Default)]
pub(crate) struct Epoch {
    ended: CancellationToken,
    deadline: Arc<OnceLock<Instant>>,
}

impl Epoch {
    pub(super) fn end(&self) {
        self.deadline.get_or_init(|| Instant::now() + GRACE);
        self.ended.cancel();
    }

    /// Returns when the epoch has ended and its grace period has passed.
    pub(super) async fn expired(&self) {
        self.ended.cancelled().await;
        if let Some(deadline) = self.deadline.get() {
            tokio::time::sleep_until(*deadline).await;
        }
    }

    /// Cancels `draining` when the epoch ends, and returns when the connection must be closed.
    pub(crate) async fn drain(&self, draining: &CancellationToken) {
        self.ended.cancelled().await;
        draining.cancel();
        self.expired().await;
    }

    /// Binds an outgoing connection to this epoch.
    pub(crate) fn bind<S>(self, stream: S) -> Expiring<S> {
        Expiring { stream, epoch: self }
    }

    fn check(&self) -> io::Result<()> {
        match self.deadline.get() {
            Some(deadline) if *deadline <= Instant::now() => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the cluster's CA was replaced"))
            }
            _ => Ok(()),
        }
    }
}

/// A stream that fails once its epoch has expired. It needs no timer, because keepalive pings use idle connections.
pub(crate) struct Expiring<S> {
    stream: S,
    epoch: Epoch,
}

impl<S: AsyncRead + Unpin> AsyncRead for Expiring<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.epoch.check()?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Expiring<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.epoch.check()?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.epoch.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
