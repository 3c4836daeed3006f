//! A client's watch of the change feed of group 0.

use std::sync::Arc;

use dolomedes_raft::{
    command::{Event, Revision},
    group::Group,
    machine::read::{Events, Feed},
};

use super::{Error, Feeds, deposed, feed::size, group::read_replica, read};

/// Maximum events per watch message.
const MAX_CHANGES: usize = 60;
/// A message ends with the change that reaches this size, so that a client which does not read costs little memory.
const MESSAGE_BYTES: usize = 64 << 10;
/// A watch gets a progress notification after this many changes that do not match it.
const PROGRESS_INTERVAL: u64 = 256;

/// Events in order. There are none in a watch's first message, or in a progress notification.
pub(crate) struct Changes {
    pub events: Vec<Event>,
    /// The revision to resume from.
    pub next: Revision,
}

impl Changes {
    /// Leaves the events beyond [`MESSAGE_BYTES`] to the next message. Returns whether there are any.
    fn shorten(&mut self) -> bool {
        let mut bytes = 0;
        let is_beyond = |event: &Event| {
            let before = bytes;
            bytes += size(&event.change);
            before >= MESSAGE_BYTES
        };
        let Some(first) = self.events.iter().position(is_beyond) else { return false };
        self.next = self.events[first].revision;
        self.events.truncate(first);
        true
    }
}

pub(crate) struct Watch {
    group: Group,
    feeds: Arc<Feeds>,
    feed: Feed,
    from: Revision,
    /// The last `next` that the client was told.
    told: Option<Revision>,
}

impl Watch {
    /// Starts at the revision `from`, or with 0 at the current position.
    pub(crate) async fn start(
        group: Group,
        feeds: Arc<Feeds>,
        feed: Feed,
        from: Revision,
    ) -> Result<Self, Error> {
        // The read also fails on a leader that is cut off, so that a client which resumes moves on to another member.
        let newest = read(&group, |state| state.revision()).await?;
        let from = if from == 0 { newest + 1 } else { from };
        Ok(Self { group, feeds, feed, from, told: None })
    }

    /// Passes on every change, and returns `Ok` once `send` returns false. Fails when this node loses the leadership.
    pub(crate) async fn run(mut self, mut send: impl AsyncFnMut(Changes) -> bool) -> Result<(), Error> {
        let (group, mut newest) = (self.group.clone(), self.feeds.newest());
        let mut deposed = std::pin::pin!(deposed(&group));
        loop {
            newest.borrow_and_update();
            let (mut changes, mut has_more) = self.read().await?;
            has_more |= changes.shorten();
            self.from = changes.next;

            let is_due = self.told.is_none_or(|told| self.from >= told.saturating_add(PROGRESS_INTERVAL));
            if is_due || !changes.events.is_empty() {
                if !send(changes).await {
                    return Ok(());
                }
                self.told = Some(self.from);
            }

            if !has_more {
                tokio::select! {
                    changed = newest.changed() => if changed.is_err() { return Ok(()) },
                    error = &mut deposed => return Err(error),
                }
            }
        }
    }

    /// The next changes, and whether more are there already.
    async fn read(&self) -> Result<(Changes, bool), Error> {
        if let Some((events, next)) = self.feeds.since(self.from, &self.feed, MAX_CHANGES) {
            let has_more = events.len() == MAX_CHANGES;
            return Ok((Changes { events, next }, has_more));
        }

        let (from, feed) = (self.from, self.feed.clone());
        let _turn = self.feeds.readers.acquire().await;
        match read_replica(&self.group, move |state| state.events(from, &feed, MAX_CHANGES)).await? {
            Events::Events { events, next, newest } => Ok((Changes { events, next }, next <= newest)),
            Events::Compacted { oldest } => Err(Error::Compacted { oldest }),
        }
    }
}
