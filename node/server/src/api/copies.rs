//! The gRPC service for the [copies of results](crate::jobs::copies).

use dolomedes_netproto::wire::v1::{
    self,
    copies_client::CopiesClient,
    copies_server::{Copies as CopiesApi, CopiesServer},
};
use dolomedes_raft::cluster::META;
use dolomedes_sink::part::Source as _;
use tonic::{Request, Response, Status};

use super::MESSAGE_BYTES;
use crate::jobs::{
    copies::{Copies, MAX_REPLY_BYTES, SINCE},
    job_of,
    spec::check_name,
};

const FEATURE: &str = "copying results";

pub(super) fn service(copies: Copies) -> CopiesServer<Copies> {
    copies.jobs.copying.api.get_or_init(|| copies.api.clone());
    CopiesServer::new(copies).max_decoding_message_size(MESSAGE_BYTES)
}

/// Forwards a call unchanged.
macro_rules! there {
    ($method:ident) => {
        |channel, request| async move {
            CopiesClient::new(channel).max_decoding_message_size(MAX_REPLY_BYTES).$method(request).await
        }
    };
}

/// An id names a directory.
fn checked(id: Option<v1::PartId>) -> Result<v1::PartId, Status> {
    id.filter(|id| check_name(job_of(&id.job)).is_ok() && !id.job.contains('/'))
        .ok_or_else(|| Status::invalid_argument("expected the id of a part, as ListCopies gives it"))
}

#[tonic::async_trait]
impl CopiesApi for Copies {
    async fn list_copies(
        &self,
        request: Request<v1::ListCopiesRequest>,
    ) -> Result<Response<v1::ListCopiesReply>, Status> {
        self.api.require(SINCE, FEATURE).await?;
        self.api.serve(META, request, |meta, request| self.list(meta, request), there!(list_copies)).await
    }

    async fn evacuate(
        &self,
        request: Request<v1::EvacuateRequest>,
    ) -> Result<Response<v1::ListCopiesReply>, Status> {
        self.api.require(SINCE, FEATURE).await?;
        let here = |meta, v1::EvacuateRequest { node }| {
            self.begin_evacuation(node);
            self.list(meta, v1::ListCopiesRequest { node, ..Default::default() })
        };
        self.api.serve(META, request, here, there!(evacuate)).await
    }

    async fn list_stored(
        &self,
        request: Request<v1::ListStoredRequest>,
    ) -> Result<Response<v1::ListStoredReply>, Status> {
        let here = |request| async {
            self.stored(request).await.map_err(|error| Status::internal(format!("{error:#}")))
        };
        self.api.serve_on(request.get_ref().node, request, here, there!(list_stored)).await
    }

    async fn read_part(
        &self,
        request: Request<v1::ReadPartRequest>,
    ) -> Result<Response<v1::ReadPartReply>, Status> {
        let here = |v1::ReadPartRequest { id, ranges, verify, .. }| async move {
            let id = checked(id)?;
            if ranges.iter().map(|range| range.bytes).fold(0, u64::saturating_add) > MAX_REPLY_BYTES as u64 {
                return Err(Status::invalid_argument(format!(
                    "read at most {MAX_REPLY_BYTES} bytes at a time"
                )));
            }
            let (disk, _) = self.jobs.disk(&id);
            if verify && disk.has_log() {
                self.jobs.suspect(&id);
            }
            Ok(v1::ReadPartReply { data: disk.read(ranges).await.map_err(Status::unavailable)? })
        };
        self.api.serve_on(request.get_ref().node, request, here, there!(read_part)).await
    }

    async fn update_copies(
        &self,
        request: Request<v1::UpdateCopiesRequest>,
    ) -> Result<Response<v1::UpdateCopiesReply>, Status> {
        let here = |request: v1::UpdateCopiesRequest| async move {
            for order in request.orders {
                self.accept(checked(order.record.as_ref().and_then(|record| record.id.clone()))?, order);
            }
            Ok(v1::UpdateCopiesReply {})
        };
        self.api.serve_on(request.get_ref().node, request, here, there!(update_copies)).await
    }
}
