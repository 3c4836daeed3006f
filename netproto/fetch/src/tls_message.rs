//! Error messages that name the cause of a TLS failure.

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};
use x509_cert::der::DateTime;

use super::trust;

/// Names of a certificate that a message lists.
const MAX_NAMES: usize = 3;
const NO_COMMON_CIPHER: &str =
    "no common cipher suite or TLS version: the server must support TLS 1.3, or TLS 1.2 with ECDHE and AEAD";

pub(super) fn explain(error: &Error) -> String {
    use AlertDescription as Alert;
    match error {
        Error::InvalidCertificate(error) => certificate(error),
        Error::PeerIncompatible(_)
        | Error::AlertReceived(Alert::ProtocolVersion | Alert::InsufficientSecurity) => {
            NO_COMMON_CIPHER.to_owned()
        }
        Error::AlertReceived(Alert::HandshakeFailure) => {
            format!("the server rejected the handshake, which usually means {NO_COMMON_CIPHER}")
        }
        Error::AlertReceived(Alert::UnrecognisedName) => {
            "the server has no certificate for this name".to_owned()
        }
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the server requires a client certificate".to_owned()
        }
        Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::UnknownCA
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown),
        ) => {
            format!("the server requires a valid client certificate ({alert:?})")
        }
        Error::InvalidMessage(_) => {
            "the server's answer is not TLS; the port may serve plain http://".to_owned()
        }
        other => other.to_string(),
    }
}

fn certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => {
            let message = "the certificate is self-signed or has an unknown issuer (UnknownIssuer)";
            match trust::system_store_error() {
                Some(why) => {
                    format!("{message}; the system trust store or SSL_CERT_FILE is unreadable: {why}")
                }
                None => message.to_owned(),
            }
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("the certificate expired on {}", date(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("the certificate is not valid before {}; check this machine's clock", date(*not_before))
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let mut names: Vec<_> = presented.iter().take(MAX_NAMES).map(|name| bare(name)).collect();
            if presented.len() > MAX_NAMES {
                names.push(format!("and {} more", presented.len() - MAX_NAMES));
            }
            let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
            format!("the certificate is not valid for {}: it names {names}", expected.to_str())
        }
        other => format!("the certificate is invalid: {other}"),
    }
}

/// The name within webpki's `DnsName("name")` or `IpAddress(address)`, safe to print.
fn bare(name: &str) -> String {
    let name = name.split_once('(').map_or(name, |(_, rest)| rest.trim_matches(['"', ')']));
    name.chars().filter(char::is_ascii_graphic).take(253).collect()
}

fn date(time: UnixTime) -> String {
    DateTime::from_unix_duration(std::time::Duration::from_secs(time.as_secs()))
        .map_or_else(|_| "an invalid date".to_owned(), |date| date.to_string())
}
