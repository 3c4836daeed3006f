//! Clients that read, write and compare-and-swap registry keys, and one that watches them.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_netproto::wire::{ClientError, Watch, v1};
use tokio::time::sleep;

use super::{Kind, Shared};
use crate::history::{
    register::{Action, Op},
    watch::Change,
};

/// The key that is written last, to tell the watcher to stop.
const END: &str = "end";
/// The number of registers.
pub(super) const KEYS: usize = 3;

/// One client's operations by register, and its acknowledged writes.
#[derive(Debug, Default)]
pub(super) struct ClientHistory {
    pub(super) ops: Vec<(usize, Op)>,
    pub(super) written: Vec<Change>,
}

fn name(shared: &Shared, key: impl std::fmt::Display) -> String {
    format!("{}/{key}", shared.name)
}

fn value_of(bytes: &Bytes) -> u64 {
    bytes.as_ref().try_into().map_or(0, u64::from_be_bytes)
}

fn bytes_of(value: u64) -> Bytes {
    value.to_be_bytes().to_vec().into()
}

pub(super) async fn write(shared: Arc<Shared>, client: u32) -> Result<super::ClientHistory, ClientError> {
    let mut history = ClientHistory::default();
    let mut rng = fastrand::Rng::with_seed(client.into());
    // The last value this client saw in each register.
    let mut last = [None; KEYS];
    let mut next = (u64::from(client) + 1) << 32;
    while !shared.stopped() {
        let key = rng.usize(..KEYS);
        next += 1;
        let asked = shared.now();
        let (action, answered) = match (rng.u8(..3), last[key]) {
            (0, _) => match shared.client.get_key(name(&shared, key)).await {
                Ok(found) => (Action::Read(found.map(|found| value_of(&found.value))), true),
                // A failed read does not constrain the history.
                Err(error) if shared.is_indeterminate(&error) => continue,
                Err(error) => return Err(error),
            },
            (1, Some(from)) => {
                let expected = v1::ValueIs { key: name(&shared, key).into(), value: bytes_of(from) };
                let condition = v1::Condition { condition: Some(v1::condition::Condition::Value(expected)) };
                match set(&shared, key, next, vec![condition]).await? {
                    None => (Action::Swap(from, next), false),
                    Some(reply) if reply.written => {
                        history.written.push(change(&shared, key, next, &reply));
                        (Action::Swap(from, next), true)
                    }
                    Some(_) => (Action::NotSwapped(from), true),
                }
            }
            _ => match set(&shared, key, next, Vec::new()).await? {
                None => (Action::Write(next), false),
                Some(reply) => {
                    history.written.push(change(&shared, key, next, &reply));
                    (Action::Write(next), true)
                }
            },
        };
        let span = shared.span(asked);
        if answered && matches!(action, Action::Write(_) | Action::Swap(..)) {
            shared.note(span.ended, Kind::Key);
        }
        last[key] = match action {
            Action::Read(seen) => seen,
            Action::Write(value) | Action::Swap(_, value) => Some(value),
            Action::NotSwapped(_) => None,
        };
        history.ops.push((key, Op { span, action, answered }));
        sleep(shared.think_time).await;
    }
    Ok(super::ClientHistory::Registers(history))
}

fn change(shared: &Shared, key: usize, value: u64, reply: &v1::TxnReply) -> Change {
    Change { revision: reply.revisions.first().copied().unwrap_or_default(), key: name(shared, key), value }
}

/// Returns `None` if the outcome is unknown.
async fn set(
    shared: &Shared,
    key: usize,
    value: u64,
    conditions: Vec<v1::Condition>,
) -> Result<Option<v1::TxnReply>, ClientError> {
    let set = v1::SetKey { key: name(shared, key).into(), value: bytes_of(value), ..v1::SetKey::default() };
    let operation = v1::Operation { operation: Some(v1::operation::Operation::Set(set)) };
    match shared.client.txn(conditions, vec![operation]).await {
        Ok(reply) => Ok(Some(reply)),
        Err(error) if shared.is_indeterminate(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Opens the watch. Call this before the first write.
pub(super) async fn watch(shared: &Shared) -> Result<Watch, ClientError> {
    shared.client.watch_keys(name(shared, ""), 0).await
}

pub(super) async fn mark_the_end(shared: &Shared) -> Result<(), ClientError> {
    let set = v1::SetKey { key: name(shared, END).into(), value: bytes_of(0), ..v1::SetKey::default() };
    let operation = v1::Operation { operation: Some(v1::operation::Operation::Set(set)) };
    shared.client.txn(Vec::new(), vec![operation]).await.map(drop)
}

/// Deletes all keys.
pub(super) async fn delete(shared: &Shared) -> Result<(), ClientError> {
    let keys = (0..KEYS).map(|key| name(shared, key)).chain([name(shared, END)]);
    let delete = |key: String| v1::DeleteKey { key: key.into(), ..v1::DeleteKey::default() };
    let delete = |key| v1::Operation { operation: Some(v1::operation::Operation::Delete(delete(key))) };
    shared.client.txn(Vec::new(), keys.map(delete).collect()).await.map(drop)
}

/// Collects changes until the [`END`] key is written.
pub(super) async fn follow(
    shared: Arc<Shared>,
    mut watch: Watch,
) -> Result<super::ClientHistory, ClientError> {
    let mut watched = Vec::new();
    loop {
        let changes = match watch.changes().await {
            Ok(changes) => changes,
            Err(error) if shared.is_indeterminate(&error) => continue,
            Err(error) => return Err(error),
        };
        for change in changes {
            if change.key.ends_with(END.as_bytes()) {
                return Ok(super::ClientHistory::Watch(watched));
            }
            let value = change.value.as_ref().map_or(0, value_of);
            let key = String::from_utf8_lossy(&change.key).into_owned();
            watched.push(Change { revision: change.revision, key, value });
        }
    }
}
