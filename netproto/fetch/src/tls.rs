//! The TLS client: certificate verification, offered protocols, and two rustls hooks that report the start of
//! a handshake and its negotiated parameters.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, Resumption, Tls12ClientSessionValue,
    Tls13ClientSessionValue, WebPkiServerVerifier,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, NamedGroup, SignatureScheme};

use super::config::{ConfigError, HttpVersions, TransportOptions};
use super::intermediates::{self, Intermediates};
use super::trust::{self, Trust};
use super::{bare_certificate, phase, tls_message};

/// Servers whose sessions are remembered for resumption.
const SESSIONS: usize = 4096;

/// The parameters negotiated in a handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsInfo {
    /// `TLSv1.2` or `TLSv1.3`.
    pub version: Option<&'static str>,
    /// The key exchange group, by its IANA name, such as `X25519MLKEM768`.
    pub key_exchange: Option<String>,
    /// The server's own certificate, DER; `None` if an earlier session was resumed.
    pub certificate: Option<Vec<u8>>,
}

/// The client configuration: the bundled and system roots, and those of `ca_pem` beside them.
pub(super) fn client_config(
    ca_pem: Option<&[u8]>,
    http: HttpVersions,
    options: &TransportOptions,
    downloaded: Arc<Intermediates>,
) -> Result<ClientConfig, ConfigError> {
    let provider = Arc::new(options.tls_profile.provider());
    let verifier = Verifier::new(Trust::new(ca_pem)?, &provider, downloaded)?;
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&options.tls_profile.versions())
        .map_err(|error| ConfigError::Tls(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    if let Some(identity) = &options.identity {
        config.client_auth_cert_resolver = identity.resolver();
    }
    config.resumption = resumption();
    config.alpn_protocols = match http {
        HttpVersions::Auto => options.tls_profile.alpn.iter().map(|id| id.as_bytes().to_vec()).collect(),
        HttpVersions::Http1 => vec![b"http/1.1".to_vec()],
        HttpVersions::Http2 => vec![b"h2".to_vec()],
    };
    Ok(config)
}

/// TLS for a protocol other than HTTP, trusting the same certificates as a fetcher with `ca_pem`. One that `ca_pem` has
/// issued may also name its host only in the subject.
///
/// # Errors
/// If `ca_pem` holds no valid certificates.
pub fn tls_config(ca_pem: Option<&[u8]>) -> Result<ClientConfig, ConfigError> {
    let mut config = client_config(
        ca_pem,
        HttpVersions::Http1,
        &TransportOptions::default(),
        Arc::new(Intermediates::new()),
    )?;
    let provider = Arc::clone(config.crypto_provider());
    let trust = Trust::new(ca_pem)?;
    config.dangerous().set_certificate_verifier(Arc::new(bare_certificate::Verifier {
        authorities: trust.from_file.clone(),
        usual: Arc::new(Verifier::new(trust, &provider, Arc::new(Intermediates::new()))?),
        algorithms: provider.signature_verification_algorithms,
    }));
    config.alpn_protocols.clear();
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The same configuration for QUIC, with a session store of its own: a ticket is valid for one transport only.
pub(super) fn for_quic(tcp: &ClientConfig, early_data: bool) -> ClientConfig {
    let mut config = tcp.clone();
    config.resumption = resumption();
    config.alpn_protocols = vec![b"h3".to_vec()];
    config.enable_early_data = early_data;
    config
}

fn resumption() -> Resumption {
    Resumption::store(Arc::new(Sessions { cache: ClientSessionMemoryCache::new(SESSIONS) }))
}

/// A session store that also detects the start of a handshake: rustls asks for the hint when it builds a
/// ClientHello.
#[derive(Debug)]
struct Sessions {
    cache: ClientSessionMemoryCache,
}

impl ClientSessionStore for Sessions {
    fn set_kx_hint(&self, server_name: ServerName<'static>, group: NamedGroup) {
        phase::note_tls(|tls| tls.key_exchange = Some(format!("{group:?}")));
        self.cache.set_kx_hint(server_name, group);
    }

    fn kx_hint(&self, server_name: &ServerName<'_>) -> Option<NamedGroup> {
        phase::enter_tls();
        self.cache.kx_hint(server_name)
    }

    fn set_tls12_session(&self, server_name: ServerName<'static>, value: Tls12ClientSessionValue) {
        self.cache.set_tls12_session(server_name, value);
    }

    fn tls12_session(&self, server_name: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        // Without TLS 1.3, rustls asks for no hint.
        phase::enter_tls();
        let session = self.cache.tls12_session(server_name);
        if session.is_some() {
            phase::note_tls(|tls| tls.version = Some("TLSv1.2"));
        }
        session
    }

    fn remove_tls12_session(&self, server_name: &ServerName<'static>) {
        self.cache.remove_tls12_session(server_name);
    }

    fn insert_tls13_ticket(&self, server_name: ServerName<'static>, value: Tls13ClientSessionValue) {
        self.cache.insert_tls13_ticket(server_name, value);
    }

    fn take_tls13_ticket(&self, server_name: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        let ticket = self.cache.take_tls13_ticket(server_name);
        if ticket.is_some() {
            phase::note_tls(|tls| tls.version = Some("TLSv1.3"));
        }
        ticket
    }
}

/// Verifies with webpki, which it extends by pinned certificates and downloaded intermediates, and notes what it saw.
#[derive(Debug)]
struct Verifier {
    verifier: Arc<WebPkiServerVerifier>,
    trust: Trust,
    downloaded: Arc<Intermediates>,
}

impl Verifier {
    fn new(
        trust: Trust,
        provider: &Arc<CryptoProvider>,
        downloaded: Arc<Intermediates>,
    ) -> Result<Self, ConfigError> {
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&trust.roots), Arc::clone(provider))
                .build()
                .map_err(|error| ConfigError::Tls(error.to_string()))?;
        Ok(Self { verifier, trust, downloaded })
    }

    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        phase::note_tls(|tls| tls.certificate = Some(end_entity.to_vec()));
        let verify = |chain: &[CertificateDer<'_>]| {
            self.verifier.verify_server_cert(end_entity, chain, server_name, ocsp_response, now)
        };
        let mut verdict = verify(intermediates);
        if verdict.is_ok() {
            return verdict;
        }
        if self.trust.pins(end_entity) {
            return trust::verify_pinned(end_entity, server_name, now)
                .map(|()| ServerCertVerified::assertion());
        }
        let unknown_issuer = rustls::Error::from(CertificateError::UnknownIssuer);
        if matches!(verdict, Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))))
            && trust::is_self_issued(end_entity)
        {
            // webpki would complain about `CA:TRUE`, which hides the cause.
            return Err(unknown_issuer);
        }
        let mut chain = intermediates.to_vec();
        while verdict.as_ref().err() == Some(&unknown_issuer)
            && chain.len() < intermediates.len() + intermediates::MAX_MISSING
            && let Some(url) = intermediates::missing_issuer(end_entity, &chain)
        {
            let Some(issuer) = self.downloaded.get(&url) else {
                // Verification cannot wait for a download. The fetcher makes it and connects again.
                phase::note_missing_issuer(url);
                break;
            };
            chain.push(issuer);
            verdict = verify(&chain);
        }
        verdict
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(end_entity, intermediates, server_name, ocsp_response, now)
            .inspect_err(|error| phase::note_rejection(tls_message::explain(error)))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        phase::note_tls(|tls| tls.version = Some("TLSv1.2"));
        self.verifier.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        phase::note_tls(|tls| tls.version = Some("TLSv1.3"));
        self.verifier.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
