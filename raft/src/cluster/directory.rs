//! The shell of the [`AddressBook`]: passes its addresses to the peer client, and stores them for the next start.
//!
//! The addresses are stored in `NODE`. Their start counts are in `ADDRESSES`, because older releases reject unknown lines
//! in `NODE`.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use dolomedes_netproto::{deadline, peer::PeerClient};
use dolomedes_storage::{
    Error, Result,
    codec::{DecodeError, Decoder, Encoder},
    file,
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{sync::watch, time::Instant};

use super::{
    address_book::{AddressBook, Entries, Entry},
    node_config::NodeConfig,
};

const FILE: &str = "ADDRESSES";
const FORMAT: u8 = 1;
/// A node is isolated after this long without a heartbeat to the leader of group 0. Most elections are shorter.
pub(super) const ISOLATION: Duration = Duration::from_secs(2);

pub(super) struct Directory {
    own: u64,
    peers: PeerClient,
    book: watch::Sender<AddressBook>,
    /// When this node last led group 0 or reached its leader.
    contact: Mutex<Option<Instant>>,
}

impl Directory {
    /// Loads the addresses of the node `own` in the data directory `dir`. Blocks.
    pub(super) fn open(own: u64, config: &NodeConfig, dir: &Path, peers: PeerClient) -> Self {
        let stored = load(&dir.join(FILE), config.uuid).unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring the stored ages of the members' addresses");
            Entries::default()
        });
        let entry = Entry { address: config.advertise.clone(), starts: config.starts, committed: false };
        let book = AddressBook::new(own, entry, &config.members, stored);
        for (node, address) in book.addresses().into_iter().filter(|(node, _)| *node != own) {
            peers.set_address(node, address);
        }
        Self { own, peers, book: watch::Sender::new(book), contact: Mutex::default() }
    }

    pub(super) fn address(&self, node: u64) -> Option<String> {
        self.book.borrow().address(node).map(str::to_owned)
    }

    pub(super) fn addresses(&self) -> BTreeMap<u64, String> {
        self.book.borrow().addresses()
    }

    pub(super) fn entries(&self) -> Entries {
        self.book.borrow().entries().clone()
    }

    /// Records that this node leads group 0 or has reached its leader.
    pub(super) fn note_contact(&self) {
        *self.contact.lock() = Some(Instant::now());
    }

    pub(super) fn is_isolated(&self) -> bool {
        let contact = *self.contact.lock();
        contact.is_none_or(|contact| {
            contact.elapsed() > deadline::extend(ISOLATION, self.peers.longest_round_trip())
        })
    }

    /// Changes the book. Connections to a node that has moved or left are closed.
    pub(super) fn update(&self, change: impl FnOnce(&mut AddressBook)) {
        self.book.send_if_modified(|book| {
            let before = book.clone();
            change(book);
            if *book == before {
                return false;
            }
            for gone in before.entries().by_node.keys().filter(|node| book.address(**node).is_none()) {
                self.peers.forget(*gone);
            }
            for (node, address) in book.addresses().into_iter().filter(|(node, _)| *node != self.own) {
                if let Some(from) = before.address(node).filter(|from| *from != address) {
                    tracing::info!(node, from, to = address, "a node has a new address");
                }
                self.peers.set_address(node, address);
            }
            true
        });
    }

    /// Stores the book now and after each change, off the consensus threads.
    pub(super) fn store(&self, config: NodeConfig, dir: PathBuf) -> impl Future<Output = ()> + use<> {
        let mut changes = self.book.subscribe();
        changes.mark_changed();
        async move {
            while changes.changed().await.is_ok() {
                let book = changes.borrow_and_update().clone();
                let (config, dir) = (config.clone(), dir.clone());
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&book, config, &dir)).await {
                    // Not fatal: the next start just knows fewer addresses.
                    tracing::warn!(%error, "cannot save the member list");
                }
            }
        }
    }
}

fn save(book: &AddressBook, config: NodeConfig, dir: &Path) -> Result<()> {
    let mut to = Encoder::versioned(FORMAT);
    to.bytes(&config.uuid.to_be_bytes()).bytes(&book.entries().encode_to_vec());
    let members = book.addresses();
    NodeConfig { members, ..config }.save(dir)?;
    file::replace(&dir.join(FILE), &to.finish())
}

/// Reads the stored entries. There are none if an earlier node in this directory wrote them.
fn load(path: &Path, uuid: u128) -> Result<Entries> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Entries::default()),
        Err(error) => return Err(Error::io("read", path, error)),
    };
    decode(&bytes, uuid).map_err(|error| Error::corrupt(format!("`{}`", path.display()), error.to_string()))
}

fn decode(bytes: &[u8], uuid: u128) -> std::result::Result<Entries, DecodeError> {
    let mut from = Decoder::new(FILE, bytes);
    if from.u8()? != FORMAT {
        return Err(from.error("unknown format"));
    }
    if from.bytes()? != uuid.to_be_bytes() {
        return Ok(Entries::default());
    }
    Entries::decode(from.bytes()?).map_err(|_| from.error("malformed entries"))
}
