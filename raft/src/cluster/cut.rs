//! A causally consistent cut across all groups. It sets a [`crate::group::WriteBarrier`] in each group and opens a
//! [`View`] of this node, and of the leaders of the groups that it lacks. The views are valid if every barrier held until
//! then. Rows are read from them after writes have resumed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use dolomedes_storage::{Error, Result};
use futures_util::future::{join_all, try_join_all};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    node::{ClusterNode, META},
    upgrade,
    view::View,
};
use crate::group::{Group, MAX_BARRIER_DURATION, WriteBarrier};

/// Attempts at a cut. A leader change invalidates one.
const TRIES: u32 = 10;
/// Delay before the second attempt. It grows linearly.
const PAUSE: Duration = Duration::from_millis(100);
/// Chunks of read-ahead.
const AHEAD: usize = 2;

/// A group's log position in a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupCut {
    /// The group.
    pub group: u32,
    /// The term of the last entry that it had applied.
    pub term: u64,
    /// Index of that entry.
    pub index: u64,
}

/// Why a cut failed.
enum CutError {
    /// A leader or barrier changed. A retry may succeed.
    Moved(String),
    /// The local replica did not catch up in time.
    Behind(String),
}

impl From<String> for CutError {
    fn from(why: String) -> Self {
        Self::Moved(why)
    }
}

impl From<&str> for CutError {
    fn from(why: &str) -> Self {
        Self::Moved(why.to_owned())
    }
}

/// A cut and its rows.
pub struct Cut {
    /// All groups, ascending.
    pub groups: Vec<GroupCut>,
    /// The rows of each group as [`crate::group::chunks`], followed by `None`. Without that, the cut is incomplete.
    pub pieces: mpsc::Receiver<Result<Option<(u32, Bytes)>>>,
}

/// The views of a cut by node, and the node that each group is read from.
struct Sources {
    views: BTreeMap<u64, View>,
    groups: Vec<(GroupCut, u64)>,
}

impl Sources {
    /// Starts reading.
    fn into_cut(self) -> Cut {
        let Self { mut views, groups } = self;
        views.retain(|node, _| groups.iter().any(|(_, source)| source == node));
        let (sender, pieces) = mpsc::channel(AHEAD);
        let cut = Cut { groups: groups.iter().map(|(cut, _)| *cut).collect(), pieces };
        tokio::spawn(async move {
            for (GroupCut { group, .. }, node) in groups {
                let Some(view) = views.get_mut(&node) else { return };
                while let Some(chunk) = view.next_chunk(group).await.transpose() {
                    let failed = chunk.is_err();
                    let piece = chunk.map(|chunk| Some((group, chunk))).map_err(Error::Engine);
                    if sender.send(piece).await.is_err() || failed {
                        return;
                    }
                }
            }
            let _ = sender.send(Ok(None)).await;
        });
        cut
    }
}

impl ClusterNode {
    /// Takes a cut, which delays writes for a few milliseconds.
    /// Afterwards, [`cluster_version`](Self::cluster_version) is at least that of the data in the cut.
    ///
    /// # Errors
    /// The reason for the failure. Retry later or on another node.
    pub async fn cut(&self) -> std::result::Result<Cut, String> {
        let mut reason = String::new();
        for tried in 0..TRIES {
            sleep(PAUSE * tried).await;
            match self.try_cut().await {
                Ok(sources) => return upgrade::sync_local(self.shared()).await.map(|_| sources.into_cut()),
                Err(CutError::Moved(why)) => reason = why,
                // No retry, because each attempt would block writers again.
                Err(CutError::Behind(why)) => return Err(why),
            }
            tracing::debug!(reason, "retrying the snapshot cut");
        }
        Err(format!("cannot take a consistent cut of all groups: {reason}"))
    }

    /// Copies replicas without a quorum: this node's if it has all groups, otherwise the newest among the nodes that
    /// answer. They may lack recent writes, and the groups are not cut at one moment.
    ///
    /// # Errors
    /// If there is no replica of some group.
    pub async fn cut_replica(&self) -> std::result::Result<Cut, String> {
        let (shared, own) = (self.shared(), self.number());
        let mut views = BTreeMap::from([(own, View::open(shared, own).await?)]);
        if !shared.groups.values().all(|group| self.holds(group)) {
            let others = self.members().into_keys().filter(|node| *node != own);
            let opening =
                others.map(|node| async move { Some((node, View::open(shared, node).await.ok()?)) });
            views.extend(join_all(opening).await.into_iter().flatten());
        }
        let newest = |group: &u32| {
            let replicas = views.iter().filter_map(|(node, view)| Some((view.position(*group)?, *node)));
            replicas.max_by_key(|(cut, node)| (cut.index, *node == own)).ok_or_else(|| {
                format!("node {own} finds no replica of group {group}; start a node that had it, or restore a backup")
            })
        };
        // A node's number is the index of its enrolment. A restore requeues only the pages of the nodes that it knows.
        let last_node = self.members().into_keys().max().unwrap_or(own);
        if views.len() > 1 && newest(&META)?.0.index < last_node {
            return Err(format!(
                "every copy of group 0 within reach is older than node {last_node}; start one of its voters, or restore a backup"
            ));
        }
        let groups = shared
            .groups
            .values()
            .map(|group| newest(&group.number()))
            .collect::<std::result::Result<_, _>>()?;
        upgrade::sync_local(shared).await.map(|_| Sources { views, groups }.into_cut())
    }

    fn holds(&self, group: &Group) -> bool {
        let (metrics, own) = (group.metrics(), self.number());
        !self.shared().is_outside(group.number())
            && (metrics.voters.contains(&own) || metrics.learners.contains(&own))
    }

    /// The node to read a group from.
    fn source(&self, group: &Group) -> std::result::Result<u64, String> {
        let (number, own) = (group.number(), self.number());
        // A learner may be far behind.
        if self.holds(group) && group.metrics().voters.contains(&own) {
            return Ok(own);
        }
        self.shared().leader(number).ok_or_else(|| format!("group {number} has no leader"))
    }

    async fn try_cut(&self) -> std::result::Result<Sources, CutError> {
        self.update_groups().await?;
        let groups: Vec<&Group> = self.shared().groups.values().collect();
        let sources = groups.iter().map(|group| self.source(group));
        let sources = sources.collect::<std::result::Result<Vec<u64>, _>>()?;
        // Group 0 goes first and acts as a lock, so that two cuts cannot deadlock.
        let mut held = vec![(META, self.set_barrier(META).await?)];
        let others = META + 1..groups.len() as u32;
        let others =
            join_all(others.map(|group| async move { (group, self.set_barrier(group).await) })).await;
        // The cut of group 0 must name no group that is left out.
        let mut trouble = self.update_groups().await.err();
        if self.shared().groups.len() != groups.len() {
            trouble = Some("groups were added".to_owned());
        }
        for (group, hold) in others {
            match hold {
                Ok(hold) => held.push((group, hold)),
                Err(why) => trouble = Some(why),
            }
        }
        let taken = match trouble {
            Some(why) => Err(CutError::Moved(why)),
            None => self.open_views(&held, &sources).await,
        };
        let stood = join_all(held.iter().map(|(group, hold)| self.lift_barrier(*group, *hold))).await;
        let taken = taken?;
        if let Some(((group, _), _)) = held.iter().zip(stood).find(|(_, stood)| !matches!(stood, Ok(true))) {
            return Err(format!("the write barrier of group {group} did not hold").into());
        }
        Ok(taken)
    }

    /// Waits until the local replicas reach the barriers, then opens a view of each source.
    async fn open_views(
        &self,
        held: &[(u32, WriteBarrier)],
        sources: &[u64],
    ) -> std::result::Result<Sources, CutError> {
        let held = || held.iter().zip(sources.iter().copied());
        for ((number, hold), _) in held().filter(|(_, source)| *source == self.number()) {
            let group = self.group(*number).ok_or("the node is stopping")?;
            let mut status = group.watch();
            let applied = status.wait_for(|status| status.applied >= Some(hold.applied));
            let applied = timeout(group.extend(MAX_BARRIER_DURATION), applied).await;
            if !matches!(applied, Ok(Ok(_))) {
                return Err(CutError::Behind(format!(
                    "node {} is behind in group {number}; try again once it has caught up",
                    self.number()
                )));
            }
        }
        let nodes: BTreeSet<u64> = sources.iter().copied().collect();
        let opened = try_join_all(nodes.iter().map(|node| View::open(self.shared(), *node))).await?;
        let views: BTreeMap<u64, View> = nodes.into_iter().zip(opened).collect();
        let mut groups = Vec::new();
        for ((group, hold), node) in held() {
            let cut = views
                .get(&node)
                .and_then(|view| view.position(*group))
                .filter(|cut| cut.index >= hold.applied);
            groups.push((cut.ok_or_else(|| format!("node {node} no longer leads group {group}"))?, node));
        }
        Ok(Sources { views, groups })
    }
}
