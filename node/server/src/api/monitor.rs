//! The service for what nodes observe: cluster health and recent crawl activity.

use std::sync::Arc;

use dolomedes_crawl::status::activity;
use dolomedes_netproto::wire::v1::{self, monitor_client::MonitorClient, monitor_server};
use tonic::{Request, Response, Status};

use super::{Api, Role};
use crate::{health::Monitor, jobs::Jobs};

pub(super) struct MonitorService {
    pub(super) api: Api,
    pub(super) jobs: Arc<Jobs>,
    pub(super) monitor: Monitor,
}

#[tonic::async_trait]
impl monitor_server::Monitor for MonitorService {
    async fn health(&self, request: Request<v1::HealthRequest>) -> Result<Response<v1::HealthReply>, Status> {
        let mut response = Response::new(Arc::unwrap_or_clone(self.monitor.current()));
        // Extensions reach only callers in this process: this is how the dashboard learns its token's role.
        if let Some(role) = request.extensions().get::<Role>() {
            response.extensions_mut().insert(*role);
        }
        Ok(response)
    }

    async fn job_activity(
        &self,
        request: Request<v1::JobActivityRequest>,
    ) -> Result<Response<v1::JobActivityReply>, Status> {
        let here = |request: v1::JobActivityRequest| async move {
            Ok(activity::report_all(&self.jobs.watches(&request.name)))
        };
        let there = |channel, request| async move { MonitorClient::new(channel).job_activity(request).await };
        self.api.serve_on(request.get_ref().node, request, here, there).await
    }
}
