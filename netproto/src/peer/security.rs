//! Connection security: mutual TLS within a cluster, or plaintext on loopback.

mod credentials;
mod epoch;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::{ClientConfig, ServerConfig};

pub(crate) use self::credentials::client_certificate;
use self::credentials::{Credentials, Current};
pub(crate) use self::epoch::Epoch;
use super::hello::Member;
use super::identity::{NodeIdentity, node_name};

/// Why the certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// The PEM text is invalid.
    #[error("{what} cannot be read: {detail}")]
    Pem {
        /// Which text.
        what: &'static str,
        /// The parse error.
        detail: String,
    },
    /// The certificates do not fit together.
    #[error("TLS cannot be set up: {0}")]
    Tls(String),
}

/// How connections between nodes are protected.
#[derive(Clone)]
pub enum Security {
    /// Plaintext, for experiments. Allowed only on loopback.
    Insecure,
    /// TLS 1.3, where both ends present a certificate from the cluster's CA.
    Mutual(MutualTls),
}

/// The client and server configs for mutual TLS. Clones share their credentials.
#[derive(Clone)]
pub struct MutualTls {
    pub(crate) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    current: Arc<Current>,
}

impl MutualTls {
    /// Replaces the arguments of [`Security::mutual`] for all later handshakes, at once.
    ///
    /// If a CA is no longer trusted, all connections with other nodes are closed after a short grace period. The returned
    /// future only waits for that.
    ///
    /// # Errors
    /// As [`Security::mutual`]. The credentials are then unchanged.
    pub fn replace(
        &self,
        ca: &str,
        identity: &NodeIdentity,
    ) -> Result<impl Future<Output = ()> + Send + use<>, SecurityError> {
        let ended = self.current.replace(Credentials::parse(ca, identity, self.client.crypto_provider())?);
        Ok(async move {
            if let Some(epoch) = ended {
                epoch.expired().await;
            }
        })
    }

    /// The epoch of a connection whose handshake is about to begin.
    pub(crate) fn epoch(&self) -> Epoch {
        self.current.epoch()
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Insecure => "Insecure",
            Self::Mutual(_) => "Mutual",
        })
    }
}

impl Security {
    /// Mutual TLS from the trusted CA certificates (PEM) and this node's identity. The server presents the chain that follows
    /// the node's certificate or, without one, the first CA.
    ///
    /// The server also accepts clients without a certificate, because other services share its port; the peer service
    /// refuses them. A certificate from another CA fails the handshake.
    ///
    /// # Errors
    /// If a text is not PEM, or the key does not belong to the certificate.
    pub fn mutual(ca: &str, identity: &NodeIdentity) -> Result<Self, SecurityError> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let current = Arc::new(Current::new(Credentials::parse(ca, identity, &provider)?));

        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls)?
            .dangerous()
            .with_custom_certificate_verifier(current.clone())
            .with_client_cert_resolver(current.clone());
        client.alpn_protocols = vec![b"h2".to_vec()];

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls)?
            .with_client_cert_verifier(current.clone())
            .with_cert_resolver(current.clone());
        server.alpn_protocols = vec![b"h2".to_vec()];

        // A resumed session skips verification, so it would outlive the trust in its CA.
        client.resumption = Resumption::disabled();
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self::Mutual(MutualTls { client: Arc::new(client), server: Arc::new(server), current }))
    }

    /// Whether this protection is enough for connections with `address`.
    pub(super) fn suffices_for(&self, address: IpAddr) -> bool {
        matches!(self, Self::Mutual(_)) || address.to_canonical().is_loopback()
    }
}

/// The name under which a node's certificate is valid.
pub(crate) fn server_name(member: Member) -> Result<ServerName<'static>, String> {
    ServerName::try_from(node_name(member)).map_err(|error| error.to_string())
}

/// Whether a certificate, whose chain was verified, is that of `member`.
pub(super) fn names(certificate: &CertificateDer<'static>, member: Member) -> Result<(), String> {
    let parsed = ParsedCertificate::try_from(certificate).map_err(|error| error.to_string())?;
    rustls::client::verify_server_name(&parsed, &server_name(member)?)
        .map_err(|_| format!("the certificate is not that of {}", node_name(member)))
}

fn tls(error: impl fmt::Display) -> SecurityError {
    SecurityError::Tls(error.to_string())
}
