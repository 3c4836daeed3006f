//! The routes with which Firecrawl's clients test their key and look at the queue. Nothing is metered, so there are no credits.

use axum::{Extension, Json};
use dolomedes_netproto::wire::v1::JobState;
use serde_json::{Value, json};

use super::{Call, MAX_REQUESTS, error::Error};

pub(super) async fn usage() -> Json<Value> {
    Json(json!({"success": true, "data": {"metered": false}}))
}

pub(super) async fn concurrency(Extension(call): Extension<Call>) -> Json<Value> {
    let others = (MAX_REQUESTS - call.api.requests.available_permits()).saturating_sub(1);
    Json(json!({"success": true, "concurrency": others, "maxConcurrency": MAX_REQUESTS}))
}

/// Firecrawl calls the fetch of one URL a job.
pub(super) async fn queue(Extension(call): Extension<Call>) -> Result<Json<Value>, Error> {
    let mut active = 0;
    let mut waiting = 0;
    for job in call.all_jobs().await?.iter().filter(|job| job.state() == JobState::Running) {
        let counts = job.counts.unwrap_or_default();
        active += counts.leased;
        waiting += counts.ready + counts.delayed;
    }
    Ok(Json(json!({
        "success": true,
        "jobsInQueue": active + waiting,
        "activeJobsInQueue": active,
        "waitingJobsInQueue": waiting,
        "maxConcurrency": MAX_REQUESTS,
    })))
}
