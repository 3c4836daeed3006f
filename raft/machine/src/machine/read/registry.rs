//! Queries of the registry, the change feed and checkpoint history. A result that spans rows, such as a page with its
//! revision, is consistent only if the reader is a snapshot.

use std::ops::ControlFlow;

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{CheckpointInfo, State, behind, checkpoint_info};
use crate::{
    command::{Change, Event, LogTime, Revision, SessionId},
    machine::{
        records::{Checkpoint, GroupCounters, PastCheckpoint, RegistryKey, decode_event},
        tables::{Table, parts},
    },
};

/// Maximum events scanned per read, matching or not.
const FEED_VISITS: u64 = 65_536;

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
            (Feed::Locks(prefix), Change::Granted { lock, .. } | Change::Released { lock, .. }) => {
                lock.starts_with(prefix.as_str())
            }
            (Feed::Checkpoints(prefix), Change::Checkpoint { name, .. }) => name.starts_with(prefix.as_str()),
            _ => false,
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
        let found = found.map(RegistryKey::decode).transpose()?;
        Ok(found.map(|found| key_entry(Bytes::copy_from_slice(key), found)))
    }

    /// The keys that begin with `prefix` and follow `after`, at most `limit`.
    pub fn registry(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<RegistryPage> {
        let revision = self.revision()?;
        let mut range = self.tables.keyed_under(Table::Registry, prefix);
        if let Some(after) = after {
            range.0 = range.0.max(behind(self.tables.keyed(Table::Registry, after)));
        }
        let keys = self.list(range, limit, |mut parts, value| {
            Ok(key_entry(parts.bytes()?.into(), RegistryKey::decode(value)?))
        })?;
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
        let (mut events, mut next, mut damage) = (Vec::new(), from, None);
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
                if events.len() == limit || next >= last {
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
    decode_event(parts(row).u64()?, value.to_vec())
}

fn key_entry(key: Bytes, found: RegistryKey) -> KeyEntry {
    let RegistryKey { created, revision, session, value } = found;
    KeyEntry { key, value, created, revision, session }
}
