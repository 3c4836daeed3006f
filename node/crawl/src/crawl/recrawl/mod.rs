//! Recrawl. Every URL stays in the frontier with the memory of its last visit, and `--refresh` and `--every` make it due again
//! ([`dolomedes_raft::command::rounds`]). This module starts the rounds.

pub(super) mod adopt;

use anyhow::{Context as _, ensure};
use dolomedes_raft::{
    cluster::VersionError,
    command::{
        Command, Extension, QueueId, QueueState, Reply, reconcile,
        rounds::{Adopt, Rounds, SINCE, Schedule, SetRounds},
    },
    machine::read::{QueueInfo, State},
};

use crate::frontier::{Frontier, Shared};

/// The commands that enable rounds for a cluster job, or set its schedule unless `if_new`. `had_every`: the job's `--every` has
/// queued a successor for each URL that it completed without rounds.
pub fn schedule_commands(
    queue: QueueId,
    schedule: Option<Schedule>,
    had_every: bool,
    if_new: bool,
) -> Vec<Extension> {
    let set =
        Extension::SetRounds(SetRounds { queue, schedule, refresh: false, replace_ended: had_every, if_new });
    let nothing_to_adopt =
        had_every.then(|| Extension::Adopt(Adopt { queue, messages: Vec::new(), last: true }));
    [set].into_iter().chain(nothing_to_adopt).collect()
}

pub(super) async fn submit(frontier: &Frontier, extension: Extension) -> anyhow::Result<()> {
    const FAILED: &str = "cannot schedule the URLs";
    let reply = frontier.submit(extension.to_command(SINCE).context(FAILED)?).await.context(FAILED)?;
    ensure!(reply == Reply::Done, "{FAILED}: {reply:?}");
    Ok(())
}

/// The rounds of an embedded crawl.
pub(super) fn stored(frontier: &Frontier, queue: QueueId) -> anyhow::Result<Option<Rounds>> {
    let Frontier::Embedded(group) = frontier else { return Ok(None) };
    Ok(group.view(|reader, generation| State::new(reader, group.number(), generation).rounds(queue))?)
}

/// Enables rounds for a cluster job, and returns whether the queue has them. They need every node to be upgraded.
pub(super) async fn ensure_enabled(
    frontier: &Frontier,
    queue: QueueId,
    schedule: Option<Schedule>,
) -> anyhow::Result<bool> {
    let Frontier::Cluster(shared) = frontier else { return Ok(stored(frontier, queue)?.is_some()) };
    if !has_version(shared, SINCE).await? {
        return Ok(false);
    }
    for extension in schedule_commands(queue, schedule, schedule.is_some(), true) {
        submit(frontier, extension).await?;
    }
    Ok(true)
}

/// Enables reconciliation, and returns whether the cluster's version allows it.
pub(super) async fn enable_reconciliation(frontier: &Frontier, queue: QueueId) -> anyhow::Result<bool> {
    if let Frontier::Cluster(shared) = frontier
        && !has_version(shared, reconcile::SINCE).await?
    {
        return Ok(false);
    }
    Ok(frontier.submit(reconcile::Step::Enable(()).to_command(queue)).await? == Reply::Done)
}

async fn has_version(shared: &Shared, since: u32) -> anyhow::Result<bool> {
    let ask = || async {
        match shared.node.require_version(since, "recrawls").await {
            Ok(()) => Ok(true),
            Err(VersionError::NotUpgraded { .. }) => Ok(false),
            Err(_) => Err(dolomedes_raft::group::SubmitError::Unknown),
        }
    };
    Ok(shared.with_retries(true, ask).await?)
}

/// Resolves when a cluster has reached `version`.
pub(super) async fn until_upgraded(frontier: &Frontier, version: u32) {
    let Frontier::Cluster(shared) = frontier else { return std::future::pending().await };
    let mut poll = dolomedes_raft::timer::interval(std::time::Duration::from_secs(1));
    while shared.node.cluster_version() < version {
        poll.tick().await;
    }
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
    let set = SetRounds { queue, schedule, refresh, replace_ended: true, if_new: false };
    submit(frontier, Extension::SetRounds(set)).await?;
    if before.state == QueueState::Paused {
        frontier.submit(Command::SetQueueState { queue, state: QueueState::Running }).await?;
    }
    Ok(refresh)
}
