//! `crawl --refresh`: queues a revisit of every URL in pages.jsonl.
//!
//! The file is read backwards, so deduplication keeps each URL's latest version without a table in memory. The queue is
//! paused meanwhile, which tells a later run to repeat the step. The file's length numbers the round.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use anyhow::{Context as _, ensure};
use dolomedes_raft::command::{Command, NewMessage, QueueState, Reply};
use dolomedes_sink::record::{PageRecord, UrlOutcome};
use url::Url;

use super::{
    AttachedJob, Frontier, Task, TaskKind, Watch,
    commit::finisher::enqueue,
    fetch::revisit::{Revisit, Version},
    parse::link_rules::LinkRules,
};
use crate::config::CrawlConfig;

const CHUNK_BYTES: u64 = 2 << 20;

pub(super) async fn queue_revisits(
    frontier: &Frontier,
    attached: &AttachedJob,
    config: &CrawlConfig,
    watch: &Watch,
) -> anyhow::Result<()> {
    let path = config.job.out.join("pages.jsonl");
    let unreadable = || {
        format!("--refresh cannot read `{}`; restore that file, or start over with --fresh", path.display())
    };
    let file = File::open(&path).with_context(unreadable)?;
    let round = file.metadata().with_context(unreadable)?.len();
    // No trap is checked here, so the year does not matter.
    let rules = LinkRules::new(
        &CrawlConfig { job: attached.spec.clone(), ..config.clone() },
        attached.spec.hash_seed,
        0,
    )?;
    set_state(frontier, attached, QueueState::Paused).await?;
    let mut queued = 0;
    // Failures go second, so that they do not hide the version before them.
    for with_version in [true, false] {
        let mut end = round;
        while end > 0 {
            let lines = lines_before(&file, end).with_context(unreadable)?;
            end -= lines.len() as u64;
            let mut messages = Vec::new();
            for line in lines.rsplit(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                let record: PageRecord = serde_json::from_slice(line).with_context(unreadable)?;
                let version = Version::of(&record);
                if version.is_some() == with_version {
                    messages.push(
                        revisit(&rules, record, round, version.unwrap_or_default())
                            .with_context(unreadable)?,
                    );
                }
            }
            messages.retain(|message| !message.fingerprint.is_some_and(|it| rules.known.contains(it)));
            queued += enqueue(frontier, attached.queue, messages, |known| rules.known.insert(known)).await?;
            watch.set_seeds_read(queued);
        }
    }
    watch.set_seeds_read(0);
    set_state(frontier, attached, QueueState::Running).await?;
    watch.notify(format!("refreshing {} URLs", frontier.info(attached.queue).await?.counters.ready));
    Ok(())
}

async fn set_state(frontier: &Frontier, attached: &AttachedJob, state: QueueState) -> anyhow::Result<()> {
    let reply = frontier.submit(Command::SetQueueState { queue: attached.queue, state }).await?;
    ensure!(reply == Reply::Done, "cannot start the refresh: {reply:?}");
    Ok(())
}

fn revisit(rules: &LinkRules, record: PageRecord, round: u64, last: Version) -> anyhow::Result<NewMessage> {
    let url = Url::parse(&record.url)?;
    let mut task = Task::page(record.url, record.depth);
    let mut referrer = record.referrer;
    // Records do not have the scope root, so a URL outside the stored scope becomes its own.
    let root = rules.own_root(&url);
    if UrlOutcome::parse(&record.outcome) == Some(UrlOutcome::Sitemap) {
        task.kind = TaskKind::Sitemap { nesting: 0 };
        referrer = referrer.or_else(|| Some(root.as_ref()?.join("/robots.txt").ok()?.into()));
    }
    task.referrer = referrer.map(|page| Task::referrer_of(&page, root.as_ref()));
    Ok(Revisit::message(rules, &url, &task, round, last))
}

/// One or more whole lines that end at the offset `end`.
fn lines_before(file: &File, end: u64) -> io::Result<Vec<u8>> {
    let mut size = CHUNK_BYTES;
    loop {
        let start = end.saturating_sub(size);
        let mut chunk = vec![0; (end - start) as usize];
        file.read_exact_at(&mut chunk, start)?;
        match memchr::memchr(b'\n', &chunk) {
            _ if start == 0 => return Ok(chunk),
            Some(at) if at + 1 < chunk.len() => return Ok(chunk.split_off(at + 1)),
            _ => size = size.saturating_mul(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_any_length_are_read_backwards() {
        let lengths = [3, 5 << 20, (2 << 20) - 1, 1 << 20, 7];
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(lengths.map(|length| "x".repeat(length) + "\n").concat().as_bytes(), 0).unwrap();
        let (mut end, mut read) = (file.metadata().unwrap().len(), Vec::new());
        while end > 0 {
            let text = String::from_utf8(lines_before(&file, end).unwrap()).unwrap();
            end -= text.len() as u64;
            read.splice(..0, text.lines().map(str::len));
        }
        assert_eq!(read, lengths);
    }
}
