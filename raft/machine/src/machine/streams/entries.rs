//! The entries of a stream. Those that one batch adds share rows, called runs, which are stored under their last id.
//!
//! Trimming rewrites no run. It deletes whole ones, and hides the start of another by raising the stream's first id.

use std::{iter, mem};

use bytes::Bytes;
use dolomedes_storage::{
    Result,
    codec::{Decoder, Encoder},
    engine::Family,
};

use super::{BUDGET, STEP, Streams};
use crate::{
    command::streams::{Add, Entry, Fault, Id, Outcome, Range, Trim},
    machine::{
        records::{VERSION, open},
        rows::{Order, Row},
        tables::{Table, under},
    },
};

/// A run ends at this size. Deleting an entry rewrites its run.
const RUN_BYTES: usize = 8 << 10;
/// An approximate trim waits until it can remove this many entries.
const TRIM_ENTRIES: u64 = 100;

fn decode(run: &[u8]) -> Result<Vec<(Id, &[u8])>> {
    fn entry<'a>(from: &mut Decoder<'a>) -> Result<(Id, &'a [u8]), dolomedes_storage::codec::DecodeError> {
        Ok((Id { ms: from.uint()?, sequence: from.uint()? }, from.bytes()?))
    }
    Ok(open("run of stream entries", run)?.list(entry)?)
}

impl Streams<'_, '_> {
    fn run_row(&self, id: Id) -> Vec<u8> {
        self.row(Table::StreamRun).u128(id.into()).build()
    }

    fn end_of_runs(&self) -> Vec<u8> {
        under(self.row(Table::StreamRun).build()).1
    }

    fn write_run(&mut self, entries: &[(Id, &[u8])]) {
        let Some((last, _)) = entries.last() else { return };
        let mut to = Encoder::with_capacity(entries.iter().map(|(_, fields)| fields.len() + 16).sum());
        to.u8(VERSION).list(entries, |to, (id, fields)| _ = to.uint(id.ms).uint(id.sequence).bytes(fields));
        self.rows.put(Family::State, self.run_row(*last), to.finish());
    }

    pub(super) fn write_tail(&mut self) {
        let mut tail = mem::take(&mut self.open.tail);
        self.write_run(&Vec::from_iter(
            tail.iter().map(|it| (it.id, it.fields.as_deref().unwrap_or_default())),
        ));
        tail.clear();
        (self.open.tail, self.open.tail_bytes) = (tail, 0);
    }

    /// The run with the first entry from `id` on.
    fn run_from(&mut self, id: Id) -> Result<Option<Row>> {
        self.write_tail();
        Ok(self.rows.first(Family::State, (&self.run_row(id), &self.end_of_runs()), 1)?.pop())
    }

    /// The fields of an entry.
    pub(super) fn find(&mut self, id: Id) -> Result<Option<Bytes>> {
        if id < self.open.state.first {
            return Ok(None);
        }
        let Some((_, run)) = self.run_from(id)? else { return Ok(None) };
        Ok(decode(&run)?.iter().find(|entry| entry.0 == id).map(|entry| Bytes::copy_from_slice(entry.1)))
    }

    pub(super) fn add(&mut self, add: &Add) -> Result<Outcome> {
        let Some(next) = self.open.state.last.next() else { return Ok(Fault::IdsExhausted.into()) };
        let id = match (add.ms, add.sequence) {
            (None, _) => next.max(Id { ms: self.wall_ms, sequence: 0 }),
            (Some(ms), None) if ms == next.ms => next,
            (Some(ms), sequence) => Id { ms, sequence: sequence.unwrap_or(0) },
        };
        if id < next {
            return Ok(Fault::IdTooSmall.into());
        }

        for (id, fields) in id.onwards().zip(iter::once(&add.fields).chain(&add.more)) {
            self.append(id, fields);
        }

        let trimmed = add.trim.as_ref().map(|trim| self.trim(trim)).transpose()?;
        Ok(Outcome { id, ..trimmed.unwrap_or_default() })
    }

    fn append(&mut self, id: Id, fields: &Bytes) {
        let open = &mut self.open;
        if open.state.length == 0 {
            open.state.first = id;
        }
        open.state.last = id;
        open.state.length += 1;
        open.state.added += 1;
        open.wakes = true;
        open.tail.push(Entry { id, fields: Some(fields.clone()) });
        open.tail_bytes += fields.len() + 16;
        if open.tail_bytes >= RUN_BYTES {
            self.write_tail();
        }
    }

    pub(super) fn trim(&mut self, trim: &Trim) -> Result<Outcome> {
        let state = self.open.state;
        let surplus = match trim.min_id {
            Some(min_id) if min_id <= state.first => 0,
            Some(_) => state.length,
            None => state.length.saturating_sub(trim.max_length),
        };
        let limit = trim.limit.unwrap_or(u64::MAX);
        let most = surplus.min(limit);
        let least = if trim.is_approximate { TRIM_ENTRIES.min(limit).min(state.length) } else { 1 };
        if most < least.max(1) {
            return Ok(Outcome::default());
        }
        if most >= state.length - self.open.tail.len() as u64 {
            self.write_tail();
        }

        let (mut outcome, mut emptied, mut first) = (Outcome::default(), Vec::new(), Id::MIN);
        let (from, to) = (self.run_row(state.first), self.end_of_runs());
        self.rows.visit(Family::State, (&from, &to), Order::Ascending, |row, run| {
            for (id, _) in decode(run)?.into_iter().filter(|(id, _)| *id >= state.first) {
                let stays = outcome.count == most || trim.min_id.is_some_and(|min_id| id >= min_id);
                if stays || self.spent >= BUDGET && !trim.is_atomic {
                    (first, outcome.cut_at) = (id, (!stays).then_some(id));
                    return Ok(false);
                }
                outcome.count += 1;
            }
            emptied.push(row.to_vec());
            self.spent += if trim.is_atomic { 0 } else { STEP + run.len() / 16 };
            Ok(true)
        })?;
        if outcome.count < least && outcome.cut_at.is_none() {
            return Ok(Outcome::default());
        }

        for row in emptied {
            self.rows.delete(Family::State, row);
        }
        self.open.state.first = first;
        self.open.state.length -= outcome.count;
        Ok(outcome)
    }

    pub(super) fn remove(&mut self, ids: &[Id]) -> Result<Outcome> {
        let mut count = 0_u64;
        for &id in ids {
            let first = self.open.state.first;
            let Some((row, run)) = self.run_from(id.max(first))? else { continue };
            let mut entries = decode(&run)?;
            entries.retain(|entry| entry.0 >= first);
            let Some(at) = entries.iter().position(|entry| entry.0 == id) else { continue };
            entries.remove(at);
            self.rows.delete(Family::State, row);
            self.write_run(&entries);

            count += 1;
            self.spent += STEP;
            self.open.state.length -= 1;
            self.open.state.max_deleted = self.open.state.max_deleted.max(id);
            if id == first {
                let run = self.run_from(id)?.map(|(_, run)| run);
                let next = run.as_deref().map(decode).transpose()?;
                self.open.state.first = next.and_then(|run| Some(run.first()?.0)).unwrap_or(Id::MIN);
            }
        }
        Ok(Outcome::counted(count))
    }

    pub(super) fn range(&mut self, range: Range) -> Result<Outcome> {
        let state = self.open.state;
        let (low, high) = (range.low.max(state.first), range.high.min(state.last));
        let mut outcome = Outcome::default();
        if state.length == 0 || low > high || range.count == 0 {
            return Ok(outcome);
        }

        self.write_tail();
        let (from, mut to) = (self.run_row(low), self.end_of_runs());
        let order = if range.is_reverse { Order::Descending } else { Order::Ascending };
        if range.is_reverse
            && let Some((last, _)) = self.run_from(high)?
        {
            to = under(last).1;
        }
        self.rows.visit(Family::State, (&from, &to), order, |_, run| {
            let mut entries = decode(run)?;
            let has_more = range.is_reverse || entries.last().is_some_and(|(id, _)| *id < high);
            if range.is_reverse {
                entries.reverse();
            }
            for (id, fields) in entries.into_iter().filter(|(id, _)| (low..=high).contains(id)) {
                if self.spent >= BUDGET {
                    outcome.cut_at = Some(id);
                    return Ok(false);
                }
                self.spent += STEP + fields.len();
                outcome.entries.push(Entry { id, fields: Some(Bytes::copy_from_slice(fields)) });
                if outcome.entries.len() as u64 == range.count {
                    return Ok(false);
                }
            }
            Ok(has_more)
        })?;
        Ok(outcome)
    }
}
