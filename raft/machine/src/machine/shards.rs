//! Applies [`ShardCommand`].

use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{NamedQueue, Record as _, Shard},
    rounds::begin_round,
    tables::Table,
};
use crate::command::{
    QueueConfig, QueueId, QueueState, Refusal, Reply,
    rounds::{Rounds, SetRounds},
    shards::{Action, Amount, Head, LedgerEntry, MAX_SHARDS, Phase, Settings, ShardCommand, split_name},
};

/// More revisions or batches than can follow a backup. The groups of a backup without a quorum may differ in age.
const RESTORE_STEP: u64 = 1 << 40;

pub(super) fn refuse(why: &str) -> Result<Reply> {
    Ok(Reply::Refused(Refusal::Invalid(why.to_owned())))
}

/// Notes new rules in a head. Without a budget, a shard may charge any amount.
pub(super) fn reconfigure(head: &mut Head, config: &QueueConfig, has_spec: bool) {
    head.revise();
    if has_spec {
        head.spec_revision = head.revision;
    }
    for amount in head.ledger.iter_mut().flat_map(|entry| [&mut entry.grant, &mut entry.reserved]) {
        amount.units = config.unit_budget.map_or(u64::MAX, |_| amount.units);
        amount.bytes = config.byte_budget.map_or(u64::MAX, |_| amount.bytes);
    }
}

/// The rules, if the settings are valid.
fn rules(settings: &Settings) -> Option<QueueConfig> {
    let groups = &settings.groups;
    let are_distinct = || groups.iter().enumerate().all(|(at, group)| !groups[..at].contains(group));
    let is_valid = (1..=MAX_SHARDS as usize).contains(&groups.len())
        && are_distinct()
        && settings.schedule.is_none_or(|it| (1..=it.max_ms).contains(&it.min_ms));
    settings.rules().filter(|_| is_valid)
}

impl ApplyContext<'_, '_> {
    pub(super) fn run_for_shards(
        &mut self,
        ShardCommand { name, head, action }: &ShardCommand,
    ) -> Result<Reply> {
        let action = match action {
            None => return refuse("the command for shards has no action"),
            Some(Action::Create(settings)) => return self.create_head(name, settings),
            Some(Action::Configure(settings)) => return self.configure_shard(name, *head, settings),
            Some(action) => action,
        };
        let Some((id, _)) = self.sharded(name)?.filter(|(_, own)| own == head) else {
            return Ok(Reply::Refused(Refusal::NoQueue(*head)));
        };
        let queue = self.existing(id)?;
        let reply = match (action, &mut queue.head, &mut queue.shard) {
            (Action::Record(read), Some(_), _) => self.record(id, read)?,
            (Action::Reopen(()), Some(head), _) => {
                head.reopenings = head.reopenings.saturating_add(1);
                head.set_ending(Phase::Busy);
                Reply::Done
            }
            (Action::Restored(()), Some(head), _) => {
                head.revision = head.revision.saturating_add(RESTORE_STEP);
                reconfigure(head, &queue.config, true);
                Reply::Done
            }
            (Action::Restored(()), _, Some(shard)) => {
                for &group in &shard.groups {
                    let peer = shard.peers.entry(group).or_default();
                    peer.sent = peer.sent.saturating_add(RESTORE_STEP);
                }
                Reply::Done
            }
            (Action::Seeded(()), _, Some(shard)) => {
                shard.is_seeded = true;
                Reply::Done
            }
            (Action::End(changes), _, Some(shard))
                if shard.changes == *changes && shard.phase() != Phase::Busy =>
            {
                shard.has_ended = true;
                Reply::Done
            }
            (Action::Deliver(delivery), _, Some(_)) => self.deliver(id, delivery)?,
            (Action::Acknowledge(acknowledged), _, Some(_)) => self.acknowledge(id, acknowledged)?,
            _ => return refuse("the command does not fit the queue's state"),
        };
        self.update_state(id)?;
        Ok(reply)
    }

    /// The id of the head or shard with this name, and that of its head.
    fn sharded(&mut self, name: &str) -> Result<Option<(QueueId, QueueId)>> {
        let Some(row) = self.store.rows.get(Family::State, &self.tables.named(Table::Name, name))? else {
            return Ok(None);
        };
        let NamedQueue(id) = NamedQueue::decode(&row)?;
        let queue = self.existing(id)?;
        let head = queue.shard.as_ref().map(|shard| shard.head).or(queue.head.is_some().then_some(id));
        Ok(head.map(|head| (id, head)))
    }

    fn create_head(&mut self, name: &str, settings: &Settings) -> Result<Reply> {
        let Some((config, spec)) = rules(settings).zip(settings.spec.as_ref()) else {
            return refuse("the settings of the shards are invalid");
        };
        let reply = self.create_queue(name, &config, spec)?;
        let Reply::Queue { queue: id, created: true } = reply else { return Ok(reply) };
        let share = |budget: Option<u64>| budget.map_or(u64::MAX, |all| all / settings.groups.len() as u64);
        let grant = Amount { units: share(config.unit_budget), bytes: share(config.byte_budget) };
        let entry = |&group: &u32| LedgerEntry { group, grant, reserved: grant, ..LedgerEntry::default() };
        let ledger = settings.groups.iter().map(entry).collect();
        let (began, queue) = (self.now, self.existing(id)?);
        queue.head = Some(Box::new(Head { ledger, revision: 1, spec_revision: 1, ..Head::default() }));
        queue.rounds = Some(Rounds { schedule: settings.schedule, began, ..Rounds::default() });
        self.update_state(id)?;
        Ok(reply)
    }

    fn record(&mut self, id: QueueId, read: &Head) -> Result<Reply> {
        let queue = self.existing(id)?;
        let is_current = |head: &&mut Box<Head>| {
            (head.revision, head.records, head.groups()) == (read.revision, read.records, read.groups())
        };
        let Some((head, rounds)) = queue.head.as_mut().filter(is_current).zip(queue.rounds.as_mut()) else {
            return refuse("the head has changed since it was read");
        };
        let mut is_revised = head.ledger.iter().zip(&read.ledger).any(|(old, new)| old.grant != new.grant);
        // A shard is ahead only after a restore.
        for summary in read.ledger.iter().map(|entry| &entry.summary) {
            is_revised |= summary.round > rounds.round;
            (rounds.round, rounds.refreshes) =
                (rounds.round.max(summary.round), rounds.refreshes.max(summary.refreshes));
        }
        head.ledger.clone_from(&read.ledger);
        head.records = head.records.saturating_add(1);
        head.set_ending(if head.reopenings == read.reopenings { read.ending() } else { Phase::Busy });
        if is_revised {
            head.revise();
        }
        self.promote(id, &mut { limits::CATCH_UP_STEPS })?;
        Ok(Reply::Done)
    }

    fn configure_shard(&mut self, name: &str, head: QueueId, settings: &Settings) -> Result<Reply> {
        let group = split_name(name).map(|(_, group)| group).filter(|group| settings.groups.contains(group));
        let Some((mut config, group)) = rules(settings).zip(group) else {
            return refuse("the settings of the shard are invalid");
        };
        config.unit_budget = config.unit_budget.map(|_| settings.grant.units);
        config.byte_budget = config.byte_budget.map(|_| settings.grant.bytes);
        let id = match (self.sharded(name)?, &settings.spec) {
            (Some((id, own)), _) if own == head => id,
            (earlier, Some(spec)) if earlier.is_none_or(|(_, own)| own < head) => {
                if let Some((id, _)) = earlier {
                    self.drop_queue(id)?;
                }
                let reply = self.create_queue(name, &config, spec)?;
                let Reply::Queue { queue: id, created: true } = reply else { return Ok(reply) };
                let queue = self.existing(id)?;
                queue.rounds = Some(Rounds::default());
                queue.shard = Some(Box::new(Shard {
                    head,
                    group,
                    groups: settings.groups.clone(),
                    ..Shard::default()
                }));
                id
            }
            _ => return Ok(Reply::Refused(Refusal::NoQueue(head))),
        };
        let shard = self.existing(id)?.shard.as_mut();
        let Some(shard) = shard.filter(|shard| shard.revision < settings.revision) else {
            return Ok(Reply::Done);
        };
        if settings.spec.is_none() && shard.spec_revision != settings.spec_revision {
            return refuse("the settings lack the spec");
        }
        (shard.revision, shard.spec_revision) = (settings.revision, settings.spec_revision);
        self.follow_rounds(id, settings)?;
        // Not `set_queue_state`: after a restore, the head may be older than the shard's cancellation.
        self.existing(id)?.state = match settings {
            Settings { is_cancelled: true, .. } => QueueState::Cancelled,
            Settings { is_paused: true, .. } => QueueState::Paused,
            _ => QueueState::Running,
        };
        self.configure_queue(id, &config, settings.spec.as_ref())
    }

    fn follow_rounds(&mut self, id: QueueId, settings: &Settings) -> Result<()> {
        let refresh = self.existing(id)?.rounds.as_ref().is_some_and(|it| it.refreshes < settings.refreshes);
        self.set_rounds(&SetRounds {
            queue: id,
            schedule: settings.schedule,
            refresh,
            ..SetRounds::default()
        })?;
        let (now, queue) = (self.now, self.existing(id)?);
        let round = queue.round().max(settings.round);
        if queue.round() < round {
            begin_round(queue, now);
        }
        if let Some(rounds) = &mut queue.rounds {
            (rounds.round, rounds.refreshes) = (round, rounds.refreshes.max(settings.refreshes));
        }
        Ok(())
    }
}
