//! Queries of the registry, the change feed and checkpoint history. A result that spans rows, such as a page with its
//! revision, is consistent only if the reader is a snapshot.

use std::ops::ControlFlow;

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{CheckpointInfo, State, behind, checkpoint_info};
use crate::{
    command::{
        Change, Event, LogTime, Revision, SessionId,
        kv::{self, KeyRange, KeyValue},
    },
    machine::{
        kv::Draft,
        records::{Checkpoint, GroupCounters, PastCheckpoint, decode_event, decode_key},
        rows::Rows,
        tables::{Table, parts},
    },
};

/// Maximum events scanned per read, matching or not.
const FEED_VISITS: u64 = 65_536;
/// A read ends with the event at which it has scanned this many bytes.
const FEED_BYTES: usize = 4 << 20;

/// A key of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEntry {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The revision at which it was created.
    pub created: Revision,
    /// The revision of its last change.
    pub revision: Revision,
    /// The owning session, if the key is ephemeral.
    pub session: Option<SessionId>,
}

/// Keys of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryPage {
    /// The latest revision. A watch from the next one misses nothing. With several pages use the first page's; concurrent
    /// changes then arrive as events.
    pub revision: Revision,
    /// The keys, in order.
    pub keys: Vec<KeyEntry>,
    /// Whether there may be more after the last one.
    pub more: bool,
}

/// An event filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Feed {
    /// All.
    All,
    /// Registry keys with this prefix.
    Registry(Bytes),
    /// Registry keys in a range, from the first [`kv::Call`] on.
    Keys(KeyRange),
    /// Locks with this prefix.
    Locks(String),
    /// Checkpoints with this prefix.
    Checkpoints(String),
}

impl Feed {
    /// Whether a change matches.
    pub fn wants(&self, change: &Change) -> bool {
        match (self, change) {
            (Feed::All, _) => true,
            (Feed::Registry(prefix), Change::Set { key, .. } | Change::Deleted { key, .. }) => {
                key.starts_with(prefix)
            }
            (_, Change::Keys(changes)) => changes.events.iter().any(|event| self.wants_key(event.key())),
            (Feed::Locks(prefix), Change::Granted { lock, .. } | Change::Released { lock, .. }) => {
                lock.starts_with(prefix.as_str())
            }
            (Feed::Checkpoints(prefix), Change::Checkpoint { name, .. }) => name.starts_with(prefix.as_str()),
            _ => false,
        }
    }

    /// Whether a change of this registry key matches.
    pub fn wants_key(&self, key: &[u8]) -> bool {
        match self {
            Feed::All => true,
            Feed::Registry(prefix) => key.starts_with(prefix),
            Feed::Keys(range) => range.contains(key),
            Feed::Locks(_) | Feed::Checkpoints(_) => false,
        }
    }
}

/// The result of reading the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Events {
    /// All matching events from the requested revision up to, but excluding, `next`.
    Events {
        /// In order.
        events: Vec<Event>,
        /// The revision to continue from.
        next: Revision,
        /// The latest revision. The reader has caught up if `next` exceeds it.
        newest: Revision,
    },
    /// The requested events are compacted. List again, and watch from after that list's revision.
    Compacted {
        /// The oldest retained revision, or the next one if no event is retained.
        oldest: Revision,
    },
}

/// A version of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastVersion {
    /// Its number.
    pub version: u64,
    /// Log time of the write.
    pub at: LogTime,
    /// Its value.
    pub value: Bytes,
}

impl State<'_> {
    fn group_counters(&self) -> Result<GroupCounters> {
        Ok(self.record::<GroupCounters>(&self.tables.single(Table::GroupCounters))?.unwrap_or_default())
    }

    /// The newest change's revision; 0: there was none yet.
    pub fn revision(&self) -> Result<Revision> {
        Ok(self.group_counters()?.revision)
    }

    /// A key of the registry.
    pub fn registry_key(&self, key: &[u8]) -> Result<Option<KeyEntry>> {
        let found = self.reader.get(Family::State, &self.tables.keyed(Table::Registry, key))?;
        found.map(|row| decode_key(Bytes::copy_from_slice(key), row).map(key_entry)).transpose()
    }

    /// The bytes of the registry and of the feed.
    pub fn registry_bytes(&self) -> Result<u64> {
        self.group_counters().map(|counters| counters.key_bytes + counters.feed_bytes)
    }

    /// Answers a request that writes nothing. `None` if it has to go through the log, because it is the first [`kv::Call`].
    pub fn kv(&self, request: &kv::Request) -> Result<Option<kv::Outcome>> {
        let counters = self.group_counters()?;
        if counters.history_from == 0 {
            return Ok(None);
        }
        Draft::read(&Rows::new(self.reader), self.tables, counters, self.now()?, request).map(Some)
    }

    /// The keys that begin with `prefix` and follow `after`, at most `limit`.
    pub fn registry(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<RegistryPage> {
        let revision = self.revision()?;
        let mut range = self.tables.keyed_under(Table::Registry, prefix);
        if let Some(after) = after {
            range.0 = range.0.max(behind(self.tables.keyed(Table::Registry, after)));
        }
        let keys = self
            .list(range, limit, |mut parts, value| decode_key(parts.bytes()?.into(), value).map(key_entry))?;
        Ok(RegistryPage { revision, more: keys.len() == limit, keys })
    }

    /// Up to `limit` events of `feed`, starting at revision `from` (0 and 1 both mean the first). The result has no gaps; if
    /// events are missing, it is [`Events::Compacted`].
    pub fn events(&self, from: Revision, feed: &Feed, limit: usize) -> Result<Events> {
        let GroupCounters { oldest, revision: newest, .. } = self.group_counters()?;
        let from = from.max(1);
        if from < oldest {
            return Ok(Events::Compacted { oldest });
        }
        let (mut events, mut next, mut damage, mut bytes) = (Vec::new(), from, None, 0);
        let (start, (_, end)) = (self.tables.numbered(Table::Event, from), self.tables.all(Table::Event));
        let last = from.saturating_add(FEED_VISITS).min(newest.saturating_add(1));
        if limit > 0 && from < last {
            self.reader.scan(Family::State, &start, &end, &mut |row, value| {
                match read_event(row, value) {
                    // A gap: either written after `newest` was read, or corruption, which is handled below.
                    Ok(event) if event.revision != next => return ControlFlow::Break(()),
                    Ok(event) => {
                        next = event.revision.saturating_add(1);
                        if feed.wants(&event.change) {
                            events.push(event);
                        }
                    }
                    Err(error) => {
                        damage = Some(error);
                        return ControlFlow::Break(());
                    }
                }
                bytes += value.len();
                if events.len() == limit || next >= last || bytes >= FEED_BYTES {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })?;
        }
        match damage {
            Some(error) => Err(error),
            // On a live engine, what was there a moment ago may have been trimmed since.
            None if next == from && from < last && limit > 0 => {
                Ok(Events::Compacted { oldest: self.group_counters()?.oldest })
            }
            None => Ok(Events::Events { events, next, newest }),
        }
    }

    /// The checkpoints whose names begin with `prefix` and follow `after`, at most `limit`.
    pub fn checkpoints(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, CheckpointInfo)>> {
        let mut range = self.tables.keyed_under(Table::Checkpoint, prefix.as_bytes());
        if let Some(after) = after {
            range.0 = range.0.max(behind(self.tables.named(Table::Checkpoint, after)));
        }
        self.list(range, limit, |mut parts, value| {
            let name = String::from_utf8_lossy(&parts.bytes()?).into_owned();
            Ok((name, checkpoint_info(Checkpoint::decode(value)?)))
        })
    }

    /// The earlier versions of a checkpoint that are kept and follow version `after`, the oldest first, at most `limit`. The
    /// newest is [`State::checkpoint`].
    pub fn checkpoint_history(&self, name: &str, after: u64, limit: usize) -> Result<Vec<PastVersion>> {
        let mut range = self.tables.all_named(Table::History, name);
        range.0 = behind(self.tables.named_at(Table::History, name, after));
        self.list(range, limit, |mut parts, value| {
            parts.bytes()?;
            let PastCheckpoint { at, value } = PastCheckpoint::decode(value)?;
            Ok(PastVersion { version: parts.u64()?, at, value })
        })
    }
}

fn read_event(row: &[u8], value: &[u8]) -> Result<Event> {
    decode_event(parts(row).u64()?, value)
}

fn key_entry(kv: KeyValue) -> KeyEntry {
    let session = kv.session();
    let KeyValue { key, value, create_revision: created, mod_revision: revision, .. } = kv;
    KeyEntry { key, value, created, revision, session }
}
