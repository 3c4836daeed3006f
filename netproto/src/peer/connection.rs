//! The connection of one lane to a peer. It is opened on first use and reopened after a failure.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tonic::metadata::MetadataMap;

use super::Security;
use super::bounds::{CONTROL_CALLS, SNAPSHOT_CALLS, STREAMS_PER_PEER};
use super::hello::{self, Hello, Member};
use super::link::{Link, SendError};
use super::reconnect::ReconnectTimer;

#[derive(Debug)]
pub(super) struct LaneConnection {
    to: Member,
    address: String,
    security: Security,
    runtime: Handle,
    created: Instant,
    /// The metadata of every request.
    hello: Hello,
    /// Calls or streams in flight.
    pub(super) room: Arc<Semaphore>,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    state: State,
    backoff: ReconnectTimer,
    /// The last error, which is returned again during the backoff.
    failure: SendError,
}

#[derive(Debug)]
enum State {
    Idle,
    /// Changes when the attempt has ended.
    Connecting(watch::Receiver<()>),
    Up(Link),
    Closed,
}

impl LaneConnection {
    pub(super) fn new(
        local: Member,
        to: Member,
        line: hello::LaneKind,
        address: &str,
        security: &Security,
        runtime: &Handle,
    ) -> Self {
        let room = match line {
            hello::LaneKind::Control => CONTROL_CALLS,
            hello::LaneKind::Append => STREAMS_PER_PEER,
            hello::LaneKind::Snapshot => SNAPSHOT_CALLS,
        };
        Self {
            to,
            address: address.to_owned(),
            security: security.clone(),
            runtime: runtime.clone(),
            created: Instant::now(),
            hello: Hello::new(local, to.node, line),
            room: Arc::new(Semaphore::new(room)),
            inner: Mutex::new(Inner {
                state: State::Idle,
                backoff: ReconnectTimer::default(),
                failure: SendError::Unsent("no connection has been attempted".to_owned()),
            }),
        }
    }

    /// The metadata of a request whose receiver must support `version`.
    pub(super) fn metadata(&self, version: u32) -> MetadataMap {
        Hello { version, ..self.hello }.metadata()
    }

    /// Returns the connection, opening it if necessary. Cancelling does not abort the attempt, which other callers may
    /// share.
    pub(super) async fn link(self: &Arc<Self>) -> Result<Link, SendError> {
        let mut attempted = false;
        loop {
            let mut attempt = {
                let mut inner = self.inner();
                let now = self.now();
                if let State::Up(link) = &inner.state
                    && link.is_closed()
                {
                    if !link.has_answered() {
                        // A connection that closes without any response counts as a failed attempt.
                        inner.failure = link.refusal().unwrap_or_else(|| closed_early(&self.address));
                        inner.backoff.failed(now);
                    }
                    inner.state = State::Idle;
                }
                if let State::Connecting(attempt) = &inner.state
                    && attempt.has_changed().is_err()
                {
                    // The runtime dropped the attempt. A completed attempt would have changed the state.
                    inner.failure = SendError::Unsent("the runtime has shut down".to_owned());
                    inner.state = State::Idle;
                    attempted = true;
                }
                match &inner.state {
                    State::Up(link) => return Ok(link.clone()),
                    State::Closed => return Err(SendError::Unsent("its address was changed".to_owned())),
                    State::Connecting(attempt) => attempt.clone(),
                    State::Idle if attempted || !inner.backoff.allows(now) => {
                        return Err(inner.failure.clone());
                    }
                    State::Idle => {
                        let (done, attempt) = watch::channel(());
                        inner.state = State::Connecting(attempt.clone());
                        self.runtime.spawn(Arc::clone(self).attempt(done));
                        attempt
                    }
                }
            };
            attempted = true;
            // An error means that the attempt has ended, too.
            let _ = attempt.changed().await;
        }
    }

    async fn attempt(self: Arc<Self>, done: watch::Sender<()>) {
        let result = Link::connect(&self.address, self.to, &self.security, &self.runtime).await;
        let mut inner = self.inner();
        match (&inner.state, result) {
            (State::Closed, Ok(link)) => link.close(),
            (State::Closed, Err(_)) => {}
            (_, Ok(link)) => inner.state = State::Up(link),
            (_, Err(failure)) => {
                inner.failure = failure;
                inner.backoff.failed(self.now());
                inner.state = State::Idle;
            }
        }
        drop(inner);
        drop(done);
    }

    /// Resets the backoff after a response.
    pub(super) fn answered(&self) {
        self.inner().backoff.succeeded();
    }

    /// Closes the connection permanently.
    pub(super) fn close(&self) {
        let mut inner = self.inner();
        if let State::Up(link) = std::mem::replace(&mut inner.state, State::Closed) {
            link.close();
        }
    }

    fn now(&self) -> Duration {
        self.created.elapsed()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn closed_early(address: &str) -> SendError {
    SendError::Unsent(format!("{address} closes connections without an answer"))
}
