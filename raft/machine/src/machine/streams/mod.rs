//! Applies a [`Batch`] of operations on streams. A read runs the same code, and discards its write buffer.

mod describe;
mod entries;
mod groups;
mod pending;
mod store;

use std::{collections::BTreeMap, mem};

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

pub(super) use self::store::decode;
use super::{
    rows::{Order, Rows},
    tables::{Table, Tables, parts, under},
};
use crate::command::{
    LogTime,
    streams::{Action, Batch, Entry, Fault, Mark, Op, Outcome, Outcomes, Scan, Stream, bucket},
};

/// A batch spends the bytes of its reply, and [`STEP`] for each row that it visits. An operation is cut short at this sum.
const BUDGET: usize = 3 << 20;
/// From this sum on, the operations that are not joined to an earlier one are left for another batch.
const ENOUGH: usize = 1 << 20;
const STEP: usize = 64;
/// The most keys in a page of a scan.
const SCAN_KEYS: u64 = 500;

/// One batch being applied.
pub(super) struct Streams<'r, 'a> {
    rows: &'r mut Rows<'a>,
    tables: Tables,
    now: LogTime,
    wall_ms: u64,
    spent: usize,
    /// The stream of the current operation.
    open: Open,
    /// The others that the batch has used.
    parked: BTreeMap<Bytes, Open>,
}

/// A stream whose changes are written at the end of the batch.
#[derive(Default)]
struct Open {
    key: Option<Bytes>,
    stored: Stream,
    state: Stream,
    /// New entries, which will share a row.
    tail: Vec<Entry>,
    tail_bytes: usize,
    /// Whether a blocked reader has to look again.
    wakes: bool,
}

impl<'r, 'a> Streams<'r, 'a> {
    /// Also returns the [buckets](bucket) whose blocked readers have to look again.
    pub(super) fn run(
        rows: &'r mut Rows<'a>,
        tables: Tables,
        now: LogTime,
        batch: &Batch,
    ) -> Result<(Outcomes, Vec<u32>)> {
        let (open, parked) = Default::default();
        let mut this = Self { rows, tables, now, wall_ms: batch.wall_ms, spent: 0, open, parked };
        let mut list = Vec::with_capacity(batch.ops.len());
        let mut skipped = 0;
        for op in &batch.ops {
            if !op.is_joined && this.spent >= ENOUGH {
                break;
            }
            if skipped > 0 {
                skipped -= 1;
                list.push(Fault::Skipped.into());
                continue;
            }
            let outcome = this.apply(op)?;
            if outcome.fault() != Fault::None {
                skipped = op.guards;
            }
            list.push(outcome);
        }

        this.park();
        let mut woken = Vec::new();
        for (key, open) in mem::take(&mut this.parked) {
            woken.extend(open.wakes.then(|| bucket(&key)));
            this.open = open;
            this.close(&key);
        }
        Ok((Outcomes { list }, woken))
    }

    fn apply(&mut self, op: &Op) -> Result<Outcome> {
        let action = match &op.action {
            Some(Action::Scan(scan)) => return self.scan(*scan),
            Some(Action::Mark(mark)) => return self.mark(&op.key, mark),
            Some(action) => action,
            None => return Ok(Fault::Skipped.into()),
        };

        self.select(&op.key)?;
        if self.open.state.number == 0 {
            let creates = match action {
                Action::Add(add) => !add.must_exist,
                Action::CreateGroup(position) => position.creates_stream,
                _ => false,
            };
            if !creates {
                return Ok(Fault::NoStream.into());
            }
            self.open.state.number = self.take_number()?;
        }

        match action {
            Action::Add(add) => self.add(add),
            Action::Trim(trim) => self.trim(trim),
            Action::Remove(remove) => self.remove(&remove.ids),
            Action::Delete(()) => self.delete(),
            Action::Length(()) => {
                Ok(Outcome { id: self.open.state.last, ..Outcome::counted(self.open.state.length) })
            }
            Action::Range(range) => self.range(*range),
            Action::CreateGroup(position) => self.create_group(op.group(), position),
            Action::Describe(()) => self.describe(),
            Action::ListGroups(()) => self.list_groups(None),
            Action::DescribeFully(count) => self.list_groups(Some(*count)),
            _ => self.apply_to_group(op, action),
        }
    }

    fn is_spent(&self) -> bool {
        self.spent >= BUDGET
    }

    fn select(&mut self, key: &Bytes) -> Result<()> {
        if self.open.key.as_ref() == Some(key) {
            return Ok(());
        }
        self.park();
        self.open = match self.parked.remove(key) {
            Some(open) => open,
            None => {
                let stored = self.load(&self.stream_row(key))?.unwrap_or_default();
                Open { key: Some(key.clone()), stored, state: stored, ..Open::default() }
            }
        };
        Ok(())
    }

    fn park(&mut self) {
        let open = mem::take(&mut self.open);
        if let Some(key) = open.key.clone() {
            self.parked.insert(key, open);
        }
    }

    fn close(&mut self, key: &[u8]) {
        self.write_tail();
        let Open { stored, state, .. } = self.open;
        if state == stored {
            return;
        }
        if state.number == 0 {
            self.rows.delete(Family::State, self.stream_row(key));
        } else {
            self.save(self.stream_row(key), &state);
        }
    }

    fn delete(&mut self) -> Result<Outcome> {
        for table in Table::OF_STREAM {
            self.clear(self.row(table))?;
        }
        let Open { key, stored, .. } = mem::take(&mut self.open);
        self.open = Open { key, stored, wakes: true, ..Open::default() };
        Ok(Outcome::counted(true))
    }

    fn scan(&mut self, scan: Scan) -> Result<Outcome> {
        // The streams that this batch has created or deleted must have their rows.
        self.park();
        for (key, open) in mem::take(&mut self.parked) {
            self.open = open;
            self.close(&key);
            self.open.stored = self.open.state;
            self.park();
        }
        if self.is_spent() {
            return Ok(Fault::TooLarge.into());
        }

        let mut outcome = Outcome::default();
        let from = self.tables.numbered(Table::Stream, scan.cursor);
        let (_, to) = under(self.tables.single(Table::Stream));
        self.rows.visit(Family::State, (&from, &to), Order::Ascending, |row, _| {
            let mut parts = parts(row);
            let place = parts.u64()?;
            // Keys with the same place must share a page, or a scan might never pass them.
            if outcome.keys.len() as u64 >= scan.count.min(SCAN_KEYS) && place != scan.cursor {
                outcome.count = place;
                return Ok(false);
            }
            outcome.keys.push(parts.bytes()?.into());
            Ok(true)
        })?;
        self.spent += outcome.keys.iter().map(|key| STEP + key.len()).sum::<usize>();
        Ok(outcome)
    }

    fn mark(&mut self, name: &[u8], mark: &Mark) -> Result<Outcome> {
        let row = self.tables.keyed(Table::StreamMark, name);
        let value: Bytes = self.load(&row)?.unwrap_or_default();
        let mut outcome = Outcome::default();
        match &mark.set {
            Some(_) if value != mark.expect => outcome = Fault::OtherMark.into(),
            Some(set) if set.is_empty() => self.rows.delete(Family::State, row),
            Some(set) => self.save(row, set),
            None => {}
        }
        outcome.keys.push(value);
        Ok(outcome)
    }
}
