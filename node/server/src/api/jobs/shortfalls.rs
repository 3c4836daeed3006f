//! The Shortfalls service.

use dolomedes_netproto::wire::v1::{
    self,
    shortfalls_client::ShortfallsClient,
    shortfalls_server::{Shortfalls, ShortfallsServer},
};
use dolomedes_raft::group::Group;
use tonic::{Request, Response, Status};

use super::{find, queue_name};
use crate::{api::Api, jobs::shortfalls};

pub(in crate::api) struct ShortfallService(Api);

pub(in crate::api) fn service(api: Api) -> ShortfallsServer<ShortfallService> {
    ShortfallsServer::new(ShortfallService(api))
}

#[tonic::async_trait]
impl Shortfalls for ShortfallService {
    async fn list_shortfalls(
        &self,
        request: Request<v1::ListShortfallsRequest>,
    ) -> Result<Response<v1::ShortfallList>, Status> {
        let group = self.0.node.group_of(&queue_name(&request.get_ref().name));
        let here = |group: Group, request: v1::ListShortfallsRequest| async move {
            let (info, _) = find(&group, &request.name).await?;
            let list = shortfalls::of_job(&self.0.node, &info).await;
            list.map_err(|error| Status::unavailable(format!("cannot read the job's shortfalls: {error}")))
        };
        let there =
            |channel, request| async move { ShortfallsClient::new(channel).list_shortfalls(request).await };
        self.0.serve(group, request, here, there).await
    }
}
