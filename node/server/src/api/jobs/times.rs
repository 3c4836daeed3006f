//! The Times service, and the calls that the [timetable](crate::jobs::timetable) makes for a job.

use std::sync::Arc;

use dolomedes_netproto::wire::v1::{
    self,
    jobs_server::Jobs as _,
    rounds_server::Rounds as _,
    times_client::TimesClient,
    times_server::{Times, TimesServer},
};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_raft::cluster::META;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{JobService, NODE_TIMEOUT, rounds::RoundService};
use crate::{
    api::{Api, MAX_RESULT_BYTES, failed},
    jobs::{
        Jobs,
        spec::WEBHOOK_PREFIX,
        timetable::{SINCE, Timetable},
    },
};

pub(in crate::api) struct TimeService {
    api: Api,
    jobs: Arc<Jobs>,
}

pub(in crate::api) fn service(api: Api, jobs: Arc<Jobs>) -> TimesServer<TimeService> {
    TimesServer::new(TimeService { api, jobs })
}

#[tonic::async_trait]
impl Times for TimeService {
    async fn list_times(
        &self,
        request: Request<v1::ListTimesRequest>,
    ) -> Result<Response<v1::ListTimesReply>, Status> {
        if self.api.node.cluster_version() < SINCE
            || crate::jobs::FrontierName::new(&request.get_ref().name).is_shard()
        {
            return Ok(Response::new(v1::ListTimesReply::default()));
        }
        let here = |meta, request: v1::ListTimesRequest| async move {
            let timetable = Timetable { api: &self.api, jobs: &self.jobs, meta };
            Ok(v1::ListTimesReply { jobs: timetable.list(&request.name).await? })
        };
        let there = |channel, request| async move {
            TimesClient::new(channel).max_decoding_message_size(MAX_RESULT_BYTES).list_times(request).await
        };
        self.api.serve(META, request, here, there).await
    }
}

/// Adds a job's times to its JSON object. Unknown ones are null.
pub fn add_to_json(job: &mut Value, times: Option<&v1::JobTimes>) {
    let known = times.cloned().unwrap_or_default();
    for (key, ms) in [
        ("created_at", known.created_ms),
        ("started_at", known.started_ms),
        ("ended_at", known.ended_ms),
        ("next_round_at", known.next_round_ms),
        ("expires_at", known.expires_ms),
    ] {
        job[key] = json!(ms.map(rfc3339_ms));
    }
    job["skipped_rounds"] = json!(times.map(|times| times.skipped_rounds));
}

pub(crate) async fn refresh(api: &Api, name: &str) -> Result<(), Status> {
    let request = Request::new(v1::RefreshJobRequest { name: name.to_owned() });
    RoundService(api.clone()).refresh_job(request).await.map(drop)
}

/// Whether deleting an ended job would cost its sinks and its webhook nothing.
pub(crate) async fn has_delivered(
    api: &Api,
    jobs: &Arc<Jobs>,
    name: &str,
    has_sinks: bool,
) -> Result<bool, Status> {
    let webhook = api.node.checkpoint(&format!("{WEBHOOK_PREFIX}{name}")).await.map_err(failed)?;
    if webhook.is_some_and(|stored| crate::web::is_webhook_pending(&stored)) {
        return Ok(false);
    }
    if !has_sinks {
        return Ok(true);
    }
    let members = api.node.members();
    if members.keys().any(|node| api.node.silent(*node) > 3 * NODE_TIMEOUT) {
        return Ok(false);
    }
    let service = JobService { api: api.clone(), jobs: jobs.clone() };
    let mut calls = Vec::new();
    for node in members.into_keys() {
        let request = Request::new(v1::JobOnNodeRequest { name: name.to_owned(), node, lines: 0 });
        calls.push(timeout(NODE_TIMEOUT, service.job_on_node(request)));
    }
    Ok(join_all(calls).await.iter().all(|reply| matches!(reply, Ok(Ok(reply)) if reply.get_ref().delivered)))
}

pub(crate) async fn delete(api: &Api, jobs: &Arc<Jobs>, name: &str) -> Result<(), Status> {
    let service = JobService { api: api.clone(), jobs: jobs.clone() };
    service.delete_job(Request::new(v1::DeleteJobRequest { name: name.to_owned() })).await.map(drop)
}
