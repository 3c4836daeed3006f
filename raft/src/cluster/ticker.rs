//! Advances log time on the leader with tick entries, so that sessions (group 0) and retained messages (other groups)
//! expire. Otherwise it ticks once a minute: log time resumes from the newest entry after a full outage, so at most a
//! minute is lost. It pauses after an election, because clients must find the new leader to send keepalives.

use std::time::Duration;

use super::node::META;
use crate::{
    command::{Command, LogTime, Reply},
    group::Group,
    machine::read::State,
};

/// Check interval for sessions.
const SESSION_INTERVAL: Duration = Duration::from_millis(500);
/// Check interval for retained messages.
const RETENTION_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between two ticks.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum age of the newest entry.
const OLDEST_MS: u64 = 60_000;
/// Grace period after an election.
const GRACE: Duration = Duration::from_secs(2);

pub(super) async fn run(group: &Group) {
    let number = group.number();
    let look = if number == META { SESSION_INTERVAL } else { RETENTION_INTERVAL };
    let mut status = group.watch();
    loop {
        if status.wait_for(|status| status.leads).await.is_err() {
            return;
        }
        tokio::time::sleep(GRACE).await;
        while status.borrow_and_update().leads {
            let (reading, now) = (group.clone(), group.now());
            let any = tokio::task::spawn_blocking(move || {
                reading.view(|reader, generation| {
                    needs_tick(&State::new(reader, number, generation), number, now)
                })
            });
            // A storage error ends the node elsewhere.
            if !matches!(any.await, Ok(Ok(true))) {
                crate::timer::next_tick(look).await;
                if number == META {
                    // Only a log entry can open a session.
                    let _ = tokio::time::timeout(RETENTION_INTERVAL, status.changed()).await;
                }
                continue;
            }
            let pause = match group.submit(Command::Tick).await {
                Ok(Reply::Ticked { next_due_ms: Some(due) }) => {
                    Duration::from_millis(due).clamp(MIN_INTERVAL, look)
                }
                _ => look,
            };
            tokio::time::sleep(pause).await;
        }
    }
}

fn needs_tick(state: &State<'_>, group: u32, now: LogTime) -> dolomedes_storage::Result<bool> {
    if now.saturating_sub(state.log_time()?) >= OLDEST_MS {
        return Ok(true);
    }
    if group == META { Ok(!state.sessions(None, 1)?.is_empty()) } else { state.has_outlived(now) }
}
