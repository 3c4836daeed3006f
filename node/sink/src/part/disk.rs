//! The files of a part on this machine. All methods block.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
    path::PathBuf,
};

use bytes::Bytes;
use dolomedes_netproto::wire::v1::{FileRange, PartHead};
use dolomedes_storage::file;

use super::{
    Block, Entry, LOG, Source,
    log::{LOG_LENGTH, MAX_LINE_BYTES, is_shared},
};

/// The directory of a part.
#[derive(Clone, Debug)]
pub struct Disk(pub PathBuf);

impl Disk {
    /// Whether it has a checksum log, or has lost one.
    pub fn has_log(&self) -> bool {
        self.0.join(LOG).exists() || self.noted_log_bytes() > 0
    }

    /// The size of that log, including a damaged end.
    pub fn log_bytes(&self) -> u64 {
        self.0.join(LOG).metadata().map_or(0, |log| log.len())
    }

    /// The least size that the log should have, including lines that are damaged or lost, but not a torn one.
    pub fn expected_log_bytes(&self) -> io::Result<u64> {
        let noted = self.noted_log_bytes();
        let bytes = self.log_bytes();
        let ends_with_line = self.read_range(LOG, bytes.saturating_sub(1), 1)? == "\n";
        Ok(if ends_with_line { bytes.max(noted) } else { noted })
    }

    /// See [`LOG_LENGTH`]. 0 if the note is missing or torn.
    pub(crate) fn noted_log_bytes(&self) -> u64 {
        let note = std::fs::read(self.0.join(LOG_LENGTH)).unwrap_or_default();
        let bytes = note.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        if note == length_note(bytes) { bytes } else { 0 }
    }

    /// Needs no sync, because an older note is still a lower bound.
    pub(crate) fn note_log_bytes(&self, bytes: u64) -> io::Result<()> {
        #[expect(clippy::suspicious_open_options, reason = "a crash must not leave it empty")]
        let note = File::options().write(true).create(true).open(self.0.join(LOG_LENGTH))?;
        note.write_all_at(&length_note(bytes), 0)
    }

    /// Unverified bytes, fewer at the end of the file.
    pub fn read_range(&self, file: &str, offset: u64, bytes: u64) -> io::Result<Bytes> {
        let mut input = match File::open(self.path(file)?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Bytes::new()),
            opened => opened?,
        };
        let mut data = Vec::with_capacity(bytes.min(MAX_LINE_BYTES) as usize);
        input.seek(SeekFrom::Start(offset))?;
        input.take(bytes).read_to_end(&mut data)?;
        Ok(data.into())
    }

    /// The last intact line within the first `bytes` of the log, or an empty entry.
    pub fn last_entry(&self, bytes: u64) -> io::Result<Entry> {
        let end = bytes.min(self.log_bytes());
        for window in [4 << 10, MAX_LINE_BYTES] {
            let from = end.saturating_sub(window);
            let text = self.read_range(LOG, from, end - from)?;
            if let Some(entry) = Entry::last_in(&text, from) {
                return Ok(entry);
            }
        }
        Ok(Entry::default())
    }

    /// The end of the log.
    pub fn head(&self) -> io::Result<PartHead> {
        Ok(self.last_entry(u64::MAX)?.head)
    }

    /// Whether the log passes through `head`.
    pub fn contains(&self, head: PartHead) -> io::Result<bool> {
        Ok(self.last_entry(head.bytes)?.head.hash == head.hash)
    }

    /// Writes verified blocks and then lines to their places, durably. Safe to repeat.
    pub fn store(&self, blocks: &[Block], data: &[Bytes], entries: &[Entry]) -> io::Result<()> {
        self.write(blocks.iter().zip(data).map(|(block, data)| (block.file.as_str(), block.at, data)))?;
        self.write(entries.iter().map(|entry| (LOG, entry.offset(), &entry.line)))
    }

    fn write<'a>(&self, pieces: impl Iterator<Item = (&'a str, u64, &'a Bytes)>) -> io::Result<()> {
        let mut pieces: Vec<_> = pieces.collect();
        pieces.sort_by_key(|(name, ..)| *name);
        let mut dirs = BTreeSet::new();
        for pieces in pieces.chunk_by(|a, b| a.0 == b.0) {
            let (name, first, _) = pieces[0];
            let path = self.path(name)?;
            if let Some(dir) = path.parent().filter(|_| first == 0 || !path.exists()) {
                file::create_dirs(dir)?;
                dirs.insert(dir.to_owned());
            }
            #[expect(clippy::suspicious_open_options, reason = "the rest of the file stays")]
            let output = File::options().write(true).create(true).open(&path)?;
            for (_, at, data) in pieces {
                output.write_all_at(data, *at)?;
            }
            output.sync_data()?;
        }
        dirs.iter().try_for_each(|dir| File::open(dir)?.sync_all())
    }

    fn path(&self, file: &str) -> io::Result<PathBuf> {
        if !is_shared(file) {
            return Err(io::Error::other(format!("`{file}` is not a file of the results")));
        }
        Ok(self.0.join(file))
    }
}

fn length_note(bytes: u64) -> Vec<u8> {
    let length = bytes.to_le_bytes();
    [&length[..], &crc32fast::hash(&length).to_le_bytes()].concat()
}

#[async_trait::async_trait]
impl Source for Disk {
    fn name(&self) -> String {
        format!("`{}`", self.0.display())
    }

    async fn read(&self, ranges: Vec<FileRange>) -> Result<Vec<Bytes>, String> {
        let disk = self.clone();
        // A bad sector spoils only its own block.
        let read = move |range: &FileRange| {
            disk.read_range(&range.file, range.offset, range.bytes).unwrap_or_default()
        };
        tokio::task::spawn_blocking(move || ranges.iter().map(read).collect())
            .await
            .map_err(|error| error.to_string())
    }
}
