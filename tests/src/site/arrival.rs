//! Kernel receive timestamps. On a busy machine, the server's thread reads bytes long after they arrive.

use std::io::{self, IoSliceMut};
use std::net::TcpListener;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant, SystemTime};

use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};
use nix::sys::time::TimeSpec;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// Enables timestamps on all connections of a listener, from their first byte.
pub(super) fn prepare(listener: &TcpListener) {
    setsockopt(listener, sockopt::ReceiveTimestampns, &true).unwrap();
}

/// A connection that records the arrival time of the last bytes read.
pub(super) struct Stamped {
    stream: TcpStream,
    arrived: Instant,
    /// Buffer for the control message that carries the timestamp.
    control: Vec<u8>,
}

impl Stamped {
    /// `stream` was accepted by a listener that was [`prepare`]d.
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, arrived: Instant::now(), control: nix::cmsg_space!(TimeSpec) }
    }

    pub(super) fn arrived(&self) -> Instant {
        self.arrived
    }

    /// Makes closing the socket send a TCP reset.
    pub(super) fn arm_reset(&self) {
        // Fails only on a socket that is gone already.
        let _ = self.stream.set_zero_linger();
    }
}

impl AsyncRead for Stamped {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, arrived, control } = self.get_mut();
        loop {
            ready!(stream.poll_read_ready(cx))?;
            let read = stream.try_io(Interest::READABLE, || {
                let mut room = [IoSliceMut::new(into.initialize_unfilled())];
                let message =
                    recvmsg::<()>(stream.as_raw_fd(), &mut room, Some(control), MsgFlags::MSG_DONTWAIT)?;
                for note in message.cmsgs()? {
                    if let ControlMessageOwned::ScmTimestampns(at) = note {
                        *arrived = instant_of(Duration::from(at));
                    }
                }
                Ok(message.bytes)
            });
            match read {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
                Ok(bytes) => {
                    into.advance(bytes);
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

/// Converts a Unix time to an `Instant`. If the thread is preempted between reading the two clocks, the result is late by
/// milliseconds and the gap to the next request looks too short, so the quickest of three readings is used.
fn instant_of(at: Duration) -> Instant {
    let read = |_| {
        let (before, unix, now) = (Instant::now(), SystemTime::UNIX_EPOCH.elapsed(), Instant::now());
        (now - before, now.checked_sub(unix.unwrap_or_default().saturating_sub(at)).unwrap_or(now))
    };
    (0..3).map(read).min().unwrap().1
}

impl AsyncWrite for Stamped {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
