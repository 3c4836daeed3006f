//! Lets log time pass in a group while this node leads it, where something ends by that alone and somebody has to write the
//! entry: sessions in group 0, the time for which queues keep what was worked off in the others. Without any of these once a minute,
//! since log time goes on from the newest entry when all nodes were down: no more than that is lost of any term. Not at once after
//! an election: those who keep their sessions alive have to find the new leader first.

use std::{sync::Arc, time::Duration};

use super::node::{META, Shared};
use crate::{
    command::{Command, LogTime, Reply},
    group::Group,
    machine::read::State,
};

/// How often it is looked whether there is anything that can end: a session …
const LOOK: Duration = Duration::from_millis(500);
/// … or what a queue keeps.
const LOOK_AT_QUEUES: Duration = Duration::from_secs(5);
/// The least time between two ticks.
const LEAST: Duration = Duration::from_millis(100);
/// How old the newest entry gets, in milliseconds.
const OLDEST_MS: u64 = 60_000;
/// How long after an election nothing ends.
const GRACE: Duration = Duration::from_secs(2);

/// For all groups of the node.
pub(super) async fn run(shared: Arc<Shared>) {
    futures_util::future::join_all(shared.groups.iter().map(|(number, group)| tick(*number, group))).await;
}

async fn tick(number: u32, group: &Group) {
    let look = if number == META { LOOK } else { LOOK_AT_QUEUES };
    let mut status = group.watch();
    loop {
        if status.wait_for(|status| status.leads).await.is_err() {
            return;
        }
        tokio::time::sleep(GRACE).await;
        while status.borrow_and_update().leads {
            let (reading, now) = (group.clone(), group.now());
            let any = tokio::task::spawn_blocking(move || {
                reading
                    .view(|reader, generation| can_end(&State::new(reader, number, generation), number, now))
            });
            // A storage that cannot be read ends the node by itself.
            if !matches!(any.await, Ok(Ok(true))) {
                crate::timer::next_tick(look).await;
                if number == META {
                    // Only a log entry can open a session.
                    let _ = tokio::time::timeout(LOOK_AT_QUEUES, status.changed()).await;
                }
                continue;
            }
            let pause = match group.submit(Command::Tick).await {
                Ok(Reply::Ticked { next_due_ms: Some(due) }) => Duration::from_millis(due).clamp(LEAST, look),
                _ => look,
            };
            tokio::time::sleep(pause).await;
        }
    }
}

fn can_end(state: &State<'_>, group: u32, now: LogTime) -> dolomedes_storage::Result<bool> {
    if now.saturating_sub(state.log_time()?) >= OLDEST_MS {
        return Ok(true);
    }
    if group == META { Ok(!state.sessions(None, 1)?.is_empty()) } else { state.has_outlived(now) }
}
