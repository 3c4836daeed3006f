//! An established HTTP/3 connection, and when it is closed.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use h3::{
    ConnectionState as _,
    error::{Code, StreamError},
    quic::StreamId,
};
use quinn::VarInt;
use tokio::sync::watch;

use super::{
    bounded::Bounded,
    fault::{Cause, Fault},
};
use crate::{failure::FailureKind, transport::MAX_HEADER_LIST};

/// How often a connection is checked for idleness and silence.
const TICK: Duration = Duration::from_secs(1);

/// Reads the server's control stream.
pub(super) type Driver = h3::client::Connection<Bounded<h3_quinn::Connection>, Bytes>;

/// Dropping it closes the connection.
pub(super) struct Session {
    pub(super) quic: quinn::Connection,
    pub(super) sender: h3::client::SendRequest<Bounded<h3_quinn::OpenStreams>, Bytes>,
    /// The lowest stream id that the server has declined with GOAWAY.
    declined_from: watch::Sender<u64>,
    /// Each request in flight holds a clone.
    in_flight: Arc<()>,
    /// A request has started since the last tick.
    used: AtomicBool,
    /// Why this side closed the connection.
    closed: OnceLock<Fault>,
}

impl Session {
    pub(super) async fn start(quic: quinn::Connection) -> Result<(Arc<Self>, Driver), Fault> {
        let mut builder = h3::client::builder();
        builder.max_field_section_size(MAX_HEADER_LIST.into()).send_grease(false);
        let declined_from = watch::Sender::new(u64::MAX);
        let inner = h3_quinn::Connection::new(quic.clone());
        let built = builder.build(Bounded { inner, declined_from: declined_from.clone() }).await;
        let (driver, sender) = built.map_err(|error| match quic.close_reason() {
            Some(reason) => Fault::of_close(&reason),
            None => Fault::new(FailureKind::Protocol, error),
        })?;
        let session = Self {
            quic,
            sender,
            declined_from,
            in_flight: Arc::default(),
            used: false.into(),
            closed: OnceLock::new(),
        };
        Ok((Arc::new(session), driver))
    }

    /// The connection is not idle while the result is held.
    pub(super) fn begin_request(&self) -> Arc<()> {
        self.used.store(true, Ordering::Relaxed);
        Arc::clone(&self.in_flight)
    }

    pub(super) fn takes_requests(&self) -> bool {
        !self.sender.is_closing() && self.sender.get_conn_error().is_none()
    }

    /// Lets the requests in flight finish, and sends later ones to a new connection.
    pub(super) fn retire(&self) {
        self.sender.set_closing();
    }

    /// Resolves once the server has said that it will not process the request on `stream`.
    pub(super) async fn declined(&self, stream: StreamId) -> Fault {
        // This session holds a sender, so the channel stays open.
        let _ = self.declined_from.subscribe().wait_for(|first| stream.into_inner() >= *first).await;
        Fault::declined("the server is closing the connection (GOAWAY)")
    }

    pub(super) fn fault(&self, error: &StreamError) -> Fault {
        let closed = self.abandoned().or_else(|| self.quic.close_reason().as_ref().map(Fault::of_close));
        Fault::of_stream(error, closed)
    }

    /// Runs the connection to its end, and returns the reason.
    pub(super) async fn run(&self, mut driver: Driver, max_idle: Duration, max_silence: Duration) -> Fault {
        tokio::select! {
            error = driver.wait_idle() => self.fault(&StreamError::ConnectionError(error)),
            fault = self.watch(max_idle, max_silence) => {
                self.abandon(fault.clone());
                fault
            }
        }
    }

    /// Counts ticks, not time, so that a pause of this process is not taken for the server's silence.
    async fn watch(&self, max_idle: Duration, max_silence: Duration) -> Fault {
        let (mut idle, mut silence, mut datagrams) = (Duration::ZERO, Duration::ZERO, 0);
        loop {
            tokio::time::sleep(TICK).await;
            let busy = self.used.swap(false, Ordering::Relaxed) || Arc::strong_count(&self.in_flight) > 1;
            idle = if busy { Duration::ZERO } else { idle + TICK };
            if !busy && idle >= max_idle {
                return Fault::new(FailureKind::Reset, "the idle connection was closed")
                    .because(Cause::Stale);
            }
            let before = std::mem::replace(&mut datagrams, self.quic.stats().udp_rx.datagrams);
            silence = if before == datagrams { silence + TICK } else { Duration::ZERO };
            if silence >= max_silence {
                return Fault::new(FailureKind::Reset, "the server stopped answering over UDP");
            }
        }
    }

    /// Closes the connection, and fails its requests with `fault`.
    pub(super) fn abandon(&self, fault: Fault) {
        self.closed.get_or_init(|| fault);
        self.close();
    }

    pub(super) fn abandoned(&self) -> Option<Fault> {
        self.closed.get().cloned()
    }

    fn close(&self) {
        self.retire();
        // Closing again would overwrite the reason.
        if self.quic.close_reason().is_none() {
            self.quic.close(VarInt::from_u64(Code::H3_NO_ERROR.value()).unwrap_or_default(), b"");
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.close();
    }
}
