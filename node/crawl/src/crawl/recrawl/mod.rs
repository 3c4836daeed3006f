//! Recrawl. Every URL stays in the frontier with the memory of its last visit, and `--refresh` and `--every` make it due again
//! ([`dolomedes_raft::command::rounds`]). This module starts the rounds.

pub(super) mod adopt;

use anyhow::{Context as _, ensure};
use dolomedes_raft::{
    command::{
        Command, QueueId, QueueState, Reply,
        rounds::{Adopt, Rounds, Schedule, SetRounds},
    },
    machine::read::{QueueInfo, State},
};

use crate::{frontier::Frontier, model::job::JOB, status::budget};

/// The commands that enable rounds for a cluster job, or set its schedule unless `if_new`. `had_every`: the job's `--every` has
/// queued a successor for each URL that it completed without rounds.
pub fn schedule_commands(
    queue: QueueId,
    schedule: Option<Schedule>,
    had_every: bool,
    if_new: bool,
) -> Vec<Command> {
    let set =
        Command::SetRounds(SetRounds { queue, schedule, refresh: false, replace_ended: had_every, if_new });
    let nothing_to_adopt =
        had_every.then(|| Command::Adopt(Adopt { queue, messages: Vec::new(), last: true }));
    [set].into_iter().chain(nothing_to_adopt).collect()
}

pub(super) async fn submit(frontier: &Frontier, command: Command) -> anyhow::Result<()> {
    const FAILED: &str = "cannot schedule the URLs";
    let reply = frontier.submit(command).await.context(FAILED)?;
    ensure!(reply == Reply::Done, "{FAILED}: {reply:?}");
    Ok(())
}

/// The rounds of an embedded crawl.
pub(super) fn stored(frontier: &Frontier, queue: QueueId) -> anyhow::Result<Option<Rounds>> {
    let Frontier::Embedded(group) = frontier else { return Ok(None) };
    Ok(group.view(|reader, generation| State::new(reader, group.number(), generation).rounds(queue))?)
}

/// Enables rounds for a cluster job, unless it has them. An embedded crawl gets them in [`begin`].
pub(super) async fn ensure_enabled(
    frontier: &Frontier,
    queue: QueueId,
    schedule: Option<Schedule>,
) -> anyhow::Result<()> {
    if let Frontier::Cluster(_) = frontier {
        for command in schedule_commands(queue, schedule, schedule.is_some(), true) {
            submit(frontier, command).await?;
        }
    }
    Ok(())
}

/// Sets the schedule of an embedded crawl, which was in the state `before`, and starts a round if `refresh` asks for one and the
/// last has ended. Returns whether it did.
pub(super) async fn begin(
    frontier: &Frontier,
    before: &QueueInfo,
    schedule: Option<Schedule>,
    refresh: bool,
) -> anyhow::Result<bool> {
    let (queue, rounds) = (before.id, stored(frontier, before.id)?);
    let is_legacy = rounds.as_ref().map_or(before.counters.done > 0, |rounds| rounds.to_replace.is_some());
    let was_scheduled =
        rounds.is_some_and(|it| it.schedule.is_some()) || is_legacy && before.counters.delayed > 0;
    let refresh = match before.state {
        // A release without rounds was interrupted while it queued a refresh.
        QueueState::Paused => true,
        QueueState::Finished => refresh || is_legacy && schedule.is_some(),
        QueueState::BudgetReached => refresh,
        QueueState::Running | QueueState::Cancelled => refresh && was_scheduled,
    };
    if refresh {
        budget::remember(frontier, JOB, before).await?;
    }
    let set = SetRounds { queue, schedule, refresh, replace_ended: true, if_new: false };
    submit(frontier, Command::SetRounds(set)).await?;
    if before.state == QueueState::Paused {
        frontier.submit(Command::SetQueueState { queue, state: QueueState::Running }).await?;
    }
    Ok(refresh)
}
