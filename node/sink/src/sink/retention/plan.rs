//! Works out the next base of a job's part, while the job may go on.

use std::{fs::File, io::Write as _, os::unix::fs::FileExt as _, path::Path};

use anyhow::ensure;
use dolomedes_netproto::wire::v1::PartHead;
use dolomedes_results::retention::is_gone;

use super::{Access, History, Policy, Publication, Rounds, part_archives::PartArchives, unix_ms};
use crate::{
    part::{
        Base, Block, Disk, Reader,
        base::{FILES, KEPT, PAGES, Position, index_of},
        log::SKIP_LOG,
    },
    sink::Checksums,
};

const BLOCK_BYTES: usize = 1 << 20;

/// A base that is not in the log yet.
pub struct Plan {
    /// What it removes from the files.
    pub bytes: u64,
    /// The next base.
    pub base: Base,
    /// The log that it was made from.
    head: PartHead,
    /// The blocks before the new start that are listed again.
    carried: Vec<Block>,
    kept: File,
    /// The blocks in `kept`: the file of their lines, the end of the last, and their length.
    blocks: Vec<(&'static str, u64, usize)>,
}

impl Plan {
    /// `parts` are all of the job, in the same order on every node. `None` if the part at `own` has no further history to remove.
    pub async fn make(
        parts: &mut [Reader],
        own: usize,
        policy: Policy,
        publication: Option<&Publication>,
        warc_size: u64,
        scratch: &Path,
    ) -> anyhow::Result<Option<Self>> {
        let mut rounds = Rounds::default();
        for part in parts.iter_mut().filter(|_| !policy.is_continuous) {
            part.each_line(PAGES, |_, line| rounds.add(line)).await?;
        }
        let old = parts[own].base().await;
        let Some(cutoff_ms) = rounds.cutoff(policy).filter(|cutoff| *cutoff > old.cutoff_ms) else {
            return Ok(None);
        };

        let mut plan = Self {
            bytes: 0,
            base: Base { cutoff_ms, ..old },
            head: parts[own].head,
            carried: Vec::new(),
            kept: tempfile::tempfile_in(scratch)?,
            blocks: Vec::new(),
        };
        plan.raise_floors(&mut parts[own]).await?;
        if plan.base.floors == [0; 3] {
            return Ok(None);
        }
        for files in [&FILES[..1], &FILES[1..]] {
            let mut history = History::new(cutoff_ms, publication);
            let mut firsts = Vec::new();
            for &file in files {
                for (index, part) in parts.iter_mut().enumerate() {
                    firsts.extend((index == own).then_some(history.count()));
                    let access = |end| {
                        if index != own || end > plan.base.floor(file) {
                            Access::Fixed
                        } else if end > old.floor(file) {
                            Access::RemovableUnlessTombstone
                        } else {
                            Access::Removable
                        }
                    };
                    part.each_line(file, |end, line| history.add(line, file == PAGES, access(end))).await?;
                }
            }
            if let [PAGES] = files {
                plan.drop_archives(&mut parts[own], &history.needed_responses()[firsts[0]..], warc_size)
                    .await?;
            }
            let outdated = history.outdated();
            for (file, first) in files.iter().zip(firsts) {
                plan.keep_lines(&mut parts[own], file, &outdated[first..]).await?;
            }
        }
        Ok((plan.bytes > 0).then_some(plan))
    }

    /// Moves the floors past the entries that begin before the cutoff, and the start past those that then list nothing.
    async fn raise_floors(&mut self, reader: &mut Reader) -> anyhow::Result<()> {
        let mut position = PartHead::default();
        let mut can_trim = true;
        while let Some(entries) = reader.entries(&mut position).await? {
            for entry in entries {
                // If the node is lost, the pages after the cut are fetched again.
                if entry.sequence > self.head.cut {
                    return Ok(());
                }
                let mut carried = Vec::new();
                for block in entry.blocks {
                    if block.file == SKIP_LOG || block.bytes == 0 {
                        carried.push(block);
                    } else if let Some(index) = index_of(&block.file) {
                        if first_time(&reader.block(&block).await?)? >= self.base.cutoff_ms {
                            return Ok(());
                        }
                        self.base.floors[index] = block.at + block.bytes;
                        self.base.dropped_upto = entry.head.bytes.max(self.base.dropped_upto);
                    } else if !block.file.starts_with(KEPT) {
                        can_trim = false;
                    }
                }
                if can_trim {
                    self.base.start = Position::of(entry.head);
                    self.carried.extend(carried);
                }
            }
        }
        Ok(())
    }

    /// `is_needed` has an entry for each line of pages.jsonl.
    async fn drop_archives(
        &mut self,
        reader: &mut Reader,
        is_needed: &[bool],
        warc_size: u64,
    ) -> anyhow::Result<()> {
        let mut archives = PartArchives::default();
        let mut position = PartHead::default();
        while let Some(entries) = reader.entries(&mut position).await? {
            entries.iter().for_each(|entry| archives.add(entry));
        }
        if archives.is_empty() {
            return Ok(());
        }

        let mut is_needed = is_needed.iter();
        let mut needed = Vec::new();
        let visit = |end, _: &[u8]| {
            needed.extend((is_needed.next() != Some(&false)).then_some(end));
            Ok(())
        };
        reader.each_line(PAGES, visit).await?;
        self.bytes += archives.drop_unneeded(&mut self.base, &needed, warc_size);
        Ok(())
    }

    async fn keep_lines(
        &mut self,
        reader: &mut Reader,
        file: &'static str,
        outdated: &[bool],
    ) -> anyhow::Result<()> {
        let mut outdated = outdated.iter();
        let old_floor = reader.base().await.floor(file);
        reader
            .each_line(file, |end, line| {
                if outdated.next() == Some(&true) {
                    self.bytes += line.len() as u64;
                    self.base.removed += u64::from(file == PAGES);
                    // Above the old floor, a `gone` line is removed only in favour of a later one.
                    if let Some(index) = index_of(file)
                        && end <= old_floor
                        && is_gone(line)?
                    {
                        self.base.gone_ends[index] = end.max(self.base.gone_ends[index]);
                    }
                } else if end <= self.base.floor(file) {
                    let line = [format!("{end} ").as_bytes(), line].concat();
                    self.kept.write_all(&line)?;
                    let open = self.blocks.pop_if(|(name, _, bytes)| *name == file && *bytes < BLOCK_BYTES);
                    self.blocks.push((file, end, open.map_or(0, |(.., bytes)| bytes) + line.len()));
                }
                Ok(())
            })
            .await
    }

    /// Commits it to the part, which must not be running. Blocks.
    pub fn apply(mut self, disk: &Disk) -> anyhow::Result<()> {
        ensure!(disk.contains(self.head)?, "the part has changed");
        let checksums = Checksums::open(&disk.0)?;
        self.base.dropped_upto = self.base.dropped_upto.max(self.base.start.0);
        self.base.kept = Position::of(disk.head()?);
        let mut at = 0;
        for (file, end, bytes) in self.blocks {
            let mut data = vec![0; bytes];
            self.kept.read_exact_at(&mut data, at)?;
            at += bytes as u64;
            let block = Block::of(&self.base.kept_name(file, end), 0, &data);
            disk.store(std::slice::from_ref(&block), &[data.into()], &[])?;
            self.carried.push(block);
        }
        Ok(checksums.set_base(self.base, self.carried)?)
    }
}

fn first_time(lines: &[u8]) -> anyhow::Result<u64> {
    #[derive(serde::Deserialize)]
    struct Line<'a> {
        fetched_at: &'a str,
    }

    let line: Line<'_> =
        serde_json::from_slice(lines.split(|byte| *byte == b'\n').next().unwrap_or_default())?;
    unix_ms(line.fetched_at)
}
