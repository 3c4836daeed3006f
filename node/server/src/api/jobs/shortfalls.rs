//! The Shortfalls service.

use dolomedes_netproto::wire::v1::{
    self, shortfalls_client::ShortfallsClient, shortfalls_server::Shortfalls,
};
use dolomedes_raft::group::Group;
use tonic::{Request, Status};

use super::{JobService, find, queue_name};
use crate::{
    api::{Answer, there},
    results::shortfalls,
};

#[tonic::async_trait]
impl Shortfalls for JobService {
    async fn list_shortfalls(
        &self,
        request: Request<v1::ListShortfallsRequest>,
    ) -> Answer<v1::ShortfallList> {
        let group = self.0.node.group_of(&queue_name(&request.get_ref().name));
        let here = |group: Group, request: v1::ListShortfallsRequest| async move {
            let (info, _) = find(&group, &request.name).await?;
            let list = shortfalls::of_job(&self.0.store, &info).await;
            list.map_err(|error| {
                Status::unavailable(format!("cannot read the job's shortfalls: {}", error.message()))
            })
        };
        self.0.rpc.serve(group, request, here, there!(ShortfallsClient.list_shortfalls)).await
    }
}
