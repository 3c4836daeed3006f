//! Finds one message by its fingerprint or its payload.

use std::ops::ControlFlow;

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::State;
use crate::{
    command::QueueId,
    machine::{
        records::{Dead, Done, Leased, Stored, Tracked},
        tables::{Range, Table, parts, tail_id, under},
    },
};

/// Where a message is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are the states of promise 2")]
pub enum Place {
    /// `ahead`: the messages of its key that come first.
    Ready {
        ahead: u64,
    },
    Leased,
    Delayed {
        wait_ms: u64,
    },
    Done,
    Dead {
        reason: String,
    },
}

impl State<'_> {
    /// Whether the queue's seen set has the fingerprint.
    pub fn has_seen(&self, queue: QueueId, fingerprint: u128) -> Result<bool> {
        Ok(self.reader.get(Family::Seen, &self.tables.seen(queue, fingerprint))?.is_some())
    }

    /// A message that has ended in a queue with rounds, and its payload.
    pub fn find_ended(&self, queue: QueueId, fingerprint: u128) -> Result<Option<(Place, Bytes)>> {
        let get = |row: Vec<u8>| self.reader.get(Family::State, &row);
        let Some(row) = get(self.tables.tracked(queue, fingerprint))?.map(Tracked::from_row).transpose()?
        else {
            return Ok(None);
        };
        if let Some(done) = get(self.tables.done(queue, row.ended_at, row.id()))? {
            return Ok(Some((Place::Done, Done::decode(done)?.message.payload)));
        }
        let dead = get(self.tables.dead(queue, row.id()))?.map(Dead::decode).transpose()?;
        Ok(dead.map(|dead| (Place::Dead { reason: dead.reason }, dead.message.payload)))
    }

    /// The first ready, leased or delayed message of `key` whose payload `matches`. Scans all messages of the key.
    pub fn find_queued(
        &self,
        queue: QueueId,
        key: &[u8],
        matches: impl Fn(&Bytes) -> bool,
    ) -> Result<Option<(Place, Bytes)>> {
        let of_key = under(self.tables.of_key(Table::Message, queue, key));
        if let Some((ahead, row, payload)) = self.search(of_key, &matches)? {
            let leased: Option<Leased> = self.record(&self.tables.of_key(Table::Leased, queue, key))?;
            let id = tail_id(&row)?;
            let is_leased = leased.is_some_and(|leased| leased.0.contains_key(&id));
            return Ok(Some((if is_leased { Place::Leased } else { Place::Ready { ahead } }, payload)));
        }
        let Some((_, row, payload)) =
            self.search(self.tables.all_of_queue(Table::Delayed, queue), &matches)?
        else {
            return Ok(None);
        };
        let mut parts = parts(&row);
        parts.u64()?;
        Ok(Some((Place::Delayed { wait_ms: parts.u64()?.saturating_sub(self.now()?) }, payload)))
    }

    /// The position, row key and payload of the first match.
    fn search(
        &self,
        (from, to): Range,
        matches: impl Fn(&Bytes) -> bool,
    ) -> Result<Option<(u64, Vec<u8>, Bytes)>> {
        let (mut position, mut found) = (0, Ok(None));
        self.reader.scan(Family::State, &from, &to, &mut |row, value| {
            match Stored::decode(value.to_vec()) {
                Ok(message) if !matches(&message.payload) => {
                    position += 1;
                    return ControlFlow::Continue(());
                }
                message => found = message.map(|message| Some((position, row.to_vec(), message.payload))),
            }
            ControlFlow::Break(())
        })?;
        found
    }
}
