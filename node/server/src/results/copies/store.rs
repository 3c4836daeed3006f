//! The copies on this node, in `jobs/copies/NAME.GROUP.QUEUE@ORIGIN`: what it has, and pulling what it lacks.

#![expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use dolomedes_netproto::wire::v1;
use dolomedes_sink::{
    part::{Block, Disk, Entry, Reader, Source as _, Unreadable},
    sink::CommittedOffsets,
};
use prost::Message as _;
use tokio::{task::spawn_blocking, time::Instant};

use super::Copies;
use crate::{
    jobs::Part,
    results::{
        Store,
        handover::{check_room, discard},
    },
};

/// Below the jobs' directory.
pub(crate) const DIR: &str = "copies";
/// The record of a part that has ended, for readers without a quorum.
const RECORD: &str = "record";
/// A pull stores what it has after this much, which is half a minute on the slowest link.
const STORE_BYTES: u64 = 2 << 20;
/// How long a part is left alone after a failed pull.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Failed reads in a row that are repeated at once and not reported. A source that restarts fails the pull in progress, and
/// one that was ordered just before.
const TOLERATED_READ_FAILURES: u32 = 2;

/// The state of a part on this node.
#[derive(Clone, Default)]
pub(super) struct Local {
    pub job: String,
    is_pulling: bool,
    trouble: String,
    cannot_store: bool,
    failed_at: Option<Instant>,
    /// Pulls that have failed in a row.
    failures: u32,
    pub check: super::scrub::Check,
}

impl Local {
    /// Returns whether a pull may start.
    fn begin_pull(&mut self, now: Instant) -> bool {
        let is_resting = !self.trouble.is_empty() && self.failed_at.is_some_and(|at| now < at + RETRY_DELAY);
        !is_resting && !std::mem::replace(&mut self.is_pulling, true)
    }

    /// Returns whether the part has got into trouble with this pull.
    fn end_pull(&mut self, error: Option<&anyhow::Error>, now: Instant) -> bool {
        self.is_pulling = false;
        self.failed_at = error.map(|_| now);
        self.cannot_store = error.is_some_and(|error| !error.is::<Unreadable>());
        let earlier = std::mem::take(&mut self.trouble);
        let Some(error) = error else {
            self.failures = 0;
            return false;
        };
        self.failures = self.failures.saturating_add(1);
        if self.cannot_store || self.failures > TOLERATED_READ_FAILURES {
            self.trouble = format!("{error:#}");
        }
        earlier.is_empty() && !self.trouble.is_empty()
    }
}

/// Where a node keeps its copy of a part.
pub(crate) fn copy_dir(jobs_dir: &Path, id: &v1::PartId) -> PathBuf {
    jobs_dir.join(DIR).join(format!("{}.{}.{}@{}", id.job, id.group, id.queue, id.origin))
}

pub(crate) fn save_record(dir: &Path, record: &v1::PartRecord) -> anyhow::Result<()> {
    let body = record.encode_to_vec();
    let bytes = [&xxhash_rust::xxh3::xxh3_64(&body).to_le_bytes()[..], &body].concat();
    dolomedes_storage::file::create_dirs(dir)?;
    Ok(dolomedes_storage::file::replace(&dir.join(RECORD), &bytes)?)
}

/// A damaged one counts as missing, and the controller sends it again.
pub(crate) fn saved_record(dir: &Path) -> Option<v1::PartRecord> {
    let bytes = fs::read(dir.join(RECORD)).ok()?;
    let (hash, body) = bytes.split_first_chunk()?;
    v1::PartRecord::decode(body).ok().filter(|_| *hash == xxhash_rust::xxh3::xxh3_64(body).to_le_bytes())
}

impl Store {
    /// This node's files of a part, and whether they are a writer's. Those no longer count once the part has ended.
    pub(crate) fn disk(&self, id: &v1::PartId) -> (Disk, bool) {
        let original = self.place(&id.job, Part::of(id));
        let copy = copy_dir(&self.dir, id);
        let is_original = original.exists() && !copy.join(RECORD).exists();
        (Disk(if is_original { original } else { copy }), is_original)
    }

    /// The parts on this node, and those that it has failed to copy.
    pub(super) async fn local_parts(&self) -> io::Result<BTreeMap<Part, String>> {
        let dirs = self.directories().await?.into_iter().chain(self.copy_directories().await?);
        let mut parts: BTreeMap<Part, String> = dirs.map(|dir| (dir.part, dir.job.to_string())).collect();
        let local = &mut self.copying.memory.lock().local;
        let is_recent =
            |it: &Local| it.is_pulling || it.failed_at.is_some_and(|at| at.elapsed() < 10 * RETRY_DELAY);
        local.retain(|part, it| parts.contains_key(part) || is_recent(it));
        parts.extend(local.iter().map(|(part, it)| (*part, it.job.clone())));
        Ok(parts)
    }

    pub(super) fn with_local<T>(&self, id: &v1::PartId, change: impl FnOnce(&mut Local) -> T) -> T {
        let new = || Local { job: id.job.clone(), ..Local::default() };
        change(self.copying.memory.lock().local.entry(Part::of(id)).or_insert_with(new))
    }

    /// Blocks.
    fn describe(&self, id: v1::PartId) -> v1::StoredPart {
        let (disk, is_original) = self.disk(&id);
        let Local { trouble, cannot_store, check, .. } = self.with_local(&id, |local| local.clone());
        let mut copy = v1::StoredPart {
            node: self.node.number(),
            is_original,
            is_writing: is_original,
            is_checking: check.is_pending(),
            damage: check.damage,
            trouble,
            cannot_store,
            record: saved_record(&disk.0),
            ..Default::default()
        };
        // Before the head is read, so that the head of a part that is no longer written is final.
        if let Some(writer) = self.writers.state(Part::of(&id)).filter(|it| is_original && it.holds_part) {
            copy.is_writing = !writer.has_written_all && writer.trouble.is_empty();
            copy.is_rolled_back = writer.is_rolled_back;
            copy.trouble = writer.trouble;
            copy.cannot_store = false;
        }
        let end = copy.record.as_ref().and_then(|record| record.end);
        match disk.last_entry(end.map_or(u64::MAX, |end| end.bytes)) {
            Ok(entry) => copy.head = Some(entry.head),
            Err(error) => copy.damage = format!("cannot read `{}`: {error}", disk.0.display()),
        }
        if is_original
            && !copy.is_writing
            && disk.expected_log_bytes().is_ok_and(|bytes| super::plan::head(&copy).bytes < bytes)
        {
            self.suspect(&id);
        }
        let sinks = disk.0.join("sinks");
        let has_records =
            || sinks.exists() && CommittedOffsets::open(&sinks).is_ok_and(|offsets| offsets.start() > 0);
        if copy.is_writing && super::plan::head(&copy).sequence == 0 && has_records() {
            copy.trouble = "it is still computing the checksums of its files".to_owned();
        }
        v1::StoredPart { id: Some(id), ..copy }
    }
}

impl Copies {
    /// Answers ListStored.
    pub(crate) async fn stored(&self, request: v1::ListStoredRequest) -> anyhow::Result<v1::ListStoredReply> {
        let wanted = BTreeSet::from_iter(request.jobs);
        let mut ids = Vec::new();
        for (part, job) in self.store.local_parts().await? {
            ids.extend((wanted.is_empty() || wanted.contains(&job)).then(|| part.id(&job)));
        }
        if request.verify {
            ids.iter().for_each(|id| self.store.request_check(id));
        }
        let store = self.store.clone();
        let parts = spawn_blocking(move || ids.into_iter().map(|id| store.describe(id)).collect()).await?;
        Ok(v1::ListStoredReply { parts })
    }

    /// Starts to carry out an order, unless the part is busy with an earlier one.
    pub(crate) fn accept(&self, id: v1::PartId, order: v1::CopyOrder) {
        if !self.store.with_local(&id, |local| local.begin_pull(Instant::now())) {
            return;
        }
        let copies = self.clone();
        tokio::spawn(async move {
            let result = copies.jobs.stopping.run_until_cancelled(copies.follow(&id, order)).await;
            let error = result.and_then(Result::err);
            if copies.store.with_local(&id, |local| local.end_pull(error.as_ref(), Instant::now())) {
                let error = error.map(|error| format!("{error:#}"));
                tracing::warn!(job = id.job, origin = id.origin, error, "cannot copy results; retrying");
            }
        });
    }

    async fn follow(&self, id: &v1::PartId, order: v1::CopyOrder) -> anyhow::Result<()> {
        let record = order.record.unwrap_or_default();
        let target = order.head.unwrap_or_default();
        let own = self.jobs.node.number();
        let disk = Disk(copy_dir(&self.store.dir, id));
        let trash = self.store.scratch(&disk.0).with_added_extension("old");
        if !record.nodes.contains(&own) {
            // The order may be from a former leader.
            if self.store.part_record(id).await?.is_some_and(|record| !record.nodes.contains(&own))
                && disk.0.exists()
            {
                spawn_blocking(move || discard(&disk.0, &trash)).await??;
            }
            return Ok(());
        }
        let (head, has_target) =
            on_disk(&disk, move |disk| Ok((disk.head()?, disk.contains(target)?))).await?;
        let is_original = self.store.disk(id).1;
        let sources = order.sources.into_iter().filter(|node| *node != own || is_original);
        let mut reader = Reader::new(self.sources(id, sources), target);
        if has_target {
            // An earlier order has brought it here.
        } else if reader.continues(head).await? {
            self.pull(&mut reader, &disk, head).await?;
        } else if record.end.is_some() || target.sequence >= head.sequence {
            // The writer has listed its last bytes anew after a power cut, or retention has passed this copy.
            // The old copy stays until the new one is whole.
            let new = Disk(self.store.scratch(&disk.0).with_added_extension("new"));
            on_disk(&new, |new| Ok(crate::results::handover::remove_all(&new.0)?)).await?;
            self.pull(&mut reader, &new, v1::PartHead::default()).await?;
            let replace = move |old: &Disk| {
                if old.0.exists() {
                    discard(&old.0, &trash)?;
                } else if let Some(parent) = old.0.parent() {
                    dolomedes_storage::private::create_dir(parent)?;
                }
                fs::rename(&new.0, &old.0)?;
                Ok(dolomedes_storage::file::sync(&old.0)?)
            };
            on_disk(&disk, replace).await?;
        }
        if record.end.is_some() {
            on_disk(&disk, move |disk| save_record(&disk.0, &record)).await?;
        }
        Ok(())
    }

    async fn pull(&self, reader: &mut Reader, disk: &Disk, mut position: v1::PartHead) -> anyhow::Result<()> {
        loop {
            // A turn for each batch, so that a large part does not hold up those of running jobs.
            let _turn = self.store.copying.pulls.acquire().await?;
            let Some(entries) = reader.entries(&mut position).await? else { return Ok(()) };
            let mut blocks = Vec::new();
            let mut bytes = 0;
            for block in entries.iter().flat_map(|entry| &entry.blocks) {
                if bytes >= STORE_BYTES {
                    self.pull_blocks(reader, disk, std::mem::take(&mut blocks), Vec::new()).await?;
                    bytes = 0;
                }
                bytes += block.bytes;
                blocks.push(block.clone());
            }
            self.pull_blocks(reader, disk, blocks, entries).await?;
        }
    }

    /// Stores `blocks` and then `entries`. It does not fetch the blocks that an interrupted pull has left.
    async fn pull_blocks(
        &self,
        reader: &mut Reader,
        disk: &Disk,
        blocks: Vec<Block>,
        entries: Vec<Entry>,
    ) -> anyhow::Result<()> {
        let bytes = blocks.iter().map(|block| block.bytes).sum();
        let mut data = disk.read(blocks.iter().map(Block::range).collect()).await.unwrap_or_default();
        let intact = blocks.iter().zip(&data).take_while(|(block, data)| block.matches(data)).count();
        data.truncate(intact);
        for content in reader.each_block(&blocks[intact..]).await {
            data.push(content?);
        }

        let store = move |disk: &Disk| {
            if !disk.0.exists() {
                dolomedes_storage::private::create_dir(&disk.0)?;
            }
            check_room(&disk.0, bytes)?;
            Ok(disk.store(&blocks, &data, &entries)?)
        };
        on_disk(disk, store).await?;
        self.store.copying.pace(bytes).await;
        Ok(())
    }
}

/// Runs blocking work on the files of a part.
pub(super) async fn on_disk<T: Send + 'static>(
    disk: &Disk,
    work: impl FnOnce(&Disk) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let disk = disk.clone();
    spawn_blocking(move || work(&disk).with_context(|| format!("cannot use `{}`", disk.0.display()))).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_source_that_restarts_is_no_trouble_but_one_that_keeps_failing_is() {
        let mut reader = Reader::new(Vec::new(), v1::PartHead { bytes: 1, ..Default::default() });
        let unreadable = anyhow::Error::from(reader.entries(&mut Default::default()).await.err().unwrap());
        let full_disk = anyhow::anyhow!("no space left");
        let now = Instant::now();
        for (error, tolerated) in [(unreadable, TOLERATED_READ_FAILURES), (full_disk, 0)] {
            let mut local = Local::default();
            for attempt in 0..=tolerated {
                assert!(local.trouble.is_empty() && local.begin_pull(now) && !local.begin_pull(now));
                assert_eq!(local.end_pull(Some(&error), now), attempt == tolerated);
            }
            assert_eq!(local.trouble, format!("{error:#}"));
            assert!(!local.begin_pull(now) && local.begin_pull(now + RETRY_DELAY));
            assert!(!local.end_pull(None, now + RETRY_DELAY) && local.trouble.is_empty());
        }
    }
}
