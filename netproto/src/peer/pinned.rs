//! TLS with a pinned CA fingerprint, for API clients and joining nodes. A server is verified by its certificate's
//! issuer, regardless of its address. That is the pinned CA, or a successor that it has endorsed.

use std::fmt;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, Error, OtherError, RootCertStore, SignatureScheme};

use super::SecurityError;
use super::identity::{Fingerprint, NodeIdentity, endorses, fingerprint_of_der};
use super::security::client_certificate;
use super::signatures::verify_signatures;

/// The server's certificate belongs to another cluster.
#[derive(Debug, thiserror::Error)]
#[error("it belongs to another cluster: its CA fingerprint does not match the token")]
pub(crate) struct OtherCluster;

/// An optional source of a node's current certificate. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Renewal(Arc<OnceLock<Box<LoadIdentity>>>);

type LoadIdentity = dyn Fn() -> Option<NodeIdentity> + Send + Sync;

impl Renewal {
    /// Sets the source, unless there is one.
    pub(crate) fn set(&self, load: impl Fn() -> Option<NodeIdentity> + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(load));
    }

    pub(crate) fn load(&self) -> Option<NodeIdentity> {
        self.0.get()?()
    }
}

impl fmt::Debug for Renewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewal").finish_non_exhaustive()
    }
}

/// Presents the renewed certificate if there is a usable one, or else the first.
#[derive(Debug)]
struct ClientCertificate {
    first: Arc<CertifiedKey>,
    renewal: Renewal,
    provider: Arc<CryptoProvider>,
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let renewed =
            self.renewal.load().and_then(|identity| client_certificate(&identity, &self.provider).ok());
        renewed.or_else(|| Some(Arc::clone(&self.first)))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// A TLS 1.3 client config that trusts the CA with this fingerprint. `identity` is the optional client certificate.
pub(crate) fn client_config(
    ca: Fingerprint,
    identity: Option<(&NodeIdentity, &Renewal)>,
) -> Result<Arc<ClientConfig>, SecurityError> {
    let tls = |error: Error| SecurityError::Tls(error.to_string());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Pinned { ca, provider: Arc::clone(&provider) }));
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some((identity, renewal)) => {
            let first = client_certificate(identity, &provider)?;
            builder.with_client_cert_resolver(Arc::new(ClientCertificate {
                first,
                renewal: renewal.clone(),
                provider,
            }))
        }
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    // A node has only one certificate.
    config.enable_sni = false;
    Ok(Arc::new(config))
}

#[derive(Debug)]
struct Pinned {
    ca: Fingerprint,
    provider: Arc<CryptoProvider>,
}

impl Pinned {
    fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        self.provider.signature_verification_algorithms
    }
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let ca =
            intermediates.iter().find(|shown| fingerprint_of_der(shown) == self.ca).ok_or_else(|| {
                Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(OtherCluster))))
            })?;
        // The chain lists the newest endorsement first.
        let issuer = intermediates.iter().rfold(ca, |ca, shown| if endorses(ca, shown) { shown } else { ca });
        let mut roots = RootCertStore::empty();
        roots.add(issuer.clone().into_owned())?;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, self.algorithms().all)?;
        verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}
