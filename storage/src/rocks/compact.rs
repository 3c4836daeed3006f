//! Manual compaction, which frees the space of deleted rows at once.

use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions};

use super::RocksEngine;
use crate::{engine::Family, error::Result};

/// The files that the log may have besides one per MiB.
const SPARE_LOG_FILES: usize = 8;

fn rewriting() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    options
}

impl RocksEngine {
    /// The size of the database's files.
    pub fn disk_bytes(&self) -> u64 {
        let files = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }

    /// Whether the disk can hold two more copies of the database. A compaction that fills the disk fails the engine.
    pub fn has_room_to_compact(&self) -> bool {
        rustix::fs::statvfs(&self.dir)
            .is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) / 2 > self.disk_bytes())
    }

    /// Rewrites all files without their deleted rows. Blocks the caller, but not readers or writers.
    ///
    /// # Errors
    /// If a memtable cannot be flushed.
    pub fn compact(&self) -> Result<()> {
        let options = rewriting();
        let view = self.view();
        let handles =
            Family::ALL.into_iter().map(|family| view.handle(family)).collect::<Result<Vec<_>>>()?;
        // Flushing one family alone would split unlogged batches.
        self.db.flush_cfs_opt(&handles, &FlushOptions::default()).map_err(|error| self.translate(error))?;
        for handle in handles {
            self.db.compact_range_cf_opt(handle, None::<&[u8]>, None::<&[u8]>, &options);
        }
        Ok(())
    }

    /// Merges the files of the Raft log if they are many and small. Each opening flushes one more, and RocksDB never merges them,
    /// because their keys do not overlap.
    pub(super) fn merge_small_log_files(&self) -> Result<()> {
        let mut files = self.db.live_files().map_err(|error| self.translate(error))?;
        files.retain(|file| file.column_family_name == Family::Log.name());
        let mebibytes = files.iter().map(|file| file.size).sum::<usize>() >> 20;
        if files.len() > SPARE_LOG_FILES + mebibytes && self.has_room_to_compact() {
            self.db.compact_range_cf_opt(
                self.view().handle(Family::Log)?,
                None::<&[u8]>,
                None::<&[u8]>,
                &rewriting(),
            );
        }
        Ok(())
    }

    /// Interrupts all compactions and flushes permanently. Call it after the last write, before closing.
    pub fn stop_compacting(&self) {
        self.db.cancel_all_background_work(false);
    }
}
