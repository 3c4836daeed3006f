//! RocksDB options: memory limits, column family tuning and corruption checks.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode,
    DataBlockIndexType, LogLevel, Options, WriteBufferManager,
};
use rustix::process::{Resource, getrlimit};

use crate::engine::Family;

/// Bounds of a [`RocksEngine`](super::RocksEngine).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// Bytes of the one block cache. Index and filter blocks live in it, except those of the seen set.
    pub cache_bytes: usize,
    /// Bytes of all memtables together. A soft bound: what exceeds it is flushed early, writers are not stalled.
    pub memtable_bytes: usize,
    /// Bytes of live write-ahead log, which bound the time of a restart. Families that hold old log files are flushed.
    pub wal_bytes: u64,
    /// Files held open. By default an eighth of the soft limit on open files, from 20 to 4,096.
    pub open_files: i32,
    /// Threads for flushes and compactions.
    pub background_jobs: i32,
    /// The `nice` value of the threads for compactions. Those for flushes get half of it.
    pub niceness: i32,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
            memtable_bytes: 64 << 20,
            wal_bytes: 64 << 20,
            open_files: open_files(getrlimit(Resource::Nofile).current),
            background_jobs: 2,
            niceness: 0,
        }
    }
}

impl RocksOptions {
    /// The defaults for a cluster node. Its block cache may grow to an eighth of the memory of the machine or cgroup.
    pub fn for_server() -> Self {
        let defaults = Self::default();
        let memory = super::memory_limit();
        let share = memory.and_then(|bytes| usize::try_from(bytes / 8).ok()).unwrap_or(0);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            cache_bytes: share.max(defaults.cache_bytes),
            background_jobs: i32::try_from(cores / 2).unwrap_or(i32::MAX).clamp(2, 8),
            ..defaults
        }
    }

    /// The share of the background jobs that RocksDB gives to flushes.
    pub(super) fn flush_threads(&self) -> i32 {
        (self.background_jobs / 4).max(1)
    }
}

/// RocksDB's share of the limit on open files. It does not go below 20 itself; the upper bound is for memory.
fn open_files(limit: Option<u64>) -> i32 {
    limit.and_then(|limit| i32::try_from(limit / 8).ok()).unwrap_or(i32::MAX).clamp(20, 4096)
}

/// Options of the whole database.
///
/// Also without `atomic_flush`, a recovery is
/// a prefix of the logged writes over all families: with more than one family RocksDB syncs every closed log file before
/// it flushes a memtable (`DBImpl::FlushMemTableToOutputFile`, `needs_to_sync_closed_wals`), so no table file can hold
/// a batch whose log record a power cut may still take away from another family.
pub(super) fn database(bounds: &RocksOptions, memtables: Option<&WriteBufferManager>) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);

    // The default, point-in-time recovery, silently drops everything after one flipped byte. This mode tolerates only an
    // incomplete last record, which was never acknowledged.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);

    options.set_max_total_wal_size(bounds.wal_bytes);
    options.set_max_open_files(bounds.open_files);
    // The bound is split among the table cache's shards and rounded up; the default 64 are too many for a small one.
    options.set_table_cache_num_shard_bits(if bounds.open_files < 512 { 2 } else { 6 });
    options.set_max_background_jobs(bounds.background_jobs);
    if let Some(memtables) = memtables {
        options.set_write_buffer_manager(memtables);
    }
    options.set_bytes_per_sync(1 << 20);
    options.set_skip_stats_update_on_db_open(true);
    options.set_avoid_unnecessary_blocking_io(true);

    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(4 << 20);
    options.set_keep_log_file_num(4);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

/// The column families, including RocksDB's mandatory default one.
pub(super) fn families(bounds: &RocksOptions, cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    let mut families =
        vec![ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, Options::default())];
    families.extend(
        Family::ALL.map(|it| ColumnFamilyDescriptor::new(it.name(), family(it, bounds, Some(cache)))),
    );
    families
}

/// Options of one family; without a cache, for files that are written beside the database.
pub(super) fn family(family: Family, bounds: &RocksOptions, cache: Option<&Cache>) -> Options {
    let mut options = Options::default();
    let mut blocks = BlockBasedOptions::default();
    blocks.set_format_version(6);
    match cache {
        Some(cache) => {
            blocks.set_block_cache(cache);
            blocks.set_cache_index_and_filter_blocks(true);
            blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
            blocks.set_pin_top_level_index_and_filter(true);
            blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
        }
        None => blocks.disable_cache(),
    }
    // A memtable is freed as a whole, so each must be small relative to the total budget.
    let memtable = (bounds.memtable_bytes / 4).max(64 << 10);
    options.set_write_buffer_size(memtable);
    options.set_max_write_buffer_number(3);
    options.set_level_compaction_dynamic_level_bytes(true);
    match family {
        Family::Log => {
            // A flush competes for the disk with the fsyncs of the write-ahead log, so smaller files shorten the slowest commits.
            options.set_compression_type(DBCompressionType::Lz4);
            options.set_target_file_size_base(32 << 20);
            // Most flushed entries are purged soon, so compacting them would be wasted.
            options.set_level_zero_file_num_compaction_trigger(24);
            options.set_level_zero_slowdown_writes_trigger(48);
            options.set_level_zero_stop_writes_trigger(64);
            blocks.set_block_size(32 << 10);
        }
        Family::Meta => {
            options.set_compression_type(DBCompressionType::None);
            options.set_write_buffer_size(memtable.min(2 << 20));
        }
        Family::State => {
            options.set_compression_type(DBCompressionType::Lz4);
            options.set_target_file_size_base(32 << 20);
            options.set_max_bytes_for_level_base(128 << 20);
            // Every flush spans all hosts, so each compaction of level 0 rewrites the whole next level.
            options.set_level_zero_file_num_compaction_trigger(8);
            options.set_memtable_prefix_bloom_ratio(0.02);
            options.set_memtable_whole_key_filtering(true);
            // A queue is consumed at its front: without this, scans wade through the tombstones of what was taken.
            // Only the ratio over a whole file counts. Nearly every flush contains some run of tombstones, so a sliding
            // window would rewrite the next level after each one.
            options.add_compact_on_deletion_collector_factory(0, 0, 0.5);
            blocks.set_block_size(8 << 10);
            filters(&mut blocks);
        }
        Family::Seen => {
            // Fingerprints are random bytes.
            options.set_compression_type(DBCompressionType::None);
            options.set_target_file_size_base(32 << 20);
            options.set_max_bytes_for_level_base(128 << 20);
            options.set_memtable_prefix_bloom_ratio(0.05);
            options.set_memtable_whole_key_filtering(true);
            blocks.set_block_size(4 << 10);
            blocks.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
            // Lookups are uniformly random, so each open file keeps its whole index in memory. The Bloom filter of the state
            // machine answers for most absent keys, so the last level needs no filters.
            blocks.set_cache_index_and_filter_blocks(false);
            blocks.set_bloom_filter(10.0, false);
            options.set_optimize_filters_for_hits(true);
        }
    }
    options.set_block_based_table_factory(&blocks);
    options
}

/// Partitioned whole-key filters, so that only the parts in use occupy the cache. Ribbon filters would be a third smaller,
/// but building them takes a sixth of the CPU time of a compaction.
fn filters(blocks: &mut BlockBasedOptions) {
    blocks.set_whole_key_filtering(true);
    blocks.set_bloom_filter(10.0, false);
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_metadata_block_size(4 << 10);
    blocks.set_optimize_filters_for_memory(true);
}
