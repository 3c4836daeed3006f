//! The address in `--sink postgres://…`, and connections to it.

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_postgres::{Client, Config, NoTls, config::SslMode};
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use crate::sink::{destination::Unreachable, kinds::password::Password, spec::Parameters};

pub(super) const PASSWORD: Password = Password { plain: "PGPASSWORD", file: "PGPASSWORD_FILE" };
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The protocol's `SSLRequest`: its length, and the code 1234.5679.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

#[derive(Clone)]
pub(super) struct Server {
    pub host: String,
    pub port: u16,
    pub tls: bool,
    /// Whether the host is a loopback address.
    pub is_local: bool,
    pub user: String,
    pub password: Option<String>,
    pub database: String,
    /// Starts every table name.
    pub prefix: String,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("host", &self.host).finish_non_exhaustive()
    }
}

/// Dropping it closes the socket, which rolls back its transaction.
pub(super) struct Connection {
    pub client: Client,
    _task: AbortOnDropHandle<Result<(), tokio_postgres::Error>>,
}

impl Server {
    pub(super) fn parse(text: &str, parameters: &mut Parameters) -> anyhow::Result<Self> {
        const FORM: &str = "expected postgres://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], with special characters percent-encoded";
        let url = Url::parse(text).ok().filter(|url| url.fragment().is_none()).context(FORM)?;
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let host = url.host_str().filter(|host| !host.is_empty()).context(FORM)?.to_ascii_lowercase();
        let database = url.path().trim_matches('/');
        ensure!(!database.contains(['/', '@']), FORM);
        let is_local = host == "localhost"
            || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let tls = match parameters.take("sslmode").as_deref() {
            None => !is_local,
            Some("disable") => false,
            Some("require" | "verify-ca" | "verify-full") => true,
            Some(_) => bail!("`sslmode` must be disable or verify-full"),
        };
        let user = if url.username().is_empty() { "postgres".to_owned() } else { decode(url.username()) };
        Ok(Self {
            host,
            port: url.port().unwrap_or(5432),
            tls,
            is_local,
            password: url.password().map(decode),
            database: if database.is_empty() { user.clone() } else { decode(database) },
            user,
            prefix: parameters.take("prefix").unwrap_or_default(),
        })
    }

    pub(super) fn tables(&self) -> String {
        match self.prefix.as_str() {
            "" => self.database.clone(),
            prefix => format!("{}?prefix={prefix}", self.database),
        }
    }

    pub(super) async fn connect(&self, ca: &[u8]) -> anyhow::Result<Connection> {
        let host = self.host.trim_matches(['[', ']']);
        let connect = async {
            let mut socket = TcpStream::connect((host, self.port)).await.context(Unreachable)?;
            socket.set_nodelay(true)?;
            if !self.tls {
                return self.log_in(socket).await;
            }
            socket.write_all(&SSL_REQUEST).await.context(Unreachable)?;
            ensure!(
                socket.read_u8().await.context(Unreachable)? == b'S',
                "the server has no TLS; check the port, or add `?sslmode=disable`"
            );
            let mut config = dolomedes_netproto::fetch::tls_config((!ca.is_empty()).then_some(ca))?;
            config.alpn_protocols = vec![b"postgresql".to_vec()];
            let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
            let secured = connector.connect(ServerName::try_from(host.to_owned())?, socket).await;
            self.log_in(secured.context("TLS failed; pass --ca-file, or add `?sslmode=disable`")?).await
        };
        let silent = |_| anyhow!("no answer in {CONNECT_TIMEOUT:?}; check the port").context(Unreachable);
        tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(connect)).await.map_err(silent)?
    }

    async fn log_in(
        &self,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> anyhow::Result<Connection> {
        let mut config = Config::new();
        config.user(&self.user).dbname(&self.database).application_name("dolomedes");
        // The socket is secured already.
        config.ssl_mode(SslMode::Disable).password(PASSWORD.read(self.password.as_deref())?);
        let error = match config.connect_raw(socket, NoTls).await {
            Ok((client, connection)) => {
                return Ok(Connection { client, _task: AbortOnDropHandle::new(tokio::spawn(connection)) });
            }
            Err(error) => error,
        };
        // These classes say that the server is full, starting or stopping.
        match error.as_db_error().filter(|error| !matches!(error.code().code().get(..2), Some("53" | "57"))) {
            Some(refusal) => bail!(
                "login failed: {}; check the user, the database, and {} or {}",
                refusal.message(),
                PASSWORD.plain,
                PASSWORD.file
            ),
            None => Err(anyhow::Error::new(error).context(Unreachable)),
        }
    }
}
