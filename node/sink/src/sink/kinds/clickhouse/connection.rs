//! A connection over ClickHouse's native protocol. It makes up for three traits of klickhouse:
//!
//! - A refused login is only logged, so the server's first reply is read here.
//! - Half a received packet is lost if a block is sent meanwhile, so replies are held back during an insert.
//! - A broken connection looks like the end of a result, so each statement is confirmed by a further one.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use dolomedes_options::document::read_text;
use futures_util::TryStreamExt as _;
use klickhouse::{Client, ClientOptions, KlickhouseError, Value, block::Block};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, DuplexStream},
    net::TcpStream,
    sync::{mpsc, oneshot},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

use super::server::Server;
use crate::sink::destination::Unreachable;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(120);
const PORTS: &str = "use the native port: usually 9000, or 9440 with clickhouses://";
const BUFFER: usize = 64 << 10;
const MAX_PASSWORD_FILE: u64 = 4 << 10;
/// The first bytes of server packets.
const HELLO: u8 = 0;
const EXCEPTION: u8 = 2;
/// An insert must be stored when it returns, and visible to the next query. klickhouse cannot read log packets.
pub(super) const SETTINGS: [(&str, &str); 4] = [
    ("async_insert", "0"),
    ("insert_distributed_sync", "1"),
    ("select_sequential_consistency", "1"),
    ("send_logs_level", "none"),
];

/// An error that the server reported.
#[derive(Debug, thiserror::Error)]
#[error("{} (code {code})", message.trim_start_matches("DB::Exception: ").trim_end())]
pub(super) struct Exception {
    pub code: i32,
    message: String,
}

impl Exception {
    /// Reads the start of a reply, if it is an exception packet: a code, a name and a message.
    fn parse(reply: &[u8]) -> Option<Self> {
        let (code, mut rest) = reply.strip_prefix(&[EXCEPTION])?.split_first_chunk()?;
        let name = prost::decode_length_delimiter(&mut rest).ok()?;
        rest = rest.get(name..)?;
        let length = prost::decode_length_delimiter(&mut rest).ok()?;
        let message = String::from_utf8_lossy(rest.get(..length).unwrap_or(rest)).into_owned();
        Some(Self { code: i32::from_le_bytes(*code), message })
    }
}

/// Asks for a copy of the next bytes from the server. klickhouse gets them only once `resume` is dropped.
struct Intercept {
    reply: oneshot::Sender<Vec<u8>>,
    resume: oneshot::Receiver<()>,
}

/// Must be dropped after any error.
pub(super) struct Connection {
    client: Client,
    intercepts: mpsc::Sender<Intercept>,
    _relay: AbortOnDropHandle<()>,
}

impl Connection {
    pub(super) async fn open(server: &Server, ca: &[u8]) -> anyhow::Result<Self> {
        let options = ClientOptions {
            username: server.user.clone(),
            password: password(server)?,
            settings: SETTINGS.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..ClientOptions::default()
        };
        let connect = async {
            let host = server.host.trim_matches(['[', ']']);
            let socket = TcpStream::connect((host, server.port)).await.context(Unreachable)?;
            socket.set_nodelay(true)?;
            if !server.tls {
                return Self::log_in(socket, options).await;
            }
            let config = dolomedes_netproto::fetch::tls_config((!ca.is_empty()).then_some(ca))?;
            let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
            let secured = connector.connect(ServerName::try_from(host.to_owned())?, socket).await;
            Self::log_in(secured.context("TLS failed; check the port, or pass --ca-file")?, options).await
        };
        let silent = |_| anyhow!("no answer in {CONNECT_TIMEOUT:?}; {PORTS}").context(Unreachable);
        tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(connect)).await.map_err(silent)?
    }

    async fn log_in(
        socket: impl AsyncRead + AsyncWrite + Send + 'static,
        options: ClientOptions,
    ) -> anyhow::Result<Self> {
        let (near, far) = tokio::io::duplex(BUFFER);
        let (intercepts, requests) = mpsc::channel(1);
        let (greeting, resume) = intercept(&intercepts)?;
        let relay = AbortOnDropHandle::new(tokio::spawn(relay(socket, far, requests)));
        let greeted = async {
            let closed = |_| anyhow!("it closed the connection; {PORTS}").context(Unreachable);
            let greeting = greeting.await.map_err(closed)?;
            if let Some(refusal) = Exception::parse(&greeting) {
                bail!(
                    "login failed: {refusal}; check the user, and CLICKHOUSE_PASSWORD or CLICKHOUSE_PASSWORD_FILE"
                );
            }
            ensure!(greeting.first() == Some(&HELLO), "the server speaks another protocol; {PORTS}");
            drop(resume);
            Ok(())
        };
        let (read, write) = tokio::io::split(near);
        let connected = async { Client::connect_stream(read, write, options).await.map_err(explain) };
        let ((), client) = tokio::try_join!(biased; greeted, connected)?;
        Ok(Self { client, intercepts, _relay: relay })
    }

    /// Runs a statement and returns its rows.
    pub(super) async fn query(&self, sql: &str) -> anyhow::Result<Vec<Vec<Value>>> {
        let rows = in_time(self.unconfirmed(sql)).await?;
        self.confirm().await.map(|()| rows)
    }

    /// Sends the blocks only after the server has answered the statement. So an insert that can still take effect is always
    /// listed in `system.processes`.
    pub(super) async fn insert(&self, sql: &str, blocks: impl Iterator<Item = Block>) -> anyhow::Result<()> {
        let (header, resume) = intercept(&self.intercepts)?;
        let (sender, receiver) = mpsc::channel(1);
        let accepted = async move {
            if let Some(refusal) = Exception::parse(&header.await.map_err(|_| lost())?) {
                return Err(anyhow::Error::new(refusal));
            }
            for block in blocks {
                sender.send(block).await.map_err(|_| lost())?;
            }
            Ok(())
        };
        let inserted = async {
            let blocks = ReceiverStream::new(receiver);
            let replies = self.client.insert_native_raw(sql, blocks, None).await.map_err(explain)?;
            drop(resume);
            replies.try_collect::<Vec<Block>>().await.map_err(explain)
        };
        in_time(async { tokio::try_join!(biased; accepted, inserted) }).await?;
        self.confirm().await
    }

    async fn unconfirmed(&self, sql: &str) -> anyhow::Result<Vec<Vec<Value>>> {
        let mut blocks = self.client.query_raw(sql, None).await.map_err(explain)?;
        let mut rows = Vec::new();
        while let Some(mut block) = blocks.try_next().await.map_err(explain)? {
            for row in block.take_iter_rows() {
                rows.push(row.into_iter().map(|(_, _, value)| value).collect());
            }
        }
        Ok(rows)
    }

    async fn confirm(&self) -> anyhow::Result<()> {
        let rows = in_time(self.unconfirmed("SELECT 1")).await?;
        if rows.is_empty() { Err(lost()) } else { Ok(()) }
    }
}

fn intercept(
    to: &mpsc::Sender<Intercept>,
) -> anyhow::Result<(oneshot::Receiver<Vec<u8>>, oneshot::Sender<()>)> {
    let ((reply, replied), (resumer, resume)) = (oneshot::channel(), oneshot::channel());
    to.try_send(Intercept { reply, resume }).map_err(|_| lost())?;
    Ok((replied, resumer))
}

/// Copies bytes between the server and klickhouse. Ending it closes the socket and ends klickhouse's task.
async fn relay(
    socket: impl AsyncRead + AsyncWrite,
    client: DuplexStream,
    mut intercepts: mpsc::Receiver<Intercept>,
) {
    let (mut from_server, mut to_server) = tokio::io::split(socket);
    let (from_client, mut to_client) = tokio::io::split(client);
    let mut from_client = BufReader::with_capacity(BUFFER, from_client);
    let replies = async {
        let mut buffer = vec![0; BUFFER];
        while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
            if let Ok(Intercept { reply, resume }) = intercepts.try_recv() {
                let _ = reply.send(buffer[..length].to_vec());
                let _ = resume.await;
            }
            if to_client.write_all(&buffer[..length]).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        () = replies => {}
        _ = tokio::io::copy_buf(&mut from_client, &mut to_server) => {}
    }
}

/// Read for each connection, so that a password file can be rotated.
fn password(server: &Server) -> anyhow::Result<String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(password) = server.password.clone().or_else(|| variable("CLICKHOUSE_PASSWORD")) {
        return Ok(password);
    }
    let Some(path) = variable("CLICKHOUSE_PASSWORD_FILE") else { return Ok(String::new()) };
    let text = read_text(path.as_ref(), MAX_PASSWORD_FILE)
        .with_context(|| format!("CLICKHOUSE_PASSWORD_FILE: cannot read `{path}`"))?;
    Ok(text.trim().to_owned())
}

async fn in_time<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(STATEMENT_TIMEOUT, work)
        .await
        .map_err(|_| anyhow!("no answer in {STATEMENT_TIMEOUT:?}").context(Unreachable))?
}

fn lost() -> anyhow::Error {
    anyhow!("the connection was lost").context(Unreachable)
}

fn explain(error: KlickhouseError) -> anyhow::Error {
    match error {
        KlickhouseError::ServerException { code, message, .. } => Exception { code, message }.into(),
        KlickhouseError::ProtocolError(_) | KlickhouseError::Io(_) => lost(),
        other => other.into(),
    }
}
