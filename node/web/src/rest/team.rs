//! The routes with which Firecrawl's clients test their key and look at the queue. Nothing is metered, so there are no credits.

use axum::Json;
use dolomedes_netproto::wire::v1::JobState;
use schemars::JsonSchema;
use serde::Serialize;

use super::{Call, MAX_REQUESTS, error::Error};

#[derive(Serialize, JsonSchema)]
pub(super) struct Usage {
    success: bool,
    data: Metering,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Metering {
    metered: bool,
}

pub(super) async fn usage() -> Json<Usage> {
    Json(Usage { success: true, data: Metering { metered: false } })
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Concurrency {
    success: bool,
    concurrency: usize,
    max_concurrency: usize,
}

pub(super) async fn concurrency(call: Call) -> Json<Concurrency> {
    let others = (MAX_REQUESTS - call.api.requests.available_permits()).saturating_sub(1);
    Json(Concurrency { success: true, concurrency: others, max_concurrency: MAX_REQUESTS })
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct QueueStatus {
    success: bool,
    jobs_in_queue: u64,
    active_jobs_in_queue: u64,
    waiting_jobs_in_queue: u64,
    max_concurrency: usize,
}

/// Firecrawl calls the fetch of one URL a job.
pub(super) async fn queue(call: Call) -> Result<Json<QueueStatus>, Error> {
    let mut active = 0;
    let mut waiting = 0;
    for job in call.all_jobs().await?.iter().filter(|job| job.state() == JobState::Running) {
        let counts = job.counts.unwrap_or_default();
        active += counts.leased;
        waiting += counts.ready + counts.delayed;
    }
    Ok(Json(QueueStatus {
        success: true,
        jobs_in_queue: active + waiting,
        active_jobs_in_queue: active,
        waiting_jobs_in_queue: waiting,
        max_concurrency: MAX_REQUESTS,
    }))
}
