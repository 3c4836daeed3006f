//! The gRPC service that streams a cluster snapshot. It runs on the leader of group 0.

use dolomedes_netproto::wire::v1::{self, snapshots_client::SnapshotsClient, snapshots_server::Snapshots};
use dolomedes_raft::{cluster::META, group::Group};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{Answer, Api, there};
use crate::snapshot::{Snapshotter, Source};

/// Number of chunks that a forwarding node buffers.
const CHUNKS_AHEAD: usize = 2;

pub(super) struct SnapshotService {
    pub(super) api: Api,
    pub(super) taker: Snapshotter,
}

#[tonic::async_trait]
impl Snapshots for SnapshotService {
    type TakeStream = ReceiverStream<Result<v1::SnapshotPart, Status>>;

    async fn take(&self, request: Request<v1::TakeRequest>) -> Answer<Self::TakeStream> {
        let taker = self.taker.clone();
        let here = |_: Group, _| async move { taker.take(Source::Cluster).await };
        self.api.rpc.serve(META, request, here, there!(SnapshotsClient.take, CHUNKS_AHEAD)).await
    }

    type TakeLocalStream = Self::TakeStream;

    async fn take_local(&self, _: Request<v1::TakeRequest>) -> Answer<Self::TakeStream> {
        // Not UNAVAILABLE: the client would try another member, whose replica the operator did not ask for.
        let taken = self.taker.take(Source::Replica).await;
        taken.map(Response::new).map_err(|status| Status::failed_precondition(status.message()))
    }
}
