//! Clients that read, write and compare-and-swap registry keys, and one that watches them.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_netproto::wire::{ClientError, Watch, v1};
use tokio::time::sleep;

use super::{Kind, Shared, etcd::Ports};
use crate::history::{
    register::{Action, Op},
    watch::Change,
};

/// The key that is written last, to tell the watcher to stop.
pub(super) const END: &str = "end";
/// The number of registers.
pub(super) const KEYS: usize = 3;

/// One client's operations by register, and its acknowledged writes.
#[derive(Debug, Default)]
pub(super) struct ClientHistory {
    pub(super) ops: Vec<(usize, Op)>,
    pub(super) written: Vec<Change>,
}

pub(super) fn name(shared: &Shared, key: impl std::fmt::Display) -> String {
    format!("{}/{key}", shared.name)
}

pub(super) fn value_of(bytes: &Bytes) -> u64 {
    bytes.as_ref().try_into().map_or(0, u64::from_be_bytes)
}

pub(super) fn bytes_of(value: u64) -> Bytes {
    value.to_be_bytes().to_vec().into()
}

/// With `etcd`, the client uses those ports.
pub(super) async fn write(
    shared: Arc<Shared>,
    etcd: Option<Ports>,
    client: u32,
) -> Result<super::ClientHistory, ClientError> {
    let mut history = ClientHistory::default();
    let mut rng = fastrand::Rng::with_seed(client.into());
    // The last value this client saw in each register.
    let mut last = [None; KEYS];
    let mut next = (u64::from(client) + 1) << 32;
    while !shared.stopped() {
        let key = rng.usize(..KEYS);
        next += 1;
        let asked = shared.now();
        let (choice, name) = (rng.u8(..3), name(&shared, key));
        let (action, answered) = if choice == 0 {
            let found = match &etcd {
                Some(ports) => ports.get(&name).await,
                None => get(&shared, &name).await?,
            };
            // A failed read does not constrain the history.
            let Some(found) = found else { continue };
            (Action::Read(found), true)
        } else {
            let expected = last[key].filter(|_| choice == 1);
            let written = match &etcd {
                Some(ports) => ports.set(&name, next, expected).await,
                None => set(&shared, &name, next, expected).await?,
            };
            if let Some(Some(revision)) = written {
                history.written.push(Change { revision, key: name, value: next });
            }
            let action = match (expected, written) {
                (None, _) => Action::Write(next),
                (Some(from), Some(None)) => Action::NotSwapped(from),
                (Some(from), _) => Action::Swap(from, next),
            };
            (action, written.is_some())
        };
        let span = shared.span(asked);
        if answered && matches!(action, Action::Write(_) | Action::Swap(..)) {
            shared.note(span.ended, if etcd.is_some() { Kind::EtcdKey } else { Kind::Key });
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

/// The outer `None` is a read that has failed.
async fn get(shared: &Shared, key: &str) -> Result<Option<Option<u64>>, ClientError> {
    match shared.client.get_key(key.to_owned()).await {
        Ok(found) => Ok(Some(found.map(|found| value_of(&found.value)))),
        Err(error) if shared.is_indeterminate(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the revision if the key had the `expected` value. The outer `None` is an unknown outcome.
async fn set(
    shared: &Shared,
    key: &str,
    value: u64,
    expected: Option<u64>,
) -> Result<Option<Option<u64>>, ClientError> {
    let key = Bytes::from(key.to_owned());
    let expected = expected.map(|value| v1::ValueIs { key: key.clone(), value: bytes_of(value) });
    let condition = expected.map(|it| v1::Condition { condition: Some(v1::condition::Condition::Value(it)) });
    let set = v1::SetKey { key, value: bytes_of(value), ..v1::SetKey::default() };
    let operation = v1::Operation { operation: Some(v1::operation::Operation::Set(set)) };
    match shared.client.txn(Vec::from_iter(condition), vec![operation]).await {
        Ok(reply) => Ok(Some(reply.revisions.first().copied())),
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
