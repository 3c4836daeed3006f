//! Takes a snapshot on this node and streams it to the writer.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::wire::v1::{
    GroupCut, SnapshotEnd, SnapshotHead, SnapshotPart, SnapshotPiece, snapshot_part::Part,
};
use dolomedes_raft::{
    cluster::{ClusterNode, Cut},
    version,
};
use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{file, schedule::Observed};

/// Maximum concurrent snapshots. Each keeps old rows on disk.
const MAX_CONCURRENT: usize = 2;
/// How long the receiver may take to accept a chunk.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Number of buffered chunks.
const AHEAD: usize = 2;

/// What a snapshot copies.
#[derive(Clone, Copy)]
pub enum Source {
    /// A consistent cut of all groups.
    Cluster,
    /// The replicas that this node has or can reach, which needs no quorum but may be stale.
    Replica,
}

/// Takes snapshots. Cheap to clone.
#[derive(Clone)]
pub struct Snapshotter {
    node: Arc<ClusterNode>,
    turns: Arc<Semaphore>,
    pub(super) schedule: Arc<Mutex<Option<Observed>>>,
}

impl Snapshotter {
    /// Takes snapshots from the replicas of `node`.
    pub fn new(node: Arc<ClusterNode>) -> Self {
        Self { node, turns: Arc::new(Semaphore::new(MAX_CONCURRENT)), schedule: Arc::default() }
    }

    pub(crate) fn node(&self) -> &ClusterNode {
        &self.node
    }

    /// Takes a snapshot of the current state.
    pub(crate) async fn take(
        &self,
        source: Source,
    ) -> Result<ReceiverStream<Result<SnapshotPart, Status>>, Status> {
        let turn = self.turns.clone().try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "{MAX_CONCURRENT} snapshots are already in progress; try again later"
            ))
        })?;
        // Boxed, because the future's type is nested too deeply for the compiler once services are composed.
        let cutting: BoxFuture<'_, Result<Cut, String>> = match source {
            Source::Cluster => self.node.cut().boxed(),
            Source::Replica => self.node.cut_replica().boxed(),
        };
        let cut = cutting.await.map_err(Status::unavailable)?;
        let groups = cut.groups.iter();
        let head = SnapshotHead {
            cluster: format!("{:032x}", self.node.cluster()),
            version: version::label(env!("CARGO_PKG_VERSION"), self.node.cluster_version()),
            taken_at_ms: dolomedes_options::clock::wall_ms(),
            groups: groups
                .map(|cut| GroupCut { group: cut.group, term: cut.term, index: cut.index })
                .collect(),
        };
        let (sender, receiver) = mpsc::channel(AHEAD);
        let mut pieces = cut.pieces;
        let peers = self.node.peers().clone();
        tokio::spawn(async move {
            let _turn = turn;
            let mut next = Ok(Part::Head(head));
            loop {
                let last = !matches!(next, Ok(Part::Head(_) | Part::Piece(_)));
                let part = next.map(|part| SnapshotPart { part: Some(part) });
                peers.pace(part.as_ref().map_or(0, prost::Message::encoded_len)).await;
                // A receiver that is too slow gets no end marker, so it detects the failure.
                if !matches!(timeout(TIMEOUT, sender.send(part)).await, Ok(Ok(()))) || last {
                    return;
                }
                next = match pieces.recv().await {
                    Some(Ok(Some((group, rows)))) => pack(group, rows).await,
                    Some(Ok(None)) => Ok(Part::End(SnapshotEnd {})),
                    None => Err(Status::unavailable("reading the snapshot was interrupted")),
                    Some(Err(error)) => Err(Status::data_loss(error.to_string())),
                };
            }
        });
        Ok(ReceiverStream::new(receiver))
    }
}

async fn pack(group: u32, rows: Bytes) -> Result<Part, Status> {
    match tokio::task::spawn_blocking(move || file::compress(&rows)).await {
        Ok(Ok(data)) => Ok(Part::Piece(SnapshotPiece { group, data: data.into() })),
        Ok(Err(error)) => Err(Status::internal(error.to_string())),
        Err(_) => Err(Status::unavailable("the node is stopping")),
    }
}
