//! Verified reads from any copy of a part.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_netproto::wire::v1::{FileRange, PartHead};

use super::{Base, Block, Entry, LOG, log::MAX_LINE_BYTES, split_kept, split_lines};

/// How much of the log is read at a time, unless a line is longer.
const WINDOW: u64 = 64 << 10;
/// Enough for most lines.
const LAST_LINE_BYTES: u64 = 2 << 10;
/// A batch of entries ends with the one that brings its blocks to this size.
const BATCH_BYTES: u64 = 4 << 20;

/// A copy of a part.
#[async_trait::async_trait]
pub trait Source: Send + Sync {
    /// For messages.
    fn name(&self) -> String;

    /// The content of each range, which may be short or wrong. Fails if the copy cannot be reached.
    async fn read(&self, ranges: Vec<FileRange>) -> Result<Vec<Bytes>, String>;

    /// Says that it has returned wrong bytes.
    async fn report_damage(&self) {}
}

/// No source that answers has some bytes intact.
#[derive(Debug, thiserror::Error)]
#[error("`{file}` {finding} at byte {at} ({})", causes.join("; "))]
pub struct Unreadable {
    file: String,
    at: u64,
    finding: &'static str,
    causes: Vec<String>,
}

/// Reads a part up to a position in its log.
#[derive(Clone)]
pub struct Reader {
    /// The last one to fail comes last.
    sources: Vec<Arc<dyn Source>>,
    /// Where it stops.
    pub head: PartHead,
    /// Entries after this sequence number are no results, because their pages were queued again.
    pub limit: u64,
    base: Option<Base>,
}

impl Reader {
    /// Prefers the earlier sources.
    pub fn new(sources: Vec<Arc<dyn Source>>, head: PartHead) -> Self {
        Self { sources, head, limit: u64::MAX, base: None }
    }

    /// The base at its head. If no source has that line, it is an earlier one, and reading what has been released fails.
    pub async fn base(&mut self) -> Base {
        if let Some(base) = self.base {
            return base;
        }
        let mut latest = Entry::default();
        'search: for source in self.sources.iter().filter(|_| self.head.bytes > 0) {
            for window in [LAST_LINE_BYTES, WINDOW] {
                let offset = self.head.bytes.saturating_sub(window);
                let range = FileRange { file: LOG.to_owned(), offset, bytes: self.head.bytes - offset };
                let Ok(mut data) = source.read(vec![range]).await else { break };
                if let Some(entry) = Entry::last_in(&data.pop().unwrap_or_default(), offset) {
                    latest = std::cmp::max_by_key(latest, entry, |it| it.head.bytes);
                }
                if latest.head.bytes == self.head.bytes {
                    break 'search;
                }
            }
        }
        *self.base.insert(latest.state.base)
    }

    /// Reads a range from one source after another, until `accept` takes it.
    async fn read<T>(
        &mut self,
        range: FileRange,
        accept: impl Fn(Bytes) -> Option<T>,
    ) -> Result<T, Unreadable> {
        let mut causes = Vec::new();
        let mut finding = "cannot be reached";
        for source in self.sources.clone() {
            match source.read(vec![range.clone()]).await.map(|mut data| data.pop().and_then(&accept)) {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {
                    source.report_damage().await;
                    finding = "has no good copy";
                    causes.push(format!("{}: damaged or missing", source.name()));
                }
                Err(cause) => causes.push(format!("{}: {cause}", source.name())),
            }
            self.sources.rotate_left(1);
        }
        Err(Unreadable { file: range.file, at: range.offset, finding, causes })
    }

    /// Reads the log from `offset`, far enough for `parse` to have two whole lines.
    async fn read_log<T>(
        &mut self,
        offset: u64,
        parse: impl Fn(Bytes) -> Option<T>,
    ) -> Result<T, Unreadable> {
        let left = self.head.bytes.saturating_sub(offset);
        let range = |bytes: u64| FileRange { file: LOG.to_owned(), offset, bytes: bytes.min(left) };
        let parse_window = |text: Bytes| {
            let is_cut = text.len() as u64 == WINDOW && memchr::memchr_iter(b'\n', &text).nth(1).is_none();
            if is_cut { Some(None) } else { parse(text).map(Some) }
        };
        match self.read(range(WINDOW), parse_window).await? {
            Some(found) => Ok(found),
            None => self.read(range(MAX_LINE_BYTES), parse).await,
        }
    }

    /// A batch of the entries after `position`, which it advances. `None` at the end. They lack the blocks that the base drops.
    pub async fn entries(&mut self, position: &mut PartHead) -> Result<Option<Vec<Entry>>, Unreadable> {
        let base = self.base().await;
        let from = if position.bytes < base.start().bytes { base.start() } else { *position };
        if from.bytes >= self.head.bytes {
            return Ok(None);
        }
        let parse = |mut text: Bytes| {
            let mut entries = Vec::new();
            let mut at = from;
            let mut bytes = 0;
            while let Some(mut entry) =
                Entry::parse(&text, at.bytes).filter(|it| it.after == at.hash && bytes < BATCH_BYTES)
            {
                text = text.slice(entry.line.len()..);
                at = entry.head;
                entry.blocks.retain(|block| !base.drops(block));
                bytes += entry.data_bytes();
                entries.push(entry);
            }
            (!entries.is_empty()).then_some((entries, at))
        };
        let (entries, at) = self.read_log(from.bytes, parse).await?;
        *position = at;
        Ok(Some(entries))
    }

    /// The content of a block.
    pub async fn block(&mut self, block: &Block) -> Result<Bytes, Unreadable> {
        self.read(block.range(), |data| block.matches(&data).then_some(data)).await
    }

    /// The content of each block, in one request if the first source has them all.
    pub async fn each_block(&mut self, blocks: &[Block]) -> Vec<Result<Bytes, Unreadable>> {
        let mut first = Vec::new();
        if let Some(source) = self.sources.first().filter(|_| !blocks.is_empty()) {
            first = source.read(blocks.iter().map(Block::range).collect()).await.unwrap_or_default();
        }
        let mut first = first.into_iter();
        let mut found = Vec::new();
        for block in blocks {
            found.push(match first.next().filter(|data| block.matches(data)) {
                Some(data) => Ok(data),
                None => self.block(block).await,
            });
        }
        found
    }

    /// The blocks of these entries, and their content.
    pub async fn content(&mut self, entries: &[Entry]) -> Result<(Vec<Block>, Vec<Bytes>), Unreadable> {
        let blocks: Vec<Block> = entries.iter().flat_map(|entry| entry.blocks.clone()).collect();
        let data = self.each_block(&blocks).await.into_iter().collect::<Result<_, _>>()?;
        Ok((blocks, data))
    }

    /// The first entry that begins after `offset`, if any.
    async fn entry_after(&mut self, offset: u64) -> Result<Option<Entry>, Unreadable> {
        let end = self.head.bytes;
        let parse = |text: Bytes| {
            let skipped = memchr::memchr(b'\n', &text)? + 1;
            let start = offset + skipped as u64;
            if start == end { Some(None) } else { Entry::parse(&text.slice(skipped..), start).map(Some) }
        };
        self.read_log(offset, parse).await
    }

    /// Whether `earlier` is a position in this log, and all blocks after it can still be read.
    pub async fn continues(&mut self, earlier: PartHead) -> Result<bool, Unreadable> {
        let base = self.base().await;
        if earlier.bytes < base.dropped_upto {
            return Ok(false);
        }
        if earlier.bytes == 0 || earlier.bytes >= self.head.bytes {
            return Ok(earlier.bytes == 0 || earlier.hash == self.head.hash);
        }
        let start = base.start();
        if earlier.bytes <= start.bytes {
            return Ok(earlier.hash == start.hash);
        }
        Ok(self.entry_after(earlier.bytes - 1).await?.is_some_and(|next| next.after == earlier.hash))
    }

    /// A position shortly before the entry that has byte `offset` of a growing file. A binary search.
    async fn seek(&mut self, file: &str, offset: u64) -> Result<PartHead, Unreadable> {
        let mut low = self.base().await.start();
        let mut high = self.head.bytes;
        while high.saturating_sub(low.bytes) > WINDOW {
            let middle = low.bytes.midpoint(high);
            match self.entry_after(middle).await? {
                Some(entry) if entry.state.lengths.get(file) <= Some(&offset) => low = entry.head,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// The next block of kept lines that end after `offset`. Empty if there are none.
    async fn kept_lines(&mut self, file: &str, offset: u64) -> Result<Vec<u8>, Unreadable> {
        let base = self.base().await;
        let mut position = base.kept.head();
        while let Some(entries) = self.entries(&mut position).await? {
            for entry in entries {
                let is_next = |block: &&Block| {
                    base.kept_in(block).is_some_and(|(name, end)| name == file && end > offset)
                };
                if let Some(block) = entry.blocks.iter().find(is_next) {
                    let data = self.block(block).await?;
                    let lines = split_lines(&data).filter(|line| split_kept(line).0 > Some(offset));
                    return Ok(Vec::from_iter(lines).concat());
                }
                if entry.state.base == base {
                    return Ok(Vec::new());
                }
            }
        }
        Ok(Vec::new())
    }

    /// As [`Self::lines`], for an offset that may be below the floor. A line after a gap says where it ends; see [`split_kept`].
    pub async fn remaining_lines(
        &mut self,
        file: &str,
        offset: u64,
        bytes: u64,
    ) -> Result<(Vec<u8>, bool), Unreadable> {
        let floor = self.base().await.floor(file);
        if offset >= floor {
            return self.lines(file, offset, bytes).await;
        }
        if bytes == 0 {
            return Ok((Vec::new(), true));
        }
        let kept = self.kept_lines(file, offset).await?;
        if !kept.is_empty() {
            return Ok((kept, true));
        }

        let (mut lines, has_more) = self.lines(file, floor, bytes).await?;
        if let Some(first) = memchr::memchr(b'\n', &lines) {
            lines.splice(..0, format!("{} ", floor + first as u64 + 1).into_bytes());
        }
        Ok((lines, has_more))
    }

    /// Visits every line of a file with the offset of its end.
    pub async fn each_line(
        &mut self,
        file: &str,
        mut visit: impl FnMut(u64, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut offset = 0;
        loop {
            let (lines, has_more) = self.remaining_lines(file, offset, BATCH_BYTES / 2).await?;
            for line in split_lines(&lines) {
                let (end, line) = split_kept(line);
                offset = end.unwrap_or(offset + line.len() as u64);
                visit(offset, line)?;
            }
            if !has_more {
                return Ok(());
            }
        }
    }

    /// A JSON Lines file from `offset` to the end of a line, until that exceeds `bytes`. Also returns whether more may follow.
    pub async fn lines(
        &mut self,
        file: &str,
        offset: u64,
        bytes: u64,
    ) -> Result<(Vec<u8>, bool), Unreadable> {
        let mut position = self.seek(file, offset).await?;
        let mut blocks = Vec::new();
        let mut end = offset;
        let mut has_more = false;
        while !has_more && let Some(entries) = self.entries(&mut position).await? {
            let before = end;
            for block in entries
                .into_iter()
                .filter(|entry| entry.sequence <= self.limit)
                .flat_map(|entry| entry.blocks)
            {
                if block.file != file || block.at + block.bytes <= end {
                    continue;
                }
                has_more = end - offset >= bytes;
                if !has_more {
                    end = block.at + block.bytes;
                    blocks.push(block);
                }
            }
            if end == before && position.bytes < self.head.bytes {
                // A file such as gone.jsonl can stay the same for most of the log.
                position = std::cmp::max_by_key(position, self.seek(file, end).await?, |it| it.bytes);
            }
        }
        let mut lines = Vec::new();
        for (block, data) in blocks.iter().zip(self.each_block(&blocks).await) {
            lines.extend_from_slice(&data?[offset.saturating_sub(block.at) as usize..]);
        }
        Ok((lines, has_more))
    }
}
