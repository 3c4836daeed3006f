//! Calls on the registry and on sessions with the semantics of etcd v3, and the checks that need no state.

#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/dolomedes.kv.rs"));
}

use bytes::Bytes;
use prost::Message as _;

pub use self::generated::*;
pub use self::generated::{call::Request, request_op::Request as Op, response_op::Response};

/// The cluster version that has these calls.
pub const SINCE: u32 = 7;
/// Bytes of a call, as in etcd.
pub const CALL_BYTES: usize = 1_536 << 10;
/// Bytes of a key that is put.
pub const KEY_BYTES: usize = 4_096;
/// Comparisons of a transaction, and operations of each branch, as in etcd. A nested one has what its parents leave.
const TXN_OPS: usize = 128;
/// Operations of all levels together.
const TOTAL_OPS: usize = 4_096;
/// Far below the depth at which prost stops decoding, which would stop every replica.
const TXN_DEPTH: usize = 16;

impl Eq for Call {}
impl Eq for Outcome {}
impl Eq for Changes {}

/// Keys as etcd names them: one if `end` is empty, all from `key` on if it is a zero byte, and otherwise those below `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key.
    pub key: Bytes,
    /// See above.
    pub end: Bytes,
}

impl KeyRange {
    /// From the fields of a request.
    pub fn new(key: &Bytes, end: &Bytes) -> Self {
        Self { key: key.clone(), end: end.clone() }
    }

    /// Whether it has `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &*self.end {
            [] => self.key == key,
            [0] => *self.key <= *key,
            end => *self.key <= *key && key < end,
        }
    }
}

impl Event {
    /// The change of `key` at `revision` to `value` and `lease`.
    pub(crate) fn put(key: Bytes, value: Bytes, lease: u64, before: Option<KeyValue>, revision: u64) -> Self {
        let create_revision = before.as_ref().map_or(revision, |before| before.create_revision);
        let version = before.as_ref().map_or(1, |before| before.version.saturating_add(1));
        let kv = KeyValue { key, create_revision, mod_revision: revision, version, value, lease };
        Self { kind: event::Kind::Put.into(), kv: Some(kv), prev_kv: before }
    }

    pub(crate) fn delete(before: KeyValue, revision: u64) -> Self {
        let kv = KeyValue { key: before.key.clone(), mod_revision: revision, ..KeyValue::default() };
        Self { kind: event::Kind::Delete.into(), kv: Some(kv), prev_kv: Some(before) }
    }

    /// The key that has changed.
    pub fn key(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        self.kv.as_ref().map_or(&NONE, |kv| &kv.key)
    }

    /// The revision of the change.
    pub fn revision(&self) -> u64 {
        self.kv.as_ref().map_or(0, |kv| kv.mod_revision)
    }

    /// The key after the change, unless it was deleted.
    pub fn after(&self) -> Option<&KeyValue> {
        self.kv.as_ref().filter(|_| self.kind() == event::Kind::Put)
    }
}

impl KeyValue {
    /// The session that owns it.
    pub fn session(&self) -> Option<u64> {
        (self.lease != 0).then_some(self.lease)
    }

    /// What it counts towards the size of the registry.
    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }
}

impl From<Op> for RequestOp {
    fn from(op: Op) -> Self {
        Self { request: Some(op) }
    }
}

impl From<Op> for Request {
    fn from(op: Op) -> Self {
        Self::Op(op.into())
    }
}

impl Call {
    /// Whether it needs a log entry.
    pub fn writes(&self) -> bool {
        match &self.request {
            Some(Request::Op(op)) => op.writes(),
            Some(Request::TimeToLive(_) | Request::ListLeases(_) | Request::Status(_)) => false,
            _ => true,
        }
    }

    /// Whether it is a plain deletion, as which a lock is released.
    pub fn is_deletion(&self) -> bool {
        matches!(self.request, Some(Request::Op(RequestOp { request: Some(Op::Delete(_)) })))
    }

    /// Only a call that passes may be submitted.
    pub fn check(&self) -> Result<(), Fault> {
        let Some(Request::Op(op)) = &self.request else { return Ok(()) };
        op.check(TXN_OPS, TXN_DEPTH, &mut { TOTAL_OPS })?;
        if self.encoded_len() > CALL_BYTES {
            return Err(Fault::RequestTooLarge);
        }
        if let Some(Op::Txn(_)) = op.request {
            op.written()?;
        }
        Ok(())
    }
}

/// What operations may write.
#[derive(Default)]
struct Written<'a> {
    puts: Vec<&'a Bytes>,
    deletions: Vec<KeyRange>,
}

impl Written<'_> {
    fn covers_a_put_of(&self, other: &Self) -> bool {
        let covers = |key| self.puts.contains(&key) || self.deletions.iter().any(|range| range.contains(key));
        other.puts.iter().copied().any(covers)
    }

    fn add(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deletions.extend(other.deletions);
    }
}

impl RequestOp {
    fn writes(&self) -> bool {
        match &self.request {
            Some(Op::Txn(txn)) => txn.success.iter().chain(&txn.failure).any(Self::writes),
            Some(Op::Put(_) | Op::Delete(_)) => true,
            Some(Op::Range(_)) | None => false,
        }
    }

    fn check(&self, ops: usize, depth: usize, total: &mut usize) -> Result<(), Fault> {
        *total = total.checked_sub(1).ok_or(Fault::TooManyOps)?;
        match self.request.as_ref().ok_or(Fault::KeyNotFound)? {
            Op::Range(RangeRequest { key, .. })
            | Op::Put(PutRequest { key, .. })
            | Op::Delete(DeleteRangeRequest { key, .. })
                if key.is_empty() =>
            {
                Err(Fault::EmptyKey)
            }
            Op::Put(put) if put.key.len() > KEY_BYTES => Err(Fault::KeyTooLong),
            Op::Put(put) if put.ignore_value && !put.value.is_empty() => Err(Fault::ValueProvided),
            Op::Put(put) if put.ignore_lease && put.lease != 0 => Err(Fault::LeaseProvided),
            Op::Range(_) | Op::Put(_) | Op::Delete(_) => Ok(()),
            Op::Txn(txn) => {
                let own = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
                let (ops, depth) = ops.checked_sub(own).zip(depth.checked_sub(1)).ok_or(Fault::TooManyOps)?;
                if txn.compare.iter().any(|compare| compare.key.is_empty()) {
                    return Err(Fault::EmptyKey);
                }
                txn.success.iter().chain(&txn.failure).try_for_each(|op| op.check(ops, depth, total))
            }
        }
    }

    /// Fails if a key may be put and also be changed by another operation.
    fn written(&self) -> Result<Written<'_>, Fault> {
        let mut all = Written::default();
        match &self.request {
            Some(Op::Put(put)) => all.puts.push(&put.key),
            // etcd lets a transaction put keys into an open range that it deletes.
            Some(Op::Delete(delete)) if *delete.range_end != [0] => {
                all.deletions.push(KeyRange::new(&delete.key, &delete.range_end));
            }
            Some(Op::Txn(txn)) => {
                for ops in [&txn.success, &txn.failure] {
                    let mut branch = Written::default();
                    for op in ops {
                        let own = op.written()?;
                        if own.covers_a_put_of(&branch) || branch.covers_a_put_of(&own) {
                            return Err(Fault::DuplicateKey);
                        }
                        branch.add(own);
                    }
                    all.add(branch);
                }
            }
            _ => {}
        }
        Ok(all)
    }
}
