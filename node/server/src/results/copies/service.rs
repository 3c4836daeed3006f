//! The gRPC service for the [copies of results](super).

use dolomedes_netproto::{
    peer::PeerConnection,
    wire::v1::{self, copies_client::CopiesClient, copies_server::Copies as CopiesApi},
};
use dolomedes_raft::cluster::META;
use dolomedes_sink::part::Source as _;
use tonic::{Request, Status};

use crate::{
    jobs::{job_of, spec::check_name},
    results::copies::{Copies, MAX_REPLY_BYTES},
    rpc::{Answer, Traffic, there},
};

/// An id names a directory.
fn checked(id: Option<v1::PartId>) -> Result<v1::PartId, Status> {
    id.filter(|id| check_name(job_of(&id.job)).is_ok() && !id.job.contains('/'))
        .ok_or_else(|| Status::invalid_argument("expected the id of a part, as ListCopies gives it"))
}

#[tonic::async_trait]
impl CopiesApi for Copies {
    async fn list_copies(&self, request: Request<v1::ListCopiesRequest>) -> Answer<v1::ListCopiesReply> {
        self.store
            .rpc
            .serve(META, request, |meta, request| self.list(meta, request), there!(CopiesClient.list_copies))
            .await
    }

    async fn evacuate(&self, request: Request<v1::EvacuateRequest>) -> Answer<v1::ListCopiesReply> {
        let here = |meta, v1::EvacuateRequest { node }| {
            self.begin_evacuation(node);
            self.list(meta, v1::ListCopiesRequest { node, ..Default::default() })
        };
        self.store.rpc.serve(META, request, here, there!(CopiesClient.evacuate)).await
    }

    async fn list_stored(&self, request: Request<v1::ListStoredRequest>) -> Answer<v1::ListStoredReply> {
        let here = |request| async {
            self.stored(request).await.map_err(|error| Status::internal(format!("{error:#}")))
        };
        self.store.rpc.serve_on(request.get_ref().node, request, here, there!(CopiesClient.list_stored)).await
    }

    async fn read_part(&self, mut request: Request<v1::ReadPartRequest>) -> Answer<v1::ReadPartReply> {
        let is_remote = request.extensions().get::<PeerConnection>().is_some();
        request.extensions_mut().insert(Traffic::Bulk);
        let here = |v1::ReadPartRequest { id, ranges, verify, .. }| async move {
            let id = checked(id)?;
            if ranges.iter().map(|range| range.bytes).fold(0, u64::saturating_add) > MAX_REPLY_BYTES as u64 {
                return Err(Status::invalid_argument(format!(
                    "read at most {MAX_REPLY_BYTES} bytes at a time"
                )));
            }
            let (disk, _) = self.store.disk(&id);
            if verify && disk.has_log() {
                self.store.suspect(&id);
            }
            Ok(v1::ReadPartReply { data: disk.read(ranges).await.map_err(Status::unavailable)? })
        };
        let reply = self
            .store
            .rpc
            .serve_on(request.get_ref().node, request, here, there!(CopiesClient.read_part))
            .await?;
        if is_remote {
            self.store.node.peers().pace(reply.get_ref().data.iter().map(|data| data.len()).sum()).await;
        }
        Ok(reply)
    }

    async fn update_copies(
        &self,
        request: Request<v1::UpdateCopiesRequest>,
    ) -> Answer<v1::UpdateCopiesReply> {
        let here = |request: v1::UpdateCopiesRequest| async move {
            for order in request.orders {
                self.accept(checked(order.record.as_ref().and_then(|record| record.id.clone()))?, order);
            }
            Ok(v1::UpdateCopiesReply {})
        };
        self.store
            .rpc
            .serve_on(request.get_ref().node, request, here, there!(CopiesClient.update_copies))
            .await
    }
}
