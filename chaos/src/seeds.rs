//! The `sim` command: simulates a range of seeds on all cores.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use dolomedes_chaos::{
    cluster::{self, Layout},
    invariant::{Violation, text_of_panic},
    results,
    shrink::{Faults, shrink},
    sim,
};
use dolomedes_tests::say;
use indicatif::{ProgressBar, ProgressStyle};

/// How many lines from the end of the trace a failure shows.
const TAIL: usize = 40;
/// How often progress is printed without a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(super) struct SimArgs {
    /// Number of seeds to simulate.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, value_name = "S", default_value_t = 1)]
    seed: u64,
    /// Run only this simulator.
    #[arg(long, value_name = "WHAT")]
    only: Option<Kind>,
    /// Print the full trace of each seed.
    #[arg(long)]
    verbose: bool,
    /// Inject only the faults with these numbers.
    #[arg(long, value_name = "N,…", value_delimiter = ',', requires = "only")]
    faults: Option<Vec<u32>>,
    /// Report a violation without reducing it to the faults needed to reproduce it.
    #[arg(long)]
    no_shrink: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// One crawling node that can lose power between any two steps.
    Crawl,
    /// A cluster with a crawl, queue, locks and registry, under process, disk, clock and network faults.
    Cluster,
    /// The same in four groups, which move between nodes as they join, drain and fail.
    Placement,
    /// The same with jobs that have a shard in each queue group.
    Shards,
    /// Recrawls with and without shards, which sleep between their rounds and miss wake-ups.
    Jobs,
    /// A cluster whose nodes are up to 300 ms apart, on links with jitter and a rate limit. One may only dial out.
    WideArea,
    /// The copies of a job's results, while nodes freeze, fill up and lose their disks.
    Results,
}

impl Kind {
    fn plural(self) -> &'static str {
        match self {
            Self::Crawl => "crawls",
            Self::Cluster => "clusters",
            Self::Placement => "clusters with moving groups",
            Self::Shards => "clusters with shards",
            Self::WideArea => "clusters over slow links",
            Self::Jobs => "clusters with sleeping jobs",
            Self::Results => "jobs with copies",
        }
    }
}

/// Whether all promises were kept.
pub(super) fn simulate(args: &SimArgs, out: &mut impl std::io::Write) -> std::io::Result<bool> {
    let kinds: &[Kind] = match &args.only {
        Some(kind) => std::slice::from_ref(kind),
        None => &[
            Kind::Crawl,
            Kind::Cluster,
            Kind::Placement,
            Kind::Shards,
            Kind::Jobs,
            Kind::WideArea,
            Kind::Results,
        ],
    };
    let faults = args.faults.as_ref().map_or_else(Faults::default, |some| Faults::only(some.iter().copied()));
    for &kind in kinds {
        let seeds = args.seed..args.seed.saturating_add(args.seeds);
        let mut crawls = sim::Coverage::default();
        let mut clusters = cluster::Coverage::default();
        let mut survived = 0;
        // Seeds are independent, so they run in parallel.
        let chosen = faults.clone();
        let run = each(seeds, move |seed| Run::of(kind, seed, &chosen));
        let (mut progress, mut passed) = (Progress::new(kind, args.seeds), 0_u64);
        for (seed, run) in run {
            let run = run?;
            if args.verbose || run.violation.is_some() {
                progress.bar.suspend(|| run.write(args.verbose, out))?;
            }
            if let Some(violation) = &run.violation {
                drop(progress);
                writeln!(out, "seed {seed} broke promise {violation}")?;
                let kind_name = kind.to_possible_value().map_or_default(|kind| kind.get_name().to_owned());
                let mut again =
                    format!("dolomedes-chaos sim --only {kind_name} --seed {seed} --seeds 1 --verbose");
                if args.faults.is_none() && !args.no_shrink && run.faults > 0 {
                    let enough = minimal_faults(kind, seed, &run)?;
                    let shorter = Run::of(kind, seed, &Faults::only(enough.iter().copied()))?;
                    writeln!(
                        out,
                        "\n{} of its {} faults reproduce the violation:",
                        enough.len(),
                        run.faults
                    )?;
                    shorter.write(args.verbose, out)?;
                    let numbers: Vec<String> = enough.iter().map(u32::to_string).collect();
                    again = format!("{again} --faults={}", numbers.join(","));
                }
                writeln!(out, "to reproduce: {again}")?;
                return Ok(false);
            }
            match run.covered {
                SimCoverage::Crawl(coverage) => crawls.add(&coverage),
                SimCoverage::Cluster(coverage) => clusters.add(&coverage),
                SimCoverage::Results(records) => survived += records,
            }
            passed += 1;
            progress.step();
        }
        drop(progress);
        match kind {
            Kind::Crawl => writeln!(out, "{passed} crawls kept every promise:\n{crawls}")?,
            Kind::Results => writeln!(
                out,
                "{passed} jobs with copies kept every promise: {survived} records outlived their node"
            )?,
            _ => writeln!(out, "{passed} {} kept every promise:\n{clusters}", kind.plural())?,
        }
    }
    Ok(true)
}

/// Finds a small set of faults that breaks the same promise.
fn minimal_faults(kind: Kind, seed: u64, run: &Run) -> std::io::Result<BTreeSet<u32>> {
    say(format_args!("shrinking {} faults to those that reproduce the violation", run.faults));
    let promise = |run: &Run| run.violation.as_ref().map(|violation| violation.promise);
    let mut failed = None;
    let enough = shrink(run.faults, |faults| match Run::of(kind, seed, faults) {
        Ok(other) => promise(&other) == promise(run),
        Err(error) => {
            failed = Some(error);
            false
        }
    });
    failed.map_or(Ok(enough), Err)
}

/// The result of one simulation.
struct Run {
    trace: Vec<String>,
    violation: Option<Violation>,
    faults: u32,
    covered: SimCoverage,
}

impl Run {
    /// Simulates a seed. A panic counts as a violation; the panic hook has printed its location.
    fn of(kind: Kind, seed: u64, faults: &Faults) -> std::io::Result<Self> {
        let run = catch_unwind(AssertUnwindSafe(|| Self::simulated(kind, seed, faults)));
        run.unwrap_or_else(|panic| {
            let violation = Violation { promise: "nothing panics", text: text_of_panic(&*panic) };
            let covered = SimCoverage::Crawl(sim::Coverage::default());
            Ok(Self { trace: Vec::new(), violation: Some(violation), faults: 0, covered })
        })
    }

    fn simulated(kind: Kind, seed: u64, faults: &Faults) -> std::io::Result<Self> {
        Ok(match kind {
            Kind::Crawl => {
                let sim::SimResult { story: trace, coverage, faults, violation } =
                    sim::run(seed, sim::Sabotage::None, faults);
                Self { trace, violation, faults, covered: SimCoverage::Crawl(coverage) }
            }
            Kind::Results => {
                let results::SimResult { trace, faults, survived, violation, .. } =
                    results::run(seed, results::Sabotage::None, faults);
                Self { trace, violation, faults, covered: SimCoverage::Results(survived) }
            }
            Kind::Cluster | Kind::Placement | Kind::Shards | Kind::Jobs | Kind::WideArea => {
                let layout = match kind {
                    Kind::Placement => Layout::Spread,
                    Kind::Shards => Layout::Shards,
                    Kind::Jobs => Layout::Jobs,
                    Kind::WideArea => Layout::WideArea,
                    _ => Layout::OneGroup,
                };
                let cluster::SimResult { story: trace, coverage, faults, violation } =
                    cluster::run(layout, seed, cluster::Sabotage::None, faults)?;
                Self { trace, violation, faults, covered: SimCoverage::Cluster(coverage) }
            }
        })
    }

    /// Prints the whole trace or its tail.
    fn write(&self, whole: bool, out: &mut impl std::io::Write) -> std::io::Result<()> {
        let tail = if whole { 0 } else { self.trace.len().saturating_sub(TAIL) };
        self.trace[tail..].iter().try_for_each(|line| writeln!(out, "{line}"))
    }
}

enum SimCoverage {
    Crawl(sim::Coverage),
    Cluster(cluster::Coverage),
    Results(u64),
}

/// Runs `work` for each seed on all cores and yields the results in seed order. Dropping the iterator stops the threads.
fn each<T: Send + 'static>(
    seeds: std::ops::Range<u64>,
    work: impl Fn(u64) -> T + Clone + Send + 'static,
) -> impl Iterator<Item = (u64, T)> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let results: Vec<_> = (0..threads)
        .map(|thread| {
            // The bounded channel keeps a thread from running far ahead.
            let (sender, receiver) = std::sync::mpsc::sync_channel(1);
            let (mine, work) = (seeds.clone().skip(thread).step_by(threads), work.clone());
            std::thread::spawn(move || {
                for seed in mine {
                    if sender.send(work(seed)).is_err() {
                        return;
                    }
                }
            });
            receiver
        })
        .collect();
    seeds.enumerate().map_while(move |(place, seed)| Some((seed, results[place % threads].recv().ok()?)))
}

/// Shows a progress bar on a terminal, and periodic lines otherwise.
struct Progress {
    bar: ProgressBar,
    what: &'static str,
    printed: Instant,
}

impl Progress {
    fn new(kind: Kind, seeds: u64) -> Self {
        let what = kind.plural();
        let style = ProgressStyle::with_template("{pos} of {len} {msg} {wide_bar} {eta}");
        let bar = ProgressBar::new(seeds).with_message(what);
        Self { bar: style.map_or(bar.clone(), |style| bar.with_style(style)), what, printed: Instant::now() }
    }

    fn step(&mut self) {
        self.bar.inc(1);
        if self.bar.is_hidden() && self.printed.elapsed() >= PROGRESS_INTERVAL {
            self.printed = Instant::now();
            let (done, all) = (self.bar.position(), self.bar.length().unwrap_or_default());
            say(format_args!("{done} of {all} {} have kept every promise", self.what));
        }
    }
}

/// Clears the bar for the output that follows.
impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
