//! Writes a streamed snapshot into files of bounded size, and then its manifest.

use anyhow::{Context as _, bail};
use dolomedes_netproto::wire::v1::{SnapshotHead, SnapshotPart, snapshot_part::Part};
use futures_util::{Stream, StreamExt as _};
use tonic::Status;

use super::{
    file,
    manifest::{FileInfo, GroupFiles, Manifest, name_at},
    results::{INDEX, Results, remove_unused},
    retention::{Kind, MAX_CLOCK_SKEW_MS, UNFINISHED_MS, obsolete},
    store::{Found, MANIFEST, SnapshotStore, order_by_entries},
};

/// A file is buffered in memory, and written once it reaches this size.
const FILE_BYTES: usize = 8 << 20;

/// A snapshot that was written.
pub struct Saved {
    /// Its name in the store.
    pub name: String,
    /// What it contains.
    pub manifest: Manifest,
    /// Older ones that were removed.
    pub removed: usize,
    /// The size of the results that no earlier snapshot had.
    pub new_result_bytes: u64,
}

/// Saves a snapshot durably, then deletes all but the newest `keep` of this cluster.
pub async fn save(
    store: &SnapshotStore,
    mut parts: impl Stream<Item = Result<SnapshotPart, Status>> + Unpin,
    keep: Option<usize>,
    results: Option<Results>,
) -> anyhow::Result<Saved> {
    let Some(Part::Head(head)) = next(&mut parts).await? else {
        bail!("the cluster sent a snapshot without a header");
    };
    let mut writer = SnapshotWriter::begin(store, &head).await?;
    if let Err(error) = write(&mut writer, &mut parts, results).await {
        // Remove the partial snapshot, since the next attempt may need the space.
        if let Err(also) = store.remove(&writer.name).await {
            tracing::warn!(error = format!("{also:#}"), "cannot remove an incomplete snapshot");
        }
        return Err(error);
    }
    let SnapshotWriter { name, manifest, new_result_bytes, .. } = writer;
    let removed = match keep {
        Some(keep) => retain(store, &name, &manifest, keep)
            .await
            .context("saved the snapshot, but cannot remove old ones")?,
        None => 0,
    };
    Ok(Saved { name, manifest, removed, new_result_bytes })
}

async fn write(
    writer: &mut SnapshotWriter<'_>,
    parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Unpin),
    results: Option<Results>,
) -> anyhow::Result<()> {
    loop {
        match next(parts).await?.context("the snapshot was interrupted")? {
            Part::Piece(piece) => writer.add(piece.group, &piece.data).await?,
            Part::Head(_) => bail!("the cluster sent a snapshot with two headers"),
            Part::End(_) => return writer.finish(results).await,
        }
    }
}

async fn next(
    parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Unpin),
) -> anyhow::Result<Option<Part>> {
    match parts.next().await {
        None => Ok(None),
        Some(Ok(SnapshotPart { part: Some(part) })) => Ok(Some(part)),
        Some(Ok(SnapshotPart { part: None })) => {
            bail!("the cluster sent an unknown kind of snapshot part; use the cluster's release of dolomedes")
        }
        Some(Err(status)) => bail!("the snapshot was interrupted: {}", status.message()),
    }
}

struct SnapshotWriter<'a> {
    store: &'a SnapshotStore,
    name: String,
    manifest: Manifest,
    /// The group in `manifest` that is being written, and its file.
    at: usize,
    file: Vec<u8>,
    new_result_bytes: u64,
}

impl<'a> SnapshotWriter<'a> {
    async fn begin(store: &'a SnapshotStore, head: &SnapshotHead) -> anyhow::Result<Self> {
        let groups = head.groups.iter();
        let groups = groups.map(|cut| GroupFiles {
            group: cut.group,
            term: cut.term,
            index: cut.index,
            files: Vec::new(),
        });
        let manifest = Manifest {
            cluster: head.cluster.clone(),
            version: head.version.clone(),
            taken_at_ms: head.taken_at_ms,
            groups: groups.collect(),
            results: None,
        };
        let name = store.reserve_name(head.taken_at_ms, &head.cluster).await?;
        Ok(Self { store, name, manifest, at: 0, file: Vec::new(), new_result_bytes: 0 })
    }

    async fn add(&mut self, group: u32, piece: &[u8]) -> anyhow::Result<()> {
        while self
            .manifest
            .groups
            .get(self.at)
            .context("the cluster sent a chunk for a group that is not in the snapshot header")?
            .group
            != group
        {
            self.flush().await?;
            self.at += 1;
        }
        file::append(&mut self.file, piece)?;
        if self.file.len() >= FILE_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let Some(group) = self.manifest.groups.get_mut(self.at).filter(|_| !self.file.is_empty()) else {
            return Ok(());
        };
        let file = std::mem::take(&mut self.file);
        let name = format!("g{}-{}", group.group, group.files.len());
        let blake3 = blake3::hash(&file).to_hex().to_string();
        group.files.push(FileInfo { name: name.clone(), bytes: file.len() as u64, blake3 });
        self.store.put(&self.name, &name, file.into()).await
    }

    async fn finish(&mut self, results: Option<Results>) -> anyhow::Result<()> {
        self.flush().await?;
        if let Some(results) = results {
            let (index, uploaded) = results.save(self.store, &self.manifest.cluster).await?;
            let blake3 = blake3::hash(&index).to_hex().to_string();
            self.manifest.results =
                Some(FileInfo { name: INDEX.to_owned(), bytes: index.len() as u64, blake3 });
            self.new_result_bytes = uploaded;
            self.store.put(&self.name, INDEX, index.into()).await?;
        }
        self.store.put(&self.name, MANIFEST, self.manifest.text()?.into()).await
    }
}

async fn retain(store: &SnapshotStore, saved: &str, newest: &Manifest, keep: usize) -> anyhow::Result<usize> {
    let mut found = Vec::new();
    for folder in store.find().await? {
        if folder.manifest.is_some() || store.is_reserved_by(&folder.name, &newest.cluster).await {
            found.push(folder);
        }
    }
    // A snapshot dated after the one just saved is really older, and had a wrong clock.
    let now = name_at(newest.taken_at_ms.saturating_add(MAX_CLOCK_SKEW_MS));
    found.sort_by(|a, b| (a.name <= now, &a.name).cmp(&(b.name <= now, &b.name)));
    order_by_entries(&mut found);
    // A snapshot without results does not replace one that has them.
    found.retain(|found| newest.has_results() || !found.manifest.iter().flatten().any(Manifest::has_results));
    let kinds: Vec<(&str, Kind<'_>)> = found.iter().map(|found| (&found.name[..], kind(found))).collect();
    let unfinished = name_at(newest.taken_at_ms.saturating_sub(UNFINISHED_MS));
    let mut gone = obsolete(&kinds, &newest.cluster, keep, &unfinished);
    gone.retain(|name| *name != saved);
    for name in &gone {
        store.remove(name).await?;
    }
    if newest.has_results() {
        remove_unused(store, &newest.cluster).await?;
    }
    Ok(gone.len())
}

fn kind(found: &Found) -> Kind<'_> {
    match &found.manifest {
        Some(Ok(manifest)) => Kind::Of(&manifest.cluster),
        Some(Err(_)) => Kind::Damaged,
        None => Kind::Unfinished,
    }
}

#[cfg(test)]
mod tests {
    use dolomedes_netproto::wire::v1::{GroupCut, SnapshotEnd, SnapshotPiece};

    use super::*;

    /// A snapshot stream, complete or interrupted.
    fn parts(cluster: &str, taken_at_ms: u64, whole: bool) -> Vec<Result<SnapshotPart, Status>> {
        let groups = vec![GroupCut { group: 0, term: 1, index: 1 }];
        let head = SnapshotHead { cluster: cluster.to_owned(), version: "1".to_owned(), taken_at_ms, groups };
        let piece = SnapshotPiece { group: 0, data: super::file::compress(b"rows").unwrap().into() };
        let part = |part| Ok(SnapshotPart { part: Some(part) });
        let end = if whole { part(Part::End(SnapshotEnd {})) } else { Err(Status::unavailable("gone")) };
        vec![part(Part::Head(head)), part(Part::Piece(piece)), end]
    }

    async fn saved(store: &SnapshotStore, cluster: &str, at: u64, keep: usize) -> String {
        let parts = futures_util::stream::iter(parts(cluster, at, true));
        save(store, parts, Some(keep), None).await.unwrap().name
    }

    async fn names(store: &SnapshotStore) -> Vec<String> {
        store.find().await.unwrap().into_iter().map(|found| found.name).collect()
    }

    const NOW: u64 = 1_797_531_300_000;

    #[tokio::test]
    async fn an_interrupted_snapshot_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(&dir.path().display().to_string(), true).unwrap();
        let broken = futures_util::stream::iter(parts("a", NOW, false));
        assert!(save(&store, broken, None, None).await.is_err());
        assert_eq!(names(&store).await, [""; 0]);
    }

    #[tokio::test]
    async fn clusters_that_save_in_the_same_second_do_not_collide() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(&dir.path().display().to_string(), true).unwrap();
        let (one, other) = tokio::join!(saved(&store, "a", NOW, 1), saved(&store, "b", NOW, 1));
        assert_ne!(one, other);
        for (name, cluster) in [(one, "a"), (other, "b")] {
            assert_eq!(store.choose(&name).await.unwrap().1.cluster, cluster);
        }
        let latest = store.choose("latest").await.unwrap_err().to_string();
        assert!(latest.contains("2 clusters"), "{latest}");
    }

    #[tokio::test]
    async fn the_log_orders_snapshots_whatever_the_clock_says() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(&dir.path().display().to_string(), true).unwrap();
        let mut expected = Vec::new();
        for (index, at) in [(1, NOW), (2, 2 * NOW), (3, NOW / 2), (4, NOW + 9_000)] {
            let mut parts = parts("a", at, true);
            let Ok(SnapshotPart { part: Some(Part::Head(head)) }) = &mut parts[0] else { unreachable!() };
            head.groups[0].index = index;
            expected.push(save(&store, futures_util::stream::iter(parts), Some(3), None).await.unwrap().name);
            assert_eq!(Some(&store.choose("latest").await.unwrap().0), expected.last());
        }
        assert_eq!(names(&store).await, expected[1..]);
    }

    #[tokio::test]
    async fn a_snapshot_dated_in_the_future_does_not_outlive_newer_ones() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(&dir.path().display().to_string(), true).unwrap();
        saved(&store, "a", NOW + 30 * 86_400_000, 1).await;
        let newest = saved(&store, "a", NOW, 1).await;
        assert_eq!(names(&store).await, [newest]);
    }
}
