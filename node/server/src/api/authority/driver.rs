//! Advances a rotation, on the leader of group 0. The nodes store their progress on disk, so a new leader only has to ask
//! them again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_netproto::wire::v1::{self, CaPhase, certificates_client::CertificatesClient};
use dolomedes_raft::group::Group;
use futures_util::StreamExt as _;
use tonic::{Request, Status};

use super::{Rotation, View};
use crate::api::there;

const INTERVAL: Duration = Duration::from_millis(500);
/// Time for a node to fetch its credentials and the CA's key, and to close its old connections.
const SYNC_TIMEOUT: Duration = Duration::from_secs(15);
/// Nodes that are asked at once.
const MAX_SYNCS: usize = 32;
/// Rounds in which a leader tries to fetch the new CA's key before it generates another CA.
const KEY_ROUNDS: u32 = 5;

/// What the leader knows about one revision of the record.
#[derive(Default)]
pub(super) struct Progress {
    revision: u64,
    rounds: u32,
    /// By node: it has installed the revision, or why not.
    outcomes: BTreeMap<u64, Result<(), String>>,
}

impl Rotation {
    /// Runs for the life of the node.
    pub(super) async fn drive(self: Arc<Self>) {
        let Ok(group) = self.meta() else { return };
        // The applied index at which there was nothing to do.
        let mut idle_at = None;
        loop {
            dolomedes_raft::timer::next_tick(INTERVAL).await;
            let (leads, applied) = (group.watch().borrow().leads, *group.applied().borrow());
            if !leads || idle_at == Some(applied) {
                continue;
            }
            // A stale view is safe: it has every node that enrolled before its revision, and writes compare the revision.
            let result = match View::read_local(&group, &self.authority).await {
                Ok(view) if view.record.phase() == CaPhase::Idle => {
                    idle_at = Some(applied);
                    continue;
                }
                Ok(view) => self.round(&group, view).await,
                Err(status) => Err(status),
            };
            if let Err(status) = result {
                tracing::warn!(error = status.message(), "cannot advance the CA rotation");
            }
        }
    }

    async fn round(self: &Arc<Self>, group: &Group, mut view: View) -> Result<(), Status> {
        let mut newcomers = view.members_of(group);
        newcomers.retain(|node| !view.record.key_holders.contains(node));
        if !newcomers.is_empty() {
            view.record.key_holders.extend(newcomers);
            return self.write(group, &view).await;
        }
        let (revision, rounds) = (view.revision, self.start_round(&view));
        let sync = |node: v1::PendingNode| async move {
            let outcome = self.sync_node(node.node, revision).await;
            self.progress.lock().outcomes.insert(node.node, outcome);
        };
        futures_util::stream::iter(self.pending(&view)).for_each_concurrent(MAX_SYNCS, sync).await;

        let key_is_lost = rounds >= KEY_ROUNDS && self.authority.signer(view.record.newest()).is_none();
        if key_is_lost && view.record.phase() == CaPhase::Trust {
            // The leader that generated it failed before sharing it. No node presents its certificates yet.
            let _changing = self.changing.lock().await;
            let latest = View::read(group, &self.authority).await?;
            return if latest.revision == revision { self.begin(group, latest).await } else { Ok(()) };
        }
        if view.record.paused || !self.pending(&view).is_empty() {
            return Ok(());
        }
        view.record.advance(group.now());
        self.write(group, &view).await
    }

    /// Returns the number of rounds for this revision.
    fn start_round(&self, view: &View) -> u32 {
        let mut progress = self.progress.lock();
        if progress.revision != view.revision {
            *progress = Progress { revision: view.revision, ..Progress::default() };
        }
        progress.outcomes.retain(|node, _| view.node(*node).is_some());
        progress.rounds = progress.rounds.saturating_add(1);
        progress.rounds
    }

    async fn sync_node(self: &Arc<Self>, node: u64, revision: u64) -> Result<(), String> {
        let there = there!(CertificatesClient.sync_credentials);
        let request = Request::new(v1::SyncCredentialsRequest {});
        let syncing = self.api.rpc.serve_on(node, request, |_| self.clone().sync(), there);
        match tokio::time::timeout(self.api.node.extend(SYNC_TIMEOUT), syncing).await {
            Ok(Ok(reply)) if reply.get_ref().revision >= revision => Ok(()),
            Ok(Ok(_)) => Err("it has installed older credentials".to_owned()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("it does not answer".to_owned()),
        }
    }

    /// The nodes that are not known to have completed the phase.
    pub(super) fn pending(&self, view: &View) -> Vec<v1::PendingNode> {
        if view.record.phase() == CaPhase::Idle {
            return Vec::new();
        }
        let progress = self.progress.lock();
        let pending = view.nodes.iter().filter_map(|info| {
            let error = match progress.outcomes.get(&info.node).filter(|_| progress.revision == view.revision)
            {
                Some(Ok(())) => return None,
                Some(Err(error)) => error.clone(),
                None => String::new(),
            };
            Some(v1::PendingNode { node: info.node, address: info.address.clone(), error })
        });
        pending.collect()
    }
}
