//! A causally consistent cut across all groups. It sets a [`crate::group::WriteBarrier`] in each group and opens a read
//! view of the local engine. The view is valid if every barrier held until then. Rows are read from it after writes
//! have resumed.

use std::time::Duration;

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Engine};
use futures_util::future::join_all;
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::{
    node::{ClusterNode, META},
    upgrade,
};
use crate::group::{
    MAX_BARRIER_DURATION, WriteBarrier,
    chunks::{self, ChunkCursor},
    snapshot,
};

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

impl ClusterNode {
    /// Takes a cut, which delays writes for a few milliseconds. This node must be a member of all groups. Afterwards,
    /// [`cluster_version`](Self::cluster_version) is at least that of the data in the cut.
    ///
    /// # Errors
    /// The reason for the failure. Retry later or on another node.
    pub async fn cut(&self) -> std::result::Result<Cut, String> {
        let mut reason = String::new();
        for tried in 0..TRIES {
            sleep(PAUSE * tried).await;
            match self.try_cut().await {
                Ok(cut) => return upgrade::sync_local(self.shared()).await.map(|_| cut),
                Err(CutError::Moved(why)) => reason = why,
                // No retry, because each attempt would block writers again.
                Err(CutError::Behind(why)) => return Err(why),
            }
            tracing::debug!(reason, "retrying the snapshot cut");
        }
        Err(format!("cannot take a consistent cut of all groups: {reason}"))
    }

    /// Copies this node's replica without a quorum. It may lack recent writes, and the groups are not cut at one moment.
    ///
    /// # Errors
    /// If the node holds no replica of some group.
    pub async fn cut_replica(&self) -> std::result::Result<Cut, String> {
        let viewed = self.view(self.shared().groups.keys().copied().collect()).await;
        let (cut, good) = viewed.map_err(|(CutError::Moved(why) | CutError::Behind(why))| why)?;
        if let Some(empty) = cut.groups.iter().find(|group| group.index == 0) {
            return Err(format!(
                "node {} has no replica of group {}; ask a voter or learner",
                self.number(),
                empty.group
            ));
        }
        good.send(()).map_err(|()| "cannot read the database")?;
        upgrade::sync_local(self.shared()).await.map(|_| cut)
    }

    async fn try_cut(&self) -> std::result::Result<Cut, CutError> {
        let groups = &self.shared().groups;
        for (number, group) in groups {
            let metrics = group.metrics();
            if !metrics.voters.contains(&self.number()) && !metrics.learners.contains(&self.number()) {
                return Err(format!("node {} is not a member of group {number}", self.number()).into());
            }
        }
        // Group 0 goes first and acts as a lock, so that two cuts cannot deadlock.
        let mut held = vec![(META, self.set_barrier(META).await?)];
        let others = groups.keys().copied().filter(|group| *group != META);
        let others =
            join_all(others.map(|group| async move { (group, self.set_barrier(group).await) })).await;
        let mut trouble = None;
        for (group, hold) in others {
            match hold {
                Ok(hold) => held.push((group, hold)),
                Err(why) => trouble = Some(why),
            }
        }
        let taken = match trouble {
            Some(why) => Err(CutError::Moved(why)),
            None => self.take(&held).await,
        };
        let stood = join_all(held.iter().map(|(group, hold)| self.lift_barrier(*group, *hold))).await;
        let (cut, good) = taken?;
        if let Some(((group, _), _)) = held.iter().zip(stood).find(|(_, stood)| !matches!(stood, Ok(true))) {
            return Err(format!("the write barrier of group {group} did not hold").into());
        }
        good.send(()).map_err(|()| "cannot read the database")?;
        Ok(cut)
    }

    /// Waits until the local replicas reach the barriers, then opens a view. Reading starts when the returned sender
    /// confirms it.
    async fn take(
        &self,
        held: &[(u32, WriteBarrier)],
    ) -> std::result::Result<(Cut, oneshot::Sender<()>), CutError> {
        for (number, hold) in held {
            let group = self.group(*number).ok_or("the node is stopping")?;
            let mut status = group.watch();
            let applied = status.wait_for(|status| status.applied >= Some(hold.applied));
            let applied = timeout(MAX_BARRIER_DURATION, applied).await;
            if !matches!(applied, Ok(Ok(_))) {
                return Err(CutError::Behind(format!(
                    "node {} is behind in group {number}; try again once it has caught up",
                    self.number()
                )));
            }
        }
        self.view(held.iter().map(|(group, _)| *group).collect()).await
    }

    async fn view(&self, numbers: Vec<u32>) -> std::result::Result<(Cut, oneshot::Sender<()>), CutError> {
        let meta = self.group(META).ok_or("the node is stopping")?;
        let engine = meta.engine().clone();
        let (seen, groups) = oneshot::channel();
        let (good, judged) = oneshot::channel();
        let (sender, pieces) = mpsc::channel(AHEAD);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = read(&*engine, &numbers, seen, judged, &sender) {
                let _ = sender.blocking_send(Err(error));
            }
        });
        let groups: Vec<GroupCut> = groups.await.map_err(|_| "cannot read the database")?;
        Ok((Cut { groups, pieces }, good))
    }
}

/// Opens the view, reports its positions, and streams its rows once confirmed.
fn read(
    engine: &dyn Engine,
    groups: &[u32],
    seen: oneshot::Sender<Vec<GroupCut>>,
    judged: oneshot::Receiver<()>,
    to: &mpsc::Sender<Result<Option<(u32, Bytes)>>>,
) -> Result<()> {
    let view = engine.snapshot();
    let mut cuts = Vec::with_capacity(groups.len());
    let mut prefixes = Vec::with_capacity(groups.len());
    for &group in groups {
        let position = snapshot::read_position(&*view, group)?;
        let (term, index) =
            position.applied.map_or((0, 0), |applied| (applied.leader_id.term, applied.index));
        cuts.push(GroupCut { group, term, index });
        prefixes.push((group, chunks::prefix(group, position.generation)));
    }
    if seen.send(cuts).is_err() || judged.blocking_recv().is_err() {
        return Ok(());
    }
    for (group, prefix) in prefixes {
        let mut after: Option<ChunkCursor> = None;
        while let Some((chunk, place)) = chunks::next_chunk(&*view, &prefix, after.as_ref())? {
            if to.blocking_send(Ok(Some((group, chunk)))).is_err() {
                return Ok(());
            }
            after = Some(place);
        }
    }
    let _ = to.blocking_send(Ok(None));
    Ok(())
}
