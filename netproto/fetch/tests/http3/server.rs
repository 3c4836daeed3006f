//! A QUIC server that writes HTTP/3 frames by hand, so that it can break any rule.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

use dolomedes_fetch::{Fetcher, FetcherConfig, Http3Mode, Request, TransportOptions};
use quinn::crypto::rustls::QuicServerConfig;

use crate::support::{Authority, config, get, patient};

/// What the server does on a request stream, which it finishes after the last step.
#[derive(Clone)]
pub(crate) enum Step {
    Send(Vec<u8>),
    /// Sends this until the client stops the stream.
    Flood(Vec<u8>),
    /// Sends this on the control stream.
    Control(Vec<u8>),
    Meet(Arc<tokio::sync::Barrier>),
    /// Rejects the request unless it is the first of its connection.
    OnlyFirst,
    Reset(u32),
    Close(u32),
    Stall,
}

pub(crate) fn frame_header(kind: u8, length: usize) -> Vec<u8> {
    [&[kind][..], &(length as u64 | (3 << 62)).to_be_bytes()].concat()
}

pub(crate) fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&frame_header(kind, payload.len())[..], payload].concat()
}

/// A HEADERS frame of QPACK literals. Names have at least 7 bytes, values fewer than 127.
pub(crate) fn head(status: &str, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = vec![0, 0];
    for (name, value) in [(":status", status)].iter().chain(fields) {
        block.extend([0x27, name.len() as u8 - 7].into_iter().chain(name.bytes()));
        block.extend([value.len() as u8].into_iter().chain(value.bytes()));
    }
    frame(1, &block)
}

pub(crate) fn ok() -> Step {
    Step::Send([head("200", &[]), frame(0, b"quic")].concat())
}

pub(crate) fn trusting(authority: &Authority) -> FetcherConfig {
    FetcherConfig { ca_pem: Some(authority.pem.clone()), ..config() }
}

pub(crate) fn force() -> TransportOptions {
    TransportOptions { http3: Http3Mode::Force, ..TransportOptions::default() }
}

pub(crate) fn forced(config: FetcherConfig) -> Fetcher {
    Fetcher::new(config, &force()).unwrap()
}

pub(crate) fn request(port: u16) -> Request {
    Request { deadlines: patient(), ..get(&format!("https://a.test:{port}/")) }
}

pub(crate) struct Quic {
    pub(crate) port: u16,
    endpoint: quinn::Endpoint,
    connections: Mutex<Vec<quinn::Connection>>,
    requests: AtomicUsize,
    script: Box<dyn Fn(usize) -> Vec<Step> + Send + Sync>,
}

impl Quic {
    /// `script` gets the number of the request, from 0.
    pub(crate) fn start(
        authority: &Authority,
        script: impl Fn(usize) -> Vec<Step> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let endpoint = quinn::Endpoint::server(settings(authority), "127.0.0.1:0".parse().unwrap()).unwrap();
        let port = endpoint.local_addr().unwrap().port();
        let server = Arc::new(Self {
            port,
            endpoint,
            connections: Mutex::default(),
            requests: 0.into(),
            script: Box::new(script),
        });
        let this = Arc::clone(&server);
        tokio::spawn(async move {
            while let Some(incoming) = this.endpoint.accept().await {
                tokio::spawn(Arc::clone(&this).serve(incoming));
            }
        });
        server
    }

    async fn serve(self: Arc<Self>, incoming: quinn::Incoming) -> Option<()> {
        let connection = incoming.await.ok()?;
        self.connections.lock().unwrap().push(connection.clone());
        let mut control = connection.open_uni().await.ok()?;
        control.write_all(&[0, 4, 0]).await.ok()?;
        let control = Arc::new(tokio::sync::Mutex::new(control));
        loop {
            let (mut stream, mut request) = connection.accept_bi().await.ok()?;
            request.read_to_end(1 << 16).await.ok()?;
            let steps = (self.script)(self.requests.fetch_add(1, Ordering::SeqCst));
            let (connection, control) = (connection.clone(), Arc::clone(&control));
            tokio::spawn(async move {
                for step in steps {
                    match step {
                        Step::Send(bytes) => drop(stream.write_all(&bytes).await),
                        Step::Flood(bytes) => while stream.write_all(&bytes).await.is_ok() {},
                        Step::Control(bytes) => drop(control.lock().await.write_all(&bytes).await),
                        Step::Meet(barrier) => _ = barrier.wait().await,
                        Step::OnlyFirst if stream.id().index() == 0 => {}
                        Step::OnlyFirst => return stream.reset(0x10b_u32.into()).unwrap(),
                        Step::Reset(code) => stream.reset(code.into()).unwrap(),
                        Step::Close(code) => connection.close(code.into(), b""),
                        Step::Stall => std::future::pending().await,
                    }
                }
            });
        }
    }

    pub(crate) fn forget_sessions(&self, authority: &Authority) {
        self.endpoint.set_server_config(Some(settings(authority)));
    }

    pub(crate) fn connections(&self) -> Vec<quinn::Connection> {
        self.connections.lock().unwrap().clone()
    }

    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn settings(authority: &Authority) -> quinn::ServerConfig {
    let mut tls = authority.config.clone();
    tls.alpn_protocols = vec![b"h3".to_vec()];
    tls.max_early_data_size = u32::MAX;
    tls.session_storage = rustls::server::ServerSessionMemoryCache::new(64);
    quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()))
}
