//! The CA as one node holds it, and the changes that a rotation makes to its files. A node can start after any prefix of
//! those changes.

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_netproto::peer::{
    MutualTls, Security,
    identity::{ClusterCa, Fingerprint, NodeIdentity, NodeKey, fingerprint_of, fingerprints_of},
};
use dolomedes_raft::cluster::SecretStore;
use dolomedes_storage::file;
use parking_lot::{Mutex, RwLock};

use super::{Keys, read, remove};

/// The cluster's CA. Every node has the certificate; members of group 0 also fetch the key from another member.
pub struct Authority {
    cluster: u128,
    keys: Keys,
    files: RwLock<Files>,
    /// Serializes changes, so that readers never wait for the disk.
    writing: Mutex<()>,
}

/// The contents of `tls/`.
struct Files {
    /// The trusted CAs, oldest first.
    ca: String,
    identity: NodeIdentity,
    /// The CAs to which this node can prove its identity.
    pinnable: Vec<Fingerprint>,
    /// The key of the oldest trusted CA.
    key: Option<String>,
    /// The key of its successor.
    next_key: Option<String>,
}

impl Files {
    fn read(keys: &Keys) -> anyhow::Result<Self> {
        let (ca, identity) = (keys.needed(&keys.ca_certificate())?, keys.identity()?);
        Ok(Self {
            pinnable: pinnable(&ca, &identity.certificate)
                .with_context(|| format!("`{}`", keys.tls().display()))?,
            ca,
            identity,
            key: read(&keys.ca_key())?,
            next_key: read(&keys.next_ca_key())?,
        })
    }
}

/// The fingerprints that a token may pin to reach a node with these trusted CAs and this certificate chain.
pub(crate) fn pinnable(ca: &str, chain: &str) -> anyhow::Result<Vec<Fingerprint>> {
    Ok(fingerprints_of(chain)?.into_iter().skip(1).chain([fingerprint_of(ca)?]).collect())
}

impl Authority {
    pub(super) fn load(keys: Keys, cluster: u128) -> anyhow::Result<Self> {
        let files = Files::read(&keys)?;
        if let Some(key) = &files.key {
            ClusterCa::from_pem(cluster, &files.ca, key)
                .with_context(|| format!("`{}`", keys.tls().display()))?;
        }
        let authority = Self { cluster, keys, files: RwLock::new(files), writing: Mutex::default() };
        if authority.is_next_key_due() {
            authority.settle_keys()?;
        }
        Ok(authority)
    }

    /// Whether `ca` is the cluster's CA or a former one.
    pub(crate) fn knows(&self, ca: &Fingerprint) -> bool {
        self.files.read().pinnable.contains(ca)
    }

    /// The trusted CA certificates.
    pub(crate) fn trusted(&self) -> String {
        self.files.read().ca.clone()
    }

    /// This node's public key.
    pub(crate) fn public_key(&self) -> anyhow::Result<Vec<u8>> {
        Ok(NodeKey::from_pem(&self.files.read().identity.key)?.public().to_vec())
    }

    /// The CA with this certificate, if this node has its key.
    pub(crate) fn signer(&self, certificate: &str) -> Option<ClusterCa> {
        let files = self.files.read();
        let mut keys = files.key.iter().chain(&files.next_key);
        keys.find_map(|key| ClusterCa::from_pem(self.cluster, certificate, key).ok())
    }

    /// Stores the key of the CA that replaces the current one. Blocks.
    pub(crate) fn keep_next_key(&self, ca: &ClusterCa) -> anyhow::Result<()> {
        let _writing = self.writing.lock();
        file::replace_private(&self.keys.next_ca_key(), ca.key().as_bytes())?;
        self.reload()
    }

    /// Stores the trusted CAs and, if given, a new certificate chain, and applies them to `tls`. Blocks. The future is that
    /// of [`MutualTls::replace`].
    pub(crate) fn install(
        &self,
        tls: &MutualTls,
        ca: &str,
        chain: Option<String>,
    ) -> anyhow::Result<impl Future<Output = ()> + Send + use<>> {
        let _writing = self.writing.lock();
        let (before, mut identity) = (self.trusted(), self.files.read().identity.clone());
        let renewed = chain.is_some();
        identity.certificate = chain.unwrap_or(identity.certificate);
        Security::mutual(ca, &identity).context("the leader sent credentials that this node cannot use")?;
        if renewed {
            file::replace_private(&self.keys.node_certificate(), identity.certificate.as_bytes())?;
        }
        if fingerprint_of(ca)? != fingerprint_of(&before)? {
            remove(&self.keys.ca_key())?;
        }
        if ca != before {
            file::replace_private(&self.keys.ca_certificate(), ca.as_bytes())?;
        }
        self.reload()?;
        Ok(tls.replace(ca, &identity)?)
    }

    /// Ends a rotation: the next key becomes the current one, or is deleted if its CA was not adopted. Call it when no
    /// connection from before the rotation is left, since [`SecretStore`] hands the current key out. Blocks.
    pub(crate) fn settle_keys(&self) -> anyhow::Result<()> {
        let _writing = self.writing.lock();
        let Some(key) = self.files.read().next_key.clone() else { return Ok(()) };
        if self.is_next_key_due() {
            file::replace_private(&self.keys.ca_key(), key.as_bytes())?;
        }
        remove(&self.keys.next_ca_key())?;
        self.reload()
    }

    fn is_next_key_due(&self) -> bool {
        let files = self.files.read();
        files.next_key.as_ref().is_some_and(|key| ClusterCa::from_pem(self.cluster, &files.ca, key).is_ok())
    }

    fn reload(&self) -> anyhow::Result<()> {
        let files = Files::read(&self.keys)?;
        *self.files.write() = files;
        Ok(())
    }
}

impl SecretStore for Authority {
    fn secret(&self) -> Option<Bytes> {
        self.files.read().key.clone().map(Bytes::from)
    }

    fn keep(&self, secret: &[u8]) -> Result<(), String> {
        let _writing = self.writing.lock();
        if self.is_next_key_due() {
            // `settle_keys` is about to store the same key.
            return Ok(());
        }
        let key = std::str::from_utf8(secret).map_err(|_| "it is not text".to_owned())?;
        ClusterCa::from_pem(self.cluster, &self.trusted(), key).map_err(|error| error.to_string())?;
        file::replace_private(&self.keys.ca_key(), secret).map_err(|error| error.to_string())?;
        self.reload().map_err(|error| format!("{error:#}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_restarts_with_the_right_keys_after_each_step_of_a_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let keys = Keys::of(dir.path());
        keys.begin(5, 1).unwrap();
        let restart = || keys.authority(5).unwrap();
        let (old, new) = (restart().signer(&restart().trusted()).unwrap(), ClusterCa::generate(5).unwrap());
        let security = Security::mutual(old.certificate(), &keys.identity().unwrap()).unwrap();
        let Security::Mutual(tls) = security else { panic!("not mutual") };
        let print = |ca: &ClusterCa| fingerprint_of(ca.certificate()).unwrap();
        let both = [old.certificate(), new.certificate()].concat();

        restart().keep_next_key(&new).unwrap();
        drop(restart().install(&tls, &both, None).unwrap());
        assert!(restart().signer(new.certificate()).is_some() && !restart().knows(&print(&new)));

        // A certificate for another key changes nothing.
        assert!(restart().install(&tls, &both, Some(new.issue(1).unwrap().certificate)).is_err());
        let leaf = new.certify(1, &restart().public_key().unwrap()).unwrap();
        drop(restart().install(&tls, &both, Some(leaf + &both)).unwrap());
        assert!(restart().knows(&print(&new)));
        assert_eq!(restart().secret().unwrap(), old.key());

        let running = restart();
        drop(running.install(&tls, new.certificate(), None).unwrap());
        running.keep(new.key().as_bytes()).unwrap();
        assert_eq!(running.secret(), None, "the new key is withheld while old connections are open");
        assert_eq!(restart().secret().unwrap(), new.key());
        assert!(restart().signer(old.certificate()).is_none() && restart().knows(&print(&old)));
        assert!(!keys.next_ca_key().exists());
    }
}
