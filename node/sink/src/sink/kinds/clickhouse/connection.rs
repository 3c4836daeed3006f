//! A connection over ClickHouse's native protocol. klickhouse's client is not used, because it reads no codec but LZ4
//! and does not report why a connection failed.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf},
    net::TcpStream,
};

use super::{
    reply::{Exception, Lost, Replies, Rows},
    request,
    server::Server,
};
use crate::sink::{
    kinds::password::Password,
    pipeline::destination::{Unreachable, WAKE_TIMEOUT, Waking},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the server may take to accept a chunk or to send a block.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const CHUNK_BYTES: usize = 64 << 10;
const PORTS: &str = "use the native port: usually 9000, or 9440 with clickhouses://";
const CLOUD_DOMAIN: &str = ".clickhouse.cloud";
pub(super) const PASSWORD: Password =
    Password { plain: "CLICKHOUSE_PASSWORD", file: "CLICKHOUSE_PASSWORD_FILE" };

trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for T {}

/// Must be dropped after any error.
pub(super) struct Connection {
    replies: Replies<BufReader<ReadHalf<Box<dyn Socket>>>>,
    requests: WriteHalf<Box<dyn Socket>>,
}

impl Connection {
    /// ClickHouse Cloud holds a connection to an idle service until it is awake. So a server that has proved its name, or
    /// accepts connections under a name of the Cloud, gets [`WAKE_TIMEOUT`]. Any other silence means a wrong address.
    pub(super) async fn open(server: &Server, ca: &[u8], waking: &Waking) -> anyhow::Result<Self> {
        let hello = request::hello(&server.user, &PASSWORD.read(server.password.as_deref())?);
        let host = server.host.trim_matches(['[', ']']);
        let connect = async {
            let socket = TcpStream::connect((host, server.port)).await.context(Unreachable)?;
            socket.set_nodelay(true)?;
            if !server.tls {
                return Self::log_in(Box::new(socket), &hello).await;
            }
            waking.set(host.to_ascii_lowercase().ends_with(CLOUD_DOMAIN));
            let config = dolomedes_fetch::tls_config((!ca.is_empty()).then_some(ca))?;
            let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
            let secured = connector.connect(ServerName::try_from(host.to_owned())?, socket).await;
            let secured = secured.context("TLS failed; check the port, or pass --ca-file")?;
            waking.set(true);
            Self::log_in(Box::new(secured), &hello).await
        };
        let mut connect = Box::pin(connect);
        match tokio::time::timeout(CONNECT_TIMEOUT, &mut connect).await {
            Ok(connected) => {
                waking.set(false);
                connected
            }
            Err(_) if waking.get() => {
                tracing::info!(host, "ClickHouse has not answered the login yet; it may be waking");
                within(WAKE_TIMEOUT, connect).await
            }
            Err(_) => Err(anyhow!("no answer in {CONNECT_TIMEOUT:?}; {PORTS}").context(Unreachable)),
        }
    }

    async fn log_in(socket: Box<dyn Socket>, hello: &[u8]) -> anyhow::Result<Self> {
        let (read, requests) = tokio::io::split(socket);
        let mut connection = Self { replies: Replies::new(BufReader::new(read)), requests };
        connection.send(hello).await?;
        match connection.replies.hello().await {
            Ok(true) => Ok(connection),
            Ok(false) => bail!("the server speaks another protocol; {PORTS}"),
            Err(error) if error.is::<Exception>() => {
                bail!("login failed: {error}; check the user, and {} or {}", PASSWORD.plain, PASSWORD.file)
            }
            Err(error) if error.is::<Lost>() => Err(anyhow!("{error:#}; {PORTS}").context(Unreachable)),
            Err(error) => Err(error),
        }
    }

    /// Runs a statement and returns its rows.
    pub(super) async fn query(&mut self, sql: &str) -> anyhow::Result<Rows> {
        self.start(sql).await?;
        self.finish().await
    }

    /// Sends the blocks only after the server has answered the statement. So an insert that can still take effect is always
    /// listed in `system.processes`.
    pub(super) async fn insert(
        &mut self,
        sql: &str,
        blocks: impl Iterator<Item = Vec<u8>>,
    ) -> anyhow::Result<()> {
        self.start(sql).await?;
        self.receive().await?.context("the server ended an insert without taking its rows")?;
        for block in blocks {
            self.send(&request::data(&block)?).await?;
        }
        self.send(&request::end_of_data()?).await?;
        self.finish().await.map(drop)
    }

    async fn start(&mut self, sql: &str) -> anyhow::Result<()> {
        let packets = [request::query(sql, self.replies.revision), request::end_of_data()?];
        self.send(&packets.concat()).await
    }

    async fn finish(&mut self) -> anyhow::Result<Rows> {
        let mut rows = Vec::new();
        while let Some(block) = self.receive().await? {
            rows.extend(block);
        }
        Ok(rows)
    }

    async fn receive(&mut self) -> anyhow::Result<Option<Rows>> {
        let received = within(STALL_TIMEOUT, Box::pin(self.replies.block())).await;
        received.map_err(|error| if error.is::<Lost>() { error.context(Unreachable) } else { error })
    }

    async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            let write = async {
                self.requests.write_all(chunk).await?;
                self.requests.flush().await
            };
            if let Err(cause) = within(STALL_TIMEOUT, async { Ok(write.await) }).await? {
                // The server may have said why it closed the connection.
                let reason = self.finish().await.err().filter(anyhow::Error::is::<Exception>);
                return Err(reason.unwrap_or_else(|| anyhow::Error::new(Lost(cause)).context(Unreachable)));
            }
        }
        Ok(())
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let silent = |_| anyhow!("no answer in {limit:?}").context(Unreachable);
    tokio::time::timeout(limit, work).await.map_err(silent)?
}
