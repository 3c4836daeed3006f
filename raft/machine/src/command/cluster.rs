//! Types for the node, group and token commands of group 0.

/// A node's number: the log index of the entry that enrolled it, or the next free number above. Never reused.
pub type NodeId = u64;

/// The hash of a token. Callers choose the hash function.
pub type TokenHash = [u8; 32];

/// The token's purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenKind {
    /// To enrol nodes.
    Join,
    /// To use the API.
    Access,
}

/// Slots of the map from keys to groups.
pub const SLOTS: usize = 256;

/// Maximum voters per group.
pub const MAX_VOTERS: usize = 5;

/// The node that bootstraps a cluster. Its id is fixed before there is a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstNode {
    /// Its number.
    pub node: NodeId,
    /// The UUID that was generated with its data directory.
    pub uuid: u128,
    /// Its advertised address: 1 to 255 bytes.
    pub address: String,
    /// Its release: 1 to 255 bytes.
    pub version: String,
}

/// The node's desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DesiredState {
    /// The controller chooses its role.
    Any,
    /// The node will stop temporarily. It leads nothing, leases no hosts, and votes only if no other node can.
    Drain,
    /// The node will be removed, so it also gives up its votes.
    Leave,
}

/// Identifies one start of a node. The count is stored on disk and reported to the cluster, so a repeated count reveals a
/// disk that was rolled back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Incarnation {
    /// The number of starts, including this one.
    pub starts: u64,
    /// A random nonce that distinguishes two starts with the same count.
    pub mark: u64,
}

impl Incarnation {
    /// Whether this incarnation is `last` or a valid successor.
    pub fn follows(self, last: Self) -> bool {
        self == last || self.starts > last.starts
    }
}

/// The cluster that [`Command::Bootstrap`](super::Command::Bootstrap) found or created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bootstrapped {
    /// How many groups there are besides group 0.
    pub groups: u32,
    /// Whether the command created it.
    pub created: bool,
}

/// A node's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Enrolled {
    /// The number.
    pub node: NodeId,
    /// Whether it is new.
    pub created: bool,
}

/// The arguments of [`Command::SetAuthority`](super::Command::SetAuthority).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetAuthority {
    /// The record's revision, which is 0 before the first write.
    #[prost(uint64, tag = "1")]
    pub expect: u64,
    /// The new record. It is copied into snapshots, so it must hold no secret.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: bytes::Bytes,
}
