//! When a queue next has work. With these reads, a job that waits needs no log entries, and one that sleeps no crawler.

use dolomedes_storage::Result;

use super::{QueueInfo, State, queue_info, shards::rounds_of};
use crate::{
    command::{Claimed, Command, LogTime, QueueId, QueueState},
    machine::{
        claim::{bad_ttl, can_grant},
        records::{NamedQueue, Queue, Record as _, Timeline},
        tables::Table,
    },
};

/// A job's queue, and when it needs a crawler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlook {
    /// The queue.
    pub info: QueueInfo,
    /// The time until then, which may be too short. `None` if only another command can give it work.
    pub due_ms: Option<u64>,
    /// See [`Rounds::refreshes`](crate::command::rounds::Rounds::refreshes).
    pub refreshes: u64,
    /// It has finished, and [`Rounds::reached_nothing`](crate::command::rounds::Rounds::reached_nothing).
    pub reached_nothing: bool,
}

impl State<'_> {
    /// The reply to `command` if it is a claim that would grant nothing and change nothing.
    pub fn empty_claim(&self, command: &Command) -> Result<Option<Claimed>> {
        let Command::Claim { queue: id, consumer, more, ttl_ms, .. } = command else { return Ok(None) };
        let Some(queue) = self.record::<Queue>(&self.tables.of_queue(Table::Queue, *id))? else {
            return Ok(None);
        };
        if !more.is_empty() || bad_ttl(*ttl_ms).is_some() || queue.state != QueueState::Running {
            return Ok(None);
        }
        let now = self.now()?;
        let due = self.claim_due(*id, &queue, can_grant(&queue), now)?;
        // A claim makes delayed messages ready even if it cannot grant them.
        let promotes = queue.delayed.count > 0 && queue.delayed.from <= now;
        if promotes || due.is_some_and(|at| at <= now) {
            return Ok(None);
        }
        if self.consumer(consumer.node)?.is_none_or(|known| known.consumer != *consumer) {
            return Ok(None);
        }
        Ok(Some(Claimed { grants: Vec::new(), state: queue.state, next_due_ms: due.map(|at| at - now) }))
    }

    /// The queues whose names begin with `prefix`, by name.
    pub fn outlooks(&self, prefix: &str) -> Result<Vec<Outlook>> {
        let now = self.now()?;
        let mut outlooks = Vec::new();
        let names = self.tables.keyed_under(Table::Name, prefix.as_bytes());
        for NamedQueue(id) in self.list(names, usize::MAX, |_, value| NamedQueue::decode(&value))? {
            if let Some(queue) = self.record::<Queue>(&self.tables.of_queue(Table::Queue, id))? {
                let due_ms = self.work_due(id, &queue, now)?.map(|at| at.saturating_sub(now));
                let rounds = rounds_of(queue.clone()).unwrap_or_default();
                let info = queue_info(id, queue);
                let reached_nothing =
                    info.state == QueueState::Finished && rounds.reached_nothing(&info.counters);
                outlooks.push(Outlook { info, due_ms, refreshes: rounds.refreshes, reached_nothing });
            }
        }
        Ok(outlooks)
    }

    /// Crawlers do more than claim: they enable rounds, queue seeds, reconcile items, and coordinate shards.
    fn work_due(&self, id: QueueId, queue: &Queue, now: LogTime) -> Result<Option<LogTime>> {
        if queue.state != QueueState::Running {
            return Ok(None);
        }
        let Some(rounds) = queue.rounds.as_ref().filter(|rounds| rounds.to_replace.is_none()) else {
            return Ok(Some(now));
        };
        if let Some(head) = &queue.head {
            let is_settled = head.ledger.iter().all(|shard| {
                !shard.is_unavailable && shard.summary.queue > 0 && shard.summary.revision == head.revision
            });
            let next_round = rounds.schedule.map(|schedule| rounds.began.saturating_add(schedule.min_ms));
            return Ok(if is_settled { next_round } else { Some(now) });
        }
        let expects_urls = match &queue.shard {
            Some(shard) => !shard.is_seeded || shard.outbox_bytes() > 0,
            None => queue.counters.accepted == 0,
        };
        let has_backlog = rounds.backlog.is_some_and(|backlog| backlog.since.is_some());
        if expects_urls || has_backlog || queue.expiry.count > 0 {
            return Ok(Some(now));
        }
        // A shard may get more of the budget from the others.
        self.claim_due(id, queue, can_grant(queue) || queue.shard.is_some(), now)
    }

    /// When a claim on a running queue next has something to do.
    fn claim_due(
        &self,
        id: QueueId,
        queue: &Queue,
        can_grant: bool,
        now: LogTime,
    ) -> Result<Option<LogTime>> {
        if queue.review.is_some() {
            return Ok(Some(now));
        }
        let mut times = vec![queue.rounds_due(now), self.earliest(id, Table::Expiry, &queue.expiry)?];
        if can_grant {
            times.push(self.earliest(id, Table::Schedule, &queue.schedule)?);
            times.push(self.earliest(id, Table::Delayed, &queue.delayed)?);
        }
        Ok(times.into_iter().flatten().min())
    }

    fn earliest(&self, id: QueueId, table: Table, timeline: &Timeline) -> Result<Option<LogTime>> {
        if timeline.count == 0 {
            return Ok(None);
        }
        let mut first =
            self.list(self.tables.times(table, id, timeline.from, LogTime::MAX), 1, |mut key, _| {
                key.u64()?;
                Ok(key.u64()?)
            })?;
        Ok(first.pop())
    }
}
