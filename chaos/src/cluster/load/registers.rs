//! Clients that read, write and compare-and-swap registry keys, and watchers that keep switching nodes.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use dolomedes_raft::{
    command::{Change as Changed, Command, Compare, RegistryOp, Reply, Retention, TxnReply},
    machine::read::{Events, Feed, State},
};
use tokio::time::sleep;

use super::{ClientHistory as Any, Shutdown, THINK_TIME};
use crate::{
    cluster::{Sabotage, client::Client},
    history::{
        register::{Action, Op},
        watch::Change,
    },
};

/// The number of registers.
pub(super) const KEYS: usize = 2;
const PREFIX: &str = "register/";
/// The maximum events per read.
const EVENTS: usize = 50;
/// How long a watcher occasionally pauses.
const LAZY: Duration = Duration::from_secs(4);

/// One client's operations by register, and its acknowledged writes.
#[derive(Default)]
pub(super) struct ClientHistory {
    pub(super) ops: Vec<(usize, Op)>,
    pub(super) written: Vec<Change>,
}

/// The changes that a watcher received.
#[derive(Default)]
pub(super) struct WatchHistory {
    pub(super) changes: Vec<Change>,
    /// The revisions reported as compacted.
    pub(super) gaps: Vec<Range<u64>>,
}

/// In half of the runs, shortens the change feed so that slow watchers hit compaction.
pub(super) async fn limit_retention(client: &mut Client) {
    if client.rng.bool() {
        let retention = Retention { events: client.rng.u64(20..500), bytes: 1 << 20 };
        client.submit(&Command::ConfigureFeed { retention }).await;
    }
}

pub(super) fn name(key: usize) -> String {
    format!("{PREFIX}{key}")
}

fn value_of(bytes: &Bytes) -> u64 {
    bytes.as_ref().try_into().map_or(0, u64::from_be_bytes)
}

fn bytes_of(value: u64) -> Bytes {
    value.to_be_bytes().to_vec().into()
}

pub(super) async fn write(mut client: Client, shutdown: Arc<Shutdown>, number: u64) -> Any {
    let mut history = ClientHistory::default();
    // The last value this client saw in each register.
    let mut last = [None; KEYS];
    let mut next = (number + 1) << 32;
    while !shutdown.stop.load(Relaxed) {
        let key = client.rng.usize(..KEYS);
        next += 1;
        let asked = client.world.now();
        let (action, answered) = match (client.rng.u8(..3), last[key]) {
            (0, _) => match client.read(|state| state.registry_key(name(key).as_bytes())).await {
                Some(found) => (Action::Read(found.map(|found| value_of(&found.value))), true),
                // A failed read does not constrain the history.
                None => continue,
            },
            (1, Some(from)) => {
                let expected = Compare::Value { key: name(key).into(), value: bytes_of(from) };
                match set(&mut client, key, next, vec![expected]).await {
                    Some(TxnReply::Written(revisions)) => {
                        history.written.push(change(key, next, &revisions));
                        (Action::Swap(from, next), true)
                    }
                    Some(TxnReply::Failed { .. }) => (Action::NotSwapped(from), true),
                    None => (Action::Swap(from, next), false),
                }
            }
            _ => match set(&mut client, key, next, Vec::new()).await {
                Some(TxnReply::Written(revisions)) => {
                    history.written.push(change(key, next, &revisions));
                    (Action::Write(next), true)
                }
                _ => (Action::Write(next), false),
            },
        };
        last[key] = match action {
            Action::Read(seen) => seen,
            Action::Write(value) | Action::Swap(_, value) => Some(value),
            Action::NotSwapped(_) => None,
        };
        history.ops.push((key, Op { span: client.span(asked), action, answered }));
        sleep(THINK_TIME).await;
    }
    Any::Registers(history)
}

fn change(key: usize, value: u64, revisions: &[u64]) -> Change {
    Change { revision: revisions.first().copied().unwrap_or_default(), key: name(key), value }
}

/// Returns `None` if the outcome is unknown.
async fn set(client: &mut Client, key: usize, value: u64, compare: Vec<Compare>) -> Option<TxnReply> {
    let set = RegistryOp::Set { key: name(key).into(), value: bytes_of(value), expect: None, session: None };
    let set = Command::Txn { compare, ops: vec![set] };
    let reply =
        if client.rng.bool() { client.submit_idempotent(set).await } else { client.submit(&set).await };
    match reply {
        Some(Reply::Txn(reply)) => Some(reply),
        _ => None,
    }
}

pub(super) async fn watch(mut client: Client, shutdown: Arc<Shutdown>) -> Any {
    let mut watched = WatchHistory::default();
    let mut next = 1;
    loop {
        let last = shutdown.last_change.load(Relaxed);
        if last > 0 && next > last {
            return Any::Watch(watched);
        }
        if let Some((group, incarnation)) =
            client.rng.choice(client.world.up()).and_then(|node| client.world.group(node, client.group))
        {
            let found = group.view(|reader, generation| {
                let state = State::new(reader, group.number(), generation);
                let from = match client.world.sabotage {
                    Sabotage::WatchSkips => next.max(state.revision()?.saturating_sub(2)),
                    _ => next,
                };
                state.events(from, &Feed::Registry(PREFIX.into()), EVENTS)
            });
            // Discard the result if the node has stopped.
            match found.ok().filter(|_| client.world.is_up(incarnation)) {
                Some(Events::Compacted { oldest }) => {
                    client.world.count("watches that came too late", 1);
                    watched.gaps.push(next..oldest);
                    next = oldest;
                }
                Some(Events::Events { events, next: on, .. }) => {
                    next = on;
                    watched.changes.extend(events.into_iter().filter_map(|event| match event.change {
                        Changed::Set { key, value, .. } => Some(Change {
                            revision: event.revision,
                            key: String::from_utf8_lossy(&key).into_owned(),
                            value: value_of(&value),
                        }),
                        _ => None,
                    }));
                }
                None => {}
            }
        }
        // Fall behind occasionally.
        let lazy = client.rng.u8(..50) == 0;
        sleep(if lazy { LAZY } else { THINK_TIME }).await;
    }
}
