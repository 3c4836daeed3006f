//! A write buffer of raw rows over the engine. It is unaware of tables and provides no isolation.

use std::{
    collections::BTreeMap,
    ops::{Bound, ControlFlow},
};

use dolomedes_storage::{
    Result,
    engine::{Batch, Family, Reader},
};

/// One row: its key and its value.
pub(super) type Row = (Vec<u8>, Vec<u8>);

/// Buffered writes over a [`Reader`].
pub(super) struct Rows<'a> {
    reader: &'a dyn Reader,
    /// Buffered writes by family; `None`: deleted.
    own: [BTreeMap<Vec<u8>, Option<Vec<u8>>>; Family::ALL.len()],
    /// Deleted ranges, which hide the engine's rows.
    dropped: Vec<(Family, Vec<u8>, Vec<u8>)>,
    /// Total bytes put, including overwritten rows.
    written: usize,
}

impl<'a> Rows<'a> {
    pub(super) fn new(reader: &'a dyn Reader) -> Self {
        Self { reader, own: Default::default(), dropped: Vec::new(), written: 0 }
    }

    pub(super) fn into_batch(self) -> Batch {
        let mut batch = Batch::new();
        for (family, from, to) in self.dropped {
            batch.delete_range(family, from, to);
        }
        for (family, rows) in Family::ALL.into_iter().zip(self.own) {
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
        self.own[place(family)].insert(key, Some(value));
    }

    pub(super) fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.own[place(family)].insert(key, None);
    }

    /// The approximate size of the buffered writes.
    pub(super) fn written(&self) -> usize {
        self.written
    }

    /// Deletes `[from, to)`, which takes constant time in the engine.
    pub(super) fn delete_range(&mut self, family: Family, (from, to): (Vec<u8>, Vec<u8>)) {
        let own = &mut self.own[place(family)];
        let gone: Vec<_> = own.range(from.clone()..to.clone()).map(|(key, _)| key.clone()).collect();
        for key in gone {
            own.remove(&key);
        }
        self.dropped.push((family, from, to));
    }

    pub(super) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        match self.own[place(family)].get(key) {
            Some(value) => Ok(value.clone()),
            None if self.is_dropped(family, key) => Ok(None),
            None => self.reader.get(family, key),
        }
    }

    /// Whether `key` is among the buffered writes.
    pub(super) fn wrote(&self, family: Family, key: &[u8]) -> bool {
        matches!(self.own[place(family)].get(key), Some(Some(_)))
    }

    /// The values of `keys` in order, with one engine call for those that are not buffered.
    pub(super) fn get_many(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>> {
        let own = &self.own[place(family)];
        let mut values = vec![None; keys.len()];
        let mut below = Vec::with_capacity(keys.len());
        let mut places = Vec::with_capacity(keys.len());
        for (at, key) in keys.iter().enumerate() {
            match own.get(key) {
                Some(value) => values[at] = value.clone(),
                None if self.is_dropped(family, key) => {}
                None => {
                    below.push(key.as_slice());
                    places.push(at);
                }
            }
        }
        if !below.is_empty() {
            for (at, value) in places.into_iter().zip(self.reader.get_many(family, &below)?) {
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
        let (from, to) = range;
        let mut found = First { rows: Vec::new(), rows_left: limit, bytes_left: bytes };
        if found.is_full() || from >= to {
            return Ok(found.rows);
        }
        let bounds = (Bound::Included(from), Bound::Excluded(to));
        let own = self.own[place(family)].range::<[u8], _>(bounds);
        let mut own = own.filter(|(key, _)| wanted(key)).peekable();
        self.reader.scan(family, from, to, &mut |key, value| {
            if !wanted(key) {
                return ControlFlow::Continue(());
            }
            while !found.is_full()
                && let Some((k, v)) = own.next_if(|(k, _)| k.as_slice() < key)
            {
                found.add(k, v.as_deref());
            }
            if !found.is_full() {
                match own.next_if(|(k, _)| k.as_slice() == key) {
                    Some((k, v)) => found.add(k, v.as_deref()),
                    None if self.is_dropped(family, key) => {}
                    None => found.add(key, Some(value)),
                }
            }
            if found.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        while !found.is_full()
            && let Some((k, v)) = own.next()
        {
            found.add(k, v.as_deref());
        }
        Ok(found.rows)
    }

    fn is_dropped(&self, family: Family, key: &[u8]) -> bool {
        self.dropped.iter().any(|(f, from, to)| *f == family && from.as_slice() <= key && key < to.as_slice())
    }
}

/// Scan results, limited by count and by value bytes.
struct First {
    rows: Vec<Row>,
    rows_left: usize,
    bytes_left: usize,
}

impl First {
    fn is_full(&self) -> bool {
        self.rows_left == 0 || self.bytes_left == 0
    }

    /// Adds a row, unless it is deleted.
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) {
        let Some(value) = value else { return };
        self.rows.push((key.to_vec(), value.to_vec()));
        self.rows_left -= 1;
        self.bytes_left = self.bytes_left.saturating_sub(value.len());
    }
}

fn place(family: Family) -> usize {
    match family {
        Family::Log => 0,
        Family::Meta => 1,
        Family::State => 2,
        Family::Seen => 3,
    }
}
