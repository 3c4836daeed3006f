//! Moves the directory of a [`Part`] to another node, with its spool, which that node then delivers. Only
//! a part with undelivered records moves this way, and any other as a [copy](super::copies).
//!
//! The sender writes the part's checkpoint and puts its version in a marker file, which is copied with the rest. Once the copy is
//! durable, the receiver makes itself the holder by compare-and-set on that version. Before a node uses a directory that has the
//! marker, it [settles](Store::settle) it. So whatever fails, exactly one copy stays.

#![expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Component, Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use dolomedes_netproto::wire::v1;
use dolomedes_sink::sink::files_below;
use tokio::{sync::mpsc, task::spawn_blocking};

use super::{Store, files::Deliverable, holders::Holder};
use crate::jobs::Part;

/// Holds the [`Holder`] that a hand-over started from.
const MARKER: &str = "IN_TRANSIT";
/// Below the jobs' directory: copies that are incomplete, or are being deleted.
const SCRATCH: &str = "transit";
/// Space that a receiver keeps free, because a node exits when its log cannot grow.
const RESERVED_BYTES: u64 = 256 << 20;

impl Store {
    /// Ends any hand-over of the part, and deletes the local copy if that has lost. Returns the holder.
    pub(crate) async fn settle(&self, job: &str, part: Part) -> anyhow::Result<u64> {
        let dir = self.place(job, part);
        let Some(from) = read_marker(&dir)? else { return self.holder(job, part).await };
        self.fence(job, part, from).await?;
        let holder = self.holder(job, part).await?;
        let (keep, scratch) = (holder == self.node.number(), self.scratch(&dir));
        let clean = move || if keep { fs::remove_file(dir.join(MARKER)) } else { discard(&dir, &scratch) };
        spawn_blocking(clean).await?.context("cannot clean up after a hand-over")?;
        Ok(holder)
    }

    /// Whether the directory is a received copy that may not count yet.
    pub(super) fn is_unsettled_copy(&self, dir: &Path) -> anyhow::Result<bool> {
        Ok(read_marker(dir)?.is_some_and(|from| from.node != self.node.number()))
    }

    /// Removes what interrupted hand-overs have left. For the start of the node.
    pub(super) fn clear_scratch(&self) -> io::Result<()> {
        remove_all(&self.dir.join(SCRATCH))
    }

    pub(super) fn scratch(&self, dir: &Path) -> PathBuf {
        self.dir.join(SCRATCH).join(dir.file_name().unwrap_or_default())
    }

    /// Marks the directory of a settled part that this node holds, and lists all its files. It must not be running.
    pub(crate) async fn offer(
        &self,
        job: &str,
        part: Part,
    ) -> anyhow::Result<(v1::PartOffer, Vec<Deliverable>)> {
        let (node, dir) = (self.node.number(), self.place(job, part));
        ensure!(dir.is_dir(), "`{}` is missing", dir.display());
        self.check_spool(job, part).await?;
        let from = Holder { node, version: self.set_holder(job, part, node, None).await? };
        let list = move || {
            dolomedes_storage::file::replace(&dir.join(MARKER), &serde_json::to_vec(&from)?)?;
            let describe = |path: PathBuf| {
                let name = path.strip_prefix(&dir)?.to_str().context("a file name is not UTF-8")?.to_owned();
                let found =
                    fs::metadata(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
                Ok(Deliverable { name, bytes: found.len(), path })
            };
            files_below(&dir)?.into_iter().map(describe).collect::<anyhow::Result<Vec<_>>>()
        };
        let files = spawn_blocking(list).await??;
        let offer = v1::PartOffer {
            job: job.to_owned(),
            queue: part.job.1,
            origin: part.origin,
            files: files.len() as u64,
            bytes: files.iter().map(|file| file.bytes).sum(),
        };
        Ok((offer, files))
    }

    /// Stores an offered part and becomes its holder, unless the sender has given up meanwhile.
    pub(crate) async fn accept(
        &self,
        part: Part,
        offer: v1::PartOffer,
        chunks: mpsc::Receiver<v1::ExportChunk>,
    ) -> anyhow::Result<()> {
        let job = &offer.job.clone();
        // Deletes the copy from an earlier attempt.
        self.settle(job, part).await?;
        let dir = self.place(job, part);
        ensure!(!dir.exists(), "`{}` already exists", dir.display());
        let scratch = self.scratch(&dir);
        let store = move || {
            let stored = store(&scratch, &offer, chunks).and_then(|from| {
                fs::rename(&scratch, &dir)?;
                File::open(dir.join(".."))?.sync_all()?;
                Ok(from)
            });
            // The next start tries again.
            let _ = remove_all(&scratch);
            stored
        };
        let from = spawn_blocking(store).await??;
        self.set_holder(job, part, self.node.number(), Some(from.version)).await.map(drop)
    }
}

fn read_marker(dir: &Path) -> anyhow::Result<Option<Holder>> {
    let path = dir.join(MARKER);
    let read = match fs::read(&path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    read.map(Some).with_context(|| format!("cannot read `{}`", path.display()))
}

/// Writes the chunks durably below `dir`, and returns the content of the marker among them.
fn store(
    dir: &Path,
    offer: &v1::PartOffer,
    mut chunks: mpsc::Receiver<v1::ExportChunk>,
) -> anyhow::Result<Holder> {
    remove_all(dir)?;
    dolomedes_storage::private::create_dir(dir)?;
    check_room(dir, offer.bytes)?;
    let (mut open, mut files, mut bytes): (Option<(String, File)>, _, _) = (None, 0, 0);
    let mut folders = std::collections::BTreeSet::new();
    while let Some(v1::ExportChunk { file: name, data }) = chunks.blocking_recv() {
        if let Some((_, finished)) = open.take_if(|(last, _)| *last != name) {
            finished.sync_all()?;
        }
        let (_, file) = match &mut open {
            Some(open) => open,
            None => {
                let plain = Path::new(&name).components().all(|part| matches!(part, Component::Normal(_)));
                ensure!(plain, "`{name}` is outside the job's directory");
                let path = dir.join(&name);
                fs::create_dir_all(path.parent().unwrap_or(dir))?;
                folders.extend(
                    path.ancestors().skip(1).take_while(|folder| folder.starts_with(dir)).map(Path::to_owned),
                );
                files += 1;
                open.insert((name, File::create_new(&path)?))
            }
        };
        bytes += data.len() as u64;
        ensure!(files <= offer.files && bytes <= offer.bytes, "the sender sent more than it offered");
        file.write_all(&data)?;
    }
    ensure!(
        (files, bytes) == (offer.files, offer.bytes),
        "the transfer ended after {bytes} of {} bytes",
        offer.bytes
    );
    open.map_or(Ok(()), |(_, last)| last.sync_all())?;
    folders.iter().try_for_each(|folder| File::open(folder)?.sync_all())?;
    read_marker(dir)?.context("the sender did not mark the records as in transit")
}

/// Fails if the disk of `dir` cannot spare `bytes`.
pub(super) fn check_room(dir: &Path, bytes: u64) -> anyhow::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    ensure!(
        free.saturating_sub(RESERVED_BYTES) >= bytes,
        "the records need {bytes} bytes and the node keeps {RESERVED_BYTES} in reserve, but only {free} are free"
    );
    Ok(())
}

/// Deletes `dir` in a way that a crash cannot leave a part of it.
pub(super) fn discard(dir: &Path, scratch: &Path) -> io::Result<()> {
    remove_all(scratch)?;
    dolomedes_storage::private::create_dir(scratch)?;
    fs::rename(dir, scratch)?;
    remove_all(scratch)
}

pub(super) fn remove_all(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(())
        }
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_copy_inside_its_directory_is_stored() {
        let marker = (MARKER, r#"{"node":1,"version":2}"#);
        let size = marker.1.len() as u64;
        for (chunks, files, bytes, says) in [
            (&[marker, ("out/a", "x"), ("out/a", "y"), ("out/empty", "")][..], 3, size + 2, None),
            (&[marker, ("out/a", "x")], 2, size + 2, Some("ended after")),
            (&[marker], 2, size, Some("ended after")),
            (&[marker, ("out/a", "xyz")], 2, size + 2, Some("more than it offered")),
            (&[marker, ("../a", "x")], 2, size + 1, Some("outside")),
            (&[("out/a", "x")], 1, 1, Some("did not mark")),
            (&[marker], 1, u64::MAX, Some("are free")),
        ] {
            let (root, (sender, receiver)) = (tempfile::tempdir().unwrap(), mpsc::channel(8));
            for &(file, data) in chunks {
                sender.try_send(v1::ExportChunk { file: file.into(), data: data.into() }).unwrap();
            }
            drop(sender);
            let dir = root.path().join("part");
            match (store(&dir, &v1::PartOffer { files, bytes, ..Default::default() }, receiver), says) {
                (Ok(from), None) => {
                    assert_eq!(from, Holder { node: 1, version: 2 });
                    assert_eq!(fs::read(dir.join("out/a")).unwrap(), b"xy");
                }
                (Err(error), Some(says)) => assert!(error.to_string().contains(says), "{error}"),
                (found, _) => panic!("{chunks:?}: {found:?}"),
            }
        }
    }
}
