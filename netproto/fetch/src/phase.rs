//! Tracks the phase of an exchange, so that each phase has its own timeout and timing although the HTTP
//! library opens connections internally. The timeouts are enforced elsewhere.
//!
//! The request's future is polled with a task-local [`Progress`]. A layer around the library's connector
//! ([`PhaseLayer`]) records the start and end of connecting, and cancels a connection that the library would
//! finish in the background, outside the descriptor budget. The resolver records the start and end of DNS.
//! TLS starts when rustls asks its session store for a hint, which it does exactly when it builds a
//! ClientHello.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};
use url::Url;

use super::{
    address_limit::{AddressLimit, AddressPermit, Destination},
    failover::Failover,
    timings::Timings,
    tls::TlsInfo,
};

tokio::task_local! {
    static CURRENT: Arc<Progress>;
}

/// The phase that an exchange is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waiting for a DNS lookup permit or for the limit per address. The host does not cause this delay, so no deadline runs.
    Queued,
    /// Addresses of a name.
    Dns,
    /// A TCP connection.
    Connect,
    /// A TLS handshake.
    Tls,
    /// The response head (or a connection that another request opens).
    Waiting,
}

/// The shared progress of one attempt at an exchange.
#[derive(Debug)]
pub(super) struct Progress(Mutex<State>);

#[derive(Debug)]
struct State {
    phase: Phase,
    since: Instant,
    dns: Option<Duration>,
    connect: Option<Duration>,
    tls: Option<Duration>,
    /// The connection that carries the request was opened for it.
    opened: bool,
    /// The server has said that it did not process the request.
    unprocessed: bool,
    queued: Option<Duration>,
    failover: Failover,
    permit: Option<AddressPermit>,
    missing_issuer: Option<Url>,
    rejection: Option<String>,
    tls_info: Option<TlsInfo>,
}

impl State {
    fn enter(&mut self, phase: Phase) {
        let now = Instant::now();
        let slot = match self.phase {
            Phase::Queued => Some(&mut self.queued),
            Phase::Dns => Some(&mut self.dns),
            Phase::Connect => Some(&mut self.connect),
            Phase::Tls => Some(&mut self.tls),
            Phase::Waiting => None,
        };
        if let Some(slot) = slot {
            *slot.get_or_insert_default() += now - self.since;
        }
        self.phase = phase;
        self.since = now;
    }
}

impl Progress {
    pub(super) fn new(now: Instant) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            phase: Phase::Waiting,
            since: now,
            dns: None,
            connect: None,
            tls: None,
            opened: false,
            unprocessed: false,
            queued: None,
            failover: Failover::default(),
            permit: None,
            missing_issuer: None,
            rejection: None,
            tls_info: None,
        })))
    }

    /// The progress of another try, which takes over the permit and the time spent in queues.
    pub(super) fn for_resend(&self) -> Arc<Self> {
        let next = Self::new(Instant::now());
        next.0.lock().permit = self.0.lock().permit.take();
        next.0.lock().queued = self.0.lock().queued;
        next
    }

    /// Waits until `limit` allows a request to `destination`, with the deadlines paused. The permit replaces any other.
    pub(super) async fn queue_for(&self, limit: &AddressLimit, destination: Destination) {
        let phase = {
            let mut state = self.0.lock();
            if state.permit.as_ref().is_some_and(|permit| permit.destination == destination) {
                return;
            }
            state.permit = None;
            state.phase
        };
        self.enter(Phase::Queued);
        let permit = limit.acquire(destination).await;
        self.0.lock().permit = Some(permit);
        self.enter(phase);
    }

    /// Polls something on behalf of this exchange.
    pub(super) fn poll<R>(self: &Arc<Self>, poll: impl FnOnce() -> R) -> R {
        CURRENT.sync_scope(Arc::clone(self), poll)
    }

    /// Runs a task on behalf of this exchange.
    pub(super) fn scope<F: Future>(self: Arc<Self>, task: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, task)
    }

    /// Marks that the connection for this exchange is open.
    pub(super) fn connected(&self) {
        let mut state = self.0.lock();
        state.enter(Phase::Waiting);
        state.opened = true;
    }

    /// Notes that the server has refused the request without processing it.
    pub(super) fn set_unprocessed(&self) {
        self.0.lock().unprocessed = true;
    }

    pub(super) fn is_unprocessed(&self) -> bool {
        self.0.lock().unprocessed
    }

    /// Whether the request went out on a connection that was open before, which the server may have closed meanwhile.
    pub(super) fn may_be_stale(&self) -> bool {
        let state = self.0.lock();
        state.phase == Phase::Waiting && !state.opened
    }

    /// Why the server's certificate was rejected.
    pub(super) fn take_rejection(&self) -> Option<String> {
        self.0.lock().rejection.take()
    }

    /// The phase and when it began.
    pub(super) fn phase(&self) -> (Phase, Instant) {
        let state = self.0.lock();
        (state.phase, state.since)
    }

    /// Ends the current phase and begins `phase`.
    pub(super) fn enter(&self, phase: Phase) {
        self.0.lock().enter(phase);
    }

    /// Time spent in [`Phase::Queued`].
    pub(super) fn queued(&self) -> Duration {
        self.0.lock().queued.unwrap_or_default()
    }

    /// Reads or changes the addresses left to try.
    pub(super) fn failover<R>(&self, with: impl FnOnce(&mut Failover) -> R) -> R {
        with(&mut self.0.lock().failover)
    }

    /// The URL of the certificate that the server's chain lacked.
    pub(super) fn missing_issuer(&self) -> Option<Url> {
        self.0.lock().missing_issuer.clone()
    }

    /// The timings up to now, of an exchange that began at `started`.
    pub(super) fn timings(&self, started: Instant) -> Timings {
        let mut state = self.0.lock();
        let phase = state.phase;
        if phase != Phase::Waiting {
            // Close the phase in which the exchange failed.
            state.enter(phase);
        }
        Timings {
            dns: state.dns,
            connect: state.connect,
            tls: state.tls,
            first_byte: None,
            total: started.elapsed().saturating_sub(state.queued.unwrap_or_default()),
            reused: phase == Phase::Waiting && !state.opened,
        }
    }

    /// The TLS parameters, if this exchange opened the session.
    pub(super) fn take_tls(&self) -> Option<TlsInfo> {
        let mut state = self.0.lock();
        if state.opened { state.tls_info.take() } else { None }
    }
}

/// The exchange that is being polled, if any.
pub(super) fn current() -> Option<Arc<Progress>> {
    CURRENT.try_with(Arc::clone).ok()
}

/// Records why the server's certificate was rejected. QUIC errors do not carry the details.
pub(super) fn note_rejection(message: String) {
    let _ = CURRENT.try_with(|progress| progress.0.lock().rejection = Some(message));
}

/// Sets the phase of the exchange that is being polled, if any.
pub(super) fn enter(phase: Phase) {
    let _ = CURRENT.try_with(|progress| progress.enter(phase));
}

/// [`Progress::failover`] of the exchange that is being polled, if any.
pub(super) fn failover<R>(with: impl FnOnce(&mut Failover) -> R) -> Option<R> {
    CURRENT.try_with(|progress| progress.failover(with)).ok()
}

/// Takes permits for a DNS lookup, with the exchange's deadlines paused. `None` if the semaphore is closed.
pub(super) async fn queue_for_dns(semaphore: &Semaphore, permits: u32) -> Option<SemaphorePermit<'_>> {
    enter(Phase::Queued);
    let permit = semaphore.acquire_many(permits).await.ok();
    enter(Phase::Dns);
    permit
}

/// Records where the certificate that the server's chain lacks can be downloaded.
pub(super) fn note_missing_issuer(url: Url) {
    let _ = CURRENT.try_with(|progress| progress.0.lock().missing_issuer = Some(url));
}

/// Marks the beginning of a TLS handshake.
pub(super) fn enter_tls() {
    enter(Phase::Tls);
    note_tls(|_| {});
}

/// Updates the TLS parameters of the current exchange.
pub(super) fn note_tls(note: impl FnOnce(&mut TlsInfo)) {
    let _ = CURRENT.try_with(|progress| note(progress.0.lock().tls_info.get_or_insert_default()));
}

/// Wraps the library's connector.
#[derive(Clone, Copy, Debug)]
pub(super) struct PhaseLayer;

impl<S> tower::Layer<S> for PhaseLayer {
    type Service = PhaseService<S>;

    fn layer(&self, inner: S) -> PhaseService<S> {
        PhaseService { inner }
    }
}

/// The wrapped connector.
#[derive(Clone, Debug)]
pub(super) struct PhaseService<S> {
    inner: S,
}

impl<S, R> tower::Service<R> for PhaseService<S>
where
    S: tower::Service<R, Error = tower::BoxError>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, target: R) -> Self::Future {
        let progress = current();
        let connecting = self.inner.call(target);
        Box::pin(async move {
            // Connections are closed and returned for reuse by their own tasks. Let those run before opening a socket.
            tokio::task::yield_now().await;
            enter(Phase::Connect);
            let mut connecting = std::pin::pin!(connecting);
            let connection = std::future::poll_fn(|cx| {
                if CURRENT.try_with(|_| ()).is_ok() {
                    return connecting.as_mut().poll(cx);
                }
                if let Some(progress) = &progress {
                    progress.enter(Phase::Waiting);
                }
                Poll::Ready(Err("the request got another connection".into()))
            })
            .await?;
            if let Some(progress) = progress {
                progress.connected();
            }
            Ok(connection)
        })
    }
}
