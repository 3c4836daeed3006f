//! Generates the cluster's certificate authority and node certificates as PEM. The caller stores them.
//!
//! Certificates do not expire, so a cluster with wrong clocks keeps working. Access is revoked by removing the node
//! from the membership. A node certificate has two names: `node-<number>.<cluster>.dolomedes`, which peers verify, and
//! the shared [`API_NAME`], which clients verify.
//!
//! When a CA is replaced, it *endorses* its successor by cross-signing it. A client that pins a former CA follows the
//! endorsements to the current one.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SignatureAlgorithm, SigningKey,
};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};

use super::hello::Member;

/// Why a certificate cannot be made or read.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Generating a key or certificate failed.
    #[error("cannot generate {what}: {detail}")]
    Making {
        /// The item being generated.
        what: &'static str,
        /// The library's error message.
        detail: String,
    },
    /// The PEM text is invalid.
    #[error("{what} cannot be read: {detail}")]
    Reading {
        /// The item being parsed.
        what: &'static str,
        /// The parse error.
        detail: String,
    },
    /// Certificate, key and cluster do not belong together.
    #[error("the CA's certificate and key do not match this cluster; copy both from the same cluster")]
    Mismatch,
    /// The node's proof of key possession is invalid.
    #[error("the node has not proved possession of its private key")]
    Unproved,
}

/// The algorithm of all keys. Nodes and clients of every release verify proofs and endorsements with it.
static ALGORITHM: &SignatureAlgorithm = &rcgen::PKCS_ECDSA_P256_SHA256;

/// The TLS server name of the API on every node. The CA identifies the cluster.
pub const API_NAME: &str = "cluster.dolomedes";

/// The DNS name that identifies a node in its certificate.
pub fn node_name(member: Member) -> String {
    format!("node-{}.{:032x}.dolomedes", member.node, member.cluster)
}

/// The SHA-256 of a certificate's DER, in hexadecimal. A join token carries it to identify the cluster.
///
/// # Errors
/// If `pem` holds no certificate.
pub fn fingerprint(pem: &str) -> Result<String, IdentityError> {
    fingerprint_of(pem).map(|print| HEXLOWER.encode(&print))
}

/// The same as bytes.
///
/// # Errors
/// If `pem` holds no certificate.
pub fn fingerprint_of(pem: &str) -> Result<Fingerprint, IdentityError> {
    Ok(fingerprint_of_der(&certificate(pem, "the CA's certificate")?))
}

/// The fingerprints of all certificates in `pem`.
///
/// # Errors
/// If `pem` holds no certificate, or a damaged one.
pub fn fingerprints_of(pem: &str) -> Result<Vec<Fingerprint>, IdentityError> {
    let all = certificates(pem).map_err(|error| reading("a certificate", &error.to_string()))?;
    Ok(all.iter().map(fingerprint_of_der).collect())
}

/// All certificates in `pem`, of which there must be at least one.
pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, rustls::pki_types::pem::Error> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() { Err(rustls::pki_types::pem::Error::NoItemsFound) } else { Ok(all) }
}

/// The public key in a certificate, in the form of [`NodeKey::public`].
pub(super) fn public_key(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    Some(key_of(&Certificate::from_der(certificate).ok()?).to_vec())
}

fn key_of(certificate: &Certificate) -> &[u8] {
    certificate.tbs_certificate().subject_public_key_info().subject_public_key.raw_bytes()
}

/// Whether `ca` has signed `successor` with [`ClusterCa::endorse`]. The subjects must be equal, which rules out the
/// certificates of nodes.
pub(super) fn endorses(ca: &CertificateDer<'_>, successor: &CertificateDer<'_>) -> bool {
    let (Ok(ca), Ok(successor)) = (Certificate::from_der(ca), Certificate::from_der(successor)) else {
        return false;
    };
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key_of(&ca));
    let signed = successor.tbs_certificate();
    signed.subject() == ca.tbs_certificate().subject()
        && signed.to_der().is_ok_and(|signed| key.verify(&signed, successor.signature().raw_bytes()).is_ok())
}

pub(crate) fn fingerprint_of_der(certificate: &CertificateDer<'_>) -> Fingerprint {
    let mut print = [0; 32];
    print.copy_from_slice(digest(&SHA256, certificate).as_ref());
    print
}

/// The SHA-256 of a certificate.
pub type Fingerprint = [u8; 32];

/// Domain separation prefix of an enrolment proof. The key signs nothing else that starts with it.
const PROOF_CONTEXT: &[u8] = b"dolomedes enrolment 1\0";

/// A node's private key. The node generates it before joining and never sends it; enrolment returns a certificate for
/// it.
pub struct NodeKey {
    pem: String,
    pair: KeyPair,
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeKey").field("public", &HEXLOWER.encode(self.public())).finish_non_exhaustive()
    }
}

impl NodeKey {
    /// Generates an ECDSA P-256 key.
    ///
    /// # Errors
    /// If the library fails.
    pub fn generate() -> Result<Self, IdentityError> {
        let pair = KeyPair::generate_for(ALGORITHM).map_err(|error| making("a node's key", &error))?;
        Ok(Self { pem: pair.serialize_pem(), pair })
    }

    /// Loads a stored key.
    ///
    /// # Errors
    /// If `pem` holds no such key.
    pub fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        let pair = KeyPair::from_pem(pem).map_err(|error| reading("the node's key", &error.to_string()))?;
        Ok(Self { pem: pem.to_owned(), pair })
    }

    /// The private key, PEM (PKCS #8).
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The public key: an uncompressed point of the curve.
    pub fn public(&self) -> &[u8] {
        self.pair.der_bytes()
    }

    /// The node's UUID. It is derived from the key, so no other node can claim it. See [`node_uuid`].
    pub fn uuid(&self) -> u128 {
        node_uuid(self.public())
    }

    /// Proves to the cluster with this CA that the node that wants to join at `address` has this key.
    ///
    /// # Errors
    /// If the library fails.
    pub fn prove(&self, ca: &Fingerprint, address: &str) -> Result<Vec<u8>, IdentityError> {
        self.pair.sign(&proof_text(ca, address)).map_err(|error| making("a signature", &error))
    }
}

/// Verifies a proof from [`NodeKey::prove`].
///
/// # Errors
/// [`IdentityError::Unproved`].
pub fn check_proof(
    public: &[u8],
    ca: &Fingerprint,
    address: &str,
    proof: &[u8],
) -> Result<(), IdentityError> {
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public);
    key.verify(&proof_text(ca, address), proof).map_err(|_| IdentityError::Unproved)
}

fn proof_text(ca: &Fingerprint, address: &str) -> Vec<u8> {
    [PROOF_CONTEXT, ca, address.as_bytes()].concat()
}

/// The UUID for a public key. Enrolling again with the same key yields the same node.
pub fn node_uuid(public: &[u8]) -> u128 {
    let hash = digest(&SHA256, public);
    hash.as_ref().iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte))
}

/// The public key of another node.
struct RemotePublicKey<'a>(&'a [u8]);

impl PublicKeyData for RemotePublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        ALGORITHM
    }
}

/// A certificate and its key, both PEM. The key must never be logged.
#[derive(Clone)]
pub struct NodeIdentity {
    /// The certificate.
    pub certificate: String,
    /// The private key, PKCS #8.
    pub key: String,
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// The authority of one cluster. It signs for its cluster only.
pub struct ClusterCa {
    cluster: u128,
    certificate: String,
    key: String,
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterCa")
            .field("cluster", &format_args!("{:032x}", self.cluster))
            .finish_non_exhaustive()
    }
}

impl ClusterCa {
    /// Generates a CA with a new ECDSA P-256 key.
    ///
    /// # Errors
    /// If the library fails.
    pub fn generate(cluster: u128) -> Result<Self, IdentityError> {
        let making = |error: rcgen::Error| making("the CA", &error);
        let pair = KeyPair::generate_for(ALGORITHM).map_err(making)?;
        let params = ca_params(cluster)?;
        let certificate = params.self_signed(&pair).map_err(making)?.pem();
        Ok(Self { cluster, certificate, key: pair.serialize_pem(), issuer: Issuer::new(params, pair) })
    }

    /// Loads a CA that [`ClusterCa::generate`] created for this cluster.
    ///
    /// # Errors
    /// If the PEM is invalid, or the certificate does not match the key and the cluster.
    pub fn from_pem(cluster: u128, certificate: &str, key: &str) -> Result<Self, IdentityError> {
        let der = self::certificate(certificate, "the CA's certificate")?;
        let pair = KeyPair::from_pem(key).map_err(|error| reading("the CA's key", &error.to_string()))?;
        let params = ca_params(cluster)?;
        let again = params.self_signed(&pair).map_err(|error| making("the CA", &error))?;
        // Compares only the subject and public key.
        if anchor(der)? != anchor(again.der().clone())? {
            return Err(IdentityError::Mismatch);
        }
        Ok(Self {
            cluster,
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            issuer: Issuer::new(params, pair),
        })
    }

    /// The root certificate, PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The private key, PEM (PKCS #8): a secret of the cluster.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Cross-signs the CA that replaces this one, and returns the certificate as PEM. Its subject equals its issuer, so it
    /// does not count towards this CA's path length limit (RFC 5280, 4.2.1.9).
    ///
    /// # Errors
    /// If the library fails.
    pub fn endorse(&self, successor: &Self) -> Result<String, IdentityError> {
        let mut params = ca_params(self.cluster)?;
        params.use_authority_key_identifier_extension = true;
        let signed = params.signed_by(successor.issuer.key(), &self.issuer);
        Ok(signed.map_err(|error| making("the endorsement of a CA", &error))?.pem())
    }

    /// Creates a key and a certificate for a node.
    ///
    /// # Errors
    /// If the library fails.
    pub fn issue(&self, node: super::NodeNumber) -> Result<NodeIdentity, IdentityError> {
        let key = NodeKey::generate()?;
        Ok(NodeIdentity { certificate: self.certify(node, key.public())?, key: key.pem })
    }

    /// Creates a key and a server certificate for these host names and addresses, for clients that verify them.
    ///
    /// # Errors
    /// If a name is invalid, or the library fails.
    pub fn issue_for_hosts(&self, hosts: &[String]) -> Result<NodeIdentity, IdentityError> {
        let making = |error: rcgen::Error| making("a certificate for clients", &error);
        let key = NodeKey::generate()?;
        let mut params = CertificateParams::new([hosts, &[API_NAME.to_owned()]].concat()).map_err(making)?;
        params.distinguished_name = common_name("dolomedes".to_owned());
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let certificate = params.signed_by(&key.pair, &self.issuer).map_err(making)?.pem();
        Ok(NodeIdentity { certificate, key: key.pem })
    }

    /// Issues a PEM certificate for a public key. The caller must have verified the node's proof of possession.
    ///
    /// # Errors
    /// If the library fails.
    pub fn certify(&self, node: super::NodeNumber, public: &[u8]) -> Result<String, IdentityError> {
        let making = |error: rcgen::Error| making("a node's certificate", &error);
        let member = Member { cluster: self.cluster, node };
        let mut params =
            CertificateParams::new(vec![node_name(member), API_NAME.to_owned()]).map_err(making)?;
        params.distinguished_name = common_name(format!("dolomedes node {node}"));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(&RemotePublicKey(public), &self.issuer).map_err(making)?.pem())
    }
}

fn ca_params(cluster: u128) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::new(Vec::new()).map_err(|error| making("the CA", &error))?;
    params.distinguished_name = common_name(format!("dolomedes cluster {cluster:032x}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    Ok(params)
}

fn common_name(name: String) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// The trust anchor of a certificate.
fn anchor(certificate: CertificateDer<'static>) -> Result<Option<TrustAnchor<'static>>, IdentityError> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate).map_err(|error| reading("the CA's certificate", &error.to_string()))?;
    Ok(roots.roots.pop())
}

fn certificate(pem: &str, what: &'static str) -> Result<CertificateDer<'static>, IdentityError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| reading(what, &error.to_string()))
}

fn making(what: &'static str, error: &rcgen::Error) -> IdentityError {
    IdentityError::Making { what, detail: error.to_string() }
}

fn reading(what: &'static str, detail: &str) -> IdentityError {
    IdentityError::Reading { what, detail: detail.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reloaded_ca_signs_as_before() {
        let made = ClusterCa::generate(5).unwrap();
        let kept = ClusterCa::from_pem(5, made.certificate(), made.key()).unwrap();
        assert_eq!(kept.certificate(), made.certificate());
        assert_eq!(kept.key(), made.key());
        let security = super::super::Security::mutual(made.certificate(), &kept.issue(1).unwrap());
        assert!(security.is_ok(), "{security:?}");
    }

    #[test]
    fn a_mismatched_key_or_cluster_is_rejected() {
        let one = ClusterCa::generate(5).unwrap();
        let other = ClusterCa::generate(5).unwrap();
        for (cluster, key) in [(5, other.key()), (6, one.key())] {
            let mixed = ClusterCa::from_pem(cluster, one.certificate(), key);
            std::assert_matches!(mixed, Err(IdentityError::Mismatch), "{mixed:?}");
        }
        for (certificate, key) in [("", one.key()), (one.certificate(), ""), (one.key(), one.certificate())] {
            let error = ClusterCa::from_pem(5, certificate, key);
            std::assert_matches!(error, Err(IdentityError::Reading { .. }), "{error:?}");
        }
    }

    #[test]
    fn a_fingerprint_is_the_sha_256_of_the_certificate() {
        let ca = ClusterCa::generate(5).unwrap();
        let print = fingerprint(ca.certificate()).unwrap();
        assert_eq!(print.len(), 64);
        assert_eq!(print, fingerprint(&format!("\n{}\n", ca.certificate())).unwrap());
        assert_ne!(print, fingerprint(ClusterCa::generate(5).unwrap().certificate()).unwrap());
        assert!(fingerprint("a fingerprint of nothing").is_err());
    }

    #[test]
    fn a_certificate_is_for_the_key_that_was_proved_and_no_other() {
        let ca = ClusterCa::generate(5).unwrap();
        let print = fingerprint_of(ca.certificate()).unwrap();
        let key = NodeKey::from_pem(NodeKey::generate().unwrap().pem()).unwrap();
        let other = NodeKey::generate().unwrap();
        assert_ne!(key.uuid(), other.uuid());
        let proof = key.prove(&print, "a:1").unwrap();
        check_proof(key.public(), &print, "a:1", &proof).unwrap();
        for (public, print, address, proof) in [
            (other.public(), &print, "a:1", &proof[..]),
            (key.public(), &[0; 32], "a:1", &proof),
            (key.public(), &print, "a:2", &proof),
            (key.public(), &print, "a:1", &[]),
            (&[], &print, "a:1", &proof),
        ] {
            std::assert_matches!(check_proof(public, print, address, proof), Err(IdentityError::Unproved));
        }
        let certificate = ca.certify(3, key.public()).unwrap();
        let identity =
            |key: &NodeKey| NodeIdentity { certificate: certificate.clone(), key: key.pem.clone() };
        super::super::Security::mutual(ca.certificate(), &identity(&key)).unwrap();
        assert!(super::super::Security::mutual(ca.certificate(), &identity(&other)).is_err());
    }

    #[test]
    fn no_secret_shows_in_debug_output() {
        let ca = ClusterCa::generate(5).unwrap();
        let shown = format!("{ca:?} {:?} {:?}", ca.issue(3).unwrap(), NodeKey::generate().unwrap());
        assert!(!shown.contains("PRIVATE"), "{shown}");
    }
}
