//! The services for what nodes observe: cluster health, recent crawl activity, and the whole view of a job.

use std::{sync::Arc, time::Duration};

use dolomedes_crawl::status::activity;
use dolomedes_netproto::wire::{
    ext::{self, job_views_server::JobViews},
    v1::{self, monitor_client::MonitorClient, monitor_server},
};
use tonic::{Request, Response, service::Routes};

use super::{Answer, Api, Role, readers, there};
use crate::{api::describe, health::Monitor, jobs::PREFIX, results::shortfalls};

pub(super) struct MonitorService {
    pub(super) api: Api,
    pub(super) monitor: Monitor,
}

#[tonic::async_trait]
impl monitor_server::Monitor for MonitorService {
    async fn health(&self, request: Request<v1::HealthRequest>) -> Answer<v1::HealthReply> {
        let mut response = Response::new(Arc::unwrap_or_clone(self.monitor.current()));
        // Extensions reach only callers in this process: this is how the dashboard learns its token's role.
        if let Some(role) = request.extensions().get::<Role>() {
            response.extensions_mut().insert(*role);
        }
        Ok(response)
    }

    async fn job_activity(&self, request: Request<v1::JobActivityRequest>) -> Answer<v1::JobActivityReply> {
        let here = |request: v1::JobActivityRequest| async move {
            Ok(activity::report_all(&self.api.supervisor.watches(&request.name)))
        };
        self.api.rpc.serve_on(request.get_ref().node, request, here, there!(MonitorClient.job_activity)).await
    }
}

/// Calls the node's other services, behind the authentication.
pub(super) struct JobViewService(pub Routes, pub Monitor);

#[tonic::async_trait]
impl JobViews for JobViewService {
    async fn describe_job(&self, request: Request<ext::DescribeJobRequest>) -> Answer<ext::JobView> {
        let Self(routes, monitor) = self;
        let is_reader = readers::is_reader(&request);
        let mut request = request.into_inner();
        let local_ms = if request.timeout_ms == 0 {
            describe::DEFAULT_TIMEOUT_MS
        } else {
            request.timeout_ms.min(describe::MAX_TIMEOUT_MS)
        };
        request.timeout_ms = monitor.node.extend(Duration::from_millis(local_ms.into())).as_millis() as u32;

        let mut silences = std::collections::BTreeMap::from([(monitor.node.number(), 0)]);
        if request.with_all_nodes {
            let health = monitor.current();
            for node in monitor.node.members().into_keys() {
                let down = health.nodes.iter().find(|known| known.id == node && !known.up);
                silences.insert(node, down.map_or(0, |known| known.silent_ms));
            }
        }
        let queue = format!("{PREFIX}{}", request.name);
        let limit = Duration::from_millis(request.timeout_ms.into());
        let mut view = Box::pin(describe::assemble(routes.clone(), &request, &silences)).await?;
        if is_reader {
            view.job.iter_mut().for_each(readers::mask_job);
            readers::mask_dead_letters(&mut view.dead_letters);
        }

        if view.completeness.as_ref().is_some_and(|list| list.complete.is_some()) {
            match tokio::time::timeout(limit, shortfalls::omissions(&monitor.node, &queue)).await {
                Ok(Ok(found)) => {
                    (view.not_followed, view.not_offered) = (found.not_followed, found.not_offered)
                }
                _ => view.warnings.push("cannot check what was not followed: no leader answers".to_owned()),
            }
        }
        Ok(Response::new(view))
    }
}
