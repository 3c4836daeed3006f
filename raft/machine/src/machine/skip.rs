//! Applies [`SkipNumbers`].

use dolomedes_storage::{Result, engine::Family};

use super::{apply::ApplyContext, records::GroupCounters, tables::Table};
use crate::command::{Reply, skip::SkipNumbers};

/// The least that is skipped, in case the clock is behind.
const MIN_SKIP: u64 = 1 << 36;

impl ApplyContext<'_, '_> {
    pub(super) fn skip_numbers(&mut self, skip: SkipNumbers) -> Result<Reply> {
        let clock = self.clock()?;
        clock.skipped = skip.now_ms.saturating_mul(1_000).max(clock.skipped.saturating_add(MIN_SKIP));
        let skipped = clock.skipped;
        self.number = self.index.saturating_add(skipped);

        // A watch from an older revision must fail, since the changes that it has seen may have been undone.
        self.store.rows.delete_range(Family::State, self.tables.all(Table::Event));
        let counters = self.group_counters()?;
        let revision = counters.revision.max(skipped).saturating_add(1);
        *counters =
            GroupCounters { revision, oldest: revision.saturating_add(1), feed_bytes: 0, ..counters.clone() };

        // etcd's clients watch from the revision that they have just read, so the feed must have it.
        if counters.history_from > 0 {
            self.emit_keys(Vec::new(), None)?;
        }
        Ok(Reply::Done)
    }
}
