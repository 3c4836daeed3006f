//! Withdraws the dependent messages that a budget has left in the queue when a round begins. They would run with the data of
//! an earlier round, and then again when this round puts them.

use bytes::Bytes;
use dolomedes_storage::Result;

use super::{
    apply::ApplyContext,
    limits,
    records::{Queue, Stored, take},
    tables::{parts, tail_id},
};
use crate::command::{
    QueueId,
    rounds::{Pass, Recurring},
};

impl Queue {
    /// Whether a round that begins now may do that. A message that is leased counts as visited in the new round, so it would
    /// not put its dependent messages again. Reconciliation shows that all replicas have cluster version 4.
    pub(super) fn can_withdraw_leftovers(&self) -> bool {
        let is_reconciled = self.rounds.as_ref().is_some_and(|rounds| rounds.backlog.is_some());
        is_reconciled && self.head.is_none() && self.counters.leased == 0
    }
}

impl ApplyContext<'_, '_> {
    /// Takes a ready message out of the queue if it is a leftover, as if its last put had not happened.
    pub(super) fn withdraw_leftover(
        &mut self,
        id: QueueId,
        pass: &Pass,
        row: Vec<u8>,
        message: Stored,
    ) -> Result<()> {
        // A download has the top priority, and holds an item that may not be extracted again. An attempt may have claimed keys.
        if message.priority == limits::TOP_PRIORITY || message.attempts > 0 {
            return Ok(());
        }
        let recurring = Recurring::of(&message.payload).filter(|recurring| !recurring.lost);
        let Some(fingerprint) = recurring.and_then(|it| it.fingerprint).map(u128::from) else {
            return Ok(());
        };
        let Some(mut tracked) = self.tracked(id, fingerprint)? else { return Ok(()) };
        let is_leftover = tracked.dependent && tracked.round < self.existing(id)?.round();
        let has_ended_before = tracked.ended_at > 0;
        // Deleting a message also forgets how many lead to it.
        let is_shared = !has_ended_before && tracked.references > 1;
        if !is_leftover
            || is_shared
            || tracked.retiring
            || tracked.is_repeat
            || tracked.id() != tail_id(&row)?
        {
            return Ok(());
        }
        let mut parts = parts(&row);
        parts.u64()?;
        let key = Bytes::from(parts.bytes()?);
        let now = self.now;
        let mut context = self.existing_key(id, &key)?;
        if pass.only_exhausted && !context.key.exhausted || !context.take_ready(row)? {
            return Ok(());
        }
        if !has_ended_before {
            take(&mut context.queue.counters.accepted, 1, "accepted messages")?;
            return self.untrack(id, fingerprint, &tracked);
        }
        context.finish(tracked.id(), Some(message), 0, 0, None);
        // Its last result counts as done again.
        if let Some(rounds) = &mut context.queue.rounds {
            rounds.past_results = rounds.past_results.saturating_sub(1);
        }
        tracked.ended_at = now;
        tracked.better = None;
        self.track(id, fingerprint, &tracked);
        Ok(())
    }
}
