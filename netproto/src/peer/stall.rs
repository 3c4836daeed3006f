//! Fails an outgoing connection that has stopped making progress.
//!
//! A ping timeout cannot decide that, because on a slow link the answer to a ping waits behind the data. Pings only make
//! sure that a sound connection is never silent.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::path::{Path, bypassed};

/// For HTTP/2's own timeout, which cannot be switched off.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(600);
/// A timer that fires this late shows that this process was suspended, and not the other one.
const LATE: Duration = Duration::from_secs(1);

/// A stream that fails after a silence.
pub(super) struct StallGuard<S> {
    stream: S,
    path: Arc<Path>,
    max_silence: Duration,
    progress_at: Instant,
    /// A write shows progress only if it had to wait. Otherwise it has just filled a buffer.
    is_write_blocked: bool,
    timer: Pin<Box<Sleep>>,
    /// Ends the wait for the first byte, if the peer has been reached on another route.
    bypass: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl<S> StallGuard<S> {
    pub(super) fn new(stream: S, path: Arc<Path>, max_silence: Duration, bypass: CancellationToken) -> Self {
        let timer = Box::pin(sleep(max_silence));
        let bypass = Some(Box::pin(bypass.cancelled_owned()));
        Self {
            stream,
            path,
            max_silence,
            progress_at: Instant::now(),
            is_write_blocked: false,
            timer,
            bypass,
        }
    }

    fn on_progress(&mut self, bytes: usize) {
        self.bypass = None;
        self.progress_at = Instant::now();
        self.path.count(bytes);
    }

    fn poll_stall<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if let Some(bypass) = &mut self.bypass
            && bypass.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Err(bypassed()));
        }

        while self.timer.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            if now > self.timer.deadline() + LATE {
                self.progress_at = now;
            }

            let limit = self.path.extend(self.max_silence);
            if now >= self.progress_at + limit {
                let text = format!("the connection has timed out after {} s of silence", limit.as_secs());
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)));
            }
            self.timer.as_mut().reset(self.progress_at + limit);
        }
        Poll::Pending
    }

    fn on_write(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let was_blocked = std::mem::replace(&mut self.is_write_blocked, written.is_pending());
        match written {
            Poll::Pending => return self.poll_stall(cx),
            Poll::Ready(Ok(bytes)) if was_blocked => self.on_progress(bytes),
            Poll::Ready(_) => {}
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for StallGuard<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_pending() {
            return self.poll_stall(cx);
        }
        self.on_progress(buffer.filled().len() - before);
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for StallGuard<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.on_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.on_write(cx, written)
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_transfer_goes_on_and_a_silence_fails() {
        let (near, mut far) = duplex(1);
        let mut near =
            StallGuard::new(near, Path::direct("node:1"), Duration::from_secs(4), CancellationToken::new());
        tokio::spawn(async move {
            for step in 0..40 {
                sleep(Duration::from_secs(3)).await;
                if step < 20 { far.write_u8(0).await } else { far.read_u8().await.map(drop) }.unwrap();
            }
            std::future::pending::<()>().await;
        });
        near.read_exact(&mut [0; 20]).await.unwrap();
        near.write_all(&[0; 21]).await.unwrap();

        let silent_since = Instant::now();
        assert_eq!(near.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(silent_since.elapsed().as_secs(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tunnel_ends_only_a_connection_that_has_never_answered() {
        for (has_answered, expected) in
            [(false, io::ErrorKind::ConnectionAborted), (true, io::ErrorKind::TimedOut)]
        {
            let (near, mut far) = duplex(1);
            let bypass = CancellationToken::new();
            let mut near =
                StallGuard::new(near, Path::direct("node:1"), Duration::from_secs(4), bypass.clone());
            if has_answered {
                far.write_u8(0).await.unwrap();
                near.read_u8().await.unwrap();
            }

            bypass.cancel();
            assert_eq!(near.read_u8().await.unwrap_err().kind(), expected);
        }
    }
}
