//! Verifies the parts on this node, and repairs them from their other copies.

use std::{sync::Arc, time::Duration};

use dolomedes_netproto::wire::v1;
use dolomedes_sink::part::{Block, Disk, Entry, LOG, Reader};
use tokio::time::{Instant, sleep, timeout};

use super::{Copies, store::on_disk};
use crate::results::Store;

/// From the node's start to the first scrub, and from the end of each to the next.
const FIRST_DELAY: Duration = Duration::from_secs(600);
const INTERVAL: Duration = Duration::from_hours(24);
const SCRUB_BYTES_PER_SECOND: f64 = (8 << 20) as f64;
/// The least time between two checks of a suspect part.
const MIN_PAUSE: Duration = Duration::from_secs(10);

/// The verification of a part.
#[derive(Clone, Default)]
pub(super) struct Check {
    /// What the last one could not repair.
    pub damage: String,
    is_requested: bool,
    is_running: bool,
    is_suspect: bool,
    not_before: Option<Instant>,
}

impl Check {
    pub(super) fn is_pending(&self) -> bool {
        self.is_requested || self.is_running
    }

    fn is_due(&self) -> bool {
        self.is_requested || self.is_suspect && self.not_before < Some(Instant::now())
    }
}

impl Store {
    /// Has a part verified now.
    pub(super) fn request_check(&self, id: &v1::PartId) {
        self.with_local(id, |local| local.check.is_requested = true);
        self.copying.wake_verifier.notify_one();
    }

    /// Has a part verified soon, because a read or a run has failed.
    pub(crate) fn suspect(&self, id: &v1::PartId) {
        self.with_local(id, |local| local.check.is_suspect = true);
        self.copying.wake_verifier.notify_one();
    }
}

impl Copies {
    pub(super) async fn verify_suspects(&self) {
        let state = &self.store.copying;
        loop {
            let due = state
                .memory
                .lock()
                .local
                .iter()
                .find(|(_, it)| it.check.is_due())
                .map(|(part, it)| part.id(&it.job));
            let Some(id) = due else {
                let _ = timeout(MIN_PAUSE, state.wake_verifier.notified()).await;
                continue;
            };
            self.store.with_local(&id, |local| {
                local.check =
                    Check { is_running: true, damage: local.check.damage.clone(), ..Check::default() };
            });
            let began = Instant::now();
            let damage = self.verify(&id, false).await.err().map_or_default(|error| format!("{error:#}"));
            self.store.with_local(&id, |local| {
                let check = &mut local.check;
                if check.damage.is_empty() && !damage.is_empty() {
                    tracing::error!(job = id.job, origin = id.origin, damage, "results are damaged");
                }
                check.is_running = false;
                // A node with a good copy may come back.
                check.is_suspect |= !damage.is_empty();
                check.not_before = Some(Instant::now() + MIN_PAUSE.max(began.elapsed() * 20));
                check.damage = damage;
            });
        }
    }

    /// Reads all parts slowly, again and again.
    pub(super) async fn scrub(&self) {
        sleep(FIRST_DELAY).await;
        loop {
            // In an order of its own, so that frequent restarts do not keep the last parts from their turn.
            let parts = self.store.local_parts().await.unwrap_or_default();
            let ids: std::collections::HashSet<v1::PartId> =
                parts.iter().map(|(part, job)| part.id(job)).collect();
            for id in ids {
                if self.verify(&id, true).await.is_err() {
                    self.store.suspect(&id);
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Fails with the first damage that it cannot repair.
    async fn verify(&self, id: &v1::PartId, is_slow: bool) -> anyhow::Result<()> {
        let (disk, is_original) = self.store.disk(id);
        let head = on_disk(&disk, move |disk| {
            // No pull replaces the damaged or lost last lines of a writer.
            let expected = if is_original { disk.expected_log_bytes()? } else { 0 };
            let head = disk.head()?;
            Ok(v1::PartHead { bytes: head.bytes.max(expected), ..head })
        });
        let head = head.await?;
        let mut others = self.store.part_record(id).await?.unwrap_or_default().nodes;
        others.retain(|node| *node != self.jobs.node.number());
        let mut sources = self.sources(id, others);
        sources.insert(0, Arc::new(disk.clone()));
        let mut position = v1::PartHead::default();
        let mut failure = None;
        loop {
            let mut reader = Reader::new(sources.clone(), head);
            let Some(entries) = reader.entries(&mut position).await? else { break };
            let bytes: u64 = entries.iter().map(Entry::data_bytes).sum();
            let (bad_blocks, bad_lines) = on_disk(&disk, |disk| Ok(damaged(disk, entries))).await?;
            let mut blocks = Vec::new();
            let mut data = Vec::new();
            for block in bad_blocks {
                match reader.block(&block).await {
                    Ok(content) => {
                        blocks.push(block);
                        data.push(content);
                    }
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
            let repaired = blocks.len() + bad_lines.len();
            if repaired > 0 && disk.has_log() {
                on_disk(&disk, move |disk| Ok(disk.store(&blocks, &data, &bad_lines)?)).await?;
                tracing::warn!(dir = %disk.0.display(), blocks = repaired, "repaired results from another copy; check this disk");
            }
            if is_slow {
                sleep(Duration::from_secs_f64(bytes as f64 / SCRUB_BYTES_PER_SECOND)).await;
            } else {
                self.store.copying.pace(bytes).await;
            }
        }
        failure.map_or(Ok(()), |error| Err(error.into()))
    }
}

/// The blocks and lines of `entries` that differ on this disk. Blocks.
fn damaged(disk: &Disk, mut entries: Vec<Entry>) -> (Vec<Block>, Vec<Entry>) {
    let mut blocks: Vec<Block> = entries.iter().flat_map(|entry| entry.blocks.clone()).collect();
    blocks.retain(|block| {
        !disk.read_range(&block.file, block.at, block.bytes).is_ok_and(|data| block.matches(&data))
    });
    entries.retain(|entry| {
        !disk.read_range(LOG, entry.offset(), entry.line.len() as u64).is_ok_and(|line| line == entry.line)
    });
    (blocks, entries)
}
