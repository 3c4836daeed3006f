//! Consumer groups: their positions, their consumers and the delivery of new entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use dolomedes_storage::{Result, codec::key::KeyBuilder, engine::Family};

use super::{STEP, Streams, pending::Delivery};
use crate::{
    command::streams::{Action, Deliver, Fault, Id, Op, Outcome, Position, Range, Stream},
    machine::tables::Table,
};

/// The row of a group.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Group {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(message, required, tag = "2")]
    pub last_delivered: Id,
    #[prost(uint64, optional, tag = "3")]
    pub entries_read: Option<u64>,
    #[prost(message, required, tag = "4")]
    pub pending: Extent,
    #[prost(uint64, tag = "5")]
    pub consumers: u64,
}

/// The row of a consumer.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Consumer {
    #[prost(uint64, tag = "1")]
    pub seen_at: u64,
    #[prost(message, required, tag = "2")]
    pub pending: Extent,
}

/// The number of pending entries, and bounds on their ids. These keep scans away from rows that are deleted but not yet compacted.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Extent {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(message, required, tag = "2")]
    pub low: Id,
    #[prost(message, required, tag = "3")]
    pub high: Id,
}

impl Extent {
    pub(super) fn add(&mut self, id: Id) {
        let (low, high) = if self.count == 0 { (id, id) } else { (self.low.min(id), self.high.max(id)) };
        *self = Self { count: self.count + 1, low, high };
    }

    pub(super) fn may_have(&self, id: Id) -> bool {
        self.count > 0 && (self.low..=self.high).contains(&id)
    }
}

/// A group during one operation.
pub(super) struct OpenGroup {
    pub state: Group,
    /// Those that the operation has changed.
    pub consumers: BTreeMap<Bytes, Consumer>,
}

impl Stream {
    /// Whether an entry from `id` on has been deleted from the middle.
    fn has_gap_from(&self, id: Id) -> bool {
        self.length > 0 && self.max_deleted >= self.first.max(id)
    }

    /// The number of entries that were ever added up to `id`, if the ends of the stream tell it.
    fn added_upto(&self, id: Id) -> Option<u64> {
        if self.added == 0 || id == self.last || self.length == 0 && id < self.last {
            return Some(self.added);
        }
        (id <= self.first && !self.has_gap_from(Id::MIN))
            .then(|| self.added - self.length + u64::from(id == self.first))
    }
}

impl Group {
    /// The entries that it has yet to get.
    pub(super) fn lag(&self, stream: &Stream) -> Option<u64> {
        let counted = self.entries_read.filter(|_| !stream.has_gap_from(self.last_delivered));
        Some(stream.added.saturating_sub(counted.or_else(|| stream.added_upto(self.last_delivered))?))
    }
}

impl Streams<'_, '_> {
    fn group_row(&self, name: &[u8]) -> Vec<u8> {
        self.row(Table::StreamGroup).bytes(name).build()
    }

    /// The start of the rows that a group has in `table`.
    pub(super) fn row_of(&self, table: Table, group: &Group) -> KeyBuilder {
        self.row(table).u64(group.number)
    }

    pub(super) fn consumer_row(&self, group: &Group, name: &[u8]) -> Vec<u8> {
        self.row_of(Table::StreamConsumer, group).bytes(name).build()
    }

    /// Returns a consumer for writing, after creating it if necessary.
    pub(super) fn consumer<'g>(&self, group: &'g mut OpenGroup, name: &Bytes) -> Result<&'g mut Consumer> {
        let mut stored = None;
        if !group.consumers.contains_key(name) {
            stored = self.load(&self.consumer_row(&group.state, name))?;
            group.state.consumers += u64::from(stored.is_none());
        }
        let new = Consumer { seen_at: self.now, pending: Extent::default() };
        Ok(group.consumers.entry(name.clone()).or_insert(stored.unwrap_or(new)))
    }

    pub(super) fn create_group(&mut self, name: &[u8], position: &Position) -> Result<Outcome> {
        let row = self.group_row(name);
        if self.load::<Group>(&row)?.is_some() {
            return Ok(Fault::GroupExists.into());
        }
        let group = Group {
            number: self.take_number()?,
            last_delivered: position.after.unwrap_or(self.open.state.last),
            entries_read: position.entries_read,
            ..Group::default()
        };
        self.save(row, &group);
        self.open.state.groups += 1;
        Ok(Outcome::default())
    }

    pub(super) fn apply_to_group(&mut self, op: &Op, action: &Action) -> Result<Outcome> {
        let row = self.group_row(op.group());
        let Some(stored) = self.load::<Group>(&row)? else { return Ok(Fault::NoGroup.into()) };
        let mut open = OpenGroup { state: stored, consumers: BTreeMap::new() };
        let (group, consumer) = (&mut open, &op.consumer.clone().unwrap_or_default());
        let outcome = match action {
            Action::Deliver(deliver) => self.deliver(group, consumer, *deliver)?,
            Action::Redeliver(range) => self.redeliver(group, consumer, *range)?,
            Action::Acknowledge(acknowledge) => self.acknowledge(group, &acknowledge.ids)?,
            Action::Claim(claim) => self.claim(group, consumer, claim)?,
            Action::AutoClaim(claim) => self.auto_claim(group, consumer, *claim)?,
            Action::ListPending(list) => self.list_pending(
                &stored,
                list.of_consumer.then_some(consumer),
                list.range,
                list.min_idle_ms,
            )?,
            Action::DescribeGroup(()) => {
                self.describe_group(op.group.clone().unwrap_or_default(), &stored)?
            }
            Action::MoveGroup(position) => {
                group.state.last_delivered = position.after.unwrap_or(self.open.state.last);
                group.state.entries_read = position.entries_read;
                self.open.wakes = true;
                Outcome::default()
            }
            Action::DeleteGroup(()) => return self.delete_group(row, &stored),
            Action::CreateConsumer(()) => {
                self.consumer(group, consumer)?;
                Outcome::counted(group.state.consumers - stored.consumers)
            }
            Action::DeleteConsumer(()) => self.delete_consumer(group, consumer)?,
            _ => Outcome::default(),
        };

        for (name, consumer) in &open.consumers {
            self.save(self.consumer_row(&stored, name), consumer);
        }
        if open.state != stored {
            self.save(row, &open.state);
        }
        Ok(outcome)
    }

    fn delete_group(&mut self, row: Vec<u8>, group: &Group) -> Result<Outcome> {
        for table in [Table::StreamConsumer, Table::StreamPending, Table::StreamOwned] {
            self.clear(self.row_of(table, group))?;
        }
        self.rows.delete(Family::State, row);
        self.open.state.groups -= 1;
        self.open.wakes = true;
        Ok(Outcome::counted(true))
    }

    fn delete_consumer(&mut self, group: &mut OpenGroup, name: &Bytes) -> Result<Outcome> {
        let owned = self.list_pending(&group.state, Some(name), Range::first(u64::MAX), 0)?;
        for pending in &owned.pending {
            self.release(group, pending.id, name)?;
        }
        if owned.cut_at.is_none() {
            // One that does not exist is created here, so the count stays right.
            self.consumer(group, name)?;
            group.consumers.remove(name);
            group.state.consumers -= 1;
            self.rows.delete(Family::State, self.consumer_row(&group.state, name));
        }
        Ok(Outcome { cut_at: owned.cut_at, ..Outcome::counted(owned.pending.len() as u64) })
    }

    fn deliver(&mut self, group: &mut OpenGroup, consumer: &Bytes, deliver: Deliver) -> Result<Outcome> {
        let outcome = self.range(Range::after(group.state.last_delivered, deliver.count))?;
        if !outcome.entries.is_empty() {
            self.consumer(group, consumer)?.seen_at = self.now;
        }

        let stream = self.open.state;
        for id in outcome.entries.iter().map(|entry| entry.id) {
            let counted = group.state.entries_read.filter(|_| !stream.has_gap_from(id));
            group.state.entries_read = counted.map(|read| read.saturating_add(1)).or(stream.added_upto(id));
            group.state.last_delivered = id;
            if deliver.no_ack {
                continue;
            }
            // A group that was moved back gets entries that are still pending.
            let before = self.delivery(&group.state, id)?;
            self.assign(group, id, before, &Delivery { consumer: consumer.clone(), at: self.now, count: 1 })?;
            self.spent += STEP;
        }
        Ok(outcome)
    }
}
