//! Calls that must not fail only because a group is changing its leader.

use std::time::Duration;

use dolomedes_raft::group::SubmitError;
use tokio::time::{Instant, sleep};

/// A group that has no leader for longer is down.
const ELECTION_DEADLINE: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Repeats an idempotent call during an election or a transfer of the leadership.
pub(crate) async fn despite_election<T, F>(call: impl Fn() -> F) -> Result<T, SubmitError>
where
    F: Future<Output = Result<T, SubmitError>>,
{
    let deadline = Instant::now() + ELECTION_DEADLINE;
    loop {
        match call().await {
            Err(SubmitError::NotLeader { .. } | SubmitError::Unknown) if Instant::now() < deadline => {}
            answer => return answer,
        }
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_outlasts_an_election_but_not_an_outage() {
        for (leaderless, succeeds) in [(ELECTION_DEADLINE / 2, true), (ELECTION_DEADLINE * 2, false)] {
            let elected = Instant::now() + leaderless;
            let call = || async move {
                if Instant::now() < elected { Err(SubmitError::NotLeader { leader: None }) } else { Ok(()) }
            };
            assert_eq!(despite_election(call).await.is_ok(), succeeds);
        }
    }
}
