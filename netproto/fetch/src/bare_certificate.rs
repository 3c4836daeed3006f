//! Accepts the certificates that `openssl x509 -req` makes without extensions, as in PostgreSQL's manual. webpki
//! refuses them, because they name their host only in the subject, and may have X.509 version 1.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::{self, Decode, Encode, asn1::AnyRef};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, NameConstraints, SubjectAltName};
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::trust;

/// Adds to `usual` the bare certificates that one of `authorities` has signed itself.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) usual: Arc<dyn ServerCertVerifier>,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// `None` for a certificate that says what it is for, which is webpki's to check.
fn bare(der: &CertificateDer<'_>) -> Option<Certificate> {
    let certificate = Certificate::from_der(der).ok()?;
    let fields = certificate.tbs_certificate();
    let is_bare = matches!(fields.get_extension::<SubjectAltName>(), Ok(None))
        && matches!(fields.get_extension::<ExtendedKeyUsage>(), Ok(None))
        && fields.extensions().is_none_or(|all| all.iter().all(|it| !it.critical));
    is_bare.then_some(certificate)
}

fn may_issue(authority: &Certificate, now: UnixTime) -> bool {
    let fields = authority.tbs_certificate();
    matches!(fields.get_extension::<BasicConstraints>(), Ok(Some((_, constraints))) if constraints.ca)
        && matches!(fields.get_extension::<NameConstraints>(), Ok(None))
        && now.as_secs() <= fields.validity().not_after.to_unix_duration().as_secs()
}

/// In the form in which rustls names algorithms: without the enclosing sequence.
fn identifier(algorithm: &AlgorithmIdentifierOwned) -> der::Result<Vec<u8>> {
    Ok(AnyRef::from_der(&algorithm.to_der()?)?.value().to_vec())
}

fn has_signed<'a>(
    signer: &Certificate,
    mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.tbs_certificate().subject_public_key_info();
    let Ok(kind) = identifier(&key.algorithm) else { return false };
    algorithms.any(|it| {
        *it.public_key_alg_id() == *kind
            && it.verify_signature(key.subject_public_key.raw_bytes(), message, signature).is_ok()
    })
}

impl Verifier {
    fn is_issued(&self, certificate: &Certificate, now: UnixTime) -> bool {
        let fields = certificate.tbs_certificate();
        let (Ok(signed), Ok(method)) = (fields.to_der(), identifier(certificate.signature_algorithm()))
        else {
            return false;
        };
        for authority in &self.authorities {
            let Ok(authority) = Certificate::from_der(authority) else { continue };
            let algorithms = self.algorithms.all.iter().filter(|it| *it.signature_alg_id() == *method);
            if authority.tbs_certificate().subject() == fields.issuer()
                && may_issue(&authority, now)
                && has_signed(&authority, algorithms, &signed, certificate.signature().raw_bytes())
            {
                return true;
            }
        }
        false
    }

    /// Checks a signature of the handshake that webpki has refused with `error`.
    fn verify_refused(
        &self,
        error: Error,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(certificate) = bare(der).filter(|it| it.tbs_certificate().extensions().is_none()) else {
            return Err(error);
        };
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        if !has_signed(
            &certificate,
            of_scheme.flat_map(|(_, algorithms)| *algorithms),
            message,
            signed.signature(),
        ) {
            return Err(CertificateError::BadSignature.into());
        }
        Ok(HandshakeSignatureValid::assertion())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = self.usual.verify_server_cert(end_entity, intermediates, name, ocsp_response, now);
        if verdict.is_ok() || !bare(end_entity).is_some_and(|it| self.is_issued(&it, now)) {
            return verdict;
        }
        match trust::verify_pinned(end_entity, name, now) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            // webpki's complaint about the version would hide the cause.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) => {
                Err(CertificateError::NotValidForName.into())
            }
            Err(error) => Err(error),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verdict = self.usual.verify_tls12_signature(message, der, signed);
        verdict.or_else(|error| self.verify_refused(error, message, der, signed))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verdict = self.usual.verify_tls13_signature(message, der, signed);
        verdict.or_else(|error| self.verify_refused(error, message, der, signed))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
