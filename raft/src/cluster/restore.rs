//! Builds a data directory for a new cluster from a cut, offline. It drops the old cluster's nodes,
//! tokens, leases, and sessions with their locks and ephemeral keys. An unfinished directory cannot start, but can be
//! restored again.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use dolomedes_storage::{
    Error, Result,
    directory::{DataDir, Identity},
    engine::Engine,
    log::LogSync,
    rocks::{RocksEngine, RocksOptions},
    watermark::Watermark,
};

use super::{
    cut::GroupCut,
    groups,
    node::{FIRST_NODE, META},
    node_config::NodeConfig,
    part,
    plan::PlanRules,
};
use crate::{
    command::{
        Command, FirstNode, Reply, TokenHash,
        placement::{RestorePart, SetPlacement},
        skip::SkipNumbers,
    },
    group::restored::{self, RestoredGroup},
    machine::read::State,
    version::{MAX_CLUSTER_VERSION, label},
};

/// Sessions closed per step.
const SESSIONS_AT_ONCE: usize = 64;
/// Leases scanned per step.
const LEASES_AT_ONCE: usize = 1_024;
/// Placeholder address, replaced at the node's first start.
const NO_ADDRESS: &str = "unknown:0";

/// The identity of the restored cluster.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// Its id, generated at random.
    pub cluster: u128,
    /// The id of its first node.
    pub uuid: u128,
    /// This release.
    pub version: String,
    /// The hash of its initial access token.
    pub access: Option<TokenHash>,
    /// The current Unix time in milliseconds. Revisions, ids and fencing tokens continue from it in microseconds, so they
    /// exceed any issued since the cut by the old cluster or an earlier restore.
    pub now_ms: u64,
}

/// A restore in progress.
pub struct Restore {
    groups: BTreeMap<u32, RestoredGroup>,
    engine: Arc<dyn Engine>,
    dir: DataDir,
}

impl Restore {
    /// Locks the directory, which must not hold a node.
    ///
    /// # Errors
    /// Storage errors, as for the other methods.
    pub fn begin(path: &Path) -> Result<Self> {
        let dir = DataDir::begin(path)?;
        let engine = Arc::new(RocksEngine::open(dir.db(), RocksOptions::default())?);
        Ok(Self { groups: BTreeMap::new(), engine, dir })
    }

    /// Installs a group from its chunks.
    pub fn install(&mut self, cut: GroupCut, pieces: &mut dyn Iterator<Item = Result<Bytes>>) -> Result<()> {
        let engine = self.engine.clone();
        let group = RestoredGroup::install(engine, cut.group, (cut.term, cut.index), pieces)?;
        self.groups.insert(cut.group, group);
        Ok(())
    }

    fn group(&mut self, group: u32) -> Result<&mut RestoredGroup> {
        self.groups
            .get_mut(&group)
            .ok_or_else(|| Error::corrupt("the snapshot", format!("group {group} is missing")))
    }

    /// The groups that store queues.
    pub fn queue_groups(&self) -> Vec<u32> {
        self.groups.keys().copied().filter(|group| *group != META).collect()
    }

    /// Applies a command to a group.
    pub fn apply(&mut self, group: u32, command: Command) -> Result<Reply> {
        let mut replies = self.group(group)?.apply(vec![command])?;
        replies.pop().ok_or_else(|| Error::Engine("a command returned no reply".to_owned()))
    }

    /// Reads a group.
    pub fn read<T>(&mut self, group: u32, read: impl FnOnce(&State<'_>) -> Result<T>) -> Result<T> {
        self.group(group)?.read(read)
    }

    /// The numbers of all nodes that the old cluster had.
    pub fn old_nodes(&mut self) -> Result<BTreeSet<u64>> {
        self.read(META, |state| {
            let nodes = state.nodes()?.into_iter().map(|node| node.node);
            Ok(nodes.chain(state.removed_nodes(usize::MAX)?.into_iter().map(|node| node.node)).collect())
        })
    }

    /// The first node number that the old cluster did not use.
    pub fn next_node(&mut self) -> Result<u64> {
        Ok(self.old_nodes()?.last().copied().unwrap_or(FIRST_NODE).saturating_add(1))
    }

    /// Ends all sessions and leases, since their owners are gone.
    pub fn end_claims(&mut self) -> Result<()> {
        let meta = self.group(META)?;
        loop {
            let sessions = meta.read(|state| state.sessions(None, SESSIONS_AT_ONCE))?;
            if sessions.is_empty() {
                break;
            }
            meta.apply(
                sessions.iter().map(|session| Command::CloseSession { session: session.id }).collect(),
            )?;
        }
        for group in self.queue_groups() {
            let group = self.group(group)?;
            for queue in group.read(|state| state.queues())? {
                loop {
                    let leases = group.read(|state| state.leases(queue.id, None, LEASES_AT_ONCE))?;
                    let owners: BTreeSet<u64> = leases.iter().map(|lease| lease.consumer.node).collect();
                    if owners.is_empty() {
                        break;
                    }
                    // A new incarnation ends the leases of the one before.
                    group.apply(owners.into_iter().map(|node| Command::Attach { node }).collect())?;
                }
            }
        }
        Ok(())
    }

    /// Leaves the queue groups to the node that joins with this directory. Durable on return.
    pub fn finish_later_part(mut self, part: &RestorePart, now_ms: u64) -> Result<()> {
        self.skip_numbers(now_ms)?;
        self.store_added_groups()?;
        // Without a position, its rows are removed as leftovers at the first start.
        self.groups.remove(&META);
        self.groups.into_values().try_for_each(RestoredGroup::finish)?;
        self.engine.sync()?;
        self.dir.complete_part(&part::encode(part))
    }

    /// Makes `node` the only member of a new cluster. Durable on return.
    /// If there are more parts, the cluster gets spread placement, and waits for their groups.
    pub fn finish_first_part(mut self, node: u64, new: NewCluster, part: RestorePart) -> Result<()> {
        let is_whole = part.count == 1;
        let NewCluster { cluster, uuid, version, access, now_ms } = new;
        let version = label(&version, MAX_CLUSTER_VERSION);
        let first = FirstNode { node, uuid, address: NO_ADDRESS.to_owned(), version };
        self.skip_numbers(now_ms)?;
        let founded = self
            .group(META)?
            .step(|machine, rows, index| machine.refound(rows, index, cluster, (&first, access.as_ref())))?;
        let Reply::Bootstrapped(founded) = founded else {
            return Err(Error::corrupt("the snapshot", format!("it holds no cluster: {founded:?}")));
        };
        let last = self.store_added_groups()?.unwrap_or(founded.groups);
        if is_whole && self.groups.keys().copied().ne(META..=last) {
            return Err(Error::corrupt("the snapshot", format!("some of its {last} groups are missing")));
        }
        let set = SetPlacement {
            spread: (!is_whole).then_some(true),
            node,
            part: Some(part),
            ..SetPlacement::default()
        };
        let refused = |refusal| Error::Engine(format!("cannot record the restore: {refusal}"));
        let set = Command::SetPlacement(set);
        if let Reply::Refused(refusal) = self.apply(META, set)? {
            return Err(refused(refusal));
        }
        let sync = LogSync::start(self.engine.clone())?;
        for (number, group) in self.groups {
            group.finish()?;
            restored::assign(&*self.engine, &sync, number, node)?;
        }
        self.engine.sync()?;
        let config = NodeConfig {
            uuid,
            listen: String::new(),
            advertise: String::new(),
            starts: 0,
            groups: founded.groups,
            voters: PlanRules::default().voters,
            joining: Vec::new(),
            members: BTreeMap::new(),
        };
        config.save(self.dir.path())?;
        Watermark::create(self.dir.floor(), node)?;
        Watermark::open(self.dir.floor(), node)?.raise_cluster_version(MAX_CLUSTER_VERSION)?;
        self.dir.complete(Identity::new(cluster, uuid, node))
    }

    /// Clients may have kept numbers that the old cluster gave out after the cut.
    fn skip_numbers(&mut self, now_ms: u64) -> Result<()> {
        let skip = Command::SkipNumbers(SkipNumbers { now_ms });
        for group in self.groups.values_mut() {
            group.apply(vec![skip.clone()])?;
        }
        Ok(())
    }

    /// Returns the last group that was added after the bootstrap.
    fn store_added_groups(&mut self) -> Result<Option<u32>> {
        let last = self.read(META, |state| state.placement())?.added.into_keys().last();
        last.map(|last| groups::save_last(self.dir.path(), last)).transpose()?;
        Ok(last)
    }

    /// The directory's path.
    pub fn path(&self) -> PathBuf {
        self.dir.path().to_owned()
    }
}
