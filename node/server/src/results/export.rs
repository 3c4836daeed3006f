//! Turns parts into the chunks of an export, file by file.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use dolomedes_netproto::wire::v1;
use dolomedes_sink::{
    part::{Block, Disk, OUT, Reader, split_kept, split_lines},
    record::FILES_DIR,
    sink::committed_files,
};
use dolomedes_storage::directory::DataDir;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::{
    copies,
    directories::parts_in,
    files::{CHUNK, Deliverable, read_chunks},
};
use crate::jobs::Part;

/// Number of chunks buffered for sending.
pub(crate) const CHUNKS_AHEAD: usize = 4;
/// Ends a stream whose chunks are all sound, but lack some records.
pub const INCOMPLETE: Code = Code::OutOfRange;
/// Blocks, and their bytes, that are read at a time.
const BATCH_BLOCKS: usize = 1_024;
const BATCH_BYTES: u64 = 4 << 20;

/// The files of an export.
pub type Chunks = ReceiverStream<Result<v1::ExportChunk, Status>>;

/// A part to export.
pub(crate) enum Input {
    Checked(Box<Reader>),
    /// An earlier release wrote it, and no node has listed its checksums yet.
    Unchecked(Vec<Deliverable>),
}

impl Input {
    /// The part that has copies in these directories. Blocks.
    pub(crate) fn open(dirs: Vec<PathBuf>) -> anyhow::Result<Self> {
        let reader = local_reader(&dirs)?;
        let is_unlisted = |dir: &&PathBuf| !Disk(dir.to_path_buf()).has_log();
        let Some(dir) = dirs.iter().find(is_unlisted).filter(|_| reader.head.sequence == 0) else {
            return Ok(Self::Checked(Box::new(reader)));
        };
        let describe = |(name, bytes): (String, u64)| Deliverable {
            path: dir.join(&name),
            name: name.replacen(OUT, "", 1),
            bytes,
        };
        Ok(Self::Unchecked(committed_files(dir)?.into_iter().map(describe).collect()))
    }
}

/// Reads the most complete of these copies. Blocks.
pub(crate) fn local_reader(dirs: &[PathBuf]) -> anyhow::Result<Reader> {
    let mut disks = Vec::new();
    let mut committed = 0;
    for dir in dirs {
        let disk = Disk(dir.clone());
        committed = committed.max(disk.expected_log_bytes()?);
        let head = disk.head().with_context(|| format!("cannot read `{}`", dir.display()))?;
        disks.push((head, disk));
    }
    disks.sort_by_key(|(head, _)| std::cmp::Reverse((head.sequence, head.bytes)));
    let mut head = disks.first().map_or_default(|(head, _)| *head);
    // Damaged or lost last lines must fail the read, and not just shorten it.
    head.bytes = head.bytes.max(committed);
    let mut reader = Reader::new(disks.into_iter().map(|(_, disk)| Arc::new(disk) as _).collect(), head);
    reader.limit = dirs
        .iter()
        .filter_map(|dir| Some(copies::saved_record(dir)?.end?.sequence))
        .min()
        .unwrap_or(u64::MAX);
    Ok(reader)
}

/// The results of the newest job with this name in the data directories of some nodes, whose databases it does not open.
pub fn salvage(job: &str, data_dirs: &[PathBuf]) -> anyhow::Result<Chunks> {
    let mut found = Vec::new();
    let mut clusters = HashSet::new();
    for dir in data_dirs {
        let identity = DataDir::look(dir)?
            .with_context(|| format!("`{}` is not the data directory of a node", dir.display()))?;
        clusters.insert(identity.cluster);
        for parent in [dir.join("jobs"), dir.join("jobs").join(copies::DIR)] {
            found.extend(
                parts_in(&parent, identity.node_id)
                    .with_context(|| format!("cannot list `{}`", parent.display()))?,
            );
        }
    }
    ensure!(
        clusters.len() == 1,
        "these directories are from different clusters; read each cluster on its own"
    );
    let names: std::collections::BTreeSet<&str> = found.iter().map(|dir| dir.job.job()).collect();
    ensure!(
        names.contains(job),
        "these nodes have no files of a job `{job}`; they have: {}",
        Vec::from_iter(names.iter().copied()).join(", ")
    );
    found.retain(|dir| dir.job.job() == job);
    let mut parts = BTreeMap::<Part, Vec<PathBuf>>::new();
    for dir in &found {
        if found.iter().all(|other| other.job != dir.job || other.part.job <= dir.part.job) {
            parts.entry(dir.part).or_default().push(dir.path.clone());
        }
    }
    Ok(stream(parts.into_values().map(Input::open).collect::<anyhow::Result<_>>()?, None))
}

/// Streams all that can be verified. If that is not everything, or if there is a `gap`, the stream ends with [`INCOMPLETE`].
pub(crate) fn stream(inputs: Vec<Input>, gap: Option<String>) -> Chunks {
    let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
    // The task ends after the last file, or when the client disconnects.
    tokio::spawn(async move {
        let mut export = Export { sender, downloads: HashSet::new(), gap };
        let status = match export.send_all(inputs).await {
            Ok(()) => export.gap.map(|gap| Status::new(INCOMPLETE, gap)),
            Err(error) => Some(Status::data_loss(format!("{error:#}"))),
        };
        if let Some(status) = status {
            let _ = export.sender.send(Err(status)).await;
        }
    });
    ReceiverStream::new(receiver)
}

struct Export {
    sender: mpsc::Sender<Result<v1::ExportChunk, Status>>,
    downloads: HashSet<String>,
    gap: Option<String>,
}

impl Export {
    /// A download is named after its content, so it is sent once.
    fn is_new(&mut self, name: &str) -> bool {
        !Path::new(name).starts_with(FILES_DIR) || self.downloads.insert(name.to_owned())
    }

    async fn send_all(&mut self, inputs: Vec<Input>) -> anyhow::Result<()> {
        for input in inputs {
            match input {
                Input::Checked(mut reader) => {
                    let mut files = self.files(&mut reader).await;
                    files.retain(|name, _| self.is_new(name));
                    self.send_files(&mut reader, &files).await?;
                }
                Input::Unchecked(mut files) => {
                    files.retain(|file| self.is_new(&file.name));
                    let sender = self.sender.clone();
                    tokio::task::spawn_blocking(move || {
                        read_chunks(&files, |chunk| sender.blocking_send(Ok(chunk)).is_ok())
                    })
                    .await??;
                }
            }
        }
        Ok(())
    }

    /// The blocks of each output file. Small ones are joined, because a slow job adds one every second.
    async fn files(&mut self, reader: &mut Reader) -> BTreeMap<String, Vec<Block>> {
        let mut files = BTreeMap::<String, Vec<Block>>::new();
        let mut position = v1::PartHead::default();
        let base = reader.base().await;
        loop {
            let entries = match reader.entries(&mut position).await {
                Ok(Some(entries)) => entries,
                Ok(None) => return files,
                Err(error) => {
                    self.gap.get_or_insert(error.to_string());
                    return files;
                }
            };
            for block in entries
                .into_iter()
                .filter(|entry| entry.sequence <= reader.limit)
                .flat_map(|entry| entry.blocks)
            {
                let kept = base.kept_in(&block).map(|(file, _)| file);
                let Some(name) = kept.unwrap_or(&block.file).strip_prefix(OUT) else { continue };
                let blocks = files.entry(name.to_owned()).or_default();
                if kept.is_some() {
                    blocks.insert(blocks.partition_point(|it| !it.file.starts_with(OUT)), block);
                    continue;
                }
                let is_long = blocks.len() > BATCH_BLOCKS;
                match blocks.last_mut().filter(|last| last.file == block.file) {
                    // A download that was fetched twice.
                    Some(last) if block.at < last.at + last.bytes => {}
                    Some(last) if is_long && last.bytes + block.bytes <= BATCH_BYTES / 4 => {
                        last.extend(&block)
                    }
                    _ => blocks.push(block),
                }
            }
        }
    }

    /// JSON Lines go on after a damaged block. Any other file ends there.
    async fn send_files(
        &mut self,
        reader: &mut Reader,
        files: &BTreeMap<String, Vec<Block>>,
    ) -> anyhow::Result<()> {
        let mut left = Vec::new();
        for (name, blocks) in files {
            left.extend(blocks.iter().map(|block| (name.as_str(), block)));
        }
        let mut left = left.into_iter();

        let mut cut_short = None;
        loop {
            let (names, blocks) = next_batch(left.by_ref().filter(|(name, _)| cut_short != Some(*name)));
            if blocks.is_empty() {
                return Ok(());
            }

            let contents = reader.each_block(&blocks).await;
            for ((name, block), content) in names.into_iter().zip(&blocks).zip(contents) {
                if cut_short == Some(name) {
                    continue;
                }
                match content {
                    Ok(data) => self.send_block(name, block, data).await?,
                    Err(error) => {
                        self.gap.get_or_insert(error.to_string());
                        if !name.ends_with(".jsonl") {
                            cut_short = Some(name);
                        }
                    }
                }
            }
        }
    }

    async fn send_block(&self, name: &str, block: &Block, mut data: Bytes) -> anyhow::Result<()> {
        if !block.file.starts_with(OUT) {
            let lines = split_lines(&data).map(|line| split_kept(line).1);
            data = Vec::from_iter(lines).concat().into();
        }
        for at in (0..data.len().max(1)).step_by(CHUNK) {
            let data = data.slice(at..data.len().min(at + CHUNK));
            self.sender.send(Ok(v1::ExportChunk { file: name.to_owned(), data })).await?;
        }
        Ok(())
    }
}

/// Takes the blocks of one read, with the names of their files. A batch spans files, because a read from another node costs a
/// round trip, and a job can have many small downloads.
fn next_batch<'a>(left: impl Iterator<Item = (&'a str, &'a Block)>) -> (Vec<&'a str>, Vec<Block>) {
    let mut names = Vec::new();
    let mut blocks = Vec::new();
    let mut bytes = 0;
    for (name, block) in left.take(BATCH_BLOCKS) {
        names.push(name);
        blocks.push(block.clone());
        bytes = block.bytes.saturating_add(bytes);
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    (names, blocks)
}

/// The output files in these directories of this node.
pub(crate) async fn of_directories(dirs: Vec<PathBuf>) -> Result<Chunks, Status> {
    let open = move || dirs.into_iter().map(|dir| Input::open(vec![dir])).collect();
    let inputs = tokio::task::spawn_blocking(open).await.map_err(anyhow::Error::new).flatten();
    Ok(stream(inputs.map_err(|error| Status::internal(format!("{error:#}")))?, None))
}

/// The size of a message of an export.
pub(crate) fn chunk_bytes(chunk: &Result<v1::ExportChunk, Status>) -> usize {
    chunk.as_ref().map_or(0, |chunk| chunk.data.len())
}
