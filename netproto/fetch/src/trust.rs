//! Which certificates are trusted: the bundled Mozilla roots, the system's store, and the user's CA file.

use std::sync::{Arc, LazyLock};

use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;

use super::config::ConfigError;

/// The bundled roots and the system's store, which `SSL_CERT_FILE` and `SSL_CERT_DIR` replace.
static SYSTEM: LazyLock<System> = LazyLock::new(|| {
    let native = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    roots.add_parsable_certificates(native.certs.iter().cloned());
    let error = native.errors.first().map(ToString::to_string);
    System { roots: Arc::new(roots), certificates: native.certs, error }
});

struct System {
    roots: Arc<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
    error: Option<String>,
}

/// Why the system's store could not be read in full.
pub(super) fn system_store_error() -> Option<&'static str> {
    SYSTEM.error.as_deref()
}

/// What one fetcher trusts.
#[derive(Debug)]
pub(super) struct Trust {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) from_file: Vec<CertificateDer<'static>>,
}

impl Trust {
    pub(super) fn new(ca_pem: Option<&[u8]>) -> Result<Self, ConfigError> {
        let mut trust = Self { roots: Arc::clone(&SYSTEM.roots), from_file: Vec::new() };
        let Some(pem) = ca_pem else { return Ok(trust) };
        let pem = pem.trim_prefix("\u{feff}".as_bytes());
        for certificate in CertificateDer::pem_slice_iter(pem) {
            let certificate = certificate.map_err(|error| ConfigError::CaPem(error.to_string()))?;
            let added = Arc::make_mut(&mut trust.roots).add(certificate.clone());
            added.map_err(|error| ConfigError::CaPem(error.to_string()))?;
            trust.from_file.push(certificate);
        }
        if trust.from_file.is_empty() {
            return Err(ConfigError::CaPem("it has no CERTIFICATE section".to_owned()));
        }
        Ok(trust)
    }

    /// Whether this very certificate is in the CA file or the system's store.
    pub(super) fn pins(&self, certificate: &CertificateDer<'_>) -> bool {
        self.from_file.iter().chain(&SYSTEM.certificates).any(|trusted| trusted == certificate)
    }
}

/// Checks the dates and the name of a server certificate that is trusted as it is. webpki cannot: it rejects `CA:TRUE`
/// in a server's certificate and ignores the common name, and `openssl req -x509` produces both.
pub(super) fn verify_pinned(
    der: &CertificateDer<'_>,
    name: &ServerName<'_>,
    time: UnixTime,
) -> Result<(), rustls::Error> {
    let certificate = Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
    let fields = certificate.tbs_certificate();
    let not_before = UnixTime::since_unix_epoch(fields.validity().not_before.to_unix_duration());
    let not_after = UnixTime::since_unix_epoch(fields.validity().not_after.to_unix_duration());
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    if let Ok(None) = fields.get_extension::<SubjectAltName>()
        && let Ok(Some(common)) = fields.subject().common_name()
        && common.value().eq_ignore_ascii_case(&name.to_str())
    {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(der)?, name)
}

/// Whether a certificate names itself as its issuer.
pub(super) fn is_self_issued(der: &CertificateDer<'_>) -> bool {
    Certificate::from_der(der).is_ok_and(|it| it.tbs_certificate().issuer() == it.tbs_certificate().subject())
}
