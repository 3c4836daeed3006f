//! Queries of heads and shards.

use std::{collections::BTreeSet, ops::ControlFlow};

use dolomedes_storage::{Result, engine::Family};

use super::{QueueInfo, State};
use crate::{
    command::{
        LogTime, QueueId, QueueState,
        rounds::Rounds,
        shards::{
            Amount, Batch, Delivery, Head, HeadReport, PREFIX, Query, Report, Settings, Summary, fields,
        },
    },
    machine::{limits, records::Queue, tables::Table},
};

/// What a shard has for the others.
#[derive(Debug, Default)]
pub struct Outbox {
    /// The id of its head.
    pub head: QueueId,
    /// By receiver.
    pub deliveries: Vec<(u32, Delivery)>,
}

impl QueueInfo {
    /// Whether a job's queue is the head of shards. It then shows their totals, and has room for no message of its own.
    pub fn is_head(&self) -> bool {
        self.config.capacity == 0 && self.name.starts_with(PREFIX)
    }

    pub(super) fn with_totals(mut self, head: &Head) -> Self {
        self.config.capacity = 0;
        Self {
            counters: head.counters(),
            waiting_keys: head.total(|shard| shard.waiting_keys),
            leased_keys: head.total(|shard| shard.leased_keys),
            exhausted_keys: head.total(|shard| shard.exhausted_keys),
            ..self
        }
    }
}

/// A queue's rounds. Those of a head have the totals of its shards.
pub(super) fn rounds_of(queue: Queue) -> Option<Rounds> {
    let rounds = queue.rounds?;
    let Some(head) = queue.head else { return Some(rounds) };
    let spent = head.total(|shard| if shard.round == rounds.round { shard.spent.units } else { 0 });
    let units_before = head.counters().units.saturating_sub(spent);
    Some(Rounds { past_results: head.total(|shard| shard.past_results), units_before, ..rounds })
}

fn summary(id: QueueId, queue: &Queue, has_due_key: bool) -> Option<Summary> {
    let (shard, rounds, (units, bytes)) = (queue.shard.as_ref()?, queue.rounds.as_ref()?, queue.spent());
    Some(Summary {
        queue: id,
        head: shard.head,
        revision: shard.revision,
        spec_revision: shard.spec_revision,
        phase: shard.phase,
        changes: shard.changes,
        counts: fields(&mut { queue.counters }).map(|count| *count).to_vec(),
        waiting_keys: queue.schedule.count,
        leased_keys: queue.expiry.count,
        exhausted_keys: queue.exhausted,
        spent: Amount { units, bytes },
        past_results: rounds.past_results,
        round: rounds.round,
        refreshes: rounds.refreshes,
        outbox_bytes: shard.outbox_bytes(),
        is_due: has_due_key || queue.expiry.count > 0,
    })
}

impl State<'_> {
    fn queue_record(&self, name: &str) -> Result<Option<(QueueId, Queue)>> {
        let Some(id) = self.queue_by_name(name)? else { return Ok(None) };
        Ok(self.record(&self.tables.of_queue(Table::Queue, id))?.map(|queue| (id, queue)))
    }

    /// Answers a query at log time `now`.
    pub fn shard_report(&self, query: &Query, now: LogTime) -> Result<Report> {
        let Some((id, queue)) = self.queue_record(&query.name)? else { return Ok(Report::default()) };
        if let Some(survey) = query.survey {
            return Ok(Report { surveyed: self.survey(id, survey, now)?, ..Report::default() });
        }
        let found = query.find.map(|fingerprint| self.find_ended(id, fingerprint.into())).transpose()?;
        let due = self.list(
            self.tables.times(Table::Schedule, id, queue.schedule.from.min(now), now),
            1,
            |_, _| Ok(()),
        )?;
        let (shard, found) =
            (summary(id, &queue, !due.is_empty()), found.flatten().map(|(_, payload)| payload));
        let account = query.with_account.then(|| self.account(id)).transpose()?;
        let Some((head, rounds)) = queue.head.zip(queue.rounds) else {
            return Ok(Report {
                head: None,
                shard,
                found,
                account,
                surveyed: None,
                groups: queue.shard.map_or_default(|it| it.groups),
            });
        };
        let spec = if query.with_spec { self.spec(id)? } else { None };
        let settings = Settings {
            revision: head.revision,
            spec_revision: head.spec_revision,
            is_paused: queue.state == QueueState::Paused,
            is_cancelled: queue.state == QueueState::Cancelled,
            round: rounds.round,
            refreshes: rounds.refreshes,
            ..Settings::new(head.groups(), &queue.config, spec, rounds.schedule)
        };
        let head = HeadReport { id, state: *head, settings, is_round_due: rounds.is_next_due(now) };
        Ok(Report { groups: head.state.groups(), head: Some(head), shard, found, account, surveyed: None })
    }

    /// The oldest batches of a shard for each receiver that is not `excluded`. Any replica will do, however old.
    pub fn outbox(&self, name: &str, excluded: &BTreeSet<u32>) -> Result<Outbox> {
        let Some((id, Queue { shard: Some(shard), .. })) = self.queue_record(name)? else {
            return Ok(Outbox::default());
        };
        let mut deliveries = Vec::new();
        for (&to, peer) in shard.peers.iter().filter(|(to, peer)| peer.bytes > 0 && !excluded.contains(to)) {
            let (from, end) = self.tables.batches(id, to, peer.acknowledged, peer.sent);
            let (mut rows, mut bytes) = (Vec::new(), 0);
            self.reader.scan(Family::State, &from, &end, &mut |_, value| {
                rows.push(value.to_vec());
                bytes += value.len();
                match bytes < limits::DELIVERY_BYTES && rows.len() < limits::DELIVERY_BATCHES {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            })?;
            let batches = rows.into_iter().map(Batch::from_row).collect::<Result<_>>()?;
            deliveries.push((to, Delivery { from: shard.group, batches }));
        }
        Ok(Outbox { head: shard.head, deliveries })
    }
}
