//! Queries of the cluster state in group 0.

use bytes::Bytes;
use dolomedes_storage::{Error, Result, engine::Family};

use super::State;
use crate::{
    command::{DesiredState, Incarnation, LogTime, NodeId, TokenHash, TokenKind, placement::Placement},
    machine::{
        records::{Checkpoint, Cluster, Node, NumberRow, Record, RemovedNode, Token, VotersRow},
        tables::Table,
    },
};

/// The cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterInfo {
    /// Its id.
    pub id: u128,
    /// Groups besides group 0.
    pub groups: u32,
    /// The group of each of the [`SLOTS`](crate::command::SLOTS) slots.
    pub map: Vec<u32>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// Its number.
    pub node: NodeId,
    /// Its UUID.
    pub uuid: u128,
    /// Its advertised address.
    pub address: String,
    /// Its release.
    pub version: String,
    /// The node's desired state.
    pub wish: DesiredState,
    /// Log time at which it was enrolled.
    pub since: LogTime,
    /// Its latest incarnation.
    pub life: Incarnation,
}

/// A node that was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedInfo {
    /// Its number.
    pub node: NodeId,
    /// Its UUID, which is rejected permanently.
    pub uuid: u128,
    /// Log time of its removal.
    pub at: LogTime,
}

/// A token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenInfo {
    /// Its hash.
    pub hash: TokenHash,
    /// The token's purpose.
    pub kind: TokenKind,
    /// Its description.
    pub label: String,
    /// Log time at which it was made.
    pub made_at: LogTime,
    /// Log time of its expiry; `None`: it has none.
    pub expires_at: Option<LogTime>,
    /// How many nodes may still enrol with it; `None`: any number.
    pub uses_left: Option<u32>,
}

impl State<'_> {
    /// The cluster, or `None` before bootstrap.
    pub fn cluster(&self) -> Result<Option<ClusterInfo>> {
        let found = self.record::<Cluster>(&self.tables.single(Table::Cluster))?;
        Ok(found.map(|Cluster { id, groups, map }| ClusterInfo { id, groups, map }))
    }

    /// The revision and value that [`Command::SetAuthority`](crate::command::Command::SetAuthority) last wrote.
    pub fn authority(&self) -> Result<Option<(u64, Bytes)>> {
        let Some(cluster) = self.cluster()? else { return Ok(None) };
        let row = self.tables.keyed(Table::Authority, &cluster.id.to_be_bytes());
        let found = self.reader.get(Family::State, &row)?.map(Checkpoint::decode).transpose()?;
        Ok(found.map(|found| (found.version, found.value)))
    }

    /// The placement settings.
    pub fn placement(&self) -> Result<Placement> {
        Ok(self.record(&self.tables.single(Table::Placement))?.unwrap_or_default())
    }

    /// The current or former number of the node with this UUID.
    pub fn node_by_uuid(&self, uuid: u128) -> Result<Option<NodeId>> {
        Ok(self.record::<NumberRow>(&self.tables.node_uuid(uuid))?.map(|NumberRow(node)| node))
    }

    /// All nodes that are not removed, by number.
    pub fn nodes(&self) -> Result<Vec<NodeInfo>> {
        self.list(self.tables.all(Table::Node), usize::MAX, |mut parts, value| {
            Ok(node_info(parts.u64()?, Node::decode(&value)?))
        })
    }

    /// The nodes that were removed, by number, at most `limit`.
    pub fn removed_nodes(&self, limit: usize) -> Result<Vec<RemovedInfo>> {
        self.list(self.tables.all(Table::RemovedNode), limit, |mut parts, value| {
            let RemovedNode { uuid, at } = RemovedNode::decode(&value)?;
            Ok(RemovedInfo { node: parts.u64()?, uuid, at })
        })
    }

    /// All tokens, including expired ones that are not yet removed.
    pub fn tokens(&self) -> Result<Vec<TokenInfo>> {
        self.list(self.tables.all(Table::Token), usize::MAX, |mut parts, value| {
            let hash = TokenHash::try_from(parts.bytes()?)
                .map_err(|_| Error::corrupt("token's record", "wrong hash length"))?;
            Ok(token_info(hash, Token::decode(&value)?))
        })
    }

    /// A token, which may have expired.
    pub fn token(&self, hash: &TokenHash) -> Result<Option<TokenInfo>> {
        let found = self.record::<Token>(&self.tables.keyed(Table::Token, hash))?;
        Ok(found.map(|found| token_info(*hash, found)))
    }

    /// The desired voters of a group, ascending, if they were set.
    pub fn voters(&self, group: u32) -> Result<Option<Vec<NodeId>>> {
        let found = self.record::<VotersRow>(&self.tables.numbered(Table::Voters, group.into()))?;
        Ok(found.map(|VotersRow(nodes)| nodes))
    }
}

fn token_info(hash: TokenHash, found: Token) -> TokenInfo {
    let Token { kind, label, made_at, expires_at, uses_left } = found;
    TokenInfo { hash, kind, label, made_at, expires_at, uses_left }
}

fn node_info(node: NodeId, found: Node) -> NodeInfo {
    let Node { uuid, address, version, wish, since, life } = found;
    NodeInfo { node, uuid, address, version, wish, since, life }
}
