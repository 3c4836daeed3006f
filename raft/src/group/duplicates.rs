//! Removes known duplicates from puts before they enter the log. The leader alone looks them up then, on a thread that does
//! not apply entries.

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::JoinHandle,
};

use super::{Group, runtime::blocking_on};
use crate::command::{Command, NewMessage, QueueId, filtered_put::FilteredPut};

/// Fewer possible duplicates do not pay for a thread switch.
const MIN_CANDIDATES: usize = 16;

impl Group {
    /// The positions of the possible duplicates in `command`, if it is worth filtering.
    pub(super) fn duplicate_candidates(&self, command: &Command) -> Option<Vec<usize>> {
        let (queue, messages) = put_in(command).filter(|(_, messages)| messages.len() >= MIN_CANDIDATES)?;
        if !self.inner.status.borrow().settled {
            return None;
        }
        let candidates = self.inner.shared.seen_filter().candidates(queue, messages);
        (candidates.len() >= MIN_CANDIDATES).then_some(candidates)
    }

    /// Starts the lookups at once, and yields a command with the same effect and reply.
    pub(super) fn without_duplicates(&self, command: Command, candidates: Vec<usize>) -> JoinHandle<Command> {
        let shared = self.inner.shared.clone();
        // The caller's threads have a lower priority than those of consensus.
        let callers =
            Handle::try_current().ok().filter(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
        blocking_on(callers.as_ref().unwrap_or(&self.inner.runtime), move || {
            let found = put_in(&command).map(|(queue, messages)| {
                shared.seen_filter().duplicates(&*shared.engine, queue, messages, &candidates)
            });
            match found {
                Some(Ok(duplicates)) if duplicates.contains(&true) => remove(command, duplicates),
                // After a storage error, apply repeats the read and stops the group.
                _ => command,
            }
        })
    }
}

/// The put that `command` is, alone or inside an idempotent request.
fn put_in(command: &Command) -> Option<(QueueId, &[NewMessage])> {
    match command.inner() {
        Command::Put { queue, messages } => Some((*queue, messages)),
        _ => None,
    }
}

fn remove(command: Command, duplicates: Vec<bool>) -> Command {
    match command {
        Command::Put { queue, messages } => FilteredPut::command(queue, messages, duplicates),
        Command::Once { client, sequence, command } => {
            Command::Once { client, sequence, command: Box::new(remove(*command, duplicates)) }
        }
        other => other,
    }
}
