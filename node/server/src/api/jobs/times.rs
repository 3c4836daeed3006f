//! The Times service, and the calls that the [timetable](crate::timetable) makes for a job.

use std::collections::BTreeSet;

use dolomedes_netproto::wire::v1::{
    self, jobs_server::Jobs as _, rounds_server::Rounds as _, times_client::TimesClient, times_server::Times,
};
use dolomedes_raft::cluster::META;
use tonic::{Request, Response, Status};

use super::{JobService, NODE_TIMEOUT, rounds::RoundService};
use crate::{
    api::{Answer, Api, failed, there},
    jobs::spec::{WEBHOOK_PREFIX, is_webhook_pending},
    timetable::{Actions, Notices},
};

#[tonic::async_trait]
impl Times for JobService {
    async fn list_times(&self, request: Request<v1::ListTimesRequest>) -> Answer<v1::ListTimesReply> {
        if crate::jobs::FrontierName::new(&request.get_ref().name).is_shard() {
            return Ok(Response::new(v1::ListTimesReply::default()));
        }
        let here = |_, request: v1::ListTimesRequest| async move {
            Ok(v1::ListTimesReply { jobs: self.0.timetable.list(&request.name).await? })
        };
        self.0.rpc.serve(META, request, here, there!(TimesClient.list_times)).await
    }
}

#[tonic::async_trait]
impl Actions for JobService {
    async fn refresh(&self, name: &str) -> Result<(), Status> {
        let request = Request::new(v1::RefreshJobRequest { name: name.to_owned(), ..Default::default() });
        RoundService(self.0.clone()).refresh_job(request).await.map(drop)
    }

    async fn repair(&self, name: &str) -> Result<(), Status> {
        // Every update of such a job looks for losses.
        let request = v1::UpdateJobRequest { name: name.to_owned(), options: "{}".to_owned() };
        self.update_job(Request::new(request)).await.map(drop)
    }

    async fn notify(&self, name: &str) -> Result<Notices, Status> {
        let unavailable = |error| Status::unavailable(format!("{error:#}"));
        let outbox = self.0.outbox(name).await.map_err(unavailable)?.outbox;
        let is_new =
            self.0.stamp(name).await.map_err(unavailable)?.is_some_and(|stamp| stamp != outbox.stamp);
        let is_due = is_new || !outbox.pending.is_empty();

        let busy =
            |api: &Api, change: &dyn Fn(&mut BTreeSet<String>) -> bool| change(&mut api.notices.busy.lock());
        if is_due && busy(&self.0, &|jobs| jobs.insert(name.to_owned())) {
            let (api, job) = (self.0.clone(), name.to_owned());
            tokio::spawn(async move {
                let composed = api.compose_notice(&job).await;
                if let Err(error) = composed.and(api.deliver_notices(&job).await) {
                    tracing::warn!(job, "--notify has to wait: {error:#}");
                }
                busy(&api, &|jobs| jobs.remove(&job));
            });
        }
        Ok(Notices {
            is_composed: !is_new,
            are_pending: is_new || !outbox.pending.is_empty(),
            error: outbox.error,
        })
    }

    async fn has_delivered(&self, name: &str, has_sinks: bool) -> Result<bool, Status> {
        let webhook = self.0.node.checkpoint(&format!("{WEBHOOK_PREFIX}{name}")).await.map_err(failed)?;
        if webhook.is_some_and(|stored| is_webhook_pending(&stored)) {
            return Ok(false);
        }
        if !has_sinks {
            return Ok(true);
        }

        if self.0.node.members().keys().any(|node| self.0.node.silent(*node) > 3 * NODE_TIMEOUT) {
            return Ok(false);
        }
        Ok(self.ask_nodes(name, None).await.into_iter().all(|node| node.is_some_and(|node| node.delivered)))
    }

    async fn delete(&self, name: &str) -> Result<(), Status> {
        self.delete_job(Request::new(v1::DeleteJobRequest { name: name.to_owned(), ..Default::default() }))
            .await
            .map(drop)
    }
}
