//! Requests per CPU-second over HTTP/3: the fetcher against a bare `h3` loop.
//!
//!     node/cargo run --release --workspace --example http3_cost [REQUESTS [PAGE_BYTES]]
//!
//! The server is a child process, whose time is not counted. Both clients send the same headers, 32 requests at a time
//! on one connection. The fetcher discovers HTTP/3 as in a crawl; the bare loop discards the bodies.

use std::{io::Write, net::SocketAddr, process::Stdio, sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use dolomedes_fetch::{Fetcher, FetcherConfig, Http3Lookup, Http3Record, Request, Resolve, Resolving};
use futures_util::future::try_join_all;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::{
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::io::{AsyncBufReadExt, BufReader};
use url::Url;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Sender = h3::client::SendRequest<h3_quinn::OpenStreams, Bytes>;

const CONCURRENCY: usize = 32;
const ROUNDS: usize = 5;
const HOST: &str = "a.test";
/// Holds the server's certificate and key, in the child only.
const SERVER_PEM: &str = "HTTP3_COST_SERVER_PEM";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let argument = |at, default: usize| std::env::args().nth(at).map_or(Ok(default), |text| text.parse());
    let (requests, bytes) = (argument(1, 20_000)?, argument(2, 20_000)?);
    if let Ok(pem) = std::env::var(SERVER_PEM) {
        return serve(pem.as_bytes(), vec![b'x'; bytes].into()).await;
    }
    let made = rcgen::generate_simple_self_signed([HOST.to_owned()])?;
    let mut server = tokio::process::Command::new(std::env::current_exe()?)
        .args(std::env::args().skip(1))
        .env(SERVER_PEM, made.cert.pem() + &made.signing_key.serialize_pem())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut output = BufReader::new(server.stdout.take().ok_or("no output")?).lines();
    let address: SocketAddr = output.next_line().await?.ok_or("the server did not start")?.parse()?;
    let url = Url::parse(&format!("https://{HOST}:{}/page", address.port()))?;
    let fetcher = Fetcher::new(
        FetcherConfig {
            allow_nets: vec![address.ip().into()],
            ca_pem: Some(made.cert.pem().into_bytes()),
            resolver: Some(Arc::new(Zone)),
            ..FetcherConfig::default()
        },
        &Default::default(),
    )?;
    fetch(fetcher.clone(), url.clone()).await?;

    let mut shares = Vec::new();
    for _ in 0..ROUNDS {
        let sender = connect(address, made.cert.der().clone()).await?;
        let bare = rate(requests, bytes, sender, &url, fetch_bare).await?;
        let own = rate(requests, bytes, fetcher.clone(), &url, fetch).await?;
        writeln!(std::io::stdout(), "requests per CPU-second: bare h3 {bare:.0}, fetcher {own:.0}")?;
        shares.push(100.0 * own / bare);
    }
    shares.sort_by(f64::total_cmp);
    Ok(writeln!(
        std::io::stdout(),
        "median: {:.0} % of bare h3, with pages of {bytes} bytes",
        shares[ROUNDS / 2]
    )?)
}

async fn rate<C, F>(requests: usize, bytes: usize, client: C, url: &Url, get: fn(C, Url) -> F) -> Result<f64>
where
    C: Clone + Send + 'static,
    F: Future<Output = Result<usize>> + Send + 'static,
{
    let (each, before) = (requests.div_ceil(CONCURRENCY), cpu_seconds()?);
    let tasks = (0..CONCURRENCY).map(|_| {
        let (client, url) = (client.clone(), url.clone());
        tokio::spawn(async move {
            for _ in 0..each {
                if get(client.clone(), url.clone()).await? != bytes {
                    return Err("a body has the wrong length".into());
                }
            }
            Ok(())
        })
    });
    try_join_all(tasks).await?.into_iter().collect::<Result<()>>()?;
    Ok((each * CONCURRENCY) as f64 / (cpu_seconds()? - before))
}

/// The CPU time of the main thread, which runs all tasks.
fn cpu_seconds() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/schedstat")?;
    Ok(stat.split(' ').next().unwrap_or_default().parse::<f64>()? / 1e9)
}

struct Zone;

impl Resolve for Zone {
    fn resolve(&self, _: &str) -> Resolving {
        Box::pin(async { Ok(vec![[127, 0, 0, 1].into()]) })
    }

    fn http3_record(&self, _: &str, port: u16) -> Option<Http3Lookup> {
        Some(Box::pin(async move { Some(Http3Record { port, ttl: Duration::MAX }) }))
    }
}

async fn fetch(fetcher: Fetcher, url: Url) -> Result<usize> {
    Ok(fetcher.fetch(Request::get(url)).await?.body.len())
}

async fn fetch_bare(mut sender: Sender, url: Url) -> Result<usize> {
    let request = http::Request::get(url.as_str())
        .header("user-agent", concat!("dolomedes/", env!("CARGO_PKG_VERSION")))
        .header("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8")
        .header("accept-encoding", "gzip, deflate, br, zstd");
    let mut stream = sender.send_request(request.body(())?).await?;
    stream.finish().await?;
    stream.recv_response().await?;
    let mut length = 0;
    while let Some(data) = stream.recv_data().await? {
        length += data.remaining();
    }
    Ok(length)
}

async fn connect(address: SocketAddr, certificate: CertificateDer<'static>) -> Result<Sender> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate)?;
    let mut tls = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"h3".to_vec()];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
    // As large a buffer as the fetcher's, so that neither client loses packets.
    let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
    quinn::udp::UdpSocketState::new((&socket).into())?.set_recv_buffer_size((&socket).into(), 8 << 20)?;
    let endpoint = quinn::Endpoint::new(Default::default(), None, socket, Arc::new(quinn::TokioRuntime))?;
    let quic = h3_quinn::Connection::new(endpoint.connect_with(config, address, HOST)?.await?);
    let (mut driver, sender) = h3::client::builder().send_grease(false).build(quic).await?;
    tokio::spawn(async move { driver.wait_idle().await });
    Ok(sender)
}

async fn serve(pem: &[u8], page: Bytes) -> Result<()> {
    let mut tls = rustls::ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![CertificateDer::from_pem_slice(pem)?], PrivateKeyDer::from_pem_slice(pem)?)?;
    tls.alpn_protocols = vec![b"h3".to_vec()];
    let config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
    let endpoint = quinn::Endpoint::server(config, "127.0.0.1:0".parse()?)?;
    writeln!(std::io::stdout(), "{}", endpoint.local_addr()?)?;
    while let Some(incoming) = endpoint.accept().await {
        tokio::spawn(answer(incoming, page.clone()));
    }
    Ok(())
}

async fn answer(incoming: quinn::Incoming, page: Bytes) -> Result<()> {
    let mut connection = h3::server::Connection::new(h3_quinn::Connection::new(incoming.await?)).await?;
    while let Some(request) = connection.accept().await? {
        let (_, mut stream) = request.resolve_request().await?;
        let head = http::Response::builder()
            .header("content-type", "text/html")
            .header("content-length", page.len());
        stream.send_response(head.body(())?).await?;
        stream.send_data(page.clone()).await?;
        stream.finish().await?;
    }
    Ok(())
}
