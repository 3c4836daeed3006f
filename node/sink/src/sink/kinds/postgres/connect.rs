//! Connects to the first host of a [`Server`] that can be written to.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_postgres::{Client, Config, NoTls, config::SslMode};
use tokio_util::task::AbortOnDropHandle;

use super::{
    server::{Liveness, PASSWORD, Security, Server},
    tls,
};
use crate::sink::pipeline::destination::Unreachable;

/// The protocol's `SSLRequest`: its length, and the code 1234.5679.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// Dropping it closes the socket, which rolls back its transaction.
pub(super) struct Connection {
    pub client: Client,
    _task: AbortOnDropHandle<Result<(), tokio_postgres::Error>>,
}

impl Liveness {
    fn apply(self, socket: &SockRef<'_>) -> std::io::Result<()> {
        socket.set_tcp_user_timeout(Some(Duration::from_millis(self.timeout_ms.into())))?;
        if !self.has_keepalives {
            return Ok(());
        }

        let mut keepalive = TcpKeepalive::new();
        if self.idle_seconds > 0 {
            keepalive = keepalive.with_time(Duration::from_secs(self.idle_seconds.into()));
        }
        if self.interval_seconds > 0 {
            keepalive = keepalive.with_interval(Duration::from_secs(self.interval_seconds.into()));
        }
        if self.probes > 0 {
            keepalive = keepalive.with_retries(self.probes);
        }
        socket.set_tcp_keepalive(&keepalive)
    }
}

impl Server {
    pub(super) async fn connect(&self, ca: &[u8]) -> anyhow::Result<Connection> {
        let mut failure = anyhow!(Unreachable);
        for (host, port) in &self.hosts {
            let attempt = async {
                let connection = self.connect_to(host, *port, ca).await?;
                let setting = connection
                    .client
                    .query_typed_one("SHOW transaction_read_only", &[])
                    .await
                    .context(Unreachable)?;
                ensure!(
                    setting.try_get::<_, &str>(0)? == "off",
                    anyhow!("{host}:{port} is read-only; name the primary").context(Unreachable)
                );
                Ok(connection)
            };
            let error = match tokio::time::timeout(self.timeout, Box::pin(attempt)).await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => error,
                Err(_) => anyhow!("no answer in {:?}; check the port", self.timeout).context(Unreachable),
            };
            // A refusal says more than another host that is down.
            if failure.is::<Unreachable>() {
                failure = error;
            }
        }
        Err(failure)
    }

    async fn connect_to(&self, host: &str, port: u16, ca: &[u8]) -> anyhow::Result<Connection> {
        let password = &self.password_for(host, port)?;
        if host.starts_with('/') {
            return self
                .log_in(
                    tokio::net::UnixStream::connect(format!("{host}/.s.PGSQL.{port}"))
                        .await
                        .context(Unreachable)?,
                    password,
                )
                .await;
        }
        if self.security == Security::Plain {
            return self.log_in(self.dial(host, port).await?, password).await;
        }

        let mut socket = self.dial(host, port).await?;
        socket.write_all(&SSL_REQUEST).await.context(Unreachable)?;
        if socket.read_u8().await.context(Unreachable)? != b'S' {
            ensure!(
                self.security == Security::Preferred,
                "the server has no TLS; check the port, or add `?sslmode=disable`"
            );
            return self.log_in(socket, password).await;
        }
        let connector = tokio_rustls::TlsConnector::from(Arc::new(tls::config(self, ca)?));
        let error = match connector.connect(ServerName::try_from(host.to_owned())?, socket).await {
            Ok(secured) => match self.log_in(secured, password).await {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            },
            Err(error) => anyhow!(error).context(
                "TLS failed; pass --ca-file with the root and any intermediate certificate, or add `?sslmode=prefer`, which does not check the server",
            ),
        };
        if self.security == Security::Verified {
            return Err(error);
        }

        // The server may admit us only without TLS. If it does not, its first refusal says more.
        self.log_in(self.dial(host, port).await?, password).await.or(Err(error))
    }

    async fn dial(&self, host: &str, port: u16) -> anyhow::Result<TcpStream> {
        let stream = TcpStream::connect((host, port)).await.context(Unreachable)?;
        stream.set_nodelay(true)?;
        self.liveness
            .apply(&SockRef::from(&stream))
            .context("a `keepalives` parameter or `tcp_user_timeout` is too large")?;
        Ok(stream)
    }

    fn password_for(&self, host: &str, port: u16) -> anyhow::Result<String> {
        let password = PASSWORD.read(self.password.as_deref())?;
        let Some(path) = self.password_file.as_ref().filter(|_| password.is_empty()) else {
            return Ok(password);
        };
        let wanted: [&str; 3] = [&port.to_string(), &self.database, &self.user];
        let is_host =
            |field: &str| field == "*" || field == host || field == "localhost" && host.starts_with('/');
        for line in tls::read(path)?.lines() {
            // The placeholders keep escaped characters out of the split.
            let line = line.replace(r"\\", "\u{1}").replace(r"\:", "\u{2}");
            let mut fields =
                line.splitn(5, ':').map(|field| field.replace('\u{1}', r"\").replace('\u{2}', ":"));
            if fields.next().is_some_and(|field| is_host(&field))
                && wanted
                    .iter()
                    .all(|value| fields.next().is_some_and(|field| field == "*" || field == *value))
            {
                return Ok(fields.next().unwrap_or_default());
            }
        }
        Ok(password)
    }

    async fn log_in(
        &self,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        password: &str,
    ) -> anyhow::Result<Connection> {
        let mut config = Config::new();
        config.user(&self.user).dbname(&self.database).application_name(&self.application);
        if let Some(options) = &self.options {
            config.options(options);
        }
        // The socket is secured already.
        config.ssl_mode(SslMode::Disable).password(password);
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
