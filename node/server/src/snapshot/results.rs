//! The results in a snapshot. They are stored as *packs*, which all snapshots of a cluster share, in the folder `results-CLUSTER`.
//!
//! A pack has consecutive lines of a checksum log, each followed by its blocks, and is compressed with Zstandard. Its name has the
//! hashes of the log before and after it, so a later snapshot uploads only the packs that are new.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use dolomedes_netproto::wire::{Client, v1};
use dolomedes_raft::cluster::{META, Restore};
use dolomedes_sink::part::{Base, Disk, Entry, Reader};
use prost::Message as _;
use tokio::time::Instant;

use super::{Manifest, SnapshotStore};
use crate::{
    jobs::{PREFIX, job_of},
    results::{
        copies,
        copies::{
            Caller,
            plan::{View, at_cut},
            records,
        },
    },
};

/// In the folder of a snapshot: its [`Index`].
pub(super) const INDEX: &str = "RESULTS";
/// A pack ends with the entry that brings it to this size.
const PACK_BYTES: u64 = 8 << 20;
const EXTENSION: &str = ".pack";
/// How long a snapshot waits for the files to have what was committed when it began.
const WRITING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Index {
    #[prost(message, repeated, tag = "1")]
    parts: Vec<SavedPart>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SavedPart {
    /// With an end. It needs a requeue if the part had a writer.
    #[prost(message, required, tag = "1")]
    record: v1::PartRecord,
    #[prost(string, repeated, tag = "2")]
    packs: Vec<String>,
    /// Its [`Base`] as JSON, if retention has removed something.
    #[prost(bytes, tag = "3")]
    base: Vec<u8>,
}

fn folder(cluster: &str) -> String {
    format!("results-{cluster}")
}

/// The results of all jobs at one moment.
pub struct Results {
    parts: Vec<View>,
    reader: Box<dyn Fn(&View) -> Reader + Send + Sync>,
    /// Gets the number of bytes that are uploaded so far.
    progress: Box<dyn FnMut(u64) + Send + Sync>,
    uploaded: u64,
}

impl Results {
    fn new(
        caller: &impl Caller,
        parts: Vec<View>,
        progress: impl FnMut(u64) + Send + Sync + 'static,
    ) -> Self {
        let caller = caller.clone();
        let reader = Box::new(move |part: &View| copies::reader(&caller, part));
        Self { parts, reader, progress: Box::new(progress), uploaded: 0 }
    }

    /// Call it before the snapshot is taken, so that its frontier knows all these records.
    pub async fn list(
        client: &Client,
        progress: impl FnMut(u64) + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        Self::list_with(client, progress).await
    }

    /// As [`Self::list`], for a client or a node.
    pub(super) async fn list_with(
        caller: &impl Caller,
        progress: impl FnMut(u64) + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let deadline = Instant::now() + WRITING_TIMEOUT;
        loop {
            let parts = caller.all_parts().await?;
            let is_behind = |part: &View| part.original().is_some() && part.best().cut < part.committed;
            if parts.iter().any(is_behind) && Instant::now() < deadline {
                tokio::time::sleep(WRITING_TIMEOUT / 20).await;
                continue;
            }
            for part in &parts {
                if let Some(gap) = part.gap(true) {
                    bail!(
                        "cannot save the results of job {}: {gap}; bring the node back or remove it",
                        job_of(&part.id().job)
                    );
                }
            }
            return Ok(Self::new(caller, parts, progress));
        }
    }

    /// As [`Self::list`] without a quorum: all that these `nodes` have.
    pub async fn on_survivors(
        client: &Client,
        nodes: &[u64],
        progress: impl FnMut(u64) + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let mut parts = copies::surviving_parts(client, nodes).await?;
        for part in &mut parts {
            // A copy that has not reached the end of its part ends where it is.
            let best = part.best();
            part.record.end.take_if(|end| end.hash != best.hash && end.sequence > best.cut);
        }
        Ok(Self::new(client, parts, progress))
    }

    /// Uploads the new packs. Returns the encoded index and their size.
    pub(super) async fn save(
        mut self,
        store: &SnapshotStore,
        cluster: &str,
    ) -> anyhow::Result<(Vec<u8>, u64)> {
        let folder = folder(cluster);
        let existing = store.files(&folder).await?;
        let mut index = Index::default();
        for part in std::mem::take(&mut self.parts) {
            let mut reader = (self.reader)(&part);
            let base = reader.base().await;
            let base = if base == Base::default() { Vec::new() } else { serde_json::to_vec(&base)? };
            let packs = self.save_part(store, &folder, &existing, &part, reader).await;
            let packs = packs
                .with_context(|| format!("cannot save the results of job {}", job_of(&part.id().job)))?;
            let mut record = part.record.clone();
            record.needs_requeue |= record.end.is_none();
            record.end.get_or_insert(at_cut(part.best()));
            index.parts.push(SavedPart { record, packs, base });
        }
        Ok((index.encode_to_vec(), self.uploaded))
    }

    async fn save_part(
        &mut self,
        store: &SnapshotStore,
        folder: &str,
        existing: &BTreeSet<String>,
        part: &View,
        mut reader: Reader,
    ) -> anyhow::Result<Vec<String>> {
        let v1::PartId { group, queue, origin, .. } = part.id();
        let mut position = reader.base().await.start();
        let mut start = position;
        let mut packs = Vec::new();
        let mut pending = Vec::new();
        let mut bytes = 0;
        while let Some(entries) = reader.entries(&mut position).await? {
            for entry in entries {
                let end = entry.head;
                bytes +=
                    Entry::parse(&entry.line, 0).unwrap_or_default().data_bytes() + entry.line.len() as u64;
                pending.push(entry);
                // After retention has moved the start, the packs fall back into step with those that exist.
                let next = format!("{group}.{queue}.{origin}-{:016x}-", end.hash);
                let meets_pack =
                    existing.range(next.clone()..).next().is_some_and(|name| name.starts_with(&next));
                if bytes < PACK_BYTES && !meets_pack && end.bytes < reader.head.bytes {
                    continue;
                }
                let name =
                    format!("{group}.{queue}.{origin}-{:016x}-{:016x}{EXTENSION}", start.hash, end.hash);
                if !existing.contains(&name) {
                    let pack = pack(&mut reader, &pending).await?;
                    self.uploaded += pack.len() as u64;
                    store.put(folder, &name, pack).await?;
                    (self.progress)(self.uploaded);
                }
                packs.push(name);
                pending.clear();
                bytes = 0;
                start = end;
            }
        }
        Ok(packs)
    }
}

async fn pack(reader: &mut Reader, entries: &[Entry]) -> anyhow::Result<Bytes> {
    let mut data = reader.content(entries).await?.1.into_iter();
    let mut pack = Vec::new();
    for entry in entries {
        pack.extend_from_slice(&entry.line);
        // Zeros stand for the blocks that retention has dropped, so that the format does not depend on the base.
        for block in Entry::parse(&entry.line, 0).unwrap_or_default().blocks {
            if entry.blocks.contains(&block) {
                pack.extend(data.next().unwrap_or_default());
            } else {
                pack.resize(pack.len() + block.bytes as usize, 0);
            }
        }
    }
    Ok(super::file::compress(&pack)?.into())
}

/// Verifies a pack, and appends it to a copy.
fn unpack(pack: &[u8], disk: &Disk, base: &Base) -> anyhow::Result<()> {
    let mut rest = Bytes::from(zstd::bulk::decompress(pack, copies::MAX_REPLY_BYTES)?);
    let mut offset = disk.log_bytes().max(base.start().bytes);
    let mut blocks = Vec::new();
    let mut data = Vec::new();
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let entry = Entry::parse(&rest, offset).context("a line is damaged")?;
        rest = rest.slice(entry.line.len()..);
        for block in &entry.blocks {
            let content = rest.split_to(rest.len().min(block.bytes as usize));
            if base.drops(block) {
                continue;
            }
            ensure!(block.matches(&content), "a block of `{}` is damaged", block.file);
            blocks.push(block.clone());
            data.push(content);
        }
        offset = entry.head.bytes;
        entries.push(entry);
    }
    Ok(disk.store(&blocks, &data, &entries)?)
}

impl Index {
    /// Empty for a snapshot without results.
    pub(super) async fn load(store: &SnapshotStore, name: &str, manifest: &Manifest) -> anyhow::Result<Self> {
        let Some(file) = &manifest.results else { return Ok(Self::default()) };
        Ok(Self::decode(super::restore::fetch(store, name, file).await?)?)
    }

    pub(super) fn records(&self) -> Vec<v1::PartRecord> {
        self.parts.iter().map(|part| part.record.clone()).collect()
    }

    /// Replaces the old cluster's records of parts, and gives these parts to `node`. Returns their number of records. Blocks.
    pub(super) fn restore(
        self,
        store: &SnapshotStore,
        cluster: &str,
        restore: &mut Restore,
        node: u64,
    ) -> anyhow::Result<u64> {
        forget_parts(restore)?;
        let dir = restore.path().join("jobs");
        let mut count = 0;
        for SavedPart { record, packs, base } in self.parts {
            let base = if base.is_empty() { Base::default() } else { serde_json::from_slice(&base)? };
            let record = v1::PartRecord { nodes: vec![node], needs_requeue: false, ..record };
            let id = record
                .id
                .clone()
                .filter(|id| !id.job.contains('/'))
                .context("the index of the results is damaged")?;
            let end = record.end.unwrap_or_default();
            let disk = Disk(copies::copy_dir(&dir, &id));
            dolomedes_storage::private::create_dir(&disk.0)?;
            for name in packs {
                let pack = tokio::runtime::Handle::current().block_on(store.get(&folder(cluster), &name))?;
                unpack(&pack, &disk, &base)
                    .with_context(|| format!("cannot restore `{}`", store.shown(&folder(cluster), &name)))?;
            }
            ensure!(
                end.sequence == 0 || disk.contains(end)?,
                "the saved results of job {} are incomplete",
                id.job
            );
            copies::save_record(&disk.0, &record)?;
            restore.apply(META, records::set(&id, Some(&record), None))?;
            count += end.records.saturating_sub(base.removed);
        }
        Ok(count)
    }
}

fn forget_parts(restore: &mut Restore) -> anyhow::Result<()> {
    /// A checkpoint has up to 1 MiB.
    const BATCH: usize = 32;
    let mut after: Option<String> = None;
    loop {
        let found = restore.read(META, |state| state.checkpoints(PREFIX, after.as_deref(), BATCH))?;
        if found.is_empty() {
            return Ok(());
        }
        for (name, checkpoint) in found {
            if let Some((id, _)) = records::decode(&name, &checkpoint.value) {
                restore.apply(META, records::set(&id, None, None))?;
            }
            after = Some(name);
        }
    }
}

/// Deletes the packs that no snapshot of the cluster uses, unless an unfinished or unreadable one might.
pub(super) async fn remove_unused(store: &SnapshotStore, cluster: &str) -> anyhow::Result<()> {
    let mut unused = store.files(&folder(cluster)).await?;
    unused.retain(|name| is_pack(name));
    if unused.is_empty() {
        return Ok(());
    }
    for found in store.find().await? {
        match found.manifest {
            Some(Ok(manifest)) if manifest.cluster == cluster => {
                let Ok(index) = Index::load(store, &found.name, &manifest).await else { return Ok(()) };
                for name in index.parts.iter().flat_map(|part| &part.packs) {
                    unused.remove(name);
                }
            }
            Some(Err(_)) => return Ok(()),
            None if store.is_reserved_by(&found.name, cluster).await => return Ok(()),
            _ => {}
        }
    }
    for name in unused {
        store.delete(&folder(cluster), &name).await?;
    }
    Ok(())
}

fn is_pack(name: &str) -> bool {
    let numbers: Vec<&str> = name.strip_suffix(EXTENSION).unwrap_or_default().split(['.', '-']).collect();
    numbers.len() == 5 && numbers.iter().all(|number| u64::from_str_radix(number, 16).is_ok())
}
