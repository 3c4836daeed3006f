//! The change feed and its retention, and the counters shared by the non-queue tables.

use dolomedes_storage::{Error, Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{GroupCounters, encode_event, take},
    tables::Table,
};
use crate::command::{Change, Event, Refusal, Reply, Retention, Revision};

impl ApplyContext<'_, '_> {
    /// The shared counts, for changing.
    pub(super) fn group_counters(&mut self) -> Result<&mut GroupCounters> {
        let tables = self.tables;
        self.store.group_counters.get_or(
            &self.store.rows,
            (),
            |()| tables.single(Table::GroupCounters),
            GroupCounters::default,
        )
    }

    /// The shared counts, for reading: a group that never used them has no row of them.
    pub(super) fn read_group_counters(&mut self) -> Result<GroupCounters> {
        let tables = self.tables;
        let found =
            self.store.group_counters.peek(&self.store.rows, (), |()| tables.single(Table::GroupCounters))?;
        Ok(found.cloned().unwrap_or_default())
    }

    /// The revision that the next event will have.
    pub(super) fn next_revision(&mut self) -> Result<Revision> {
        Ok(self.read_group_counters()?.revision.saturating_add(1))
    }

    /// Adds a change to the feed.
    pub(super) fn emit(&mut self, change: Change) -> Result<Revision> {
        let revision = self.next_revision()?;
        let event = encode_event(&Event { revision, index: self.index, at: self.now, change });
        let group_counters = self.group_counters()?;
        group_counters.revision = revision;
        group_counters.feed_bytes = group_counters.feed_bytes.saturating_add(event.len() as u64);
        self.store.rows.put(Family::State, self.tables.numbered(Table::Event, revision), event);
        self.trim_feed()?;
        Ok(revision)
    }

    pub(super) fn configure_feed(&mut self, retention: Retention) -> Result<Reply> {
        if retention.events > limits::FEED_EVENTS || retention.bytes > limits::FEED_BYTES {
            return Ok(Reply::Refused(Refusal::Invalid(format!(
                "{} events of {} bytes are to be kept; at most {} of {} can be",
                retention.events,
                retention.bytes,
                limits::FEED_EVENTS,
                limits::FEED_BYTES
            ))));
        }
        self.group_counters()?.retention = retention;
        self.trim_feed()?;
        Ok(Reply::Done)
    }

    /// Removes the oldest events beyond the retention limits, a bounded number per call.
    pub(super) fn trim_feed(&mut self) -> Result<()> {
        for _ in 0..limits::FEED_TRIM_STEPS {
            let GroupCounters { revision, oldest, feed_bytes, retention, .. } = self.read_group_counters()?;
            let kept = revision.saturating_add(1).saturating_sub(oldest);
            if kept == 0 || (kept <= retention.events && feed_bytes <= retention.bytes) {
                return Ok(());
            }
            let row = self.tables.numbered(Table::Event, oldest);
            let event = self.store.rows.get(Family::State, &row)?;
            let event =
                event.ok_or_else(|| Error::corrupt("feed of changes", "a retained event is missing"))?;
            self.store.rows.delete(Family::State, row);
            let group_counters = self.group_counters()?;
            group_counters.oldest = oldest.saturating_add(1);
            take(&mut group_counters.feed_bytes, event.len() as u64, "bytes of events")?;
        }
        Ok(())
    }
}
