//! The connection of one lane to a peer. It is opened on first use and reopened after a failure.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc, watch},
};
use tonic::{Request, metadata::MetadataMap};

use super::{
    NodeNumber, PeerError, PeerStream, STREAM_DEPTH, Security,
    bounds::{CONTROL_CALLS, FRAME_OVERHEAD, MAX_FRAME, SNAPSHOT_CALLS, STREAMS_PER_PEER},
    frame,
    hello::{self, Hello, Member},
    link::{Link, Responding, SendError},
    path::{Path, Route},
    reconnect::ReconnectTimer,
    status,
    stream::{self, End, Outgoing, Requests, StreamEnd},
    wire::{Frame, peer_client::PeerClient as Stub},
};
use crate::deadline::sending_time;

/// Time for a peer to accept a stream.
const OPEN_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct LaneConnection {
    to: Member,
    path: Arc<Path>,
    /// Overrides that of the path.
    route: Option<Route>,
    security: Security,
    runtime: Handle,
    created: Instant,
    /// The metadata of every request.
    hello: Hello,
    /// Calls or streams in flight.
    room: Arc<Semaphore>,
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
        path: &Arc<Path>,
        line: hello::LaneKind,
        security: &Security,
        runtime: &Handle,
    ) -> Self {
        let to = Member { node: path.node, ..local };
        Self {
            to,
            path: path.clone(),
            route: None,
            security: security.clone(),
            runtime: runtime.clone(),
            created: Instant::now(),
            hello: Hello::new(local, to.node, line),
            room: Arc::new(Semaphore::new(capacity(line))),
            inner: Mutex::new(Inner {
                state: State::Idle,
                backoff: ReconnectTimer::default(),
                failure: SendError::Unsent("no connection has been attempted".to_owned()),
            }),
        }
    }

    /// Another connection of this kind, which always takes `route`.
    pub(super) fn with_route(&self, route: Route) -> Arc<Self> {
        let local = Member { node: self.hello.from, ..self.to };
        Arc::new(Self {
            route: Some(route),
            ..Self::new(local, &self.path, self.hello.line, &self.security, &self.runtime)
        })
    }

    /// Makes a call that needs cluster version `version`. Once the response has begun, only a stall of the connection fails it.
    pub(super) async fn call(
        self: &Arc<Self>,
        version: u32,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, PeerError> {
        let to = self.to.node;
        let deadline = deadline.saturating_add(sending_time(request.len()));
        let frame = seal(to, request)?;
        let is_sent = AtomicBool::new(false);
        let responding = Responding::default();
        let mut exchange = pin!(async {
            let permit = self.room.acquire().await;
            let _permit = permit.map_err(|error| unreachable(to, &SendError::Unsent(error.to_string())))?;
            let link = self.link().await.map_err(|error| unreachable(to, &error))?;
            is_sent.store(true, Relaxed);
            let mut request = Request::from_parts(self.metadata(version), tonic::Extensions::new(), frame);
            request.extensions_mut().insert(responding.clone());
            let answer = stub(link).call(request).await.map_err(|status| status::peer_error(to, &status))?;
            self.answered();
            frame::open(answer.into_inner())
                .map_err(|error| PeerError::Lost { node: to, detail: error.to_string() })
        });
        match self.path.within(deadline, &mut exchange).await {
            Some(result) => result,
            None if responding.0.load(Relaxed) => exchange.await,
            None if is_sent.load(Relaxed) => {
                self.path.doubted.notify_one();
                Err(PeerError::Lost { node: to, detail: format!("no answer within {deadline:?}") })
            }
            None => {
                let detail = format!("the request could not be sent within {deadline:?}");
                Err(PeerError::Unreachable { node: to, detail })
            }
        }
    }

    /// Opens a stream that needs cluster version `version`.
    pub(super) async fn open(
        self: &Arc<Self>,
        version: u32,
        opening: Bytes,
    ) -> Result<PeerStream, PeerError> {
        let to = self.to.node;
        let opening = seal(to, opening)?;
        let permit = Arc::clone(&self.room).try_acquire_owned().map_err(|_| PeerError::Unreachable {
            node: to,
            detail: format!("{} streams to the peer are already open", STREAMS_PER_PEER),
        })?;
        let mut sent = false;
        let exchange = async {
            let link = self.link().await.map_err(|error| unreachable(to, &error))?;
            sent = true;
            let closure = StreamEnd::default();
            let (sender, outgoing) = Outgoing::new(to, Some(opening), &closure);
            let (inbox, frames) = mpsc::channel(STREAM_DEPTH);
            let metadata = self.metadata(version);
            let request = Request::from_parts(metadata, tonic::Extensions::new(), Requests(outgoing));
            let response =
                stub(link).stream(request).await.map_err(|status| status::peer_error(to, &status))?;
            self.answered();
            let incoming = response.into_inner();
            self.runtime.spawn(stream::pump(incoming, inbox, to, closure, End::Opener, permit));
            Ok(PeerStream { sender, frames })
        };
        match self.path.within(OPEN_DEADLINE, exchange).await {
            Some(result) => result,
            None if sent => Err(PeerError::Lost {
                node: to,
                detail: format!("it did not accept the stream within {OPEN_DEADLINE:?}"),
            }),
            None => {
                let detail = format!("no connection within {OPEN_DEADLINE:?}");
                Err(PeerError::Unreachable { node: to, detail })
            }
        }
    }

    /// The metadata of a request whose receiver must support `version`.
    fn metadata(&self, version: u32) -> MetadataMap {
        Hello { version, ..self.hello }.metadata()
    }

    /// Returns the connection, opening it if necessary. Cancelling does not abort the attempt, which other callers may
    /// share.
    pub(super) async fn link(self: &Arc<Self>) -> Result<Link, SendError> {
        let mut attempted = false;
        loop {
            let mut attempt = {
                let mut inner = self.inner.lock();
                let now = self.now();
                if let State::Up(link) = &inner.state
                    && link.is_closed()
                {
                    if !link.has_answered() {
                        // A connection that closes without any response counts as a failed attempt.
                        inner.failure = link.refusal().unwrap_or_else(|| closed_early(&self.path.address));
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
        let route = self.route.clone().unwrap_or_else(|| self.path.route());
        let result = Link::connect(&self.path, &route, self.to, &self.security, &self.runtime).await;
        let mut inner = self.inner.lock();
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
    fn answered(&self) {
        self.inner.lock().backoff.succeeded();
    }

    /// Has the next call open another connection at once. The present one ends with its last call or stream.
    pub(super) fn release(&self) {
        let mut inner = self.inner.lock();
        inner.backoff.succeeded();
        if matches!(inner.state, State::Up(_)) {
            inner.state = State::Idle;
        }
    }

    pub(super) fn release_if_unused(&self) {
        if self.room.available_permits() == capacity(self.hello.line) {
            self.release();
        }
    }

    /// Closes the connection permanently.
    pub(super) fn close(&self) {
        let mut inner = self.inner.lock();
        if let State::Up(link) = std::mem::replace(&mut inner.state, State::Closed) {
            link.close();
        }
    }

    fn now(&self) -> Duration {
        self.created.elapsed()
    }
}

fn closed_early(address: &str) -> SendError {
    SendError::Unsent(format!("{address} closes connections without an answer"))
}

/// How many calls or streams a lane carries at once.
fn capacity(line: hello::LaneKind) -> usize {
    match line {
        hello::LaneKind::Control => CONTROL_CALLS,
        hello::LaneKind::Append => STREAMS_PER_PEER,
        hello::LaneKind::Snapshot => SNAPSHOT_CALLS,
    }
}

pub(super) fn seal(to: NodeNumber, payload: Bytes) -> Result<Frame, PeerError> {
    frame::seal(payload).map_err(|error| PeerError::Refused { node: to, detail: error.to_string() })
}

pub(super) fn unreachable(to: NodeNumber, error: &SendError) -> PeerError {
    match error {
        SendError::Refused(detail) => PeerError::Refused { node: to, detail: detail.clone() },
        SendError::Unsent(detail) | SendError::Broken(detail) => {
            PeerError::Unreachable { node: to, detail: detail.clone() }
        }
    }
}

pub(super) fn stub(link: Link) -> Stub<Link> {
    // HTTP/2 requires a scheme and an authority. The metadata names the real receiver.
    let origin = hyper::Uri::from_static("http://node.dolomedes");
    Stub::with_origin(link, origin).max_decoding_message_size(MAX_FRAME + FRAME_OVERHEAD)
}
