//! `--keep` for the parts on this node: plans their next base, and frees the space of what any base has dropped.

use std::{collections::HashMap, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{bail, ensure};
use dolomedes_sink::{
    part::{Base, Disk},
    sink::retention::{Plan, Policy},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    Store,
    copies::{plan::head, reader},
    item_lines::settled_parts,
};
use crate::jobs::Part;

const POLL: Duration = Duration::from_secs(5);
const POLL_PER_PART: Duration = Duration::from_millis(200);
/// How long a read that began under the previous base may take, unless the next base comes sooner.
const GRACE: Duration = Duration::from_hours(1);

/// A base that this node has seen.
struct Seen {
    base: Base,
    /// `None` once it is released.
    since: Option<Instant>,
}

impl Store {
    /// `None` if the part has nothing to remove.
    pub(crate) async fn plan_retention(
        self: &Arc<Self>,
        job: &str,
        own: Part,
        policy: Policy,
        warc_size: u64,
    ) -> anyhow::Result<Option<Plan>> {
        let copies = self.copies();
        let mut parts = settled_parts(&copies, job).await?;
        parts.retain(|part| !part.is_void());
        parts.sort_by_key(|part| Part::of(&part.id()));
        let Some(own) =
            parts.iter().position(|part| Part::of(&part.id()) == own && part.original().is_some())
        else {
            return Ok(None);
        };

        let mut readers = Vec::new();
        for part in &parts {
            if let Some(cause) = part.gap(true).or(part.faults().pop()) {
                bail!(cause);
            }
            // A copy may come to replace its original, so it must not have lines that the plan believes to be removed.
            let mut best = reader(&copies, part);
            let mut last = best.clone();
            last.head = part.stored.iter().map(head).min_by_key(|head| head.bytes).unwrap_or_default();
            ensure!(
                last.base().await == best.base().await,
                "a copy of the results of node {} is behind",
                part.id().origin
            );
            readers.push(best);
        }
        let publication = self.publication(job).await?;
        Plan::make(&mut readers, own, policy, publication.as_ref(), warc_size, &self.dir).await
    }

    /// Runs until it is dropped.
    pub(super) async fn release_pruned(&self) {
        let mut seen = HashMap::new();
        loop {
            let mut dirs = self.directories().await.unwrap_or_default();
            dirs.extend(self.copy_directories().await.unwrap_or_default());
            let paths = Vec::from_iter(dirs.into_iter().map(|dir| dir.path));
            let pause = POLL.max(POLL_PER_PART * paths.len() as u32);
            seen = spawn_blocking(move || release(paths, seen)).await.unwrap_or_default();
            sleep(pause).await;
        }
    }
}

/// Blocks.
fn release(dirs: Vec<PathBuf>, mut before: HashMap<PathBuf, Seen>) -> HashMap<PathBuf, Seen> {
    let mut seen = HashMap::new();
    for disk in dirs.into_iter().map(Disk) {
        let Some(base) = disk.base().ok().filter(|base| base.cutoff_ms > 0) else { continue };
        let mut since = Some(Instant::now());
        if let Some(mut known) = before.remove(&disk.0) {
            let is_due = |since: &mut Instant| {
                known.base.cutoff_ms < base.cutoff_ms || known.base == base && since.elapsed() > GRACE
            };
            if known.since.take_if(is_due).is_some()
                && let Err(error) = disk.release(&known.base)
            {
                tracing::warn!(dir = %disk.0.display(), %error, "--keep cannot free space; it needs a file system that can punch holes");
            }
            if known.base == base {
                since = known.since;
            }
        }
        seen.insert(disk.0, Seen { base, since });
    }
    seen
}
