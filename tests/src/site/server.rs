//! A site's listeners, which read requests and write the virtual hosts' responses. HTTP/1.1 is implemented here because
//! a library would not send malformed responses. HTTP/2 uses hyper.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::arrival::Stamped;
use super::log::LogIndex;
use super::reply::{Answer, Reply, Request, Script, Step};
use super::{HANG, Shared};

/// Maximum size of a request head. A larger one closes the connection.
const HEAD_LIMIT: usize = 64 * 1024;
/// Longest time for which an idle connection is kept.
const IDLE: Duration = Duration::from_secs(60);
/// Longest time for a TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(20);
/// Size of each write when a body repeats a chunk.
const WRITE_CHUNK: usize = 64 * 1024;

/// A connection that can be broken on purpose.
trait Connection: AsyncRead + AsyncWrite + Unpin + Send {
    /// Makes closing the socket send a TCP reset.
    fn arm_reset(&self);
    /// When the bytes read last had arrived.
    fn arrived(&self) -> Instant;
}

impl Connection for Stamped {
    fn arm_reset(&self) {
        self.arm_reset();
    }

    fn arrived(&self) -> Instant {
        self.arrived()
    }
}

impl Connection for TlsStream<Stamped> {
    fn arm_reset(&self) {
        self.get_ref().0.arm_reset();
    }

    fn arrived(&self) -> Instant {
        self.get_ref().0.arrived()
    }
}

/// Serves HTTP/1.1 without TLS until the runtime ends.
pub(super) async fn plain(listener: std::net::TcpListener, port: u16, shared: Arc<Shared>) {
    let listener = TcpListener::from_std(listener).unwrap();
    loop {
        let Ok((stream, client)) = listener.accept().await else { continue };
        let _ = stream.set_nodelay(true);
        let stream = Stamped::new(stream);
        let id = shared.connections.fetch_add(1, Ordering::Relaxed);
        let line = ConnectionInfo { id, port, client_port: client.port(), secure: false };
        tokio::spawn(http1(stream, line, Arc::clone(&shared)));
    }
}

/// Serves TLS, HTTP/2 or HTTP/1.1 as the client chooses, until the runtime ends.
pub(super) async fn tls(
    listener: std::net::TcpListener,
    port: u16,
    config: Arc<ServerConfig>,
    shared: Arc<Shared>,
) {
    let listener = TcpListener::from_std(listener).unwrap();
    let acceptor = TlsAcceptor::from(config);
    loop {
        let Ok((stream, client)) = listener.accept().await else { continue };
        let _ = stream.set_nodelay(true);
        let stream = Stamped::new(stream);
        let (acceptor, shared) = (acceptor.clone(), Arc::clone(&shared));
        tokio::spawn(async move {
            sleep(Duration::from_millis(shared.handshake_ms.load(Ordering::Relaxed))).await;
            let Ok(Ok(stream)) = timeout(HANDSHAKE, acceptor.accept(stream)).await else { return };
            let id = shared.connections.fetch_add(1, Ordering::Relaxed);
            let line = ConnectionInfo { id, port, client_port: client.port(), secure: true };
            if stream.get_ref().1.alpn_protocol() == Some(b"h2".as_slice()) {
                http2(stream, line, shared).await;
            } else {
                http1(stream, line, shared).await;
            }
        });
    }
}

/// What the requests of a connection have in common.
#[derive(Clone, Copy)]
struct ConnectionInfo {
    id: u64,
    port: u16,
    client_port: u16,
    secure: bool,
}

async fn http1(mut stream: impl Connection, line: ConnectionInfo, shared: Arc<Shared>) {
    let mut buffer = BytesMut::with_capacity(4096);
    loop {
        let Some(head) = read_head(&mut stream, &mut buffer).await else { return };
        let Some(mut request) = parse_head(&head, stream.arrived()) else {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n").await;
            return;
        };
        (request.connection, request.port, request.secure) = (line.id, line.port, line.secure);
        request.client_port = line.client_port;
        let ticket = shared.log.arrived(&mut request);
        let answer = answer(&shared, &request);
        let goes_on = match answer {
            Answer::Reply(reply) => send_reply(&mut stream, &request, reply, ticket, &shared).await,
            Answer::Script(script) => play(&mut stream, script, ticket, &shared).await,
        };
        shared.log.answered(ticket);
        if !goes_on || request.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close")) {
            let _ = stream.shutdown().await;
            return;
        }
    }
}

fn answer(shared: &Shared, request: &Request) -> Answer {
    match shared.host(&request.host) {
        Some(host) => host.answer(request),
        None => Reply::not_found().into(),
    }
}

/// Reads up to the empty line. `None`: the client hung up, idled too long or sent too much.
async fn read_head(stream: &mut impl Connection, buffer: &mut BytesMut) -> Option<Bytes> {
    let mut searched = 0;
    loop {
        if let Some(at) = buffer[searched..].windows(4).position(|window| window == b"\r\n\r\n") {
            return Some(buffer.split_to(searched + at + 4).freeze());
        }
        searched = buffer.len().saturating_sub(3);
        if buffer.len() > HEAD_LIMIT {
            return None;
        }
        match timeout(IDLE, stream.read_buf(buffer)).await {
            Ok(Ok(n)) if n > 0 => {}
            _ => return None,
        }
    }
}

fn parse_head(head: &[u8], at: Instant) -> Option<Request> {
    let text = String::from_utf8_lossy(head);
    let mut lines = text.split("\r\n");
    let mut first = lines.next()?.split(' ');
    let (method, target) = (first.next()?, first.next()?);
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let host = headers.iter().find(|(name, _)| name == "host").map_or("", |(_, value)| value.as_str());
    // A proxy is sent the whole URL.
    let (host, path) = match target.strip_prefix("http://") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => (host, target),
    };
    Some(Request {
        at,
        host: without_port(host),
        port: 0,
        secure: false,
        method: method.to_owned(),
        path: if path.is_empty() { "/".to_owned() } else { path.to_owned() },
        protocol: "HTTP/1.1",
        headers,
        connection: 0,
        client_port: 0,
        visit: 0,
    })
}

fn without_port(authority: &str) -> String {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
    .to_ascii_lowercase()
}

async fn send_reply(
    stream: &mut impl Connection,
    request: &Request,
    reply: Reply,
    ticket: LogIndex,
    shared: &Shared,
) -> bool {
    if !pause(stream, reply.delay).await {
        return false;
    }
    let mut first = reply.head();
    if request.method == "HEAD" || reply.length() == 0 {
        shared.log.answered(ticket);
        return stream.write_all(&first).await.is_ok();
    }
    // Send the head and a small body in one segment.
    if reply.length() <= WRITE_CHUNK as u64 {
        for (piece, times) in &reply.body {
            for _ in 0..*times {
                first.extend_from_slice(piece);
            }
        }
        shared.log.answered(ticket);
        return stream.write_all(&first).await.is_ok();
    }
    if stream.write_all(&first).await.is_err() {
        return false;
    }
    let last = reply.body.len() - 1;
    for (n, (piece, times)) in reply.body.into_iter().enumerate() {
        let ended = (n == last).then_some(ticket);
        if !write_repeated(stream, &piece, times, ended.map(|ticket| (shared, ticket))).await {
            return false;
        }
    }
    true
}

/// Writes a chunk repeatedly, and logs the end of the response before its last bytes.
async fn write_repeated(
    stream: &mut impl Connection,
    piece: &Bytes,
    times: u64,
    ended: Option<(&Shared, LogIndex)>,
) -> bool {
    let per_write = (WRITE_CHUNK / piece.len().max(1)).max(1) as u64;
    let many = piece.repeat(usize::try_from(per_write.min(times)).unwrap_or(1));
    let mut left = times;
    while left > 0 {
        let now = left.min(per_write);
        left -= now;
        if left == 0
            && let Some((shared, ticket)) = ended
        {
            shared.log.answered(ticket);
        }
        let bytes = usize::try_from(now).unwrap_or(1) * piece.len();
        if stream.write_all(&many[..bytes]).await.is_err() {
            return false;
        }
    }
    true
}

async fn play(stream: &mut impl Connection, script: Script, ticket: LogIndex, shared: &Shared) -> bool {
    let last = script.steps.len().saturating_sub(1);
    for (n, step) in script.steps.into_iter().enumerate() {
        let ended = (n == last).then_some((shared, ticket));
        let goes_on = match step {
            Step::Send(piece, times) => write_repeated(stream, &piece, times, ended).await,
            Step::Drip(bytes, every) => {
                let mut goes_on = true;
                for byte in bytes {
                    goes_on =
                        goes_on && stream.write_all(&[byte]).await.is_ok() && pause(stream, every).await;
                    if !goes_on {
                        break;
                    }
                }
                goes_on
            }
            Step::Wait(time) => pause(stream, time).await,
            Step::Reset => {
                let _ = stream.flush().await;
                stream.arm_reset();
                false
            }
        };
        if !goes_on {
            return false;
        }
    }
    script.keep
}

/// Waits; false as soon as the client has hung up.
async fn pause(stream: &mut impl Connection, time: Duration) -> bool {
    if time.is_zero() {
        return true;
    }
    let mut byte = [0];
    tokio::select! {
        () = sleep(time.min(HANG)) => true,
        // Pipelining is not supported.
        _ = stream.read(&mut byte) => false,
    }
}

async fn http2(stream: TlsStream<Stamped>, line: ConnectionInfo, shared: Arc<Shared>) {
    let service = service_fn(move |asked: http::Request<Incoming>| {
        let shared = Arc::clone(&shared);
        async move {
            let host = asked.uri().authority().map(|authority| authority.as_str().to_owned());
            let headers: Vec<(String, String)> = asked
                .headers()
                .iter()
                .map(|(name, value)| {
                    (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())
                })
                .collect();
            let mut request = Request {
                at: Instant::now(),
                host: without_port(host.as_deref().unwrap_or_default()),
                port: line.port,
                secure: line.secure,
                method: asked.method().to_string(),
                path: asked.uri().path_and_query().map_or("/", |path| path.as_str()).to_owned(),
                protocol: "HTTP/2",
                headers,
                connection: line.id,
                client_port: line.client_port,
                visit: 0,
            };
            let ticket = shared.log.arrived(&mut request);
            let response = match answer(&shared, &request) {
                Answer::Reply(reply) => {
                    sleep(reply.delay.min(HANG)).await;
                    response(reply, ticket, &shared)
                }
                Answer::Script(script) => {
                    for step in script.steps {
                        if let Step::Wait(time) = step {
                            sleep(time).await;
                        }
                    }
                    let body = ChunkedBody {
                        left: VecDeque::new(),
                        broken: true,
                        ticket,
                        shared: Arc::clone(&shared),
                    };
                    http::Response::new(body)
                }
            };
            Ok::<_, Infallible>(response)
        }
    });
    let _ = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

fn response(reply: Reply, ticket: LogIndex, shared: &Arc<Shared>) -> http::Response<ChunkedBody> {
    let length = reply.length();
    let mut builder = http::Response::builder().status(reply.status).header("content-length", length);
    for (name, value) in &reply.headers {
        if let Ok(value) = http::HeaderValue::from_bytes(value) {
            builder = builder.header(name.to_ascii_lowercase(), value);
        }
    }
    if length == 0 {
        shared.log.answered(ticket);
    }
    let left = reply.body.into_iter().filter(|(piece, times)| !piece.is_empty() && *times > 0).collect();
    builder.body(ChunkedBody { left, broken: false, ticket, shared: Arc::clone(shared) }).unwrap()
}

/// A body over HTTP/2.
struct ChunkedBody {
    left: VecDeque<(Bytes, u64)>,
    /// Ends in an error, which resets the stream.
    broken: bool,
    ticket: LogIndex,
    shared: Arc<Shared>,
}

impl Body for ChunkedBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.broken {
            self.shared.log.answered(self.ticket);
            return Poll::Ready(Some(Err(std::io::Error::other("a script over HTTP/2"))));
        }
        let Some((piece, times)) = self.left.front_mut() else { return Poll::Ready(None) };
        let piece = piece.clone();
        *times -= 1;
        if *times == 0 {
            self.left.pop_front();
        }
        if self.left.is_empty() {
            self.shared.log.answered(self.ticket);
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        !self.broken && self.left.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        if self.broken {
            return SizeHint::default();
        }
        SizeHint::with_exact(self.left.iter().map(|(piece, times)| piece.remaining() as u64 * times).sum())
    }
}
