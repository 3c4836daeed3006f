//! A node's copy of the keys that contend for one lock. With it, joining a long line reads none of them, and a release wakes
//! only the next holder.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use dolomedes_raft::command::{
    Revision,
    kv::{Fault, KeyRange, KeyValue},
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::{
    Caller, Etcd, errors,
    mirror::{Cursor, Follower},
};

/// By the prefix of their keys, the lines in which calls of this node wait.
pub(super) type Lines = HashMap<Bytes, Weak<Line>>;

pub(super) struct Line {
    places: Arc<Mutex<Places>>,
    _following: AbortOnDropHandle<()>,
}

/// A contender's key, as its put has left it.
pub(super) struct Place {
    pub(super) key: Bytes,
    pub(super) created: Revision,
    pub(super) put_at: Revision,
}

#[derive(Default)]
struct Places {
    /// All changes up to this revision are applied.
    revision: Revision,
    created: HashMap<Bytes, Revision>,
    order: BTreeSet<(Revision, Bytes)>,
    /// The calls that wait for a key. Dropping the sender wakes them.
    waiting: HashMap<Bytes, watch::Sender<()>>,
    /// Why the copy has stopped.
    failure: Option<Failure>,
}

enum Failure {
    CutOff,
    Other(Status),
}

#[derive(Debug, PartialEq)]
enum Standing {
    Waits,
    Holds,
    Deleted,
}

impl Places {
    /// `created` is `None` for a deletion.
    fn set(&mut self, key: &Bytes, created: Option<Revision>) {
        if let Some(before) = self.created.remove(key) {
            self.order.remove(&(before, key.clone()));
        }
        if let Some(created) = created {
            self.created.insert(key.clone(), created);
            self.order.insert((created, key.clone()));
        }
        self.waiting.remove(key);
    }

    /// One transaction can create several keys, and then none is ahead of another.
    fn advance(&mut self, revision: Revision) {
        self.revision = revision;
        let oldest = self.oldest();
        for (_, key) in self.order.iter().take_while(|(created, _)| Some(*created) == oldest) {
            self.waiting.remove(key);
        }
    }

    fn oldest(&self) -> Option<Revision> {
        self.order.first().map(|(created, _)| *created)
    }

    fn standing(&self, place: &Place) -> Standing {
        if self.revision < place.put_at {
            Standing::Waits
        } else if self.created.get(&place.key) != Some(&place.created) {
            Standing::Deleted
        } else if self.oldest() == Some(place.created) {
            Standing::Holds
        } else {
            Standing::Waits
        }
    }
}

impl Line {
    /// The number of keys, a moment ago.
    pub(super) fn len(&self) -> usize {
        self.places.lock().created.len()
    }

    /// Returns a revision at which the key holds the lock.
    pub(super) async fn wait(&self, place: &Place, caller: &Caller) -> Result<Revision, Status> {
        loop {
            let mut woken = {
                let mut places = self.places.lock();
                match (places.standing(place), &places.failure) {
                    (Standing::Holds, _) => return Ok(places.revision),
                    (Standing::Deleted, _) => return Err(errors::of_fault(Fault::LeaseNotFound)),
                    (Standing::Waits, Some(Failure::CutOff)) => return Err(caller.cut_off()),
                    (Standing::Waits, Some(Failure::Other(status))) => return Err(status.clone()),
                    (Standing::Waits, None) => {
                        places.waiting.entry(place.key.clone()).or_default().subscribe()
                    }
                }
            };
            let _ = woken.changed().await;
        }
    }
}

impl Etcd {
    /// The line of `range`, if this node follows it.
    pub(super) fn line(&self, range: &KeyRange) -> Option<Arc<Line>> {
        let line = self.0.lines.lock().get(&range.key)?.upgrade()?;
        let has_failed = line.places.lock().failure.is_some();
        (!has_failed).then_some(line)
    }

    /// Follows the line of `range`, which had `keys` at `revision`, unless this node does so already.
    pub(super) fn follow_line(&self, range: &KeyRange, revision: Revision, keys: &[KeyValue]) -> Arc<Line> {
        if let Some(line) = self.line(range) {
            return line;
        }

        let mut places = Places { revision, ..Places::default() };
        for kv in keys {
            places.set(&kv.key, Some(kv.create_revision));
        }
        let places = Arc::new(Mutex::new(places));
        let cursor = Cursor { range: range.clone(), next: revision + 1 };
        let following = tokio::spawn(follow(self.follower(revision), cursor, places.clone()));
        let line = Arc::new(Line { places, _following: AbortOnDropHandle::new(following) });

        let mut lines = self.0.lines.lock();
        if lines.len() == lines.capacity() {
            lines.retain(|_, line| line.strong_count() > 0);
        }
        lines.insert(range.key.clone(), Arc::downgrade(&line));
        line
    }
}

async fn follow(mut follower: Follower, mut cursor: Cursor, places: Arc<Mutex<Places>>) {
    let failure = loop {
        let end = follower.end();
        if cursor.next >= end {
            if follower.changed().await {
                continue;
            }
            break Failure::CutOff;
        }

        let events = match follower.read(&mut cursor, end).await {
            Ok(Some(events)) => events,
            Ok(None) => break Failure::Other(errors::of_fault(Fault::Compacted)),
            Err(status) => break Failure::Other(status),
        };
        let mut places = places.lock();
        for event in &events {
            places.set(event.key(), event.after().map(|kv| kv.create_revision));
        }
        places.advance(cursor.next - 1);
    };

    let mut places = places.lock();
    places.failure = Some(failure);
    places.waiting.clear();
}

#[cfg(test)]
mod tests {
    use super::{Standing::*, *};

    #[test]
    fn the_oldest_key_holds_the_lock_and_only_a_call_with_news_is_woken() {
        let place = Place { key: "own".into(), created: 3, put_at: 3 };
        let mut places = Places::default();
        for (revision, (key, created, is_woken, standing)) in (1..).zip([
            ("first", Some(1), false, Waits),
            ("second", Some(2), false, Waits),
            ("own", Some(3), true, Waits),
            ("later", Some(4), false, Waits),
            ("first", None, false, Waits),
            ("second", Some(2), false, Waits),
            ("first", Some(7), false, Waits),
            ("second", None, true, Holds),
            ("own", None, true, Deleted),
            ("own", Some(10), true, Deleted),
        ]) {
            let woken = places.waiting.entry(place.key.clone()).or_default().subscribe();
            places.set(&key.into(), created);
            places.advance(revision);
            assert_eq!(
                (woken.has_changed().is_err(), places.standing(&place)),
                (is_woken, standing),
                "{revision}"
            );
        }
    }
}
