//! Sending a request and waiting for the response head: a deadline per phase, and failover between addresses.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use reqwest::{Client, Response};
use tokio::time::{Instant, Sleep};

use super::deadline::{earliest, within};
use super::exchange::{Outgoing, Request};
use super::failure::{FailureKind, PROXY_AUTH_REQUIRED, classify, is_refused_stream};
use super::names::Names;
use super::phase::{Phase, Progress};
use super::written;

type Head = Result<Response, (FailureKind, String)>;

/// A request with its final headers, and the connection that carries it.
pub(super) struct Sending<'a> {
    pub(super) request: &'a Outgoing,
    pub(super) client: &'a Client,
    pub(super) names: &'a Names,
    pub(super) via_proxy: bool,
    pub(super) connect_bound: Duration,
    pub(super) started: Instant,
    pub(super) sent: &'a (dyn Fn() + Send + Sync),
}

impl Sending<'_> {
    /// Tries the host's addresses until one accepts a connection. The request goes out once at most.
    pub(super) async fn head(&self, progress: &Arc<Progress>, mut sleep: Pin<&mut Sleep>) -> Head {
        let connect = self.request.deadlines.connect;
        let mut left = connect;
        let mut first = None;
        loop {
            let (kind, message) = match self.attempt(progress, left, sleep.as_mut()).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            let timed_out = kind == FailureKind::ConnectTimeout;
            let refused =
                matches!(kind, FailureKind::Connect | FailureKind::Proxy) && message != PROXY_AUTH_REQUIRED;
            if progress.phase().0 != Phase::Connect || !(timed_out || refused) {
                return Err((kind, message));
            }
            // The best address has the most telling error; the last often says only that there is no IPv6 route.
            let failure = first.take().unwrap_or((kind, message));
            let timings = progress.timings(self.started);
            left = connect.saturating_sub(timings.connect.unwrap_or_default());
            let Some(address) = progress.failover(|it| it.advance(timed_out)) else { return Err(failure) };
            self.names.demote(address);
            if left.is_zero() || timings.total >= self.connect_bound {
                return Err(failure);
            }
            first = Some(failure);
            progress.enter(Phase::Waiting);
        }
    }

    async fn attempt(&self, progress: &Arc<Progress>, connect: Duration, sleep: Pin<&mut Sleep>) -> Head {
        let Request { method, url, headers, deadlines, .. } = &**self.request;
        let mut request = reqwest::Request::new(method.clone(), url.clone());
        *request.headers_mut() = headers.clone();
        let (body, mut written) = written::body(self.request.body.clone());
        *request.body_mut() = Some(body);
        let mut sending = std::pin::pin!(self.client.execute(request));
        let due = |now: Instant| {
            let (phase, since) = progress.phase();
            let (limit, kind) = match phase {
                Phase::Queued => return Ok(now + Duration::from_secs(60)),
                Phase::Dns => (deadlines.dns, FailureKind::DnsTimeout),
                Phase::Connect => {
                    (progress.failover(|it| it.timeout(connect, self.via_proxy)), FailureKind::ConnectTimeout)
                }
                Phase::Tls => (deadlines.tls, FailureKind::TlsTimeout),
                Phase::Waiting => (deadlines.first_byte, FailureKind::FirstByteTimeout),
            };
            let started = self.started + progress.queued();
            let limit = match phase {
                Phase::Waiting => limit,
                _ => limit.min(self.connect_bound.saturating_sub(since - started)),
            };
            earliest(now, [(since + limit, kind), (started + deadlines.total, FailureKind::TotalTimeout)])
        };
        let mut told = false;
        let answered = within(sleep, due, |cx| {
            let polled = progress.poll(|| sending.as_mut().poll(cx));
            let gone_out = match &polled {
                Poll::Ready(Ok(_)) => true,
                Poll::Ready(Err(_)) => progress.phase().0 == Phase::Waiting,
                Poll::Pending => written.poll(cx),
            };
            if gone_out && !told {
                told = true;
                (self.sent)();
            }
            polled
        });
        let answered = answered
            .await
            .map_err(|kind| (kind, format!("{} took too long", name_of(progress.phase().0))))?;
        answered.map_err(|error| {
            if is_refused_stream(&error) {
                progress.set_unprocessed();
            }
            let (phase, _) = progress.phase();
            classify(&error, phase, self.via_proxy)
        })
    }
}

fn name_of(phase: Phase) -> &'static str {
    match phase {
        Phase::Queued | Phase::Dns => "resolving the name",
        Phase::Connect => "connecting",
        Phase::Tls => "the TLS handshake",
        Phase::Waiting => "the response",
    }
}
