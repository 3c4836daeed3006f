//! Work that an embedded crawl queues before it starts: seeds from the command line and from a file, and retries of URLs
//! that earlier runs gave up.

use anyhow::{Context as _, bail};
use dolomedes_document::url::route;
use dolomedes_document::url::{
    CanonicalRules, canonicalize,
    scope::{Scope, ScopeKind},
};
use dolomedes_options::redact;
use dolomedes_raft::command::{Command, NewMessage, QueueId, QueueState, Reply, repeat::Repeat};
use tokio::sync::mpsc;

use super::AttachedJob;
use crate::{
    config::{CrawlConfig, resolve::require_start},
    frontier::Frontier,
    links::rules::scope_seeds,
    model::{
        job::JOB,
        omission::Omission,
        shortfall::Kind,
        task::{self, Details, Task},
    },
    seeds::{
        SeedLine, SeedReader,
        sites::{self, SiteHasher, Sites},
    },
    stages::s7_commit::finisher::enqueue,
    status::watch::Watch,
};

/// Lines of a seed file per batch.
const BATCH: usize = 4_096;
/// Bad lines that are reported one by one.
const MAX_BAD_LINES: u64 = 100;

/// Opens the seed file, if there is one, and adds its first URLs to the seeds that define the scope.
pub(super) async fn open_file(config: &mut CrawlConfig) -> anyhow::Result<Option<SeedReader>> {
    let Some(path) = config.seed_file.clone() else { return Ok(None) };
    let (first, reader) = tokio::task::spawn_blocking(move || {
        let mut reader = SeedReader::open(&path)?;
        anyhow::Ok((reader.scope_seeds()?, reader))
    })
    .await??;
    config.job.seeds.extend(first);
    // The rest of a longer file may have seeds that are not excluded.
    if !config.job.seeds.is_empty() && reader.streaming_notice().is_none() {
        require_start(config)?;
    }
    Ok(Some(reader))
}

/// Queues all seeds. Safe to interrupt and repeat: seeds are deduplicated like links.
pub(super) async fn add_seeds(
    frontier: &Frontier,
    attached: &AttachedJob,
    config: &CrawlConfig,
    file: Option<SeedReader>,
    watch: &Watch,
) -> anyhow::Result<()> {
    let canonical = CanonicalRules::for_options(config.job.keep_tracking, config.job.sort_query);
    let has_warned = std::sync::atomic::AtomicBool::new(config.render.is_enabled);
    let message = |url: url::Url| {
        if route::of(&url).is_some() && !has_warned.swap(true, std::sync::atomic::Ordering::Relaxed) {
            watch.notify(format!(
                "warning: only a browser reads the route after # in a seed such as {}, so seeds that differ only there are one page; pass --render always",
                redact::url_and_query(url.as_str())
            ));
        }
        crate::seeds::message(url, &canonical, attached.spec.hash_seed, config.render.is_enabled)
    };
    if let Some(links) = &config.run.reach.outside_links {
        let mut messages = Vec::new();
        for link in links.iter() {
            let Ok(mut message) = message(link.clone()) else { continue };
            let url = canonicalize(link.clone(), &canonical)?;
            let task = Task { referrer: config.job.seeds.first().cloned(), ..Task::page(url.to_string(), 1) };
            message.payload =
                task.encode_with(&Details::new(task::spelling(link, &url), &Default::default())).into();
            messages.push(message);
        }
        enqueue(frontier, attached.queue, messages, |_| {}).await?;
        return Ok(());
    }
    let seeds = config
        .job
        .seeds
        .iter()
        .map(|seed| Ok(message(crate::config::resolve::seed(seed)?)?))
        .collect::<anyhow::Result<Vec<NewMessage>>>()?;
    let mut added = enqueue(frontier, attached.queue, seeds, |_| {}).await?;
    if let Some(file) = file {
        let spec = &attached.spec;
        let hasher = SiteHasher::new(spec.scope, spec.max_depth, spec.hash_seed);
        let stored_scope = Scope::new(spec.scope, &scope_seeds(spec, &canonical), &[], &[])?;
        let stored_sites = Sites::new(spec.scope, spec.hash_seed);
        stored_sites.load(frontier, JOB).await?;
        let exclusions = Scope::new(ScopeKind::Any, &[], &[], &config.job.exclude)?;
        let mut start = if config.job.seeds.is_empty() { Ok(()) } else { require_start(config) };
        let (mut batches, mut read, mut bad) = (read_ahead(file)?, 0, 0);
        while let Some(lines) = batches.recv().await {
            let mut seeds = Vec::with_capacity(BATCH);
            let mut new_sites = Vec::new();
            for line in lines? {
                match line {
                    SeedLine::Url(url) => {
                        if start.is_err() && !exclusions.excludes_site(&url) {
                            start = Ok(());
                        }
                        if let Some(hasher) = hasher {
                            let seed = canonicalize(url.clone(), &canonical)?;
                            let site = hasher.of_seed(&seed);
                            if !stored_scope.check(&seed).is_in() && !stored_sites.contains(site) {
                                new_sites.push(site);
                            }
                        }
                        seeds.push(message(url)?);
                    }
                    SeedLine::Bad(line) => {
                        bad += 1;
                        if bad <= MAX_BAD_LINES {
                            watch.notify(line.to_string());
                        }
                    }
                }
            }
            sites::store(frontier, JOB, new_sites).await?;
            read += seeds.len() as u64;
            added += enqueue(frontier, attached.queue, seeds, |_| {}).await?;
            watch.set_seeds_read(read);
        }
        watch.set_seeds_read(0);
        start?;
        let shortfall = Kind::Seeds.at("", &format!("{bad} lines of the seed file are not URLs"));
        frontier.set_shortfall(attached.queue, "", shortfall, bad == 0).await;
        if bad > 0 {
            watch.notify(format!("seed file: {read} URLs read, {bad} bad lines skipped"));
        }
    }
    if added > 0 && attached.before.is_some() {
        let (seeds, dir) = (if added == 1 { "seed joins" } else { "seeds join" }, config.data_dir.display());
        watch.notify(format!("warning: {added} new {seeds} the existing crawl in `{dir}`; for a separate crawl, pass --name, or another --data-dir and --out"));
    }
    Ok(())
}

/// Reads the file on a thread of its own, which may block on a pipe without delaying a shutdown.
fn read_ahead(mut file: SeedReader) -> anyhow::Result<mpsc::Receiver<anyhow::Result<Vec<SeedLine>>>> {
    let (sender, batches) = mpsc::channel(2);
    let read = move || {
        loop {
            let lines: anyhow::Result<Vec<SeedLine>> = file.by_ref().take(BATCH).collect();
            let more = lines.as_ref().is_ok_and(|lines| lines.len() == BATCH);
            if sender.blocking_send(lines).is_err() || !more {
                return;
            }
        }
    };
    std::thread::Builder::new()
        .name("seeds".into())
        .spawn(read)
        .context("cannot start reading the seed file")?;
    Ok(batches)
}

/// Requeues the URLs that were given up: on request, or when the last round ended without a single page.
pub(super) async fn retry_failed(
    frontier: &Frontier,
    attached: &AttachedJob,
    requested: bool,
    watch: &Watch,
) -> anyhow::Result<()> {
    let queue = attached.queue;
    let before_round = super::recrawl::stored(frontier, queue)?.map_or(0, |rounds| rounds.units_before);
    let got_nothing = attached.before == Some(QueueState::Finished)
        && frontier.info(queue).await?.counters.units == before_round;
    if !requested && !got_nothing {
        return Ok(());
    }
    let mut requeued = 0;
    loop {
        let redrive = Command::Redrive { queue, key: None, reason: None, limit: u32::MAX };
        match frontier.submit(redrive).await.context("cannot requeue failed URLs")? {
            Reply::Redriven(0) => break,
            Reply::Redriven(moved) => requeued += moved,
            other => bail!("cannot requeue failed URLs: {other:?}"),
        }
    }
    if requested || requeued > 0 {
        watch.notify(format!("retrying {requeued} failed {}", if requeued == 1 { "URL" } else { "URLs" }));
    }
    Ok(())
}

/// Reads the links of those pages again on which earlier runs have skipped some as a trap.
pub(super) async fn follow_traps(frontier: &Frontier, queue: QueueId, watch: &Watch) {
    let repeat = Repeat { queue, messages: Vec::new(), links_of_kind: Some(Omission::Trap.kind()) };
    let mut pages = 0;
    while let Some(count @ 1..) = frontier.repeat(repeat.clone()).await {
        pages += count;
    }
    if pages > 0 {
        watch.notify(format!("following the links that were skipped as traps on {pages} pages"));
    }
}
