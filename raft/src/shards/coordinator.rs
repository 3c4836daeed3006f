//! The coordinator of a queue with shards.
//!
//! The end takes two passes. The first finds every shard without work, but not at one moment. The second ends each shard if its
//! phase has not changed since, so that all were without work at the moment between the passes.

use std::{convert::Infallible, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::{
    Groups,
    budget::{Account, divide},
};
use crate::command::{
    QueueConfig, QueueId, Reply,
    shards::{Action, Amount, Head, HeadReport, LedgerEntry, Phase, Query, Settings, Summary, shard_name},
};

/// How long a round waits for one group.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two rounds, that after new settings, and the longest one.
const INTERVAL: Duration = Duration::from_millis(400);
const SHORT_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// Runs rounds until it is dropped. Once the shards have their settings, it waits for `changed`.
pub async fn keep_coordinating(groups: &impl Groups, group: u32, name: &str, changed: &Notify) -> Infallible {
    loop {
        let is_settled = round(groups, group, name, Reads::Recent).await;
        sleep(if is_settled == Some(false) { SHORT_INTERVAL } else { INTERVAL }).await;
        if is_settled == Some(true) {
            let _ = timeout(IDLE_INTERVAL, changed.notified()).await;
        }
    }
}

async fn is_applied(groups: &impl Groups, group: u32, name: String, head: QueueId, action: Action) -> bool {
    timeout(groups.timeout(TIMEOUT), groups.apply(group, &name, head, action)).await == Ok(Some(Reply::Done))
}

async fn read_head(groups: &impl Groups, group: u32, name: &str, with_spec: bool) -> Option<HeadReport> {
    timeout(groups.timeout(TIMEOUT), groups.report(group, Query { with_spec, ..Query::of(name) }))
        .await
        .ok()??
        .head
}

/// Runs a round for the head `name` in `group`. Returns whether every shard that answers had the current settings already,
/// or `None` if the head is missing, unavailable or has changed meanwhile.
pub async fn coordinate(groups: &impl Groups, group: u32, name: &str) -> Option<bool> {
    round(groups, group, name, Reads::Linearizable).await
}

/// How a round reads the shards.
#[derive(Clone, Copy)]
enum Reads {
    /// For a caller that shows the totals next.
    Linearizable,
    /// See [`recent_summaries`].
    Recent,
}

async fn round(groups: &impl Groups, group: u32, name: &str, reads: Reads) -> Option<bool> {
    let HeadReport { id, state: before, settings, is_round_due } =
        read_head(groups, group, name, false).await?;
    let (mut head, config) = (before.clone(), settings.rules()?);
    let recent = match reads {
        Reads::Linearizable => vec![None; head.ledger.len()],
        Reads::Recent => recent_summaries(groups, name, id, &head, &config).await,
    };
    join_all(head.ledger.iter_mut().zip(recent).map(|(entry, recent)| async move {
        if let Some(summary) = recent {
            entry.summary = summary;
            return;
        }
        let report = timeout(
            groups.timeout(TIMEOUT),
            groups.report(entry.group, Query::of(shard_name(name, entry.group))),
        )
        .await;
        let report = report.ok().flatten();
        entry.is_unavailable = report.is_none();
        if let Some(report) = report {
            entry.summary = report.shard.filter(|summary| summary.head == id).unwrap_or_default();
        }
    }))
    .await;

    let is_unchanged = |(new, old): (&LedgerEntry, &LedgerEntry)| new.summary.changes == old.summary.changes;
    if head.ending() == Phase::Busy || !head.ledger.iter().zip(&before.ledger).all(is_unchanged) {
        head.set_ending(Phase::Busy);
        let ending = ending(&head, &config);
        if ending == Phase::Busy {
            divide_budgets(&mut head, &config);
        } else {
            let end = |entry: &LedgerEntry| {
                is_applied(
                    groups,
                    entry.group,
                    shard_name(name, entry.group),
                    id,
                    Action::End(entry.summary.changes),
                )
            };
            if !join_all(head.ledger.iter().map(end)).await.contains(&false) {
                head.set_ending(ending);
            }
        }
    }
    let is_round_due = is_round_due && !settings.is_cancelled;
    if head != before || is_round_due {
        is_applied(groups, group, name.to_owned(), id, Action::Record(head.clone())).await.then_some(())?;
    }

    let available = || head.ledger.iter().filter(|entry| !entry.is_unavailable);
    let is_granted = head.ledger.iter().zip(&before.ledger).any(|(new, old)| new.grant != old.grant);
    if !is_granted && !is_round_due && available().all(|entry| entry.summary.revision == head.revision) {
        return Some(true);
    }
    let with_spec = available().any(|entry| entry.summary.spec_revision != head.spec_revision);
    configure(groups, name, read_head(groups, group, name, with_spec).await?).await;
    Some(false)
}

/// For each shard, the summary from the local replica if that will do. It does while some shard is busy and there is no budget,
/// because such a round only updates the counters.
async fn recent_summaries(
    groups: &impl Groups,
    name: &str,
    id: QueueId,
    head: &Head,
    config: &QueueConfig,
) -> Vec<Option<Summary>> {
    let none = vec![None; head.ledger.len()];
    if head.ending() != Phase::Busy || config.unit_budget.is_some() || config.byte_budget.is_some() {
        return none;
    }
    let reads = head.ledger.iter().map(|entry| async move {
        let query = Query::of(shard_name(name, entry.group));
        let summary =
            timeout(groups.timeout(TIMEOUT), groups.recent_report(entry.group, query)).await.ok()??.shard?;
        let is_current = summary.head == id && summary.revision == head.revision;
        (is_current && summary.changes >= entry.summary.changes && !entry.is_unavailable).then_some(summary)
    });
    let found = join_all(reads).await;
    if found.iter().flatten().any(|summary| summary.phase() == Phase::Busy) { found } else { none }
}

/// Sends the settings to the shards that lack them. The next round sees whether that has worked.
async fn configure(groups: &impl Groups, name: &str, HeadReport { id, state, settings, .. }: HeadReport) {
    let outdated =
        state.ledger.iter().filter(|entry| !entry.is_unavailable && entry.summary.revision < state.revision);
    join_all(outdated.map(|entry| {
        let spec = settings.spec.clone().filter(|_| entry.summary.spec_revision != state.spec_revision);
        let action = Action::Configure(Box::new(Settings { grant: entry.grant, spec, ..settings.clone() }));
        is_applied(groups, entry.group, shard_name(name, entry.group), id, action)
    }))
    .await;
}

/// The shard's report, if it is new and made under the current settings.
fn confirmed(entry: &LedgerEntry, revision: u64) -> Option<&Summary> {
    (!entry.is_unavailable && entry.summary.revision == revision).then_some(&entry.summary)
}

/// How the queue has ended if the reports hold all at once.
fn ending(head: &Head, config: &QueueConfig) -> Phase {
    let phases = || {
        head.ledger.iter().map(|entry| confirmed(entry, head.revision).map_or(Phase::Busy, Summary::phase))
    };
    let is_spent = config.unit_budget.is_some_and(|budget| head.total(|shard| shard.spent.units) >= budget)
        || config.byte_budget.is_some_and(|budget| head.total(|shard| shard.spent.bytes) >= budget);
    if phases().all(|phase| phase == Phase::Empty) && head.counters().accepted > 0 {
        Phase::Empty
    } else if phases().all(|phase| phase != Phase::Busy) && is_spent {
        Phase::Starved
    } else {
        Phase::Busy
    }
}

fn divide_budgets(head: &mut Head, config: &QueueConfig) {
    let mut divide_one =
        |budget: Option<u64>, part: fn(&mut Amount) -> &mut u64, used: fn(&Summary) -> u64| {
            let Some(budget) = budget else { return };
            let account = |entry: &LedgerEntry| Account {
                grant: *part(&mut { entry.grant }),
                reserved: *part(&mut { entry.reserved }),
                used: confirmed(entry, head.revision).map(used),
                backlog: if entry.summary.is_due { entry.summary.counters().ready } else { 0 },
            };
            let mut accounts: Vec<Account> = head.ledger.iter().map(account).collect();
            divide(budget, &mut accounts);
            for (entry, account) in head.ledger.iter_mut().zip(accounts) {
                (*part(&mut entry.grant), *part(&mut entry.reserved)) = (account.grant, account.reserved);
            }
        };
    // A leased message may still charge one unit.
    divide_one(
        config.unit_budget,
        |it| &mut it.units,
        |shard| shard.spent.units.saturating_add(shard.counters().leased),
    );
    divide_one(config.byte_budget, |it| &mut it.bytes, |shard| shard.spent.bytes);
}
