//! The settings in group 0 that decide which nodes hold which groups.

use std::collections::BTreeMap;

use super::NodeId;

/// The most queue groups that a cluster can be given. Each costs timers and CPU time on every node.
pub const MAX_GROUPS: u32 = 64;
/// Maximum length of a zone's name.
pub const MAX_ZONE_BYTES: usize = 63;

/// The stored settings.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Placement {
    /// Each group has its own voters. Otherwise all groups have those of group 0.
    #[prost(bool, tag = "1")]
    pub spread: bool,
    /// The zone of each node that has one. It may still list removed nodes.
    #[prost(btree_map = "uint64, string", tag = "2")]
    pub zones: BTreeMap<NodeId, String>,
    /// The first part of the snapshot, if the cluster was restored in parts.
    #[prost(message, optional, tag = "3")]
    pub restored_from: Option<RestorePart>,
    /// The node that has brought each part.
    #[prost(btree_map = "uint32, uint64", tag = "4")]
    pub parts: BTreeMap<u32, NodeId>,
    /// The groups that were added after the bootstrap, each with its first voters. No name hashes to them.
    #[prost(btree_map = "uint32, message", tag = "5")]
    pub added: BTreeMap<u32, Founders>,
}

/// The first voters of a group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Founders {
    /// Not empty.
    #[prost(uint64, repeated, tag = "1")]
    pub nodes: Vec<NodeId>,
}

impl Placement {
    /// The parts of a restore that no node has brought yet.
    pub fn missing_parts(&self) -> Vec<u32> {
        let count = self.restored_from.as_ref().map_or(0, |first| first.count);
        (1..=count).filter(|part| !self.parts.contains_key(part)).collect()
    }
}

/// The groups of a snapshot that one node restores.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RestorePart {
    /// Names the snapshot and the options of the restore, which all parts must share.
    #[prost(string, tag = "1")]
    pub source: String,
    /// From 1 to `count`. Part 1 has group 0.
    #[prost(uint32, tag = "2")]
    pub number: u32,
    /// The number of parts.
    #[prost(uint32, tag = "3")]
    pub count: u32,
}

/// Changes the settings that are present. Idempotent. → [`Reply::Done`](super::Reply::Done)
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetPlacement {
    /// See [`Placement::spread`].
    #[prost(bool, optional, tag = "1")]
    pub spread: Option<bool>,
    /// The node that `zone` and `part` apply to.
    #[prost(uint64, tag = "2")]
    pub node: NodeId,
    /// Its zone; empty for none.
    #[prost(string, optional, tag = "3")]
    pub zone: Option<String>,
    /// Part 1 begins a restore. Any other is granted to one node only, because that node becomes its groups' sole voter.
    #[prost(message, optional, tag = "4")]
    pub part: Option<RestorePart>,
    /// Adds groups up to this one.
    #[prost(uint32, tag = "5")]
    pub last_group: u32,
    /// Their first voters.
    #[prost(uint64, repeated, tag = "6")]
    pub founders: Vec<NodeId>,
}
