//! Moves a crawl from a release without rounds into the frontier. Such a release kept no completed URLs, so they are read from
//! pages.jsonl, once, before the first round.
//!
//! The file is read backwards, so that the frontier keeps each URL's latest version without a table in memory.

use std::{collections::HashSet, fs::File, io, os::unix::fs::FileExt as _};

use anyhow::Context as _;
use dolomedes_document::url::canonical;
use dolomedes_raft::{
    command::{
        Command,
        rounds::{Adopt, Adopted, Recurring},
    },
    group::Group,
    machine::read::State,
};
use dolomedes_sink::record::{PageRecord, UrlOutcome};
use prost::Message as _;

use super::submit;
use crate::{
    config::CrawlConfig,
    crawl::AttachedJob,
    frontier::Frontier,
    links::rules::{LinkRules, message},
    model::{
        legacy::Version,
        task::{Task, TaskKind},
    },
    status::watch::Watch,
};

const CHUNK_BYTES: u64 = 2 << 20;
/// URLs per command.
const BATCH: usize = 64;

/// Safe to interrupt and repeat. Every record must have been delivered.
pub(in crate::crawl) async fn from_records(
    group: &Group,
    attached: &AttachedJob,
    config: &CrawlConfig,
    watch: &Watch,
) -> anyhow::Result<()> {
    let (frontier, queue) = (Frontier::Embedded(group.clone()), attached.queue);
    let path = config.job.out.join("pages.jsonl");
    let unreadable = || {
        format!(
            "a recrawl needs the URLs in `{}`; restore that file, or start over with --fresh",
            path.display()
        )
    };
    let file = File::open(&path).with_context(unreadable)?;
    let length = file.metadata().with_context(unreadable)?.len();
    // No trap is checked here, so the year does not matter.
    let whole = CrawlConfig { job: attached.spec.clone(), ..config.clone() };
    let rules = LinkRules::new(&whole, attached.spec.hash_seed, 0)?;
    let mut queued = HashSet::new();
    group.view(|reader, generation| {
        State::new(reader, group.number(), generation).for_each_queued(queue, |payload| {
            queued.extend(Task::decode(&payload).map(|task| rules.fingerprint(&task.url)));
        })
    })?;
    let mut read = 0;
    // Failures go second, so that they do not hide the version before them.
    for with_version in [true, false] {
        let mut end = length;
        while end > 0 {
            let lines = lines_before(&file, end).with_context(unreadable)?;
            end -= lines.len() as u64;
            let mut urls = Vec::new();
            for line in lines.rsplit(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                let record: PageRecord = serde_json::from_slice(line).with_context(unreadable)?;
                let (fingerprint, version) = (rules.fingerprint(&record.url), Version::of(&record));
                if version.is_some() == with_version
                    && !queued.contains(&fingerprint)
                    && !rules.known.contains(fingerprint)
                {
                    rules.known.insert(fingerprint);
                    urls.extend(adopted(&rules, record, &version.unwrap_or_default()));
                }
            }
            // In order, and together, so that they share log entries.
            let batches = urls.chunks(BATCH).map(|it| Adopt { queue, messages: it.to_vec(), last: false });
            futures_util::future::try_join_all(batches.map(|it| submit(&frontier, Command::Adopt(it))))
                .await?;
            read += urls.len() as u64;
            watch.set_seeds_read(read);
        }
    }
    watch.set_seeds_read(0);
    submit(&frontier, Command::Adopt(Adopt { queue, messages: Vec::new(), last: true })).await
}

/// Records do not say which scope root a URL came under, or whether a redirect's target is also linked. Such a URL is dependent
/// until a link reaches it. The first round finds every link, because no memory has a context.
fn adopted(rules: &LinkRules, record: PageRecord, version: &Version) -> Option<Adopted> {
    let url =
        canonical::parse(&record.url, &rules.canonical).ok().filter(|url| url.as_str() == record.url)?;
    let mut task = Task { referrer: record.referrer, ..Task::page(record.url, record.depth) };
    if record.outcome == UrlOutcome::Sitemap.as_str() {
        task.kind = TaskKind::Sitemap { nesting: 0 };
    }
    let dependent = record.hops > 0 || !task.is_seed() && rules.own_root(&url).is_some();
    let fingerprint = rules.fingerprint(&task.url);
    let plain = message(&url, &task, fingerprint);
    let memory = version.to_memory(&rules.canonical).encode_to_vec().into();
    let message = Recurring {
        payload: plain.payload,
        fingerprint: Some(fingerprint.into()),
        dependent,
        memory,
        ..Recurring::default()
    };
    Some(Adopted { key: plain.key, priority: plain.priority.into(), message })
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
