//! Sending a request and waiting for the response head: a deadline per phase, failover between addresses, and resending.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use http::Method;
use reqwest::{Client, Response};
use tokio::time::{Instant, Sleep, timeout};

use super::deadline::{earliest, within};
use super::exchange::{Outgoing, Request};
use super::failure::{FailureKind, PROXY_AUTH_REQUIRED, TUNNEL_REFUSED, classify, is_unprocessed};
use super::names::Names;
use super::phase::{Phase, Progress};
use super::transport::{Connection, Transport};
use super::written;

/// Tries of a request that the server declines without processing it.
pub(super) const MAX_TRIES: usize = 4;

type Head = Result<Response, (FailureKind, String)>;

/// A request with its final headers.
pub(super) struct Sending<'a> {
    pub(super) request: &'a Outgoing,
    pub(super) transport: &'a Transport,
    pub(super) names: &'a Names,
    pub(super) via_proxy: bool,
    pub(super) connect_bound: Duration,
    pub(super) started: Instant,
    pub(super) sent: &'a (dyn Fn() + Send + Sync),
}

impl Sending<'_> {
    /// Sends the request, and does so again if the server has not processed it. `progress` is that of the last try.
    pub(super) async fn head(
        &self,
        connection: &mut Connection,
        progress: &mut Arc<Progress>,
        mut sleep: Pin<&mut Sleep>,
    ) -> Head {
        let mut tries = 0;
        loop {
            tries += 1;
            let (kind, message) =
                match self.try_addresses(connection.client(), progress, sleep.as_mut()).await {
                    Ok(response) => return Ok(response),
                    Err(failure) => failure,
                };
            if message == TUNNEL_REFUSED {
                return Err((kind, Box::pin(self.explain_tunnel(connection.client())).await));
            }
            let is_unprocessed = progress.is_unprocessed();
            if kind != FailureKind::Reset
                || tries == MAX_TRIES
                || !(is_unprocessed || progress.may_be_stale())
            {
                return Err((kind, message));
            }

            // A server that takes one request per connection would keep declining those that share one. A new connection also
            // cannot be stale, so a request that may have been processed is repeated only once.
            if (tries > 1 || !is_unprocessed)
                && self.transport.isolate(connection, &self.request.url).is_err()
            {
                return Err((kind, message));
            }
            *progress = progress.for_resend();
        }
    }

    /// The HTTP library discards the status with which a proxy refuses a tunnel, so this asks the proxy once more.
    async fn explain_tunnel(&self, client: &Client) -> String {
        let Request { url, deadlines, .. } = &**self.request;
        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or_default();
        // With this scheme, the library gives the request to the proxy itself.
        let connect = client.request(Method::CONNECT, format!("http://{host}:{port}")).send();
        match timeout(deadlines.connect, Progress::new(Instant::now()).scope(connect)).await {
            Ok(Ok(response)) if !response.status().is_success() => {
                format!("{TUNNEL_REFUSED}: it answered CONNECT with status {}", response.status().as_u16())
            }
            _ => TUNNEL_REFUSED.to_owned(),
        }
    }

    /// Tries the host's addresses until one completes its handshakes. The request goes out once at most.
    async fn try_addresses(
        &self,
        client: &Client,
        progress: &Arc<Progress>,
        mut sleep: Pin<&mut Sleep>,
    ) -> Head {
        let connect = self.request.deadlines.connect;
        let mut left = connect;
        let mut first = None;
        loop {
            let (kind, message) = match self.attempt(client, progress, left, sleep.as_mut()).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            let timed_out = kind == FailureKind::ConnectTimeout;
            let refused =
                matches!(kind, FailureKind::Connect | FailureKind::Proxy) && message != PROXY_AUTH_REQUIRED;
            let may_differ_by_address = match progress.phase().0 {
                Phase::Connect => timed_out || refused,
                // The caller repairs a chain that lacks a certificate.
                Phase::Tls => {
                    !self.via_proxy
                        && kind != FailureKind::TotalTimeout
                        && progress.missing_issuer().is_none()
                }
                Phase::Queued | Phase::Dns | Phase::Waiting => false,
            };
            if !may_differ_by_address {
                return Err((kind, message));
            }
            // The best address that got furthest has the most telling error; the last often says only that there is no IPv6 route.
            let earlier = first.take().filter(|_| progress.phase().0 == Phase::Connect);
            let failure = earlier.unwrap_or((kind, message));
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

    async fn attempt(
        &self,
        client: &Client,
        progress: &Arc<Progress>,
        connect: Duration,
        sleep: Pin<&mut Sleep>,
    ) -> Head {
        let Request { method, url, headers, deadlines, .. } = &**self.request;
        let mut request = reqwest::Request::new(method.clone(), url.clone());
        *request.headers_mut() = headers.clone();
        let (body, mut written) = written::body(self.request.body.clone());
        *request.body_mut() = Some(body);
        let mut sending = std::pin::pin!(client.execute(request));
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
            if is_unprocessed(&error) {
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
