//! Opens a connection in a task of its own, so that the handshake can outlive a request that falls back to TCP.

use std::{
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use quinn::{Connecting, ZeroRttAccepted};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use url::{Host, Url};

use super::{
    Http3,
    fault::Fault,
    origins::Route,
    session::{Driver, Session},
};
use crate::{
    config::Deadlines,
    deadline::within,
    exchange::Request,
    failure::{FailureKind, kind_of_lookup},
    phase::{Phase, Progress},
    window::Window,
};

/// How long a handshake with 0-RTT data may take before an ordinary one replaces it.
const EARLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Where TCP can take over, a connection that answers no ping for this long is given up.
const MAX_SILENCE: Duration = Duration::from_secs(5);

type Opened = (Arc<Session>, Driver);

#[derive(Clone)]
pub(super) enum State {
    Connecting,
    /// Requests go out as 0-RTT data, which the server may still reject.
    Early(Arc<Session>),
    Ready(Arc<Session>),
    Closed(Fault),
}

/// A handle to a connection in any state. Dropping the last one closes the connection.
#[derive(Clone)]
pub(crate) struct Link {
    state: watch::Receiver<State>,
    pub(super) progress: Arc<Progress>,
    pub(super) dialled: Instant,
    pub(crate) window: Window,
}

impl Link {
    /// Starts connecting, under the deadlines of `request`.
    pub(super) fn dial(http3: Arc<Http3>, request: &Request, route: Route, window: Window) -> Self {
        let (sender, state) = watch::channel(State::Connecting);
        let dialled = Instant::now();
        let link = Self { state, progress: Progress::new(dialled), dialled, window: window.clone() };
        let (url, progress) = (request.url.clone(), Arc::clone(&link.progress));
        let dial = Dial {
            http3,
            url,
            route,
            window,
            deadlines: request.deadlines,
            progress,
            dialled,
            state: sender,
        };
        tokio::spawn(async move {
            tokio::select! {
                () = dial.state.closed() => {}
                fault = dial.run() => drop(dial.state.send_replace(State::Closed(fault))),
            }
        });
        link
    }

    pub(crate) fn is_usable(&self) -> bool {
        // The task is gone if its runtime was shut down.
        self.state.has_changed().is_ok()
            && match &*self.state.borrow() {
                State::Connecting | State::Early(_) => true,
                State::Ready(session) => session.takes_requests(),
                State::Closed(_) => false,
            }
    }

    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    pub(super) async fn wait_for(&self, wanted: impl FnMut(&State) -> bool) -> State {
        let mut state = self.state.clone();
        let reached = state.wait_for(wanted).await.map(|state| state.clone());
        reached.unwrap_or_else(|_| State::Closed(Fault::declined("the connection was closed")))
    }
}

struct Dial {
    http3: Arc<Http3>,
    url: Url,
    route: Route,
    window: Window,
    deadlines: Deadlines,
    progress: Arc<Progress>,
    dialled: Instant,
    state: watch::Sender<State>,
}

impl Dial {
    async fn run(&self) -> Fault {
        let (session, driver) = match Box::pin(self.open()).await {
            Ok(opened) => opened,
            Err(fault) => {
                self.http3.report(&self.url, false);
                return fault;
            }
        };
        self.progress.connected();
        self.http3.doubt_udp(false);
        self.state.send_replace(State::Ready(Arc::clone(&session)));
        let max_silence = if self.http3.is_forced() { Duration::MAX } else { MAX_SILENCE };
        session.run(driver, self.http3.idle_timeout, max_silence).await
    }

    /// `limit`, or what is left of the bound on all phases together.
    fn bounded(&self, limit: Duration) -> Duration {
        let spent = self.dialled.elapsed().saturating_sub(self.progress.queued());
        limit.min(self.http3.connect_bound.saturating_sub(spent))
    }

    async fn open(&self) -> Result<Opened, Fault> {
        // The guard has checked a literal address with the URL.
        let (name, addresses) = match self.url.host() {
            Some(Host::Domain(name)) => (name.to_owned(), self.resolve(name).await?),
            Some(Host::Ipv4(address)) => (address.to_string(), vec![address.into()]),
            Some(Host::Ipv6(address)) => (address.to_string(), vec![address.into()]),
            None => return Err(Fault::new(FailureKind::InvalidUrl, "the URL has no host")),
        };
        let mut addresses = self.http3.names.order(addresses);
        let mut end = Instant::now() + self.bounded(self.deadlines.connect);
        let mut early = self.http3.early_data && self.route.promising;
        let mut first = None;
        while let Some(address) = addresses.current().filter(|_| Instant::now() < end) {
            let left = end - Instant::now();
            let limit = addresses.timeout(left, false);
            let address = SocketAddr::new(address.to_canonical(), self.route.port);
            let fault = match self.attempt(address, &name, limit, std::mem::take(&mut early)).await {
                Ok(Some(opened)) => return Ok(opened),
                Ok(None) => continue,
                Err(fault) => fault,
            };
            let timed_out = fault.kind == FailureKind::ConnectTimeout;
            // The caller repairs a chain that lacks a certificate.
            if self.progress.missing_issuer().is_some() {
                return Err(fault);
            }
            if !timed_out && fault.kind != FailureKind::Connect {
                // This address has answered, so its error says most, and the time of its handshake was not spent connecting.
                self.http3.names.demote(address.ip());
                end = Instant::now() + self.bounded(left);
                first = None;
            }
            first.get_or_insert(fault);
            if addresses.advance(timed_out).is_none() {
                break;
            }
        }
        Err(first.unwrap_or_else(Fault::no_answer))
    }

    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, Fault> {
        self.progress.enter(Phase::Dns);
        let limit = self.bounded(self.deadlines.dns);
        let due = |now| match self.progress.phase() {
            (Phase::Queued, _) => Ok(now + Duration::from_secs(60)),
            (_, since) if now < since + limit => Ok(since + limit),
            _ => Err(FailureKind::DnsTimeout),
        };
        let mut lookup = pin!(self.http3.names.addresses(name));
        within(pin!(sleep(limit)), due, |cx| self.progress.poll(|| lookup.as_mut().poll(cx)))
            .await
            .map_err(|kind| Fault::new(kind, "resolving the name took too long"))?
            .map_err(|error| Fault::new(kind_of_lookup(&error), error))
    }

    /// One handshake. `None` if the 0-RTT attempt failed, which also invalidates the streams that `h3` has opened.
    async fn attempt(
        &self,
        address: SocketAddr,
        name: &str,
        limit: Duration,
        early: bool,
    ) -> Result<Option<Opened>, Fault> {
        let connecting = self.http3.endpoints.connect(address, name, &self.window, &self.progress);
        self.progress.enter(Phase::Connect);
        let connecting = connecting.map_err(|error| Fault::new(FailureKind::Connect, error))?;
        let resumed = if early { connecting.into_0rtt() } else { Err(connecting) };
        match resumed {
            Ok((quic, accepted)) => {
                Ok(self.early_handshake(quic, accepted, EARLY_TIMEOUT.min(limit / 2)).await)
            }
            Err(connecting) => self.handshake(connecting, limit).await.map(Some),
        }
    }

    async fn early_handshake(
        &self,
        quic: quinn::Connection,
        accepted: ZeroRttAccepted,
        limit: Duration,
    ) -> Option<Opened> {
        let (session, driver) = timeout(limit, Session::start(quic)).await.ok()?.ok()?;
        self.state.send_replace(State::Early(Arc::clone(&session)));
        if timeout(limit, accepted).await == Ok(true) {
            return Some((session, driver));
        }
        session.abandon(Fault::declined("the server did not accept 0-RTT data"));
        self.state.send_replace(State::Connecting);
        None
    }

    /// Connecting lasts until the server's first answer; the rest counts as TLS.
    async fn handshake(&self, mut connecting: Connecting, limit: Duration) -> Result<Opened, Fault> {
        let explain = |error: quinn::ConnectionError| match self.progress.take_rejection() {
            Some(message) => Fault::new(FailureKind::Tls, message),
            None => Fault::of_handshake(&error),
        };
        timeout(limit, connecting.handshake_data())
            .await
            .map_err(|_| Fault::no_answer())?
            .map_err(explain)?;
        self.progress.enter(Phase::Tls);
        let rest = async { Session::start(connecting.await.map_err(explain)?).await };
        timeout(self.bounded(self.deadlines.tls), rest)
            .await
            .map_err(|_| Fault::new(FailureKind::TlsTimeout, "the TLS handshake took too long"))?
    }
}
