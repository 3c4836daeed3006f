//! Opens a job's spool and sinks, and recovers the records that an earlier run left undecided. An embedded crawl also
//! creates or reconfigures its queue here.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use dolomedes_items::RuleVersion;
use dolomedes_options::clock::Clock;
use dolomedes_raft::{
    command::{Command, Consumer, Counters, QueueConfig, QueueId, QueueState, Reply, reconcile::Step},
    embedded::{Embedded, EmbeddedOptions},
    group::{Group, GroupOptions},
    machine::read::State,
};
use dolomedes_results::publication::Publication;
use dolomedes_sink::{
    sink::{
        Checksums, CommittedOffsets, Downloads, GoneLines, JsonLines, Lines, LinesFile, Origin, Outputs,
        Sink, SinkError, SkipLog, Warc, WarcOptions,
    },
    totals::Class,
};
use dolomedes_storage::{
    directory::DataDir,
    rocks::RocksOptions,
    spool::{Spool, SpoolReader},
};

use super::{Ended, RunResult, apply, identity, recrawl};
use crate::{
    config::{CrawlConfig, History, JobSpec, resume::added_options},
    frontier::Frontier,
    links::rules::LinkRules,
    model::{
        job::{JOB, JobDirs},
        shortfall::Kind,
    },
    publication::files,
    stages::s7_commit::{
        deliver::{Replica, SLOW_TIMEOUT, Supervisor},
        finisher::enqueue,
        recovery,
    },
    status::{
        budget,
        completeness::{self, NOTHING_REACHED, Progress},
        stats::Stats,
        summary::{End, Summary},
        watch::Watch,
    },
};

/// The worker number of an embedded crawl.
pub(crate) const WORKER: u64 = 1;
/// The maximum number of queued URLs, far more than fit on one disk.
const CAPACITY: u64 = 1 << 40;
/// Bytes of seeds in a job's stored spec, which is limited to 1 MiB. Further seeds carry their own scope.
const MAX_STORED_SEED_BYTES: usize = 768 << 10;
/// Bytes of the spool that recovery reads at a time.
const RECOVERY_BYTES: usize = 4 << 20;

/// A job as stored in the state machine.
#[derive(Clone, Debug)]
pub struct AttachedJob {
    /// Its queue.
    pub queue: QueueId,
    /// Its spec, with the seeds of all runs and the key for URL fingerprints.
    pub spec: JobSpec,
    /// Its state before this run; `None` for a new job.
    pub before: Option<QueueState>,
}

/// An opened job.
pub(crate) struct Job {
    pub consumer: Consumer,
    pub spool: Spool,
    pub supervisor: Supervisor,
    pub rules: Arc<LinkRules>,
    pub already_finished: bool,
}

/// Checks patterns and start URLs.
pub(crate) fn check(config: &CrawlConfig, clock: Clock) -> anyhow::Result<()> {
    let rules = LinkRules::new(config, 0, year(clock))?;
    config.job.seeds.iter().try_for_each(|seed| rules.seed(seed).map(drop))?;
    Ok(())
}

/// Opens the embedded node of `config`.
pub(crate) async fn embedded(config: &CrawlConfig, watch: &Watch, clock: Clock) -> anyhow::Result<Embedded> {
    // Mistakes in patterns and seeds are reported before anything is touched.
    check(config, clock).map_err(dolomedes_options::Usage)?;
    ensure!(
        !dolomedes_storage::layout::belongs_to_node(&config.data_dir),
        "`{}` belongs to a cluster's node, not to a crawl; use another --data-dir",
        config.data_dir.display()
    );
    if config.fresh {
        let out = &config.job.out;
        DataDir::clear(&config.data_dir, |sinks| {
            let saved = keep_added_rows(sinks, out, watch);
            let carry = || {
                keep_published_rows(config, watch).map_err(|error| {
                    dolomedes_storage::Error::io("clear", out, std::io::Error::other(format!("{error:#}")))
                        .into()
                })
            };
            saved.and_then(|()| CommittedOffsets::discard(sinks, out, carry)).map_err(|error| match error {
                SinkError::Storage(error) => error,
                other => dolomedes_storage::Error::io("clear", out, std::io::Error::other(other.to_string())),
            })
        })?;
    }
    let options = EmbeddedOptions {
        clock: Arc::new(move || clock.now_ms()),
        group: GroupOptions::default(),
        engine: RocksOptions::default(),
    };
    Ok(Embedded::open(&config.data_dir, options).await?)
}

/// Saves the last good rows before `--fresh`, which is also the remedy for an output that cannot be read.
fn keep_published_rows(config: &CrawlConfig, watch: &Watch) -> anyhow::Result<()> {
    let out = &config.job.out;
    if config.extract.rules.is_some() {
        match files::carry_over(out, identity::recipe(config, None)) {
            Ok(0) => return Ok(()),
            Ok(emptied) => {
                let sites = if emptied == 1 { "1 site".to_owned() } else { format!("{emptied} sites") };
                watch.notify(format!(
                    "--fresh drops the earlier rows of {sites} at once, because the seeds, scope, budgets or rules are not the same"
                ));
                return Ok(());
            }
            Err(error) if error.downcast_ref::<dolomedes_storage::Error>().is_none() => {
                watch.notify(format!(
                    "warning: the earlier rows are not kept until the new ones pass their audit: {error:#}"
                ));
            }
            Err(error) => return Err(error),
        }
    }
    files::forget(out)
}

/// Saves the rows that the user has added to the output, and says where.
pub(crate) fn keep_added_rows(sinks: &Path, out: &Path, watch: &Watch) -> Result<(), SinkError> {
    for warning in dolomedes_sink::sink::save_added_rows(sinks, out)? {
        watch.notify(warning);
    }
    Ok(())
}

/// Refuses a frontier that has forgotten delivered records. It has lost synced writes, too recent for the watermark, and would
/// skip or repeat pages.
pub(crate) async fn check_not_behind_output(
    frontier: &Frontier,
    dirs: &JobDirs,
    data: &DataDir,
) -> anyhow::Result<()> {
    let delivered = CommittedOffsets::open(&dirs.sinks)?.start();
    let decided = frontier.judged_upto(dirs.worker).await?.unwrap_or(0);
    ensure!(
        delivered <= decided,
        "damaged data in `{}`: it knows of {decided} records, but {delivered} are in the output; restore a backup of the data \
         and output directories, or start over with another --data-dir and --out",
        data.db().display()
    );
    Ok(())
}

/// Opens the sinks, recovers the spool, attaches to the job and enqueues its seeds.
pub(crate) async fn open(
    frontier: &Frontier,
    dirs: &JobDirs,
    job: AttachedJob,
    config: &CrawlConfig,
    rules_and_day: Option<(&RuleVersion, Option<dolomedes_rules::NaiveDate>)>,
    watch: &Arc<Watch>,
    clock: Clock,
) -> anyhow::Result<Job> {
    let version = rules_and_day.map(|(version, _)| version);
    let today = rules_and_day.and_then(|(_, today)| today);
    let AttachedJob { queue, spec, before } = job;
    // The scope is that of all seeds that the job ever had.
    let job = JobSpec { seeds: spec.seeds.clone(), history: spec.history.clone(), ..config.job.clone() };
    let whole = CrawlConfig { job, ..config.clone() };
    let mut rules = LinkRules::new(&whole, spec.hash_seed, year(clock))?;
    rules.streamed_sites.load(frontier, &dirs.job).await?;

    let in_cluster = matches!(frontier, Frontier::Cluster(_));
    let offsets = CommittedOffsets::open(&dirs.sinks)?;
    let records = JsonLines::open(&config.job.out, &offsets)?;
    let skip_log = SkipLog::open(&offsets, records.delivered_upto())?;
    let downloads = Downloads::new(&config.job.out, records.delivered_upto());
    let gone = GoneLines::open(&config.job.out, &offsets, records.delivered_upto())?;
    let mut sinks: Vec<Box<dyn Sink>> =
        vec![Box::new(skip_log), Box::new(downloads), Box::new(gone), Box::new(records)];
    if config.run.skipped {
        sinks.push(Box::new(Lines::open(LinesFile::Skipped, &config.job.out, &offsets)?));
    }
    let had_rules = LinesFile::Items.was_used(&offsets)?;
    let mut published = Publication::default();
    if config.extract.rules.is_some() {
        if !in_cluster {
            published = files::begin(&config.job.out, !had_rules)?;
        }
        if !had_rules && offsets.start() > 0 {
            watch.notify(
                "warning: the rules apply only to pages that are not fetched yet, or that --refresh or --every visits again"
                    .into(),
            );
        }
        sinks.push(Box::new(Lines::open(LinesFile::Items, &config.job.out, &offsets)?));
    } else if had_rules {
        bail!("this crawl extracts items; resume it with --rules, or use --fresh to start over");
    }
    if config.job.warc {
        let warc = WarcOptions {
            name: dirs.warc_name.clone(),
            rotate_bytes: config.run.warc_size,
            ..WarcOptions::default()
        };
        let mut warc = Warc::open(&config.job.out, &offsets, warc)?;
        if config.run.keep.is_some() {
            warc.end_file();
        }
        sinks.push(Box::new(warc));
    }
    let node = in_cluster.then(|| dirs.warc_name.clone());
    let part = config.data_dir.clone();
    let checksums =
        tokio::task::spawn_blocking(move || in_cluster.then(|| Checksums::open(&part)).transpose()).await??;
    let id = xxhash_rust::xxh3::xxh3_128(&spec.hash_seed.to_le_bytes()) as u32;
    let keeps_earlier = published.sites.values().any(|site| site.keeps_earlier);
    let has_accepted = published.sites.into_values().any(|site| site.is_accepted());
    let origin =
        Origin { id, job: dirs.job.clone(), node, spool: dirs.spool.clone(), checksums, keeps_earlier };
    let (outputs, spool) = Outputs::open(config.sink_settings(), origin, &offsets, sinks)?;
    let rejected = outputs.progress.sinks().iter().map(|sink| sink.rejected).sum();
    if rejected > 0 {
        watch.notify(format!(
            "sinks have rejected {rejected} records in earlier runs; see `rejected/` in the output"
        ));
    }
    watch.set_delivery(outputs.progress.clone());
    for name in outputs.late.iter().filter(|_| !in_cluster && !config.applies && !config.refresh) {
        watch.notify(format!(
            "warning: sink {name} gets only pages that are not fetched yet; a round with --refresh gives it all"
        ));
    }
    resubmit_undecided(frontier, dirs, spool.reader(), spool.last_seq()).await?;
    recrawl::ensure_enabled(frontier, queue, config.run.schedule()).await?;
    if let Some(version) = version {
        recrawl::submit(frontier, Step::Enable(()).to_command(queue)).await?;
        rules.is_reconciled = true;
        rules.walks = version.rules.follow_only() && config.run.every_ms.is_none();
        rules.set_starts(version.rules.start_on(today).flatten());
        let accepts = config.run.accept_gone || has_accepted && !config.run.only_reads;
        if (accepts || config.run.drop_excluded || outputs.has_new_table) && !in_cluster {
            frontier.submit(Step::Request(()).to_command(queue)).await?;
        }
    }
    let rules = Arc::new(rules);
    if before.is_some() {
        watch.set_resumed(frontier.info(queue).await?.counters);
    }
    let consumer = attach(frontier, dirs, spool.last_seq(), &outputs).await?;
    let mut replica = None;
    if in_cluster && config.is_all_remote(version) {
        replica = Some(Replica::start(frontier, consumer, outputs.progress.remote_offset()).await?);
    } else if in_cluster {
        // From now on the frontier keeps sequence numbers, which tell the pages in a copy from those after it.
        Replica::start(frontier, consumer, 0).await?;
    }
    let supervisor = Supervisor {
        outputs: Arc::new(outputs),
        replica,
        failing: HashSet::new(),
        rejected,
        frontier: frontier.clone(),
        queue,
        // A node would start the same slow batch again and again.
        slow_timeout: if in_cluster { Duration::MAX } else { SLOW_TIMEOUT },
        watch: watch.clone(),
        job: dirs.job.clone(),
        clock,
    };

    let mut seeds = Vec::new();
    for seed in config.job.seeds.iter().filter(|_| config.run.reach.outside_links.is_none()) {
        seeds.push(rules.seed(seed).map_err(|error| dolomedes_options::Usage(error.into()))?);
    }
    enqueue(frontier, queue, seeds, |known| rules.known.insert(known)).await?;
    if let Some(version) = version {
        super::start::add(frontier, queue, &rules, &version.rules, today).await?;
        if let Some(path) = &config.extract.requests_file {
            super::start::add_file(frontier, queue, &rules, &version.rules, path, watch).await?;
        }
    }

    frontier.end_seeding().await?;
    let info = frontier.info(queue).await?;
    watch.set_counters(info.counters);
    let state = info.state;
    let already_finished = before == Some(QueueState::Finished) && state == QueueState::Finished;
    if state == QueueState::Finished && !already_finished {
        tracing::debug!("nothing is left to do");
    }
    Ok(Job { consumer, spool, supervisor, rules, already_finished })
}

fn year(clock: Clock) -> u16 {
    let date = dolomedes_options::clock::rfc3339_ms(clock.now_ms());
    date.get(..4).and_then(|year| year.parse().ok()).unwrap_or(2_026)
}

/// The configuration of a crawl's queue, which keeps completed messages for `retention_ms`.
pub fn queue_rules(config: &CrawlConfig, retention_ms: u64) -> QueueConfig {
    let run = &config.run;
    QueueConfig {
        max_attempts: run.max_attempts,
        // The crawl enforces this limit itself, so that the URL gets a record.
        max_lost: u32::MAX,
        capacity: CAPACITY,
        key_delay_ms: run.delay_ms,
        key_concurrency: 0,
        // Without rounds, the loss of a node would otherwise requeue every past visit of a recrawl.
        retention_ms: retention_ms.min(run.every_ms.unwrap_or(u64::MAX)),
        unit_budget: run.max_pages,
        byte_budget: run.max_bytes,
        key_unit_budget: run.max_pages_per_host,
        key_byte_budget: run.max_bytes_per_host,
        finishes: true,
        is_strict: false,
    }
}

/// Creates the job, or checks that the stored one can resume under `config` and updates its limits and schedule. The flag says
/// whether a refresh has started.
pub(crate) async fn take_job(
    group: &Group,
    config: &CrawlConfig,
    watch: &Watch,
) -> anyhow::Result<(AttachedJob, bool)> {
    let (frontier, rules, schedule) =
        (Frontier::Embedded(group.clone()), queue_rules(config, 0), config.run.schedule());
    let number = group.number();
    let stored = group.view(|reader, generation| {
        let state = State::new(reader, number, generation);
        let Some(queue) = state.queue_by_name(JOB)? else { return Ok(None) };
        Ok(state.spec(queue)?.zip(state.queue(queue)?).map(|(spec, info)| (queue, spec, info)))
    })?;
    let Some((queue, spec, info)) = stored else {
        let mut spec = JobSpec { hash_seed: random_seed()?, seeds: Vec::new(), ..config.job.clone() };
        apply::update(&mut spec, config)?;
        let first_site = files::first_site(&config.job.out).unwrap_or_else(|| identity::first_site(config));
        spec.history = History { first_site: Some(first_site), ..History::default() };
        spec.begin_run(config);
        let create = Command::CreateQueue {
            name: JOB.to_owned(),
            config: rules,
            spec: Bytes::from(spec.encode(config.seals_state())?),
        };
        let reply = group.submit(create).await.context("cannot create the job")?;
        let Reply::Queue { queue, .. } = reply else { bail!("cannot create the job: {reply:?}") };
        recrawl::begin(&frontier, &frontier.info(queue).await?, schedule, false).await?;
        return Ok((AttachedJob { queue, spec, before: None }, false));
    };
    let mut spec = JobSpec::decode(&spec)?;
    let generation = spec.history.generation;
    for difference in apply::update(&mut spec, config)? {
        watch.notify(difference.to_string());
    }
    let has_results = info.counters.accepted > info.counters.ready;
    let last_run = spec.last_run.clone();
    spec.begin_run(config)
        .into_iter()
        .filter(|_| has_results && !config.run.replays)
        .for_each(|warning| watch.notify(warning));
    let refreshes = recrawl::begin(&frontier, &info, schedule, config.refresh).await?;
    if config.refresh && !refreshes {
        watch.notify(
            "the last run did not finish and is resumed; the next --refresh starts a new round".into(),
        );
    }
    // Even a finished crawl needs a new verdict. The request comes first, so that a crash cannot lose it.
    if has_results
        && !refreshes
        && last_run.get("rules").zip(spec.last_run.get("rules")).is_some_and(|(old, new)| old != new)
    {
        frontier.submit(Step::Request(()).to_command(queue)).await?;
    }
    // Under a schedule, the next visits catch up by themselves.
    if has_results && !refreshes && schedule.is_none() && !config.run.only_reads {
        let used = dolomedes_sink::sink::used_sinks(&config.data_dir.join("sinks"))?;
        let has_new_sink = spec.history.generation > generation && config.sinks.has_new_log(&used);
        for option in added_options(&last_run, &spec.last_run).chain(has_new_sink.then_some("sink")) {
            let cause = format!("the pages of earlier runs lack what --{option} asks for now");
            frontier.set_shortfall(queue, option, Kind::AddedLater.at("", &cause), false).await;
        }
    }
    let configure = Command::ConfigureQueue {
        queue,
        config: rules,
        spec: Some(Bytes::from(spec.encode(config.seals_state())?)),
    };
    let reply = group.submit(configure).await.context("cannot resume the job")?;
    ensure!(reply == Reply::Done, "cannot resume the job: {reply:?}");
    Ok((AttachedJob { queue, spec, before: Some(info.state) }, refreshes))
}

/// Adds new seeds to the spec as long as they fit.
pub(super) fn store_seeds(spec: &mut JobSpec, seeds: &[String]) {
    let json_bytes = |seed: &String| seed.len() + r#""","#.len();
    let mut known: HashSet<String> = spec.seeds.iter().cloned().collect();
    let mut bytes: usize = spec.seeds.iter().map(json_bytes).sum();
    for seed in seeds {
        if bytes < MAX_STORED_SEED_BYTES && known.insert(seed.clone()) {
            bytes += json_bytes(seed);
            spec.seeds.push(seed.clone());
        }
    }
}

/// An unpredictable key for the hash of URLs.
pub fn random_seed() -> anyhow::Result<u64> {
    use std::io::Read as _;
    let mut bytes = [0; 8];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .context("cannot read a random number from /dev/urandom")?;
    Ok(u64::from_le_bytes(bytes))
}

/// Resubmits the completions of spooled records that the state machine has neither accepted nor rejected.
async fn resubmit_undecided(
    frontier: &Frontier,
    dirs: &JobDirs,
    mut reader: SpoolReader,
    last_seq: u64,
) -> anyhow::Result<()> {
    let decided_upto = frontier.judged_upto(dirs.worker).await?.unwrap_or(0);
    let undecided = recovery::undecided(decided_upto, last_seq)
        .map_err(|error| anyhow!("the data directory is damaged: {error}; put back its `spool` directory, or start over with --fresh"))?;
    let mut next = *undecided.start();
    while next <= last_seq {
        let entries = reader.read(next, last_seq, RECOVERY_BYTES)?;
        let Some(last) = entries.last() else { break };
        next = last.seq + 1;
        for command in recovery::resubmissions(entries.into_iter().map(|entry| (entry.seq, entry.body)))? {
            frontier.submit(command).await.context("cannot commit the results of the previous run")?;
        }
    }
    Ok(())
}

/// Starts a new incarnation, whose receipt decides which spooled records are delivered.
async fn attach(
    frontier: &Frontier,
    dirs: &JobDirs,
    last_seq: u64,
    outputs: &Outputs,
) -> anyhow::Result<Consumer> {
    let attach = Command::Attach { node: dirs.worker };
    let reply = frontier.submit(attach).await.context("cannot attach to the job")?;
    let Reply::Attached(receipt) = reply else {
        bail!("cannot attach to the job: {reply:?}");
    };
    tracing::info!(epoch = receipt.consumer.epoch, leases_ended = receipt.leases_ended, "attached");
    outputs.decide(recovery::verdicts(&receipt, outputs.progress.released(), last_seq))?;
    Ok(receipt.consumer)
}

/// Builds the final summary of a run.
pub(super) async fn summarize(
    frontier: &Frontier,
    queue: QueueId,
    config: &CrawlConfig,
    watch: &Watch,
    ended: Ended,
) -> anyhow::Result<Summary> {
    let info = frontier.info(queue).await?;
    let counters: Counters = info.counters;
    let stats = &watch.stats;
    let pages_now = Stats::get(&stats.pages);
    let Ended { worked: RunResult { end, already_finished, totals }, started } = ended;
    let seconds = started.elapsed().as_secs_f64();
    let failed_records = totals.of(Class::ErrorStatus) + totals.of(Class::Failed) + totals.of(Class::Refused);
    // A retried URL has more than one record, and only the last one counts.
    let rounds = recrawl::stored(frontier, queue)?.unwrap_or_default();
    let over_host_budget = match frontier {
        Frontier::Embedded(group) => group.view(|reader, generation| {
            State::new(reader, group.number(), generation).over_key_budget(queue)
        })?,
        Frontier::Cluster(_) => 0,
    };
    let reached_nothing = end == End::Finished && rounds.reached_nothing(&counters);
    stats.over_host_budget.store(over_host_budget, std::sync::atomic::Ordering::Relaxed);
    if let Frontier::Embedded(group) = frontier {
        let mut account =
            group.view(|reader, generation| State::new(reader, group.number(), generation).account(queue))?;
        if end == End::BudgetReached || end == End::Finished && over_host_budget > 0 {
            account.add(1, budget::shortfall(frontier, JOB, &info).await?);
        }
        let progress = match end {
            End::Stopped => Progress::Stopped,
            _ if reached_nothing => Progress::ReachedNothing,
            _ => Progress::Ended,
        };
        watch.set_completeness(completeness::Omissions::of(&account), completeness::of(account, progress));
    }
    let results = counters.done + counters.dead.saturating_sub(over_host_budget) + rounds.past_results;
    let superseded = totals.all().saturating_sub(results);
    let mut errors = stats.errors();
    let never_had_a_page =
        end == End::Finished && rounds.round > 0 && counters.units == 0 && counters.dead > 0;
    if reached_nothing || never_had_a_page {
        errors.insert(NOTHING_REACHED.to_owned(), 1);
    }
    Ok(Summary {
        end,
        pages: counters.units,
        ok: totals.of(Class::Ok),
        failed: failed_records.saturating_sub(superseded),
        redirects: totals.of(Class::Redirect),
        bytes: counters.bytes,
        seconds,
        pages_per_second: if seconds > 0.0 { pages_now as f64 / seconds } else { 0.0 },
        urls: counters.accepted,
        queued: counters.ready + counters.delayed + counters.leased,
        dead: counters.dead,
        errors,
        skipped: stats.skipped(),
        changes: stats.changes(),
        rules: stats.rule_health.lock().counts(),
        already_finished,
        out: config.job.out.clone(),
    })
}
