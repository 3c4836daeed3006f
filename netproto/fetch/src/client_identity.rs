//! A client certificate with its private key.

use std::fmt;
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};

/// A certificate chain and key, presented to servers that ask for a client certificate.
#[derive(Clone)]
pub struct ClientIdentity(Arc<CertifiedKey>);

/// Why PEM text is not a [`ClientIdentity`]. No message quotes the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// A section cannot be decoded.
    #[error("a PEM section is damaged or incomplete; export the file again")]
    Damaged,
    /// There is no certificate.
    #[error("there is no PEM CERTIFICATE section; convert DER or PKCS #12 files with `openssl`")]
    NoCertificate,
    /// There is no key.
    #[error("there is no PEM PRIVATE KEY section; supply the certificate's key")]
    NoKey,
    /// The key needs a passphrase.
    #[error("the private key is encrypted; decrypt it with `openssl pkey`")]
    Encrypted,
    /// The key's algorithm or size is not supported.
    #[error("the private key is not supported; use ECDSA, Ed25519, or RSA with at least 2048 bits")]
    UnsupportedKey,
    /// The key is that of another certificate.
    #[error("the private key does not match the certificate; supply the key that it was issued for")]
    Mismatch,
}

impl ClientIdentity {
    /// Reads a certificate, its intermediates and its unencrypted key, in any order.
    ///
    /// # Errors
    /// Says what is missing or unusable.
    pub fn from_pem(text: &str) -> Result<Self, IdentityError> {
        if text.contains("BEGIN ENCRYPTED") || text.contains("4,ENCRYPTED") {
            return Err(IdentityError::Encrypted);
        }
        // Files get indented, and concatenated with their byte order marks or without a final newline.
        let text = text.replace('\u{feff}', "").replace("-----BEGIN", "\n-----BEGIN");
        let text = text.split(['\r', '\n']).map(str::trim).collect::<Vec<_>>().join("\n");
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let mut chain = chain.map_err(|_| IdentityError::Damaged)?;
        if chain.is_empty() {
            return Err(IdentityError::NoCertificate);
        }
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
            pem::Error::NoItemsFound => IdentityError::NoKey,
            _ => IdentityError::Damaged,
        })?;
        let key = default_provider()
            .key_provider
            .load_private_key(key)
            .map_err(|_| IdentityError::UnsupportedKey)?;
        let own = key.public_key().ok_or(IdentityError::UnsupportedKey)?.to_vec();
        let keys: Vec<_> =
            chain.iter().map(public_key).collect::<Option<_>>().ok_or(IdentityError::Damaged)?;
        let leaf = keys.iter().position(|key| *key == own).ok_or(IdentityError::Mismatch)?;
        chain[..=leaf].reverse();
        Ok(Self(Arc::new(CertifiedKey::new(chain, key))))
    }

    pub(super) fn resolver(&self) -> Arc<dyn ResolvesClientCert> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.0)))
    }
}

/// rustls's own check of the key rejects X.509 version 1, which `openssl x509 -req` produces.
fn public_key(der: &CertificateDer<'_>) -> Option<Vec<u8>> {
    Certificate::from_der(der).ok()?.tbs_certificate().subject_public_key_info().to_der().ok()
}

impl fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientIdentity").finish_non_exhaustive()
    }
}
