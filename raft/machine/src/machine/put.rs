//! Adding messages, each at most once by its fingerprint.

use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    key_context::KeyContext,
    limits,
    outbox::Outgoing,
    records::{Key, Stored},
    tables::Table,
};
use crate::{
    command::{
        MessageId, NewMessage, PutStatus, QueueId, Refusal, Reply, filtered_put::FilteredPut,
        rounds::Recurring,
    },
    machine::overlay::Overlay,
};

/// A fingerprint's row key, and whether the seen set contains it.
#[derive(Clone)]
pub(super) struct SeenLookup {
    row: Vec<u8>,
    known: bool,
    /// What the row gets if the message is accepted.
    pub(super) value: &'static [u8],
}

/// Whether a message is within the limits.
pub(super) fn is_valid(message: &NewMessage) -> bool {
    (1..=limits::KEY_BYTES).contains(&message.key.len())
        && message.priority <= limits::TOP_PRIORITY
        && (message.payload.len() <= limits::PAYLOAD_BYTES
            || message.payload.len() <= limits::LARGE_PAYLOAD_BYTES
                && Recurring::of(&message.payload).is_some_and(|it| it.is_large))
}

impl ApplyContext<'_, '_> {
    pub(super) fn put(&mut self, id: QueueId, messages: &[NewMessage]) -> Result<Reply> {
        self.put_remaining(id, messages, &vec![false; messages.len()])
    }

    /// The `removed` messages only use up their ids.
    fn put_remaining(&mut self, id: QueueId, messages: &[NewMessage], removed: &[bool]) -> Result<Reply> {
        let first = self.ordinal;
        self.ordinal = first.saturating_add(u32::try_from(removed.len()).unwrap_or(u32::MAX));
        let ordinals =
            removed.iter().zip(first..).filter(|(removed, _)| !**removed).map(|(_, ordinal)| ordinal);
        if messages.len() > limits::PUT_MESSAGES {
            return Ok(Reply::Refused(Refusal::Invalid(format!(
                "{} messages are put at once, at most {} are allowed",
                messages.len(),
                limits::PUT_MESSAGES
            ))));
        }
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        if queue.head.is_some() {
            return Ok(Reply::Refused(Refusal::Invalid(
                "the queue takes messages only in its shards".to_owned(),
            )));
        }
        let has_rounds = queue.rounds.is_some();
        let mut outgoing = queue.shard.as_deref().map(Outgoing::new);
        let lookups = self.look_up(id, messages)?;
        let mut statuses = Vec::with_capacity(messages.len());
        for ((message, lookup), ordinal) in messages.iter().zip(lookups).zip(ordinals) {
            if let Some(status) = outgoing.as_mut().and_then(|outgoing| outgoing.take(message)) {
                statuses.push(status);
                continue;
            }
            let id_of = MessageId { index: self.number, ordinal };
            statuses.push(match message.fingerprint.filter(|_| has_rounds) {
                Some(fingerprint) => self.put_recurring(id, id_of, fingerprint, message, lookup)?,
                None => self.put_one(id, id_of, message, lookup)?,
            });
        }
        for (to, batch) in outgoing.into_iter().flat_map(Outgoing::into_batches) {
            self.send(id, to, batch)?;
        }
        self.update_state(id)?;
        Ok(Reply::Put(statuses))
    }

    pub(super) fn put_filtered(&mut self, put: &FilteredPut) -> Result<Reply> {
        let Some((id, messages)) = put.remaining() else {
            return Ok(Reply::Refused(Refusal::Invalid("the flags do not match the put".to_owned())));
        };
        let statuses = match self.put_remaining(id, &messages, &put.removed)? {
            Reply::Put(statuses) => statuses,
            refused => return Ok(refused),
        };
        let duplicates = &mut self.existing(id)?.counters.duplicates;
        *duplicates = duplicates.saturating_add((put.removed.len() - messages.len()) as u64);
        Ok(Reply::Put(put.statuses(statuses)))
    }

    /// Looks up all fingerprints in one read, skipping those that the Bloom filter rules out.
    fn look_up(&self, id: QueueId, messages: &[NewMessage]) -> Result<Vec<Option<SeenLookup>>> {
        let mut lookups = vec![None; messages.len()];
        let mut rows = Vec::new();
        let mut asked = Vec::new();
        for (at, message) in messages.iter().enumerate() {
            let Some(fingerprint) = message.fingerprint else { continue };
            let row = self.tables.seen(id, fingerprint);
            if self.seen.may_contain(id, fingerprint) {
                rows.push(row.clone());
                asked.push(at);
            }
            lookups[at] = Some(SeenLookup { row, known: false, value: &[] });
        }
        let found = self.store.rows.get_many(Family::Seen, &rows)?;
        for (at, value) in asked.into_iter().zip(found) {
            if let Some(lookup) = &mut lookups[at] {
                lookup.known = value.is_some();
            }
        }
        Ok(lookups)
    }

    pub(super) fn put_one(
        &mut self,
        id: QueueId,
        message_id: MessageId,
        message: &NewMessage,
        lookup: Option<SeenLookup>,
    ) -> Result<PutStatus> {
        if !is_valid(message) {
            return Ok(PutStatus::Invalid);
        }
        let (tables, now) = (self.tables, self.now);
        let Overlay { rows, queues, keys, leased, .. } = &mut *self.store;
        let Some(queue) = queues.get(rows, id, |&id| tables.of_queue(Table::Queue, id))? else {
            return Ok(PutStatus::Invalid);
        };
        // Already stored, or added earlier in this chunk.
        if lookup.as_ref().is_some_and(|lookup| rows.is_present(Family::Seen, &lookup.row, lookup.known)) {
            queue.counters.duplicates = queue.counters.duplicates.saturating_add(1);
            return Ok(PutStatus::Duplicate);
        }
        if queue.live() >= queue.config.capacity {
            return Ok(PutStatus::Full);
        }
        let (delay_ms, known_keys) = (queue.config.key_delay_ms, &mut queue.counters.keys);
        let key = keys.get_or(
            rows,
            (id, message.key.clone()),
            |(id, name)| tables.of_key(Table::Key, *id, name),
            || {
                *known_keys += 1;
                Key::new(delay_ms)
            },
        )?;
        if let (Some(lookup), Some(fingerprint)) = (lookup, message.fingerprint) {
            rows.put(Family::Seen, lookup.row, lookup.value.to_vec());
            self.seen.insert(id, fingerprint);
        }
        let mut context = KeyContext { rows, tables, now, id, queue, name: &message.key, key, leased };
        context.check_budget()?;
        context.queue.counters.accepted += 1;
        let stored = Stored {
            priority: message.priority,
            attempts: 0,
            lost: 0,
            free: 0,
            payload: message.payload.clone(),
        };
        if message.delay_ms == 0 {
            context.add_ready(message_id, &stored, now);
        } else {
            context.add_delayed(message_id, &stored, now.saturating_add(message.delay_ms));
        }
        Ok(PutStatus::Accepted)
    }
}
