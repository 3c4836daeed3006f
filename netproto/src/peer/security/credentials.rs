//! A node's certificate and trusted CAs. rustls consults them at every handshake, so they can be replaced while the node
//! runs.

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::{
    DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        ResolvesClientCert, WebPkiServerVerifier,
        danger::{ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{
        ClientHello, ResolvesServerCert, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};

use super::{SecurityError, epoch::Epoch, tls};
use crate::peer::{identity::NodeIdentity, signatures::verify_signatures};

/// One set of credentials.
#[derive(Debug)]
pub(super) struct Credentials {
    cas: Vec<CertificateDer<'static>>,
    servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
    as_server: Arc<CertifiedKey>,
    as_client: Arc<CertifiedKey>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Credentials {
    pub(super) fn parse(
        ca: &str,
        identity: &NodeIdentity,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, SecurityError> {
        let cas = certificates("the CA's certificate", ca)?;
        let mut roots = RootCertStore::empty();
        for ca in &cas {
            roots.add(ca.clone()).map_err(tls)?;
        }
        let roots = Arc::new(roots);
        let as_client = client_certificate(identity, provider)?;
        let mut chain = certificates("the node's certificate", &identity.certificate)?;
        if chain.len() == 1 {
            // The chain includes the CA, for clients that know only its fingerprint.
            chain.extend(cas.first().cloned());
        }
        Ok(Self {
            cas,
            servers: WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider))
                .build()
                .map_err(tls)?,
            clients: WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider))
                .build()
                .map_err(tls)?,
            as_server: Arc::new(CertifiedKey::new(chain, Arc::clone(&as_client.key))),
            as_client,
            algorithms: provider.signature_verification_algorithms,
        })
    }
}

/// A node's certificate without the rest of its chain, and its key.
pub(crate) fn client_certificate(
    identity: &NodeIdentity,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, SecurityError> {
    let mut chain = certificates("the node's certificate", &identity.certificate)?;
    chain.truncate(1);
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes())
        .map_err(|error| SecurityError::Pem { what: "the node's key", detail: error.to_string() })?;
    CertifiedKey::from_der(chain, key, provider).map(Arc::new).map_err(tls)
}

/// All certificates in `pem`, of which there must be at least one.
fn certificates(what: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    crate::peer::identity::certificates(pem)
        .map_err(|error| SecurityError::Pem { what, detail: error.to_string() })
}

/// The credentials in use, and the epoch of the connections that are opened with them.
#[derive(Debug)]
pub(super) struct Current(RwLock<(Arc<Credentials>, Epoch)>);

impl Current {
    pub(super) fn new(credentials: Credentials) -> Self {
        Self(RwLock::new((Arc::new(credentials), Epoch::default())))
    }

    fn get(&self) -> Arc<Credentials> {
        Arc::clone(&self.0.read().0)
    }

    fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        self.get().algorithms
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.0.read().1.clone()
    }

    /// Replaces the credentials. If a CA is no longer trusted, ends the epoch and returns it.
    pub(super) fn replace(&self, next: Credentials) -> Option<Epoch> {
        let (credentials, epoch) = &mut *self.0.write();
        let narrowed = credentials.cas.iter().any(|ca| !next.cas.contains(ca));
        *credentials = Arc::new(next);
        narrowed.then(|| std::mem::take(epoch)).inspect(Epoch::end)
    }
}

impl ResolvesServerCert for Current {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.get().as_server))
    }
}

impl ResolvesClientCert for Current {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.get().as_client))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

// Both verifiers ignore intermediates: a node's certificate must come directly from a trusted CA.
impl ServerCertVerifier for Current {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.get().servers.verify_server_cert(end_entity, &[], server_name, ocsp_response, now)
    }

    verify_signatures!();
}

impl ClientCertVerifier for Current {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.get().clients.verify_client_cert(end_entity, &[], now)
    }

    verify_signatures!();
}
