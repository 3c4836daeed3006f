//! The TLS settings of a [`Server`].

use std::sync::Arc;

use anyhow::Context as _;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::server::{Security, Server};

/// A file that an address names.
pub(super) fn read(path: &str) -> anyhow::Result<String> {
    dolomedes_options::document::read_text(path.as_ref(), 1 << 20)
        .with_context(|| format!("cannot read `{path}`"))
}

pub(super) fn config(server: &Server, ca: &[u8]) -> anyhow::Result<ClientConfig> {
    let roots =
        [ca, b"\n", server.root_file.as_deref().map(read).transpose()?.unwrap_or_default().as_bytes()]
            .concat();
    let mut config = dolomedes_fetch::tls_config((roots.len() > 1).then_some(&roots))?;
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    let provider = config.crypto_provider().clone();
    if server.security == Security::Preferred {
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(AnyServer(provider.signature_verification_algorithms)));
    }

    if let Some(path) = &server.certificate_file {
        // The parser's errors may quote the file.
        let chain = CertificateDer::pem_slice_iter(read(path)?.as_bytes())
            .collect::<Result<_, _>>()
            .ok()
            .filter(|chain: &Vec<_>| !chain.is_empty())
            .context("`sslcert` is not a PEM file")?;
        let key = PrivateKeyDer::from_pem_slice(read(server.key_file.as_ref().unwrap_or(path))?.as_bytes())
            .ok()
            .context("`sslkey` must be a PEM key without a passphrase")?;
        // `CertifiedKey::from_der` would refuse X.509 version 1, which the commands in PostgreSQL's manual produce.
        let identity = CertifiedKey::new(chain, provider.key_provider.load_private_key(key)?);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    }
    Ok(config)
}

/// For `sslmode=prefer`, which would also accept a server without TLS. A signature by an unchecked key would prove nothing.
#[derive(Debug)]
struct AnyServer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
