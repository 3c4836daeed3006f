//! A write buffer of raw rows over the engine. It is unaware of tables and provides no isolation.

use std::{
    collections::BTreeMap,
    iter::from_fn,
    ops::{Bound, ControlFlow},
};

use dolomedes_storage::{
    Result,
    engine::{Batch, Family, Reader},
};

/// One row: its key and its value.
pub(super) type Row = (Vec<u8>, Vec<u8>);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// Buffered writes over a [`Reader`].
pub(super) struct Rows<'a> {
    reader: &'a dyn Reader,
    /// Buffered writes by family; `None`: deleted.
    buffered: [BTreeMap<Vec<u8>, Option<Vec<u8>>>; Family::ALL.len()],
    /// Deleted ranges, which hide the engine's rows.
    dropped: Vec<(Family, Vec<u8>, Vec<u8>)>,
    /// Total bytes put, including overwritten rows.
    written: usize,
}

impl<'a> Rows<'a> {
    pub(super) fn new(reader: &'a dyn Reader) -> Self {
        Self { reader, buffered: Default::default(), dropped: Vec::new(), written: 0 }
    }

    pub(super) fn into_batch(self) -> Batch {
        let mut batch = Batch::new();
        for (family, from, to) in self.dropped {
            batch.delete_range(family, from, to);
        }
        for (family, rows) in Family::ALL.into_iter().zip(self.buffered) {
            for (key, value) in rows {
                match value {
                    Some(value) => batch.put(family, key, value),
                    None => batch.delete(family, key),
                }
            }
        }
        batch
    }

    pub(super) fn put(&mut self, family: Family, key: Vec<u8>, value: Vec<u8>) {
        self.written += key.len() + value.len();
        self.buffered[family_index(family)].insert(key, Some(value));
    }

    pub(super) fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.buffered[family_index(family)].insert(key, None);
    }

    /// The approximate size of the buffered writes.
    pub(super) fn written(&self) -> usize {
        self.written
    }

    /// Deletes `[from, to)`, which takes constant time in the engine.
    pub(super) fn delete_range(&mut self, family: Family, (from, to): (Vec<u8>, Vec<u8>)) {
        let buffered = &mut self.buffered[family_index(family)];
        let gone: Vec<_> = buffered.range(from.clone()..to.clone()).map(|(key, _)| key.clone()).collect();
        for key in gone {
            buffered.remove(&key);
        }
        self.dropped.push((family, from, to));
    }

    pub(super) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        match self.buffered[family_index(family)].get(key) {
            Some(value) => Ok(value.clone()),
            None if self.is_dropped(family, key) => Ok(None),
            None => self.reader.get(family, key),
        }
    }

    /// Whether `key` exists now, given whether it existed at an earlier read.
    pub(super) fn is_present(&self, family: Family, key: &[u8], earlier: bool) -> bool {
        self.buffered[family_index(family)].get(key).map_or(earlier, Option::is_some)
    }

    /// The values of `keys` in order, with one engine call for those that are not buffered.
    pub(super) fn get_many(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>> {
        let buffered = &self.buffered[family_index(family)];
        let mut values = vec![None; keys.len()];
        let mut unbuffered = Vec::with_capacity(keys.len());
        let mut positions = Vec::with_capacity(keys.len());
        for (at, key) in keys.iter().enumerate() {
            match buffered.get(key) {
                Some(value) => values[at] = value.clone(),
                None if self.is_dropped(family, key) => {}
                None => {
                    unbuffered.push(key.as_slice());
                    positions.push(at);
                }
            }
        }
        if !unbuffered.is_empty() {
            for (at, value) in positions.into_iter().zip(self.reader.get_many(family, &unbuffered)?) {
                values[at] = value;
            }
        }
        Ok(values)
    }

    /// The first rows of `[from, to)` in ascending order, at most `limit`.
    pub(super) fn first(&self, family: Family, range: (&[u8], &[u8]), limit: usize) -> Result<Vec<Row>> {
        self.first_of(family, range, (limit, usize::MAX), |_| true)
    }

    /// As [`Self::first`], for `wanted` keys only, and stopping once the values reach `bytes`.
    pub(super) fn first_of(
        &self,
        family: Family,
        range: (&[u8], &[u8]),
        (limit, bytes): (usize, usize),
        wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<Row>> {
        let (mut found, mut bytes_left) = (Vec::new(), bytes);
        if limit == 0 || bytes == 0 {
            return Ok(found);
        }
        self.visit(family, range, Order::Ascending, |key, value| {
            if wanted(key) {
                found.push((key.to_vec(), value.to_vec()));
                bytes_left = bytes_left.saturating_sub(value.len());
            }
            Ok(found.len() < limit && bytes_left > 0)
        })?;
        Ok(found)
    }

    /// Visits the rows of `[from, to)` for as long as `visit` returns true.
    pub(super) fn visit(
        &self,
        family: Family,
        (from, to): (&[u8], &[u8]),
        order: Order,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool>,
    ) -> Result<()> {
        if from >= to {
            return Ok(());
        }
        let bounds = (Bound::Included(from), Bound::Excluded(to));
        let mut range = self.buffered[family_index(family)].range::<[u8], _>(bounds);
        let is_ascending = order == Order::Ascending;
        let mut buffered = from_fn(|| if is_ascending { range.next() } else { range.next_back() }).peekable();

        // Visits the buffered rows up to a stored one, which the last of them may replace.
        let mut merge = |key: &[u8], value: &[u8]| {
            let is_due = |at: &[u8]| if is_ascending { at <= key } else { at >= key };
            let mut is_hidden = self.is_dropped(family, key);
            while let Some((at, written)) = buffered.next_if(|(at, _)| is_due(at)) {
                is_hidden |= at == key;
                if let Some(written) = written
                    && !visit(at, written)?
                {
                    return Ok(false);
                }
            }
            Ok(is_hidden || visit(key, value)?)
        };
        let mut goes_on: Result<bool> = Ok(true);
        let mut stored = |key: &[u8], value: &[u8]| {
            goes_on = merge(key, value);
            if matches!(goes_on, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        match order {
            Order::Ascending => self.reader.scan(family, from, to, &mut stored)?,
            Order::Descending => self.reader.scan_back(family, from, to, &mut stored)?,
        }

        let mut goes_on = goes_on?;
        while goes_on && let Some((key, written)) = buffered.next() {
            if let Some(written) = written {
                goes_on = visit(key, written)?;
            }
        }
        Ok(())
    }

    fn is_dropped(&self, family: Family, key: &[u8]) -> bool {
        self.dropped.iter().any(|(f, from, to)| *f == family && from.as_slice() <= key && key < to.as_slice())
    }
}

fn family_index(family: Family) -> usize {
    match family {
        Family::Log => 0,
        Family::Meta => 1,
        Family::State => 2,
        Family::Seen => 3,
    }
}
