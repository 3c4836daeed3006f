//! The registry: keys with values and revisions, changed by atomic transactions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dolomedes_storage::{Error, Result, engine::Family};
use prost::Message as _;

use super::{
    apply::ApplyContext,
    limits,
    records::{Item, decode_key, encode_key, take},
    tables::Table,
};
use crate::command::{
    Change, Compare, Refusal, RegistryOp, Reply, Revision, SessionId, TxnReply,
    kv::{Event, KeyValue},
};

impl ApplyContext<'_, '_> {
    pub(super) fn txn(&mut self, compare: &[Compare], ops: &[RegistryOp]) -> Result<Reply> {
        if let Some(validate) = validate(compare, ops) {
            return Ok(Reply::Refused(Refusal::Invalid(validate)));
        }
        self.end_sessions(&mut { limits::CATCH_UP_STEPS })?;
        for (at, compare) in (0..).zip(compare) {
            if let Some(found) = self.differs(compare)? {
                return Ok(Reply::Txn(TxnReply::Failed { at, found }));
            }
        }
        // Check everything before writing anything.
        let mut before = Vec::with_capacity(ops.len());
        let (mut keys, mut bytes) = (0u64, 0u64);
        let mut ties = BTreeMap::<SessionId, u64>::new();
        for (at, op) in (compare.len()..).zip(ops) {
            let found = self.registry_key(op.key())?;
            let revision = found.as_ref().map_or(0, |found| found.mod_revision);
            let (RegistryOp::Set { expect, .. } | RegistryOp::Delete { expect, .. }) = op;
            if expect.is_some_and(|expect| expect != revision) {
                let at = u32::try_from(at).unwrap_or(u32::MAX);
                return Ok(Reply::Txn(TxnReply::Failed { at, found: revision }));
            }
            if let RegistryOp::Set { key, value, session, .. } = op {
                keys += u64::from(found.is_none());
                bytes += (key.len() + value.len()) as u64;
                if let Some(id) = *session
                    && found.as_ref().and_then(KeyValue::session) != Some(id)
                {
                    let Some(mut session) = self.session(id)? else {
                        return Ok(Reply::Refused(Refusal::NoSession(id)));
                    };
                    let more = ties.entry(id).or_default();
                    session.items = session.items.saturating_add(*more);
                    *more += 1;
                    if let Some(full) = Self::no_room_in(id, &session) {
                        return Ok(full);
                    }
                }
            }
            before.push(found);
        }
        let group_counters = self.read_group_counters()?;
        if group_counters.keys.saturating_add(keys) > limits::REGISTRY_KEYS
            || group_counters.key_bytes.saturating_add(bytes) > limits::REGISTRY_BYTES
        {
            return Ok(Reply::Refused(Refusal::Full(format!(
                "the registry has {} keys of {} bytes, of at most {} and {}; delete some first",
                group_counters.keys,
                group_counters.key_bytes,
                limits::REGISTRY_KEYS,
                limits::REGISTRY_BYTES
            ))));
        }
        let mut revisions = Vec::with_capacity(ops.len());
        for (op, found) in ops.iter().zip(before) {
            let revision = self.next_revision()?;
            let event = match op {
                RegistryOp::Set { key, value, session, .. } => {
                    Some(Event::put(key.clone(), value.clone(), session.unwrap_or(0), found, revision))
                }
                RegistryOp::Delete { .. } => found.map(|found| Event::delete(found, revision)),
            };
            revisions.push(event.map_or(Ok(0), |event| self.change_key(event, None))?);
        }
        Ok(Reply::Txn(TxnReply::Written(revisions)))
    }

    /// The actual revision or fencing token, if the comparison fails.
    fn differs(&self, compare: &Compare) -> Result<Option<u64>> {
        let revision = |found: &Option<KeyValue>| found.as_ref().map_or(0, |found| found.mod_revision);
        Ok(match compare {
            Compare::Revision { key, revision: expect } => {
                Some(revision(&self.registry_key(key)?)).filter(|found| found != expect)
            }
            Compare::Value { key, value } => {
                let found = self.registry_key(key)?;
                let same = found.as_ref().is_some_and(|found| found.value == *value);
                (!same).then(|| revision(&found))
            }
            Compare::Held(guard) => self.check_guard(guard)?.err(),
        })
    }

    /// Makes one change in a revision of its own. `ended` is the session whose end causes it.
    fn change_key(&mut self, event: Event, ended: Option<SessionId>) -> Result<Revision> {
        self.store_key(&event)?;
        if self.group_counters()?.history_from > 0 {
            return self.emit_keys(vec![event], ended);
        }

        let key = event.key().clone();
        self.emit(match event.after() {
            Some(after) => Change::Set { key, value: after.value.clone(), session: after.session() },
            None => Change::Deleted { key, session: ended },
        })
    }

    /// Changes a key's row, the counters and the items of its sessions. The caller adds the change to the feed.
    pub(super) fn store_key(&mut self, event: &Event) -> Result<()> {
        let (key, before, after) = (event.key(), event.prev_kv.as_ref(), event.after());
        let counters = self.group_counters()?;
        if let Some(before) = before {
            take(&mut counters.keys, 1, "keys of the registry")?;
            take(&mut counters.key_bytes, before.bytes(), "bytes of the registry")?;
        }
        if let Some(after) = after {
            counters.keys += 1;
            counters.key_bytes += after.bytes();
        }
        let with_version = counters.history_from > 0;

        let [from, to] = [before, after].map(|kv| kv.and_then(KeyValue::session));
        if let Some(session) = from.filter(|_| from != to) {
            self.detach_item(session, Item::Key, key)?;
        }
        if let Some(session) = to.filter(|_| from != to) {
            self.attach_item(session, Item::Key, key, 0)?;
        }

        let row = self.tables.keyed(Table::Registry, key);
        match after {
            Some(after) => self.store.rows.put(Family::State, row, encode_key(after, with_version)),
            None => self.store.rows.delete(Family::State, row),
        }
        Ok(())
    }

    /// Deletes the keys of a session that ends. With the feed's newer format they share a revision, unless they are too large.
    pub(super) fn remove_keys_of(&mut self, session: SessionId, keys: Vec<Bytes>) -> Result<()> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        for key in keys {
            let found = self.registry_key(&key)?;
            let found = found
                .ok_or_else(|| Error::corrupt("registry record", "a session refers to a missing key"))?;
            let event = Event::delete(found, self.next_revision()?);
            if self.group_counters()?.history_from == 0 {
                self.change_key(event, Some(session))?;
                continue;
            }

            self.store_key(&event)?;
            bytes += event.encoded_len();
            events.push(event);
            if bytes >= limits::KV_CHANGE_BYTES {
                self.emit_keys(std::mem::take(&mut events), Some(session))?;
                bytes = 0;
            }
        }
        if !events.is_empty() {
            self.emit_keys(events, Some(session))?;
        }
        Ok(())
    }

    fn registry_key(&self, key: &Bytes) -> Result<Option<KeyValue>> {
        let found = self.store.rows.get(Family::State, &self.tables.keyed(Table::Registry, key))?;
        found.map(|row| decode_key(key.clone(), row)).transpose()
    }
}

/// Validates a transaction independently of the registry's contents.
fn validate(compare: &[Compare], ops: &[RegistryOp]) -> Option<String> {
    let most = limits::TXN_OPS;
    if compare.len() > most || ops.len() > most {
        let (compare, ops) = (compare.len(), ops.len());
        return Some(format!("{compare} comparisons and {ops} changes, at most {most} of each are allowed"));
    }
    let compared = compare.iter().filter_map(|compare| match compare {
        Compare::Revision { key, .. } | Compare::Value { key, .. } => Some(key),
        Compare::Held(_) => None,
    });
    let allowed = 1..=limits::REGISTRY_KEY_BYTES;
    if let Some(key) = compared.chain(ops.iter().map(RegistryOp::key)).find(|k| !allowed.contains(&k.len())) {
        return Some(format!(
            "a key of the registry has {} bytes, 1 to {} are allowed",
            key.len(),
            limits::REGISTRY_KEY_BYTES
        ));
    }
    let mut seen = BTreeSet::new();
    for op in ops {
        if let RegistryOp::Set { value, .. } = op
            && value.len() > limits::REGISTRY_VALUE_BYTES
        {
            return Some(format!(
                "a value of the registry has {} bytes, at most {} are allowed",
                value.len(),
                limits::REGISTRY_VALUE_BYTES
            ));
        }
        if !seen.insert(op.key()) {
            return Some("a key is changed twice by one transaction".to_owned());
        }
    }
    None
}
