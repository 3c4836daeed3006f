//! Deprecated names that released programs may use. Each submodule is re-exported by the module that had its names.

use std::collections::BTreeMap;

use crate::{
    cluster::{ClusterNode, plan::GroupState},
    group::{Group, LeadershipSwitch, SubmitError, WriteBarrier},
};

impl ClusterNode {
    /// The former name of [`Self::group_states`].
    #[deprecated(note = "renamed to `group_states`")]
    pub fn picture(&self) -> BTreeMap<u32, GroupState> {
        self.group_states()
    }

    /// The former name of [`Self::local_group_states`].
    #[deprecated(note = "renamed to `local_group_states`")]
    pub fn seen_here(&self) -> BTreeMap<u32, GroupState> {
        self.local_group_states()
    }

    /// The former name of [`Self::leader_replaced`].
    #[deprecated(note = "renamed to `leader_replaced`")]
    pub async fn succeeded(&self, group: u32, leader: u64) {
        self.leader_replaced(group, leader).await
    }
}

impl Group {
    /// The former name of [`Self::set_barrier`].
    #[deprecated(note = "renamed to `set_barrier`")]
    pub async fn hold(&self) -> Result<WriteBarrier, SubmitError> {
        self.set_barrier().await
    }

    /// The former name of [`Self::lift_barrier`].
    #[deprecated(note = "renamed to `lift_barrier`")]
    pub async fn let_go(&self, barrier: WriteBarrier) -> Result<bool, SubmitError> {
        self.lift_barrier(barrier).await
    }

    /// The former name of [`Self::leadership_switch`].
    #[deprecated(note = "renamed to `leadership_switch`")]
    pub fn initiative(&self) -> LeadershipSwitch {
        self.leadership_switch()
    }
}

pub(crate) mod cluster {
    use crate::cluster::{NodeConfig, NodeConfigError};

    /// The former name of [`NodeConfig`].
    #[deprecated(note = "renamed to `NodeConfig`")]
    pub type Seat = NodeConfig;

    /// The former name of [`NodeConfigError`].
    #[deprecated(note = "renamed to `NodeConfigError`")]
    pub type SeatError = NodeConfigError;

    /// The former name of [`SecretStore`](crate::cluster::SecretStore).
    #[deprecated(note = "renamed to `SecretStore`")]
    pub use crate::cluster::SecretStore as SecretKeeper;
}

pub(crate) mod plan {
    use crate::cluster::plan::MAX_VOTERS;

    /// The former name of [`MAX_VOTERS`].
    #[deprecated(note = "renamed to `MAX_VOTERS`")]
    pub const MOST_VOTERS: usize = MAX_VOTERS;
}

pub(crate) mod group {
    use crate::group::{GroupTimeouts, LeadershipSwitch, WriteBarrier};

    /// The former name of [`GroupTimeouts`].
    #[deprecated(note = "renamed to `GroupTimeouts`")]
    pub type GroupTimes = GroupTimeouts;

    /// The former name of [`WriteBarrier`].
    #[deprecated(note = "renamed to `WriteBarrier`")]
    pub type Hold = WriteBarrier;

    /// The former name of [`LeadershipSwitch`].
    #[deprecated(note = "renamed to `LeadershipSwitch`")]
    pub type Initiative = LeadershipSwitch;

    /// The former name of [`MAX_BARRIER_DURATION`](crate::group::MAX_BARRIER_DURATION).
    #[deprecated(note = "renamed to `MAX_BARRIER_DURATION`")]
    pub use crate::group::MAX_BARRIER_DURATION as LONGEST_HOLD;

    /// The former name of [`chunks`](crate::group::chunks).
    #[deprecated(note = "renamed to `chunks`")]
    pub use crate::group::chunks as pieces;
}

pub(crate) mod chunks {
    use crate::group::chunks::{CHUNK_BYTES, ChunkCursor};

    /// The former name of [`CHUNK_BYTES`].
    #[deprecated(note = "renamed to `CHUNK_BYTES`")]
    pub const PIECE_BYTES: usize = CHUNK_BYTES;

    /// The former name of [`ChunkCursor`].
    #[deprecated(note = "renamed to `ChunkCursor`")]
    pub type Place = ChunkCursor;
}

pub(crate) mod wire {
    use crate::group::rpc::wire::Chunk;

    /// The former name of [`Chunk`].
    #[deprecated(note = "renamed to `Chunk`")]
    pub type Piece = Chunk;
}
