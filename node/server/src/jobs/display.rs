//! The parts of a job that the commands and the HTTP API show alike.

use dolomedes_netproto::wire::v1;
use dolomedes_options::clock::rfc3339_ms;

/// A job's times in RFC 3339. Unknown ones are null.
#[derive(serde::Serialize, schemars::JsonSchema)]
pub struct Times {
    created_at: Option<String>,
    started_at: Option<String>,
    ended_at: Option<String>,
    next_round_at: Option<String>,
    expires_at: Option<String>,
    skipped_rounds: Option<u64>,
}

impl From<Option<&v1::JobTimes>> for Times {
    fn from(times: Option<&v1::JobTimes>) -> Self {
        let known = times.cloned().unwrap_or_default();
        Self {
            created_at: known.created_ms.map(rfc3339_ms),
            started_at: known.started_ms.map(rfc3339_ms),
            ended_at: known.ended_ms.map(rfc3339_ms),
            next_round_at: known.next_round_ms.map(rfc3339_ms),
            expires_at: known.expires_ms.map(rfc3339_ms),
            skipped_rounds: times.map(|times| times.skipped_rounds),
        }
    }
}

/// A job's state in lower case.
pub fn state_name(job: &v1::Job) -> &'static str {
    match job.state() {
        v1::JobState::Running => "running",
        v1::JobState::Paused => "paused",
        v1::JobState::Finished => "finished",
        v1::JobState::Cancelled => "cancelled",
        v1::JobState::Failed => "failed",
        v1::JobState::Unspecified => "unknown",
    }
}
