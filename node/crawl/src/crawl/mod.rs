//! Runs one job on one node: opens it, recovers what an earlier run left, and drives it to its end. This is the wiring
//! of the scheduler and the [stages](crate::stages); see ARCHITECTURE.md.

mod advice;
mod apply;
mod driver;
pub mod explain;
mod identity;
mod large_bodies;
pub(crate) mod open;
mod preflight;
mod recrawl;
mod retention;
mod scraper;
mod seeding;
mod single;
mod start;
mod visit;

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use dolomedes_document::url::scope::{Scope, ScopeKind};
use dolomedes_options::{PolitenessBy, clock::Clock};
use dolomedes_raft::{embedded::Embedded, group::Group};
use dolomedes_sink::{
    replay::Replay,
    sink::{JsonLines, WarcOptions},
    totals::Totals,
};
use tokio_util::sync::CancellationToken;

pub use self::{
    apply::differences,
    identity::first_site,
    open::{AttachedJob, queue_rules, random_seed},
    recrawl::schedule_commands,
    retention::prune,
    scraper::{Refusal, Scrape, Scraper, failure_kind},
    single::{Gate, Single, SinglePage, Step},
    start::directories as start_directories,
};
use self::{
    driver::Driver,
    preflight::{Causes, Preflight},
    visit::Stages,
};
use crate::{
    config::{CrawlConfig, MAX_CONCURRENCY},
    links::actions,
    middleware::{
        BoxFuture,
        attempts::{self, Attempts},
    },
    model::{job::JOB, known::KnownCache, overload::Overload},
    politeness::PolitenessRules,
    reconcile::{self, Reconciler},
    stages::{
        s1_plan::{Planner, large_sitemaps::LargeSitemaps},
        s3_judge::{redirects::Redirects, retries::Retries},
        s5_extract::extractor::Extractor,
        s6_compare::{Comparer, keys::Keys},
        s7_commit::{
            downloads::Downloads,
            finisher::{Finisher, Targets},
            record::Recorder,
        },
    },
    status::{self, reporter::Reporter},
};
pub use crate::{
    frontier::{Frontier, ReadItems, ShardOf, Shared},
    links::hsts::Hsts,
    model::{
        challenge::vendor as challenge_vendor,
        diagnostics::Diagnostics,
        error_code::{ErrorCode, NotRequested},
        job::JobDirs,
        sign_in::is_sign_in_page,
        task::{LeasedTask, MAX_HOPS, Task},
    },
    schedule::scheduler::{HostId, HostScheduler, LEASE_TTL_MS, Returned, SchedulerLimits, Start},
    stages::{
        s2_send::request::Requester,
        s3_judge::{
            Verdict,
            document::{Document, judge as judge_document},
            has_html_end,
        },
        s4_render::{Dom, Renderer},
        s5_extract::outline::Outline,
    },
    status::{
        log::JobLog,
        stats::Stats,
        summary::{End, FullSummary, Summary},
        watch::Watch,
    },
};

/// Failed circuit breaker probes after which a host is given up.
const PROBES: u32 = 3;
/// Crashes with a URL leased after which it is treated as their cause. The number is high because every crash also ends
/// the leases of many harmless URLs.
const MAX_LOST: u32 = 100;
/// Depth of the commit queue, per request slot.
const RESULTS_PER_REQUEST: usize = 4;

/// Crawls until the job ends or `stop` is cancelled, and reports progress in `watch`.
///
/// # Errors
/// If the state or the output cannot be opened or written. Nothing acknowledged is lost, and the same call resumes once
/// the cause is fixed.
pub fn run(
    config: CrawlConfig,
    watch: Arc<Watch>,
    stop: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<Summary>> {
    // A future is compiled where it is boxed or polled. Boxing compiles the crawl loop once, in this crate.
    Box::pin(run_embedded(config, watch, stop))
}

async fn run_embedded(
    mut config: CrawlConfig,
    watch: Arc<Watch>,
    stop: CancellationToken,
) -> anyhow::Result<Summary> {
    let started = Instant::now();
    let clock = Clock::start();
    // Mistakes in the options are reported before anything is touched, above all before --fresh.
    let mut requester = Requester::new(&config.network, config.job.warc, config.run.retry_delay_ms, clock)
        .map_err(dolomedes_options::Usage)?;
    requester.seals_cookies = config.seals_state();
    let seed_file = tokio::select! {
        biased;
        opened = seeding::open_file(&mut config) => opened.map_err(dolomedes_options::Usage)?,
        () = stop.cancelled() => anyhow::bail!("stopped while waiting for seeds; nothing was changed"),
    };
    if config.render.is_enabled && !config.run.replays {
        stop.run_until_cancelled(config.render.pool.check())
            .await
            .transpose()
            .map_err(dolomedes_options::Usage)?;
    }
    stop.run_until_cancelled(config.extract.check_handlers())
        .await
        .transpose()
        .map_err(dolomedes_options::Usage)?;
    apply::check_seed_file(&config, seed_file.as_ref())?;
    identity::check_same_crawl(&config)?;
    if !config.run.only_reads {
        let crawl = identity::of(&config);
        let checking = Box::pin(dolomedes_sink::sink::check_crawl(config.sink_settings(), &crawl));
        let Some(checked) = stop.run_until_cancelled(checking).await.transpose()? else {
            anyhow::bail!("stopped while checking the sinks; nothing was changed");
        };
        checked.warnings.into_iter().for_each(|warning| watch.notify(warning));
        config.sinks.set_row_jobs(checked.row_jobs);
    }
    let node = open::embedded(&config, &watch, clock).await?;
    let failed = node.failed();
    let frontier = Frontier::Embedded(node.group());
    let dirs = JobDirs {
        job: JOB.to_owned(),
        worker: open::WORKER,
        spool: node.dir().spool(),
        sinks: node.dir().sinks(),
        warc_name: WarcOptions::default().name,
    };
    let run = async {
        let groups = vec![node.group()];
        let _metrics = crate::observe::observe_storage(move || groups.clone(), node.dir().path());
        open::check_not_behind_output(&frontier, &dirs, node.dir()).await?;
        let (attached, refreshes) = open::take_job(&node.group(), &config, &watch).await?;
        if (config.refresh || config.run.every_ms.is_some())
            && JsonLines::restart_if_rotated(&config.job.out, &dirs.sinks)?
        {
            watch.notify("pages.jsonl was moved away or emptied, so a new one begins".to_owned());
        }
        open::keep_added_rows(&dirs.sinks, &config.job.out, &watch)?;
        let queue = attached.queue;
        status::blocked::report_stored(&node.group(), queue, &watch, clock.now_ms())?;
        let _attached = watch.control().attach(node.group(), queue);
        let group = node.group();
        let adopting = Box::pin(adopt_records(&group, &dirs, &attached, &config, &watch, clock));
        stop.run_until_cancelled(adopting).await.transpose()?;
        if refreshes {
            watch.notify(format!("refreshing {} URLs", frontier.info(queue).await?.counters.accepted));
        } else {
            seeding::retry_failed(&frontier, &attached, config.retry_failed, &watch).await?;
            if !config.run.traps {
                seeding::follow_traps(&frontier, queue, &watch).await;
            }
        }
        let seeded = stop
            .run_until_cancelled(seeding::add_seeds(&frontier, &attached, &config, seed_file, &watch))
            .await;
        let interrupted = seeded.transpose()?.is_none();
        let mut requester = requester;
        let mut worked = loop {
            let pause = stop.child_token();
            let mut is_due = false;
            let working = work(
                &frontier,
                &dirs,
                attached.clone(),
                &config,
                limits(&config),
                requester,
                watch.clone(),
                clock,
                pause.clone(),
            );
            let worked = tokio::select! {
                worked = working => worked?,
                never = retention::pause_when_due(&config.run, &pause, &mut is_due) => match never {},
            };
            if worked.end != End::Stopped || stop.is_cancelled() || !is_due {
                break worked;
            }

            let own = config.clone();
            match tokio::task::spawn_blocking(move || prune(&own, &Default::default(), &mut |_| {})).await? {
                Ok(message) => message.into_iter().for_each(|message| watch.notify(message)),
                Err(error) => {
                    watch.notify(format!("warning: --keep has failed, and is tried again later: {error:#}"))
                }
            }
            open::keep_added_rows(&dirs.sinks, &config.job.out, &watch)?;
            requester = Requester::new(&config.network, config.job.warc, config.run.retry_delay_ms, clock)?;
        };
        if interrupted && !config.run.only_reads {
            (worked.end, worked.already_finished) = (End::Stopped, false);
        }
        let ended = Ended { worked, started };
        open::summarize(&frontier, queue, &config, &watch, ended).await
    };
    let summary = tokio::select! {
        summary = run => summary,
        reason = failed => Err(anyhow!(reason)),
    };
    drop(frontier);
    match summary {
        Ok(summary) => {
            node.close().await.context("cannot close the data directory")?;
            Ok(summary)
        }
        Err(error) => {
            close_after_failure(node).await;
            Err(error)
        }
    }
}

/// Before the first round of a crawl from a release without rounds, reads its URLs from its records.
async fn adopt_records(
    group: &Group,
    dirs: &JobDirs,
    attached: &AttachedJob,
    config: &CrawlConfig,
    watch: &Arc<Watch>,
    clock: Clock,
) -> anyhow::Result<()> {
    let frontier = Frontier::Embedded(group.clone());
    let rounds = recrawl::stored(&frontier, attached.queue)?;
    if !rounds.is_some_and(|rounds| rounds.to_replace.is_some() && rounds.pass.is_some()) {
        return Ok(());
    }
    // After a crash the last records may be only in the spool. A run that is stopped from the start just delivers them.
    let (mut delivering, stopped) = (config.clone(), CancellationToken::new());
    delivering.job.seeds.clear();
    stopped.cancel();
    let requester = Requester::new(&config.network, false, 0, clock)?;
    work(
        &frontier,
        dirs,
        attached.clone(),
        &delivering,
        limits(config),
        requester,
        watch.clone(),
        clock,
        stopped,
    )
    .await?;
    recrawl::adopt::from_records(group, attached, config, watch).await
}

/// Validates a job's patterns, seeds and network options.
///
/// # Errors
/// The first invalid option.
pub fn check(config: &CrawlConfig) -> anyhow::Result<()> {
    let clock = Clock::start();
    Requester::new(&config.network, config.job.warc, config.run.retry_delay_ms, clock)?;
    open::check(config, clock)
}

/// Runs a job until it ends or `stop` is cancelled, and delivers every accepted record. On return, all files in `dirs`
/// are closed.
#[expect(clippy::too_many_arguments, reason = "each is a separate dependency of the run")]
pub fn work<'a>(
    frontier: &'a Frontier,
    dirs: &'a JobDirs,
    attached: AttachedJob,
    config: &'a CrawlConfig,
    limits: SchedulerLimits,
    requester: Requester,
    watch: Arc<Watch>,
    clock: Clock,
    stop: CancellationToken,
) -> BoxFuture<'a, anyhow::Result<RunResult>> {
    // Boxed for the same reason as `run`.
    Box::pin(work_on(frontier, dirs, attached, config, limits, requester, watch, clock, stop))
}

fn scheduler_for(
    config: &CrawlConfig,
    limits: SchedulerLimits,
    frontier: &Frontier,
    stages: &Stages,
) -> HostScheduler {
    let run = &config.run;
    let mut scheduler = HostScheduler::new(limits);
    scheduler.set_rejection_rules(run.breaker);
    scheduler.set_identity(stages.requester.identity);
    scheduler.set_retired(stages.links.retired.clone());
    if let Some(node) = frontier.node() {
        scheduler.set_node(node);
    }
    if !stages.links.actions.is_anonymous {
        scheduler.set_login(vec![run.follow_actions.clone(), run.safe_links.clone()]);
    }
    scheduler.set_retry_delay(run.retry_delay_ms);
    if config.network.transport.address_limit.is_some() {
        scheduler.limit.allow_growth(MAX_CONCURRENCY as usize);
    }

    // A budget for the whole crawl is spread over all hosts, not spent on the first ones.
    if run.max_pages.is_none() && run.max_bytes.is_none() {
        scheduler.prefer_warm_hosts();
    }
    if run.max_pages.is_some() {
        scheduler.release_dead_hosts();
    }

    // Leased URLs can take a crawl past a byte budget, and use up a page budget ahead of better ones.
    if [run.max_bytes, run.max_bytes_per_host, run.max_pages, run.max_pages_per_host] == [None; 4] {
        scheduler.enable_prefetch();
    }
    if matches!(frontier, Frontier::Embedded(_)) {
        scheduler.set_run(stages.consumer.epoch);
    }
    if run.politeness_by != PolitenessBy::Host {
        scheduler.enable_groups();
    }
    scheduler
}

#[expect(clippy::too_many_arguments, reason = "those of `work`")]
async fn work_on(
    frontier: &Frontier,
    dirs: &JobDirs,
    attached: AttachedJob,
    config: &CrawlConfig,
    limits: SchedulerLimits,
    requester: Requester,
    watch: Arc<Watch>,
    clock: Clock,
    stop: CancellationToken,
) -> anyhow::Result<RunResult> {
    let queue = attached.queue;
    // A run that only delivers may be beside one that crawls, whose gauges it would overwrite.
    let _metrics = (!stop.is_cancelled()).then(|| crate::observe::observe_job(&dirs.job, watch.clone()));
    let embedded = matches!(frontier, Frontier::Embedded(_));
    let exclusions = (!config.job.exclude.is_empty())
        .then(|| Scope::new(ScopeKind::Any, &[], &[], &config.job.exclude))
        .transpose()?;

    let extractor = Arc::new(Extractor::open(config, frontier, dirs, watch.clone(), clock).await?);
    let version = extractor.current();
    let today = extractor.day_of_current_round().await?;
    let roots = version.iter().flat_map(|version| start::roots(&version.rules, today)).collect::<Vec<_>>();
    let seeds = [&config.job.seeds[..], &roots].concat();

    let mut requester = requester.with_seeds(&seeds, &attached.spec.seeds).for_job(&dirs.job);
    if let Some(hosts) = frontier.shared_hosts() {
        requester.share_robots(hosts, &config.network);
    }
    let (listener, job) = (watch.clone(), dirs.job.clone());
    requester.announce = Box::new(move |text| listener.announce(&job, clock.now_ms(), text));
    let store = attempts::Store {
        frontier: frontier.clone(),
        job: dirs.job.clone(),
        salt: attached.spec.hash_seed,
        retries: config.retry_failed,
    };
    requester.attempts = Attempts::new(clock, Some(store));

    let mut attached = attached;
    attached.spec.seeds.extend(roots);
    let scope_seeds = attached.spec.seeds.clone();
    let history = attached.spec.history.clone();
    let open::Job { consumer, spool, mut supervisor, rules, already_finished } =
        open::open(frontier, dirs, attached, config, version.as_deref().map(|it| (it, today)), &watch, clock)
            .await?;
    let delivery = supervisor.outputs.clone();
    let end = if already_finished {
        Ok(End::Finished)
    } else {
        if !rules.actions.is_anonymous {
            requester.credentials.has_others = true;
            if (!config.output.quiet || !embedded) && config.run.safe_links.patterns().is_empty() {
                watch.announce(&dirs.job, clock.now_ms(), actions::ADVICE.to_owned());
            }
        }
        // Other nodes or earlier runs have the remaining pages, so only the reconciler can judge the whole job.
        if !embedded || watch.counters().units > 0 {
            watch.stats.set_partial();
        }
        let reporter = Reporter { watch: watch.clone(), job: dirs.job.clone(), clock };
        let run = &config.run;
        let announce = |path: &std::path::Path| watch.notify(format!("reading {}", path.display()));
        let replay = run
            .replays
            .then(|| tokio::task::block_in_place(|| Replay::open(&config.job.out, &announce)))
            .transpose()?;

        let stages = Arc::new(Stages {
            stores_images: config.job.assets || config.render.images,
            replay,
            planner: Planner::new(config, &scope_seeds, history.generation, rules.clone()),
            large_sitemaps: LargeSitemaps::new(config.network.max_body),
            large_bodies: large_bodies::LargeBodies::new(config, &dirs.spool),
            requester,
            retries: Retries::new(run, embedded && config.seed_file.is_none() && watch.counters().units == 0),
            overload: Overload::new(),
            redirects: Redirects::new(run, rules.clone(), reporter.clone(), !embedded),
            renderer: (config.render.is_enabled && !run.replays).then(|| Renderer::for_crawl(config, &rules)),
            extractor: extractor.clone(),
            keys: Keys { head: frontier.head(queue), worker: dirs.worker, only_changes: run.only_changes },
            comparer: Comparer::new(config, history.first_site.clone(), rules.clone(), reporter.clone()),
            downloads: Downloads::new(rules.clone(), reporter.clone()),
            recorder: Recorder { frontier: frontier.clone(), queue, reporter: reporter.clone() },
            links: rules.clone(),
            advice: advice::Advice::new(reporter.clone(), config.job.fold_twins),
            reporter,
            slot_times: Default::default(),
            consumer,
            plain_pages: KnownCache::with_bytes(1 << 20),
            trial_targets: KnownCache::with_bytes(64 << 10),
        });
        let preflight = Arc::new(Preflight {
            stages: stages.clone(),
            politeness_by: run.politeness_by,
            causes: Causes::new(),
        });
        let frontier = frontier.clone();

        let reconciler = rules.is_reconciled.then(|| Reconciler {
            frontier: frontier.clone(),
            queue,
            worker: dirs.worker,
            run: run.clone(),
            scope: config.job.scope,
            loss_round: history.loss_round,
            seeds: rules.seed_ids(config),
            keeps_seeds: !embedded && history.retired.is_empty(),
            links: rules.clone(),
            extractor: extractor.clone(),
            reporter: stages.reporter.clone(),
            output: reconcile::publisher::Output {
                dir: config.job.out.clone(),
                sinks: delivery.clone(),
                recipe: identity::recipe(config, history.first_site.clone()),
            },
        });

        let links = rules.clone();
        let sites_frontier = frontier.clone();
        let targets = Targets {
            frontier: frontier.clone(),
            queue,
            consumer,
            rules,
            delivery: delivery.clone(),
            stop: stop.clone(),
        };
        let depth = RESULTS_PER_REQUEST * config.run.concurrency as usize;
        let finisher = Finisher::new(targets, spool, depth);
        let mut scheduler = scheduler_for(config, limits, &frontier, &stages);
        if let Some(exclusions) = exclusions {
            scheduler.set_exclusions(exclusions);
        }
        if stages.links.checks() {
            scheduler.set_outside(crate::schedule::outside::OutsideHosts::new(stages.links.clone()));
        }

        // The node starts the job again, and then queues the new `start`.
        let restart = async {
            extractor.new_start.cancelled().await;
            stop.cancel();
            std::future::pending::<Infallible>().await
        };
        let stop = stop.clone();

        let driver = Driver {
            scheduler,
            address_limit: config.network.transport.address_limit.clone(),
            stages,
            preflight,
            frontier,
            queue,
            consumer,
            finisher,
            reconciler,
            watch,
            clock,
            stop,
        };
        let end = tokio::select! {
            end = driver.run() => end,
            error = start::follow_days(&sites_frontier, queue, &links, &extractor, today) => Err(error),
            never = extractor.reload() => match never {},
            never = links.streamed_sites.follow(&sites_frontier, &dirs.job) => match never {},
            never = restart => match never {},
            never = supervisor.run() => match never {},
        };
        extractor.report(end.as_ref().is_ok_and(|end| *end != End::Stopped));
        end
    };

    // Even after a failure, deliver the accepted records and close the files.
    let delivered = supervisor.close(end.as_ref().ok().copied(), &stop).await;
    match end {
        Ok(end) => {
            delivered?;
            Ok(RunResult { end, already_finished, totals: delivery.totals() })
        }
        // A sink's own error is more useful than the crawl's follow-up error.
        Err(error) => Err(match delivery.failure() {
            Some(failure) => failure.context("records cannot be delivered"),
            None => error,
        }),
    }
}

/// The result of one run of a job.
pub struct RunResult {
    /// Why it ended.
    pub end: End,
    /// Whether the job was finished before.
    pub already_finished: bool,
    /// Totals over this node's records.
    pub totals: Totals,
}

/// How a run ended.
struct Ended {
    worked: RunResult,
    started: Instant,
}

/// Closes a node after an error. RocksDB's threads must end before the process does, but may hang after a storage
/// failure, hence the timeout.
async fn close_after_failure(node: Embedded) {
    /// Timeout for closing the node.
    const TIMEOUT: Duration = Duration::from_secs(5);
    match tokio::time::timeout(TIMEOUT, node.close()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "the data directory was not closed cleanly"),
        Err(_) => tracing::warn!("the data directory could not be closed in time"),
    }
}

/// The host scheduler's limits for an embedded crawl.
pub fn limits(config: &CrawlConfig) -> SchedulerLimits {
    let run = &config.run;
    let breaker_failures = run.max_attempts;
    SchedulerLimits {
        concurrency: run.concurrency as usize,
        // robots.txt also names the sitemaps.
        robots: (!config.job.ignore_robots || config.job.sitemaps) && !run.replays,
        max_crawl_delay_ms: run.max_crawl_delay_ms,
        pace: PolitenessRules {
            delay_ms: run.delay_ms,
            per_host: run.per_host,
            breaker_failures,
            breaker_min_ms: run.retry_delay_ms.saturating_mul(5).max(1),
            ..PolitenessRules::default()
        },
        give_up_probes: PROBES,
        give_up_robots: run.max_attempts,
        max_lost: MAX_LOST,
        lease_ms: LEASE_TTL_MS,
        poll_ms: None,
        worker: open::WORKER,
    }
}
