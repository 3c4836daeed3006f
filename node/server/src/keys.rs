//! Credentials in the data directory. `tls/` holds the node's key and certificate, the CA certificate and, on members
//! of group 0, the CA key. The first node also has the initial access token in `operator.token`. Each file is private
//! to its owner and durable before first use.

#![expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]

mod authority;
pub mod ports;

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use dolomedes_netproto::{
    peer::{
        Member, Security,
        identity::{ClusterCa, NodeIdentity, NodeKey, fingerprint_of},
    },
    wire::{NodeAccess, Token, TokenKind},
};
use dolomedes_storage::file;

pub use self::authority::Authority;
pub(crate) use self::authority::pinnable;

/// Maximum size of each file.
const MAX_BYTES: u64 = 64 << 10;

/// The paths of a data directory's credentials.
#[derive(Clone, Debug)]
pub struct Keys {
    dir: PathBuf,
}

impl Keys {
    /// The keys in the data directory `dir`.
    pub fn of(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    fn tls(&self) -> PathBuf {
        self.dir.join("tls")
    }

    fn node_key(&self) -> PathBuf {
        self.tls().join("node-key.pem")
    }

    fn node_certificate(&self) -> PathBuf {
        self.tls().join("node.pem")
    }

    fn ca_certificate(&self) -> PathBuf {
        self.tls().join("ca.pem")
    }

    fn ca_key(&self) -> PathBuf {
        self.tls().join("ca-key.pem")
    }

    fn next_ca_key(&self) -> PathBuf {
        self.tls().join("next-ca-key.pem")
    }

    /// The path of the initial access token.
    pub fn operator_token(&self) -> PathBuf {
        self.dir.join("operator.token")
    }

    /// Whether the directory belongs to a secure cluster or is joining one.
    pub fn are_there(&self) -> bool {
        self.node_key().exists()
    }

    /// Loads the node's key, or generates it.
    pub(crate) fn key(&self) -> anyhow::Result<NodeKey> {
        if let Some(pem) = read(&self.node_key())? {
            let place = self.node_key();
            return NodeKey::from_pem(&pem).with_context(|| format!("`{}` is damaged", place.display()));
        }
        let key = NodeKey::generate()?;
        file::create_private_dir(&self.tls())?;
        file::replace_private(&self.node_key(), key.pem().as_bytes())?;
        Ok(key)
    }

    /// Creates a new cluster's CA, the certificate of node `first`, and an access token. Call it before the directory
    /// has an identity, when files left by a crash are still unused and safe to replace.
    pub(crate) fn begin(&self, cluster: u128, first: u64) -> anyhow::Result<()> {
        let key = self.key()?;
        let ca = ClusterCa::generate(cluster)?;
        let certificate = ca.certify(first, key.public())?;
        let token = Token::draw(TokenKind::Access, fingerprint_of(ca.certificate())?)
            .context("cannot generate a random number")?;
        file::replace_private(&self.ca_key(), ca.key().as_bytes())?;
        file::replace_private(&self.ca_certificate(), ca.certificate().as_bytes())?;
        file::replace_private(&self.node_certificate(), certificate.as_bytes())?;
        file::replace_private(&self.operator_token(), format!("{}\n", token.reveal()).as_bytes())?;
        Ok(())
    }

    /// Stores the certificates received at enrolment.
    pub(crate) fn enrolled(&self, ca: &str, certificate: &str) -> anyhow::Result<()> {
        // Detects a mismatch now instead of at the next start.
        let key = self.key()?.pem().to_owned();
        Security::mutual(ca, &NodeIdentity { certificate: certificate.to_owned(), key })
            .context("the cluster issued a certificate that is invalid for this node")?;
        // Left over from an interrupted bootstrap.
        for left in [self.ca_key(), self.operator_token()] {
            remove(&left)?;
        }
        file::replace_private(&self.ca_certificate(), ca.as_bytes())?;
        file::replace_private(&self.node_certificate(), certificate.as_bytes())?;
        Ok(())
    }

    /// Loads the node's credentials.
    pub fn access(&self, member: Member) -> anyhow::Result<NodeAccess> {
        Ok(NodeAccess { member, ca: self.needed(&self.ca_certificate())?, identity: self.identity()? })
    }

    /// Loads the node's certificate chain and key.
    pub fn identity(&self) -> anyhow::Result<NodeIdentity> {
        Ok(NodeIdentity {
            certificate: self.needed(&self.node_certificate())?,
            key: self.needed(&self.node_key())?,
        })
    }

    /// The hash of the initial access token, if its file exists.
    pub(crate) fn operator_hash(&self) -> anyhow::Result<Option<[u8; 32]>> {
        let place = self.operator_token();
        let Some(text) = read(&place)? else { return Ok(None) };
        let token: Token = text.parse().with_context(|| format!("`{}`", place.display()))?;
        Ok(Some(token.hash()))
    }

    /// Loads the CA certificate, and its key if present.
    pub(crate) fn authority(&self, cluster: u128) -> anyhow::Result<Authority> {
        Authority::load(self.clone(), cluster)
    }

    fn needed(&self, path: &Path) -> anyhow::Result<String> {
        read(path)?.with_context(|| {
            format!(
                "`{}` is missing; restore it, or remove this node from the cluster and join with an empty directory",
                path.display()
            )
        })
    }
}

/// A random number for an id.
pub fn random() -> anyhow::Result<u128> {
    let mut bytes = [0; 16];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut file| std::io::Read::read_exact(&mut file, &mut bytes))
        .context("cannot generate a random number from /dev/urandom")?;
    Ok(u128::from_be_bytes(bytes))
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::metadata(path) {
        Ok(found) => {
            ensure!(
                found.len() <= MAX_BYTES,
                "`{}` is too large for a key, certificate or token",
                path.display()
            );
        }
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read `{}`", path.display())),
    }
    fs::read_to_string(path).map(Some).with_context(|| format!("cannot read `{}`", path.display()))
}

/// Removes a file durably, if it exists.
fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| path.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all()))
            .with_context(|| format!("cannot remove `{}`", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use dolomedes_raft::cluster::{FIRST_NODE, SecretStore as _};

    use super::*;

    #[test]
    fn bootstrap_credentials_are_private_and_can_be_reloaded() {
        let dir = tempfile::tempdir().unwrap();
        let keys = Keys::of(dir.path());
        assert!(!keys.are_there());
        let uuid = keys.key().unwrap().uuid();
        keys.begin(5, FIRST_NODE).unwrap();
        // Files left by a crash are replaced, except the key, which determines the node's UUID.
        keys.begin(6, FIRST_NODE).unwrap();
        assert!(keys.are_there());
        assert_eq!(keys.key().unwrap().uuid(), uuid);
        let access = keys.access(Member { cluster: 6, node: FIRST_NODE }).unwrap();
        Security::mutual(&access.ca, &access.identity).unwrap();
        let authority = keys.authority(6).unwrap();
        assert!(authority.signer(&access.ca).is_some() && keys.authority(5).is_err());
        let token: Token = fs::read_to_string(keys.operator_token()).unwrap().parse().unwrap();
        assert!(authority.knows(token.ca()));
        assert_eq!(keys.operator_hash().unwrap(), Some(token.hash()));
        for path in [
            keys.node_key(),
            keys.node_certificate(),
            keys.ca_key(),
            keys.ca_certificate(),
            keys.operator_token(),
        ] {
            let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, 0o600, "{}", path.display());
        }
    }

    #[test]
    fn another_member_keeps_the_key_of_its_own_cluster_only() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (first, second) = (Keys::of(one.path()), Keys::of(two.path()));
        first.begin(5, FIRST_NODE).unwrap();
        // A crash has left this behind.
        second.begin(6, FIRST_NODE).unwrap();
        let holder = first.authority(5).unwrap();
        let ca = holder.signer(&holder.trusted()).unwrap();
        let certificate = ca.certify(7, second.key().unwrap().public()).unwrap();
        second.enrolled(ca.certificate(), &certificate).unwrap();
        let keeper = second.authority(5).unwrap();
        assert!(keeper.secret().is_none());
        let other = ClusterCa::generate(5).unwrap();
        assert!(keeper.keep(other.key().as_bytes()).is_err() && keeper.keep(b"\xff").is_err());
        assert!(keeper.secret().is_none());
        keeper.keep(&holder.secret().unwrap()).unwrap();
        assert_eq!(keeper.secret(), holder.secret());
        assert_eq!(second.authority(5).unwrap().secret(), holder.secret());
        // Another node's certificate is rejected.
        assert!(first.enrolled(ca.certificate(), &certificate).is_err());
    }
}
