//! Reads ranges of keys. For an earlier revision, the changes since then are undone.

use std::cmp::Ordering;

use bytes::Bytes;
use dolomedes_storage::engine::Family;
use prost::Message as _;

use super::{Draft, Step, draft::Overrides};
use crate::{
    command::{
        Change,
        kv::{
            Fault, KeyRange, KeyValue, RangeRequest, RangeResponse,
            range_request::{SortOrder, SortTarget},
        },
    },
    machine::{
        records::{decode_event, decode_key},
        rows::Order,
        tables::{Range, Table, parts},
    },
};

/// The first keys in the order of a request. It holds few others, so a limit also bounds the memory of a sorted range.
struct Selection<'a> {
    request: &'a RangeRequest,
    limit: usize,
    kvs: Vec<KeyValue>,
    bytes: usize,
    more: bool,
}

impl Selection<'_> {
    fn offer(&mut self, mut kv: KeyValue) {
        let RangeRequest {
            min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, ..
        } = *self.request;
        let is_within = |revision: u64, min, max| {
            revision.cast_signed() >= min && (max == 0 || revision.cast_signed() <= max)
        };
        if !is_within(kv.mod_revision, min_mod_revision, max_mod_revision)
            || !is_within(kv.create_revision, min_create_revision, max_create_revision)
        {
            return;
        }

        if self.request.keys_only && self.request.sort_target() != SortTarget::Value {
            kv.value = Bytes::new();
        }
        self.bytes += kv.encoded_len();
        self.kvs.push(kv);
        if self.kvs.len() / 2 >= self.limit {
            self.cut();
        }
    }

    fn cut(&mut self) {
        self.kvs.sort_by(|one, other| order(self.request, one, other));
        if self.kvs.len() > self.limit {
            self.more = true;
            self.bytes -= self.kvs.drain(self.limit..).map(|kv| kv.encoded_len()).sum::<usize>();
        }
    }
}

fn order(request: &RangeRequest, one: &KeyValue, other: &KeyValue) -> Ordering {
    let order = match request.sort_target() {
        SortTarget::Key => one.key.cmp(&other.key),
        SortTarget::Version => one.version.cmp(&other.version),
        SortTarget::Create => one.create_revision.cmp(&other.create_revision),
        SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
        SortTarget::Value => one.value.cmp(&other.value),
    };
    if request.sort_order() == SortOrder::Descend { order.reverse() } else { order }
}

impl Draft<'_, '_> {
    pub(super) fn range(&mut self, request: &RangeRequest, changed: &Overrides) -> Step<RangeResponse> {
        let range = KeyRange::new(&request.key, &request.range_end);
        let past =
            (request.revision > 0).then(|| self.at(request.revision.cast_unsigned(), &range)).transpose()?;

        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let mut selection = Selection { request, limit, kvs: Vec::new(), bytes: 0, more: false };
        let (mut count, room) = (0, self.budget.reply);
        self.visit(&range, past.as_ref().unwrap_or(changed), |kv| {
            count += 1;
            if !request.count_only {
                selection.offer(kv);
            }
            if selection.bytes / 2 > room { Err(Fault::ReplyTooLarge.into()) } else { Ok(()) }
        })?;

        selection.cut();
        self.budget.reply(selection.bytes)?;
        if request.keys_only {
            selection.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        Ok(RangeResponse { header: self.header(), kvs: selection.kvs, more: selection.more, count })
    }

    /// The keys of `range` that have changed after `revision`, as they were then.
    fn at(&mut self, revision: u64, range: &KeyRange) -> Step<Overrides> {
        if revision > self.counters.revision {
            return Err(Fault::FutureRevision.into());
        }
        if revision < self.counters.history_from || revision + 1 < self.counters.oldest {
            return Err(Fault::Compacted.into());
        }

        let mut past = Overrides::new();
        let rows = (self.tables.numbered(Table::Event, revision + 1), self.tables.all(Table::Event).1);
        self.scan(rows, |row, value| {
            if let Change::Keys(changes) = decode_event(parts(row).u64()?, value)?.change {
                for event in changes.events.iter().filter(|event| range.contains(event.key())) {
                    past.entry(event.key().clone()).or_insert_with(|| event.prev_kv.clone());
                }
            }
            Ok(())
        })?;
        Ok(past)
    }

    pub(super) fn get(&mut self, key: &Bytes, overrides: &Overrides) -> Step<Option<KeyValue>> {
        if let Some(kv) = overrides.get(key) {
            return Ok(kv.clone());
        }
        let row = self.rows.get(Family::State, &self.tables.keyed(Table::Registry, key))?;
        self.budget.read(row.as_ref().map_or(0, Vec::len))?;
        Ok(row.map(|row| decode_key(key.clone(), row)).transpose()?)
    }

    /// Visits the keys of `range` in order.
    pub(super) fn visit(
        &mut self,
        range: &KeyRange,
        overrides: &Overrides,
        mut visit: impl FnMut(KeyValue) -> Step<()>,
    ) -> Step<()> {
        let end = match &*range.end {
            [] => return self.get(&range.key, overrides)?.map_or(Ok(()), visit),
            [0] => self.tables.all(Table::Registry).1,
            end => self.tables.keyed(Table::Registry, end),
        };
        let within = overrides.range(range.key.clone()..).take_while(|(key, _)| range.contains(key));
        let mut others = within.filter_map(|(_, kv)| kv.clone()).peekable();

        self.scan((self.tables.keyed(Table::Registry, &range.key), end), |row, value| {
            let key = Bytes::from(parts(row).bytes()?);
            while let Some(other) = others.next_if(|other| other.key < key) {
                visit(other)?;
            }
            if overrides.contains_key(&key) { Ok(()) } else { visit(decode_key(key, value.to_vec())?) }
        })?;
        others.try_for_each(visit)
    }

    /// Visits rows, and charges them to the budget.
    fn scan(&mut self, (from, to): Range, mut visit: impl FnMut(&[u8], &[u8]) -> Step<()>) -> Step<()> {
        let mut step = Ok(());
        self.rows.visit(Family::State, (&from, &to), Order::Ascending, |row, value| {
            step = self.budget.read(row.len() + value.len()).and_then(|()| visit(row, value));
            Ok(step.is_ok())
        })?;
        step
    }
}
