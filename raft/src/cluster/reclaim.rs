//! Returns the disk space of deleted rows. RocksDB and the Raft log free space only as new writes arrive, so a node that
//! goes quiet after a queue is drained, a stream is trimmed, a job is deleted or a group has moved away would keep it.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;

use super::{idle_keys::read, node::Shared};
use crate::machine::read::QueueInfo;

const INTERVAL: Duration = Duration::from_secs(10);
/// A node whose logs change by less in an interval is quiet.
const QUIET_BYTES: u64 = 256 << 10;
/// A smaller database is left alone.
const MIN_BYTES: u64 = 8 << 20;
const COUNTED_STREAMS: usize = 10_000;

#[derive(Clone, Copy)]
struct Usage {
    /// Estimated rows of all queues and streams.
    rows: u64,
    /// Size of the database.
    bytes: u64,
}

impl Usage {
    /// A compaction rewrites the database, so the rows must have halved or the size doubled since the last one.
    fn is_worth_compacting(self, peak_rows: u64, compacted_bytes: u64) -> bool {
        self.bytes >= MIN_BYTES && (self.rows < peak_rows / 2 || self.bytes / 2 > compacted_bytes)
    }
}

pub(super) async fn run(shared: Arc<Shared>) {
    let Some(initial) = usage(&shared).await else { return };
    let (mut peak_rows, mut compacted_bytes) = (initial.rows, initial.bytes);
    let log_bytes = || shared.groups.values().map(|group| group.metrics().log_bytes).sum::<u64>();
    loop {
        let before = log_bytes();
        tokio::time::sleep(INTERVAL).await;
        let Some(now) = usage(&shared).await else { continue };
        peak_rows = peak_rows.max(now.rows);
        if log_bytes().abs_diff(before) > QUIET_BYTES {
            continue;
        }
        let has_discarded = now.bytes >= MIN_BYTES && shared.has_discarded.swap(false, Relaxed);
        if (has_discarded || now.is_worth_compacting(peak_rows, compacted_bytes))
            && let Some(bytes) = reclaim(&shared).await
        {
            tracing::info!(before = now.bytes, after = bytes, "compacted the database");
            (peak_rows, compacted_bytes) = (now.rows, bytes);
        }
    }
}

/// Returns the new size, or `None` if the database was not compacted.
async fn reclaim(shared: &Shared) -> Option<u64> {
    let checking = shared.rocks.clone();
    tokio::task::spawn_blocking(move || checking.has_room_to_compact()).await.ok()?.then_some(())?;
    for group in shared.groups.values() {
        group.trim_log().await;
    }
    let compacting = shared.rocks.clone();
    let compact = move || compacting.compact().map(|()| compacting.disk_bytes());
    let compacted = tokio::task::spawn_blocking(compact).await.ok()?;
    let bytes = compacted.inspect_err(|error| tracing::warn!(%error, "cannot compact the database")).ok()?;
    // Every Raft snapshot has hard links to the files that the compaction replaced.
    let renewals: Vec<_> = shared.groups.values().map(|group| group.renew_snapshot()).collect();
    join_all(renewals).await;
    Some(bytes)
}

async fn usage(shared: &Shared) -> Option<Usage> {
    let mut rows = 0;
    for group in shared.groups.values() {
        rows += read(group, |state| {
            let of_queue = |queue: &QueueInfo| {
                let counters = &queue.counters;
                let retains =
                    queue.config.retention_ms > 0 && !state.done_messages(queue.id, None, 1)?.is_empty();
                let retained = if retains { counters.done } else { 0 };
                Ok(counters.keys
                    + counters.ready
                    + counters.delayed
                    + counters.leased
                    + counters.dead
                    + retained)
            };
            let of_queues = state.queues()?.iter().map(of_queue).sum::<dolomedes_storage::Result<u64>>()?;
            Ok(of_queues + state.stream_entries(COUNTED_STREAMS)?)
        })
        .await?;
    }
    let engine = shared.rocks.clone();
    Some(Usage { rows, bytes: tokio::task::spawn_blocking(move || engine.disk_bytes()).await.ok()? })
}
