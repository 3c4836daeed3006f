//! One try of a request on one connection, up to the response head, under its deadlines.

use std::{pin::pin, sync::Arc, time::Duration};

use http::StatusCode;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    Http3,
    dial::{Link, State},
    fault::{Cause, Fault},
    message::Message,
    session::Session,
};
use crate::{
    deadline::within,
    exchange::{Head, Outgoing},
    failure::FailureKind,
    phase::Phase,
    timings::Timings,
};

/// How often the total deadline is checked while the connection's DNS lookup is queued.
const RECHECK: Duration = Duration::from_millis(100);

pub(super) struct Attempt<'a> {
    pub(super) http3: &'a Http3,
    pub(super) request: &'a Outgoing,
    pub(super) sent: &'a (dyn Fn() + Send + Sync),
    pub(super) link: &'a Link,
    /// The connection was dialled for this request.
    pub(super) opened: bool,
    pub(super) started: Instant,
    /// When to stop waiting for the handshake in favour of TCP.
    pub(super) yield_at: Option<Instant>,
    pub(super) allow_early: bool,
}

impl Attempt<'_> {
    /// `None` if the handshake is late. Nothing was sent then.
    pub(super) async fn run(&mut self) -> Result<Option<(Head, Message)>, Fault> {
        let (session, early) = match self.connection().await? {
            State::Ready(session) => (session, false),
            State::Early(session) if self.allow_early => (session, true),
            State::Connecting | State::Early(_) => return Ok(None),
            State::Closed(fault) => return Err(fault),
        };
        let address = session.quic.remote_address().ip();
        let mut permit = None;
        if let Some(limit) = &self.http3.address_limit {
            let _not_idle = session.begin_request();
            let since = Instant::now();
            permit = Some(limit.acquire(address.into()).await);
            self.started += since.elapsed();
        }

        let (since, deadlines) = (Instant::now(), self.request.deadlines);
        let (end, kind) = std::cmp::min_by_key(
            (since + deadlines.first_byte, FailureKind::FirstByteTimeout),
            (self.started + deadlines.total, FailureKind::TotalTimeout),
            |(end, _)| *end,
        );
        let answer = timeout_at(end, self.exchange(&session, early)).await;
        let answer = answer.unwrap_or_else(|_| {
            // The server may have restarted, and QUIC need not signal that.
            session.retire();
            Err(Fault::new(kind, "the response took too long"))
        });
        if answer.as_ref().is_err_and(|fault| fault.cause == Cause::Other && fault.kind.counts_against_host())
        {
            self.http3.names.demote(address);
        }
        let (parts, mut message) = answer?;
        message.permit = permit;
        let head = Head {
            parts,
            length: message.remaining,
            remote_addr: Some(session.quic.remote_address()),
            tls: if self.opened { self.link.progress.take_tls() } else { None },
            timings: Timings { first_byte: Some(since.elapsed()), ..self.timings() },
            started: self.started,
        };
        Ok(Some((head, message)))
    }

    pub(super) fn timings(&self) -> Timings {
        let phases = if self.opened { self.link.progress.timings(self.started) } else { Timings::default() };
        Timings { total: self.started.elapsed(), reused: !self.opened, ..phases }
    }

    async fn connection(&mut self) -> Result<State, Fault> {
        let Self { link, allow_early, .. } = *self;
        let settled = move |state: &State| match state {
            State::Connecting => false,
            State::Early(_) => allow_early,
            State::Ready(_) | State::Closed(_) => true,
        };
        let (state, since) = (link.state(), Instant::now());
        if settled(&state) || self.yield_at.is_some_and(|at| at <= since) {
            return Ok(state);
        }
        let mut waiting = pin!(link.wait_for(settled));
        if let Some(at) = self.yield_at {
            return Ok(timeout_at(at, waiting).await.unwrap_or(State::Connecting));
        }
        let end = self.started + self.request.deadlines.total;
        let due = |now| match (link.progress.phase().0, end + link.progress.queued()) {
            (Phase::Queued, _) => Ok(now + RECHECK),
            (_, end) if now < end => Ok(end),
            _ => Err(FailureKind::TotalTimeout),
        };
        let state = within(pin!(sleep_until(end)), due, |cx| waiting.as_mut().poll(cx)).await;
        self.started += link.progress.queued().min(since.elapsed());
        state.map_err(|kind| Fault::new(kind, "connecting took too long"))
    }

    async fn exchange(
        &self,
        session: &Arc<Session>,
        early: bool,
    ) -> Result<(http::response::Parts, Message), Fault> {
        let message = Message::send(Arc::clone(session), self.request).await.inspect(|_| (self.sent)());
        if early {
            self.link.wait_for(|state| !matches!(state, State::Early(_))).await;
            if let Some(fault) = session.abandoned() {
                return Err(fault);
            }
        }
        let retire_if_declined = |fault: &Fault| {
            // The GOAWAY frame may arrive after the rejection that it causes.
            if fault.cause == Cause::Declined {
                session.retire();
            }
        };
        let mut message = message.inspect_err(retire_if_declined)?;
        let head = message.response_head().await.inspect_err(retire_if_declined)?;
        if early && head.status == StatusCode::TOO_EARLY {
            return Err(Fault::declined("the server answered 0-RTT data with status 425"));
        }
        Ok((head, message))
    }
}
