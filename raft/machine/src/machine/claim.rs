//! Leasing keys and their messages.

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    key_context::room_in,
    limits,
    records::Queue,
    tables::{Table, parts},
};
use crate::command::{
    Claimed, Consumer, Grant, LeaseRef, LeaseRefill, LogTime, QueueId, QueueState, Refusal, Reply,
};

/// How many rows of the schedule one scan brings into memory.
const PAGE: usize = 256;

/// Exhausted keys that one claim may step over when a budget was lowered; the rest waits for the next claim.
const STALE_KEYS: usize = 1_024;

/// One claim being executed.
struct Claim {
    queue: QueueId,
    consumer: Consumer,
    /// When its leases end.
    expires_at: LogTime,
    /// The remaining allowance of messages and bytes.
    left: u64,
    bytes: usize,
    /// Whether keys count towards `bytes`.
    counts_keys: bool,
}

/// Rejects an invalid lease TTL.
pub(super) fn bad_ttl(ttl_ms: u64) -> Option<Reply> {
    (ttl_ms == 0 || ttl_ms > limits::TTL_MS).then(|| {
        Reply::Refused(Refusal::Invalid(format!(
            "a lease of {ttl_ms} ms; 1 to {} are allowed",
            limits::TTL_MS
        )))
    })
}

/// Rejects a command with too many leases.
pub(super) fn too_many_leases(count: usize) -> Option<Reply> {
    (count > limits::LEASES_PER_COMMAND).then(|| {
        let most = limits::LEASES_PER_COMMAND;
        Reply::Refused(Refusal::Invalid(format!("{count} leases at once, at most {most} are allowed")))
    })
}

/// Whether the budgets and limits of a queue allow another lease.
pub(super) fn can_grant(queue: &Queue) -> bool {
    room_in(queue) > 0 && queue.expiry.count < limits::LEASES_PER_QUEUE
}

impl ApplyContext<'_, '_> {
    /// Promotes due messages, renews and refills the leases in `more`, removes expired leases, then grants new ones. In this
    /// order, an owner can still renew a lease that has expired but was not yet removed.
    pub(super) fn claim(
        &mut self,
        id: QueueId,
        consumer: Consumer,
        (keys, per_key): (u32, u32),
        more: &[LeaseRefill],
        ttl_ms: u64,
        max_bytes: Option<usize>,
    ) -> Result<Reply> {
        if let Some(refused) = bad_ttl(ttl_ms).or_else(|| too_many_leases(more.len())) {
            return Ok(refused);
        }
        if self.queue(id)?.is_none() {
            return Ok(Reply::Refused(Refusal::NoQueue(id)));
        }
        if let Err(refused) = self.check_consumer(consumer)? {
            return Ok(refused);
        }
        let mut claim = Claim {
            queue: id,
            consumer,
            expires_at: self.now.saturating_add(ttl_ms),
            left: limits::CLAIM_MESSAGES,
            bytes: max_bytes.unwrap_or(usize::MAX).min(limits::PAYLOAD_BYTES_AT_ONCE),
            counts_keys: max_bytes.is_some(),
        };
        let mut steps = limits::CATCH_UP_STEPS;
        self.promote(id, &mut steps)?;
        self.update_state(id)?;
        let running = self.grants(id)?;
        let mut got_more = Vec::new();
        for more in more {
            let limit = if running { u64::from(more.messages) } else { 0 };
            got_more.extend(self.grant_more(&mut claim, more, limit)?);
        }
        self.expire(id, &mut steps)?;
        self.update_state(id)?;
        let mut grants = Vec::new();
        if self.grants(id)? {
            self.grant_keys(&mut claim, keys as usize, per_key.into(), &mut grants)?;
            self.update_state(id)?;
        }
        grants.append(&mut got_more);
        let state = self.existing(id)?.state;
        Ok(Reply::Claimed(Claimed { grants, state, next_due_ms: self.next_due(id)? }))
    }

    /// Whether a queue hands out messages. A refresh first makes all of them ready, so that they go by priority.
    fn grants(&mut self, id: QueueId) -> Result<bool> {
        let queue = self.existing(id)?;
        let pass = queue.rounds.as_ref().and_then(|rounds| rounds.pass.as_ref());
        Ok(queue.state == QueueState::Running && !pass.is_some_and(|pass| pass.refresh))
    }

    fn grant_more(&mut self, claim: &mut Claim, more: &LeaseRefill, limit: u64) -> Result<Option<Grant>> {
        let now = self.now;
        let LeaseRef { key: name, fence } = &more.lease;
        let Some(mut context) = self.key_context(claim.queue, name)? else { return Ok(None) };
        if !context.is_held(claim.consumer, *fence) {
            return Ok(None);
        }
        context.extend_lease(claim.expires_at)?;
        let limit = if context.key.exhausted { 0 } else { limit.min(claim.left).min(context.room()) };
        let ready = context.next_ready(limit, &mut claim.bytes)?;
        let messages = context.grant(ready, &mut claim.bytes)?;
        if messages.is_empty() {
            return Ok(None);
        }
        claim.left -= messages.len() as u64;
        if let Some(lease) = context.key.lease.as_mut() {
            lease.release = false;
        }
        Ok(Some(Grant {
            lease: more.lease.clone(),
            ttl_ms: context.key.lease.map_or(0, |lease| lease.expires_at.saturating_sub(now)),
            hold_ms: context.key.hold_until.saturating_sub(now),
            delay_ms: context.key.delay_ms,
            note: None,
            messages,
            ready_left: context.ready_left(),
        }))
    }

    /// Leases up to `keys` keys from the front of the schedule.
    fn grant_keys(
        &mut self,
        claim: &mut Claim,
        keys: usize,
        per_key: u64,
        grants: &mut Vec<Grant>,
    ) -> Result<()> {
        let (id, tables, now) = (claim.queue, self.tables, self.now);
        let keys = keys.min(limits::LEASES_PER_COMMAND);
        let mut stale = 0;
        while grants.len() < keys && per_key > 0 && stale < STALE_KEYS {
            let queue = self.existing(id)?;
            if queue.schedule.count == 0 || queue.schedule.from > now {
                return Ok(());
            }
            let limit = PAGE.min(keys - grants.len());
            let (from, to) = tables.times(Table::Schedule, id, queue.schedule.from, now);
            let due = self.store.rows.first(Family::State, (&from, &to), limit)?;
            let through = due.len() < limit;
            for (row, _) in due {
                let queue = self.existing(id)?;
                if claim.left == 0 || claim.bytes == 0 || !can_grant(queue) {
                    return Ok(());
                }
                let mut parts = parts(&row);
                parts.u64()?;
                let (at, name) = (parts.u64()?, Bytes::from(parts.bytes()?));
                queue.schedule.from = at;
                match self.grant_key(claim, name, per_key)? {
                    Some(grant) => grants.push(grant),
                    None => stale += 1,
                }
            }
            if through {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Leases one key of the schedule; `None` if it turns out to be at its budget, or has to wait for the next claim.
    fn grant_key(&mut self, claim: &mut Claim, name: Bytes, per_key: u64) -> Result<Option<Grant>> {
        let (id, index, now) = (claim.queue, self.number, self.now);
        let mut context = self.existing_key(id, &name)?;
        context.check_budget()?;
        if context.key.exhausted {
            return Ok(None);
        }
        // The retry that has held the key may be among the due messages that are not promoted yet.
        let (config, delayed) = (&context.queue.config, context.queue.delayed);
        if config.is_strict
            && context.key.delayed > 0
            && (delayed.from..=now).contains(&context.key.hold_until)
        {
            claim.left = 0;
            return Ok(None);
        }

        let mut ready = context.next_ready(per_key.min(claim.left).min(context.room()), &mut claim.bytes)?;
        if let Some(suspect) = ready.iter().position(|(_, message)| message.is_suspect(&context.queue.config))
        {
            let is_alone = suspect == 0 && claim.left == limits::CLAIM_MESSAGES;
            ready.truncate(suspect + usize::from(is_alone));
            claim.left = 0;
            if ready.is_empty() {
                return Ok(None);
            }
        }
        context.begin_lease(claim.consumer, index, claim.expires_at)?;
        let messages = context.grant(ready, &mut claim.bytes)?;
        claim.left = claim.left.saturating_sub(messages.len() as u64);
        if claim.counts_keys {
            claim.bytes = claim.bytes.saturating_sub(name.len());
        }
        let (fence, delay_ms) = (context.key.last_fence, context.key.delay_ms);
        let (ready_left, noted) = (context.ready_left(), context.key.noted);
        let note = if noted {
            let row = self.tables.of_key(Table::Note, id, &name);
            self.store.rows.get(Family::State, &row)?.map(Bytes::from)
        } else {
            None
        };
        Ok(Some(Grant {
            lease: LeaseRef { key: name, fence },
            ttl_ms: claim.expires_at.saturating_sub(now),
            hold_ms: 0,
            delay_ms,
            note,
            messages,
            ready_left,
        }))
    }

    /// Time until the next scheduled key, delayed message or lease expiry. Ignores work blocked by a budget or limit. `None`
    /// if the queue grants no claims.
    fn next_due(&mut self, id: QueueId) -> Result<Option<u64>> {
        let queue = self.existing(id)?;
        if queue.state != QueueState::Running {
            return Ok(None);
        }
        if queue.review.is_some() {
            return Ok(Some(0));
        }
        let open = can_grant(queue);
        let mut due = self.earliest(id, Table::Expiry)?.into_iter().chain(self.rounds_due(id)?).min();
        if open {
            for table in [Table::Schedule, Table::Delayed] {
                due = due.into_iter().chain(self.earliest(id, table)?).min();
            }
        }
        Ok(due.map(|at| at.saturating_sub(self.now)))
    }
}
