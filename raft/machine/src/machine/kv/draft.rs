//! Evaluates a call over rows that it does not change, and collects the changes that it would make.

use std::collections::BTreeMap;

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};
use prost::Message as _;

use super::{Step, outcome};
use crate::{
    command::{
        LogTime,
        kv::{
            Compare, DeleteRangeRequest, DeleteRangeResponse, Event, Fault, KeyRange, KeyValue, Lease, Op,
            Outcome, PutRequest, PutResponse, Request, RequestOp, Response, ResponseHeader, ResponseOp,
            TxnRequest, TxnResponse,
            compare::{Operand, Relation, Target},
        },
    },
    machine::{
        limits,
        records::{GroupCounters, Item, Record as _, Session},
        rows::{Order, Rows},
        tables::{Table, Tables, parts, under},
    },
};

/// Keys that differ from their rows. `None` is a key that does not exist.
pub(super) type Overrides = BTreeMap<Bytes, Option<KeyValue>>;

/// What a call may still use.
pub(super) struct Budget {
    /// Bytes of rows to read.
    work: usize,
    pub(super) reply: usize,
    changes: usize,
}

impl Budget {
    pub(super) fn read(&mut self, bytes: usize) -> Step<()> {
        self.work = self.work.checked_sub(bytes + limits::KV_ROW_BYTES).ok_or(Fault::TooMuchWork)?;
        Ok(())
    }

    pub(super) fn reply(&mut self, bytes: usize) -> Step<()> {
        self.reply = self.reply.checked_sub(bytes).ok_or(Fault::ReplyTooLarge)?;
        Ok(())
    }
}

pub(in crate::machine) struct Draft<'r, 'a> {
    pub(super) rows: &'r Rows<'a>,
    pub(super) tables: Tables,
    pub(super) counters: GroupCounters,
    now: LogTime,
    pub(super) budget: Budget,
    events: Vec<Event>,
}

impl<'r, 'a> Draft<'r, 'a> {
    /// For a log entry, whose work holds up the whole group.
    pub(super) fn in_entry(
        rows: &'r Rows<'a>,
        tables: Tables,
        counters: GroupCounters,
        now: LogTime,
    ) -> Self {
        let budget = Budget {
            work: limits::KV_ENTRY_WORK,
            reply: limits::KV_REPLY_BYTES,
            changes: limits::KV_CHANGE_BYTES,
        };
        Self { rows, tables, counters, now, budget, events: Vec::new() }
    }

    /// Answers a request that writes nothing.
    pub(in crate::machine) fn read(
        rows: &'r Rows<'a>,
        tables: Tables,
        counters: GroupCounters,
        now: LogTime,
        request: &Request,
    ) -> Result<Outcome> {
        let mut draft = Self::in_entry(rows, tables, counters, now);
        draft.budget.work = limits::KV_READ_WORK;
        outcome(draft.run(request), draft.counters.revision)
    }

    pub(super) fn run(&mut self, request: &Request) -> Step<Outcome> {
        let mut outcome = Outcome::default();
        match request {
            Request::Op(op) => outcome.op = Some(self.op(op, &mut Overrides::new(), true)?),
            Request::TimeToLive(asked) => outcome.leases.extend(self.lease(asked.id, asked.keys)?),
            Request::ListLeases(_) => outcome.leases = self.leases()?,
            _ => outcome.oldest = self.counters.oldest.max(self.counters.history_from),
        }
        Ok(outcome)
    }

    /// The changes, if the registry has room for them. There is always room for those that do not make it grow.
    pub(super) fn into_events(self) -> Step<Vec<Event>> {
        let GroupCounters { keys, key_bytes, .. } = self.counters;
        let (mut new_keys, mut new_bytes) = (keys, key_bytes);
        for event in &self.events {
            if let Some(after) = event.after() {
                (new_keys, new_bytes) = (new_keys + 1, new_bytes + after.bytes());
            }
            if let Some(before) = &event.prev_kv {
                (new_keys, new_bytes) =
                    (new_keys.saturating_sub(1), new_bytes.saturating_sub(before.bytes()));
            }
        }

        if new_keys > keys.max(limits::REGISTRY_KEYS) || new_bytes > key_bytes.max(limits::REGISTRY_BYTES) {
            return Err(Fault::NoSpace.into());
        }
        Ok(self.events)
    }

    /// The revision that the changes so far lead to.
    pub(super) fn header(&self) -> Option<ResponseHeader> {
        let revision = self.counters.revision + u64::from(!self.events.is_empty());
        Some(ResponseHeader { revision, ..ResponseHeader::default() })
    }

    /// `changed` has the effects of the earlier operations, and gets those of this one unless it `is_last`.
    fn op(&mut self, op: &RequestOp, changed: &mut Overrides, is_last: bool) -> Step<ResponseOp> {
        let earlier = self.events.len();
        let response = match op.request.as_ref().ok_or(Fault::KeyNotFound)? {
            Op::Range(range) => Response::Range(self.range(range, changed)?),
            Op::Put(put) => Response::Put(self.put(put, changed)?),
            Op::Delete(delete) => Response::Delete(self.delete(delete, changed)?),
            Op::Txn(txn) => return Ok(ResponseOp { response: Some(Response::Txn(self.txn(txn, changed)?)) }),
        };

        if !is_last {
            changed.extend(
                self.events[earlier..].iter().map(|event| (event.key().clone(), event.after().cloned())),
            );
        }
        Ok(ResponseOp { response: Some(response) })
    }

    fn txn(&mut self, txn: &TxnRequest, changed: &mut Overrides) -> Step<TxnResponse> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && self.holds(compare)?;
        }

        let ops = if succeeded { &txn.success } else { &txn.failure };
        let responses = ops.iter().map(|op| self.op(op, changed, false)).collect::<Step<_>>()?;
        Ok(TxnResponse { header: self.header(), succeeded, responses })
    }

    /// Even in a nested transaction, a comparison sees the keys as they were before the call.
    fn holds(&mut self, compare: &Compare) -> Step<bool> {
        let (mut is_empty, mut holds) = (true, true);
        self.visit(&KeyRange::new(&compare.key, &compare.range_end), &Overrides::new(), |kv| {
            is_empty = false;
            holds &= matches(compare, &kv);
            Ok(())
        })?;

        if is_empty {
            return Ok(compare.target() != Target::Value && matches(compare, &KeyValue::default()));
        }
        Ok(holds)
    }

    fn put(&mut self, put: &PutRequest, changed: &Overrides) -> Step<PutResponse> {
        let before = self.get(&put.key, changed)?;
        if put.lease != 0 {
            let session = self.session(put.lease)?.ok_or(Fault::LeaseNotFound)?;
            let is_new = before.as_ref().is_none_or(|before| before.lease != put.lease);
            if is_new && session.items >= limits::LEASE_KEYS {
                return Err(Fault::LeaseFull.into());
            }
        }

        let kept = || before.as_ref().ok_or(Fault::KeyNotFound);
        let value = if put.ignore_value { &kept()?.value } else { &put.value }.clone();
        let lease = if put.ignore_lease { kept()?.lease } else { put.lease };
        let prev_kv = before.as_ref().filter(|_| put.prev_kv).cloned();
        self.record(Event::put(put.key.clone(), value, lease, before, self.counters.revision + 1))?;
        Ok(PutResponse { header: self.header(), prev_kv })
    }

    fn delete(&mut self, delete: &DeleteRangeRequest, changed: &Overrides) -> Step<DeleteRangeResponse> {
        let (mut found, mut room) = (Vec::new(), self.budget.changes);
        self.visit(&KeyRange::new(&delete.key, &delete.range_end), changed, |kv| {
            room = room.checked_sub(kv.encoded_len()).ok_or(Fault::TooMuchWork)?;
            found.push(kv);
            Ok(())
        })?;

        let (deleted, prev_kvs) =
            (found.len() as u64, if delete.prev_kv { found.clone() } else { Vec::new() });
        for before in found {
            self.record(Event::delete(before, self.counters.revision + 1))?;
        }
        Ok(DeleteRangeResponse { header: self.header(), deleted, prev_kvs })
    }

    fn record(&mut self, event: Event) -> Step<()> {
        let bytes = event.encoded_len() + limits::KV_ROW_BYTES;
        self.budget.changes = self.budget.changes.checked_sub(bytes).ok_or(Fault::TooMuchWork)?;
        self.events.push(event);
        Ok(())
    }

    fn session(&self, id: u64) -> Result<Option<Session>> {
        let row = self.rows.get(Family::State, &self.tables.numbered(Table::Session, id))?;
        row.map(|row| Session::decode(&row)).transpose()
    }

    fn lease(&mut self, id: u64, with_keys: bool) -> Step<Option<Lease>> {
        let Some(mut lease) = self.session(id)?.map(|session| session.lease(id, self.now)) else {
            return Ok(None);
        };
        if with_keys {
            let (from, to) = under(self.tables.start(Table::SessionItem).u64(id).u8(Item::Key as u8).build());
            self.rows.visit(Family::State, (&from, &to), Order::Ascending, |row, _| {
                let mut parts = parts(row);
                parts.u64()?;
                parts.u8()?;
                lease.keys.push(parts.bytes()?.into());
                Ok(true)
            })?;
        }
        self.budget.reply(lease.encoded_len())?;
        Ok(Some(lease))
    }

    fn leases(&self) -> Result<Vec<Lease>> {
        let ((from, to), mut leases) = (self.tables.all(Table::Session), Vec::new());
        self.rows.visit(Family::State, (&from, &to), Order::Ascending, |row, value| {
            leases.push(Session::decode(value)?.lease(parts(row).u64()?, self.now));
            Ok(true)
        })?;
        Ok(leases)
    }
}

/// An operand that does not fit the target counts as zero or empty.
fn matches(compare: &Compare, kv: &KeyValue) -> bool {
    let number = |own: u64, other: i64| own.cast_signed().cmp(&other);
    let order = match (compare.target(), &compare.operand) {
        (Target::Value, Some(Operand::Value(value))) => kv.value.cmp(value),
        (Target::Value, _) => kv.value.len().cmp(&0),
        (Target::Version, Some(Operand::Version(version))) => number(kv.version, *version),
        (Target::Version, _) => number(kv.version, 0),
        (Target::Create, Some(Operand::CreateRevision(revision))) => number(kv.create_revision, *revision),
        (Target::Create, _) => number(kv.create_revision, 0),
        (Target::Mod, Some(Operand::ModRevision(revision))) => number(kv.mod_revision, *revision),
        (Target::Mod, _) => number(kv.mod_revision, 0),
        (Target::Lease, Some(Operand::Lease(lease))) => number(kv.lease, *lease),
        (Target::Lease, _) => number(kv.lease, 0),
    };
    match compare.relation() {
        Relation::Equal => order.is_eq(),
        Relation::NotEqual => order.is_ne(),
        Relation::Greater => order.is_gt(),
        Relation::Less => order.is_lt(),
    }
}
