//! The HTTP client below `object_store`. Its own client cannot see an upload advance, so it can limit only the total time
//! of a request. This one gives up when a transfer makes no progress.

use std::{convert::Infallible, error::Error as _, io::ErrorKind, str::FromStr, time::Duration};

use anyhow::{Context as _, bail};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use object_store::{
    ClientConfigKey as Key, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use reqwest::{Certificate, ClientBuilder, NoProxy, Proxy, dns};
use tokio::{sync::watch, time::timeout};

/// The default of `AWS_READ_TIMEOUT`.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// An upload advances by this much at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// Sent bytes leave socket buffers unseen, so each MiB that may be in them adds one stall timeout.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

#[derive(Debug, thiserror::Error)]
#[error("the store answered 501 Not Implemented")]
pub(super) struct NotImplemented;

#[derive(Debug)]
pub(super) struct Connector {
    /// Further trusted certificates.
    pub roots: Vec<Certificate>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = Client::new(Settings(options), self.roots.clone());
        Ok(HttpClient::new(client.map_err(super::generic)?))
    }
}

/// The `AWS_*` variables that configure HTTP. Errors do not quote a value, which may be a secret.
#[derive(Clone, Copy)]
struct Settings<'a>(&'a ClientOptions);

impl Settings<'_> {
    fn get<T>(self, key: Key, parse: impl Fn(&str) -> anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        let value = self.0.get_config_value(&key).map(|text| parse(&text)).transpose();
        value.with_context(|| format!("AWS_{}", key.as_ref().to_ascii_uppercase()))
    }

    fn number<T: FromStr>(self, key: Key) -> anyhow::Result<Option<T>> {
        self.get(key, |text| text.parse().ok().context("expected a number"))
    }

    fn duration(self, key: Key) -> anyhow::Result<Option<Duration>> {
        self.get(key, |text| humantime::parse_duration(text).context("expected a duration such as 30s"))
    }

    fn is_on(self, key: Key) -> anyhow::Result<bool> {
        let parse = |text: &str| match text.to_ascii_lowercase().as_str() {
            "1" | "true" | "on" | "yes" | "y" => Ok(true),
            "0" | "false" | "off" | "no" | "n" => Ok(false),
            _ => bail!("expected true or false"),
        };
        Ok(self.get(key, parse)? == Some(true))
    }
}

/// Spreads connections over the addresses of a store.
struct Shuffled;

impl dns::Resolve for Shuffled {
    fn resolve(&self, name: dns::Name) -> dns::Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            fastrand::shuffle(&mut addresses);
            Ok(Box::new(addresses.into_iter()) as dns::Addrs)
        })
    }
}

#[derive(Debug)]
struct Client {
    http: reqwest::Client,
    stall: Duration,
}

impl Client {
    fn new(settings: Settings<'_>, mut roots: Vec<Certificate>) -> anyhow::Result<Self> {
        let agent = settings.0.get_config_value(&Key::UserAgent);
        let mut builder = ClientBuilder::new()
            .user_agent(agent.as_deref().unwrap_or(concat!("dolomedes/", env!("CARGO_PKG_VERSION"))))
            .https_only(!settings.is_on(Key::AllowHttp)?)
            .danger_accept_invalid_certs(settings.is_on(Key::AllowInvalidCertificates)?)
            .http2_keep_alive_while_idle(settings.is_on(Key::Http2KeepAliveWhileIdle)?)
            .http2_keep_alive_interval(settings.duration(Key::Http2KeepAliveInterval)?)
            .http2_max_frame_size(settings.number::<u32>(Key::Http2MaxFrameSize)?)
            .pool_max_idle_per_host(settings.number(Key::PoolMaxIdlePerHost)?.unwrap_or(usize::MAX));
        for (key, set) in [
            (Key::Timeout, ClientBuilder::timeout as fn(ClientBuilder, Duration) -> ClientBuilder),
            (Key::ConnectTimeout, ClientBuilder::connect_timeout),
            (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout::<Duration>),
            (Key::Http2KeepAliveTimeout, ClientBuilder::http2_keep_alive_timeout),
        ] {
            if let Some(duration) = settings.duration(key)? {
                builder = set(builder, duration);
            }
        }
        if settings.is_on(Key::RandomizeAddresses)? {
            builder = builder.dns_resolver(Shuffled);
        }
        if settings.is_on(Key::Http2Only)? {
            builder = builder.http2_prior_knowledge();
        } else if settings.is_on(Key::Http1Only)? {
            builder = builder.http1_only();
        }
        if let Some(proxy) =
            settings.get(Key::ProxyUrl, |url| Proxy::all(url).ok().context("expected a URL"))?
        {
            let excluded = settings.0.get_config_value(&Key::ProxyExcludes);
            builder = builder.proxy(proxy.no_proxy(excluded.as_deref().and_then(NoProxy::from_string)));
            roots.extend(
                settings.get(Key::ProxyCaCertificate, |pem| Ok(Certificate::from_pem(pem.as_bytes())?))?,
            );
        }
        builder = match settings.is_on(Key::NoSystemCertificates)? {
            true => builder.tls_certs_only(roots),
            false => builder.tls_certs_merge(roots),
        };
        Ok(Self {
            http: builder.build()?,
            stall: settings.duration(Key::ReadTimeout)?.unwrap_or(STALL_TIMEOUT),
        })
    }

    /// Sends the request and waits for the head of the response.
    async fn send(&self, request: HttpRequest) -> Result<reqwest::Response, HttpError> {
        let (head, body) = request.into_parts();
        let (progress, mut sent) = watch::channel(0);
        let body = match body.as_bytes() {
            // Not an object, and without a Content-Length header of its own.
            Some(bytes) => reqwest::Body::from(bytes.clone()),
            None => {
                let mut chunks = Vec::new();
                for part in body.into_data_stream().try_collect::<Vec<_>>().await? {
                    chunks.extend(part.chunks(CHUNK_BYTES).map(|chunk| part.slice_ref(chunk)));
                }
                reqwest::Body::wrap_stream(stream::iter(chunks).map(move |chunk| {
                    progress.send_modify(|sent| *sent += chunk.len());
                    Ok::<_, Infallible>(chunk)
                }))
            }
        };
        let request = self.http.request(head.method, head.uri.to_string()).headers(head.headers).body(body);
        let mut response = std::pin::pin!(request.send());
        loop {
            let buffered = (*sent.borrow_and_update()).min(MAX_BUFFERED_BYTES);
            let limit = self.stall.saturating_mul(1 + (buffered >> 20) as u32);
            let silence = tokio::time::sleep(limit);
            tokio::select! {
                biased;
                response = &mut response => return response.map_err(classify),
                Ok(()) = sent.changed() => {}
                () = silence => return Err(stalled(limit)),
            }
        }
    }
}

#[async_trait::async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.send(request).await?;
        // A permanent error, which `object_store` would retry like any other 5xx status.
        if response.status() == http::StatusCode::NOT_IMPLEMENTED {
            return Err(HttpError::new(HttpErrorKind::Unknown, NotImplemented));
        }
        let ((head, body), stall) = (http::Response::from(response).into_parts(), self.stall);
        let frames = stream::try_unfold(body.into_data_stream(), move |mut chunks| async move {
            let chunk = timeout(stall, chunks.try_next()).await.map_err(|_| stalled(stall))?;
            Ok(chunk.map_err(classify)?.map(|chunk| (Frame::data(chunk), chunks)))
        });
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(StreamBody::new(frames.fuse()))))
    }
}

fn stalled(limit: Duration) -> HttpError {
    let message = format!("the transfer made no progress for {limit:?}; AWS_READ_TIMEOUT sets this limit");
    HttpError::new_boxed(HttpErrorKind::Timeout, message.into())
}

/// The kind decides whether `object_store` retries. Its messages omit causes, so they become part of this one.
fn classify(error: reqwest::Error) -> HttpError {
    let of_cause = |cause: &(dyn std::error::Error + 'static)| {
        if let Some(error) = cause.downcast_ref::<hyper::Error>() {
            let unsent = error.is_closed() || error.is_incomplete_message() || error.is_body_write_aborted();
            return unsent.then_some(HttpErrorKind::Request);
        }
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let kind = cause.downcast_ref::<std::io::Error>()?.kind();
        matches!(kind, BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
            .then_some(HttpErrorKind::Interrupted)
    };
    let kind = if error.is_timeout() {
        HttpErrorKind::Timeout
    } else if error.is_connect() {
        HttpErrorKind::Connect
    } else {
        let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
        causes.find_map(of_cause).unwrap_or(HttpErrorKind::Unknown)
    };
    HttpError::new_boxed(kind, format!("{:#}", anyhow::Error::new(error.without_url())).into())
}

#[cfg(test)]
mod tests {
    use object_store::PutPayload;
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpSocket,
    };

    use super::*;

    const STALL: Duration = Duration::from_millis(500);
    const PAUSE: Duration = Duration::from_millis(50);
    const STEP: usize = 512 << 10;

    /// Uploads `steps` steps to a server that pauses after each, and that answers with one byte for each. The server
    /// hangs after `working` pauses.
    async fn transfer(steps: usize, working: usize) -> Result<usize, HttpError> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(STEP as u32).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let request = http::Request::put(format!("http://{}/", listener.local_addr().unwrap()));
        tokio::spawn(async move {
            let (mut socket, mut head) = (BufReader::new(listener.accept().await?.0), String::new());
            while socket.read_line(&mut head).await? > 2 {}
            for step in 0..steps * 2 {
                tokio::time::sleep(if step < working { PAUSE } else { Duration::MAX }).await;
                if step < steps {
                    socket.read_exact(&mut vec![0; STEP]).await?;
                    continue;
                }
                let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {steps}\r\n\r\nx");
                socket.write_all(if step == steps { head.as_bytes() } else { b"x" }).await?;
            }
            std::io::Result::Ok(())
        });
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let options =
            ClientOptions::new().with_allow_http(true).with_timeout_disabled().with_read_timeout(STALL);
        let body = PutPayload::from(vec![0; steps * STEP]).into();
        let request = request.header("content-length", steps * STEP).body(body).unwrap();
        let response = Client::new(Settings(&options), Vec::new()).unwrap().call(request).await?;
        Ok(response.into_body().bytes().await?.len())
    }

    #[tokio::test]
    async fn only_a_transfer_without_progress_times_out() {
        // Each direction of the slow one takes longer than the longest silence that is allowed.
        let (slow, upload, answer, download) =
            tokio::join!(transfer(110, usize::MAX), transfer(40, 1), transfer(1, 1), transfer(2, 3));
        assert_eq!(slow.unwrap(), 110);
        for error in [upload, answer, download].map(Result::unwrap_err) {
            assert!(
                error.kind() == HttpErrorKind::Timeout && error.to_string().contains("no progress"),
                "{error}"
            );
        }
    }
}
