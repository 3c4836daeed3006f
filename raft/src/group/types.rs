//! The type parameters of openraft. None has a serde format; [`super::format`] encodes them.

use std::fmt;

use bytes::Bytes;
use openraft::{EmptyNode, EntryPayload, impls::leader_id_std};

use super::runtime::Runtime;
use crate::command::Reply;

openraft::declare_raft_types!(
    /// One leader per term (`leader_id_std`), so that a log id is a term and an index, as in the Raft paper. Nodes are
    /// bare numbers: their addresses are kept elsewhere, because changing one through membership can split a cluster.
    pub Types:
        D = Proposal,
        R = Replies,
        NodeId = u64,
        Node = EmptyNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

/// The leader id in a log id: the term.
pub type LeaderTerm = <leader_id_std::LeaderId<u64, u64> as openraft::vote::RaftLeaderId>::Committed;
/// Term and index of an entry.
pub type LogId = openraft::LogId<LeaderTerm>;
/// A node's vote.
pub type Vote = openraft::Vote<leader_id_std::LeaderId<u64, u64>>;
/// The voters and learners of a group.
pub type Membership = openraft::Membership<u64, EmptyNode>;
/// A membership and the log id of the entry that introduced it.
pub type StoredMembership = openraft::StoredMembership<LeaderTerm, Membership>;
/// A log entry.
pub type LogEntry = openraft::Entry<LeaderTerm, EntryPayload<Proposal, Membership>>;
/// A snapshot's metadata.
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderTerm, Membership>;
/// A snapshot's metadata and location.
pub type Snapshot = openraft::Snapshot<LeaderTerm, Membership, super::snapshot::SnapshotData>;

/// A proposed entry of the machine: the bytes of one [`crate::command::Entry`]. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(pub Bytes);

impl Proposal {
    /// Stands for bytes that were left in the log. An encoded entry is never empty.
    pub(super) const IN_LOG: Self = Self(Bytes::new());
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// One reply per command of the entry; none for Raft's internal entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replies(pub Vec<Reply>);
