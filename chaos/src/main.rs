//! `dolomedes-chaos`: runs deterministic simulations, and drills on real processes.

mod seeds;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use clap::{Args, Parser, Subcommand};
use dolomedes_chaos::drill::{self, ExternalCluster, Plan, Report, Totals, Verdict};
use dolomedes_tests::{say, wait::is_interrupted};
use seeds::{SimArgs, simulate};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The exit code after a signal, by shell convention.
const INTERRUPTED: u8 = 130;

#[derive(Debug, Parser)]
#[command(name = "dolomedes-chaos", version, about = "Test Dolomedes with simulation and fault injection")]
struct Cli {
    #[command(subcommand)]
    command: Mode,
}

#[derive(Debug, Subcommand)]
enum Mode {
    /// Simulate one crawl and two clusters per seed, and stop at the first violation.
    ///
    /// Exit code: 0 if every promise was kept, 1 if one was broken, 2 for a usage error.
    Sim(SimArgs),
    /// Inject faults into a real cluster under load and check its guarantees.
    ///
    /// A drill is a YAML plan. `drill NAME --show` prints one that you can edit and run as a file. Each drill starts a
    /// temporary local cluster unless you pass `--on`.
    ///
    /// Exit code: 0 if every promise that was checked was kept, 1 if one was broken or a fault could not be injected, 2 for a usage error, 130
    /// if interrupted.
    Drill(DrillArgs),
}

#[derive(Debug, Args)]
struct DrillArgs {
    /// Built-in drills or plan files (`*.yaml`). `list` shows the built-in drills and `all` runs them.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Print the plans instead of running them.
    #[arg(long)]
    show: bool,
    /// Use the existing cluster described in this YAML file: `to` (member addresses), `token-file` and `hooks` (shell
    /// commands for kill, stop, start, freeze, thaw, cut and heal).
    #[arg(long, value_name = "FILE")]
    on: Option<PathBuf>,
    /// The `dolomedes` binary of an older release, for drills that upgrade. Without it, `all` skips them.
    #[arg(long, value_name = "PATH", value_parser = old_binary)]
    old_binary: Option<PathBuf>,
    /// Number of times to run the steps. Defaults to the plan's `rounds`.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// The clients' pause between operations, in milliseconds. Raise it for a lighter load. Defaults to the plan's
    /// `think-ms`, or 4.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=1_000))]
    think_ms: Option<u64>,
    /// Random seed for the sites crawled during the drill.
    #[arg(long, value_name = "S", default_value_t = 1)]
    seed: u64,
    /// Print one JSON object per drill, then the totals if there are several.
    #[arg(long)]
    json: bool,
    /// Write an HTML report with charts and timelines.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

/// The absolute path of a binary that says it is Dolomedes.
fn old_binary(path: &str) -> Result<PathBuf, String> {
    let path = fs::canonicalize(path).map_err(|error| error.to_string())?;
    let version =
        Command::new(&path).arg("--version").output().map_err(|error| format!("cannot run it: {error}"))?;
    if version.stdout.starts_with(b"dolomedes ") {
        Ok(path)
    } else {
        Err("not a `dolomedes` binary".to_owned())
    }
}

fn main() -> ExitCode {
    let out = &mut std::io::stdout().lock();
    let ended = match Cli::parse().command {
        Mode::Sim(args) => simulate(&args, out),
        Mode::Drill(args) => return drills(&args, out),
    };
    code(ended)
}

fn code(ended: std::io::Result<bool>) -> ExitCode {
    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            // A failure to write to stderr cannot be reported.
            let _ = writeln!(std::io::stderr(), "dolomedes-chaos: cannot write the report: {error}");
            ExitCode::FAILURE
        }
    }
}

fn drills(args: &DrillArgs, out: &mut impl std::io::Write) -> ExitCode {
    let usage = |error: String| {
        say(format_args!("dolomedes-chaos: {error}"));
        ExitCode::from(2)
    };
    let mut chosen = match choose(&args.names) {
        Ok(chosen) => chosen,
        Err(error) => return usage(error),
    };
    let on = match args.on.as_deref().map(drill::read_cluster).transpose() {
        Ok(on) => on,
        Err(error) => return usage(error),
    };
    if args.names == ["list"] {
        let printed = chosen.iter().try_for_each(|plan| {
            writeln!(out, "{:22} {:16} {}", plan.name, plan.scenarios.join(" "), plan.about)
        });
        return code(printed.map(|()| true));
    }
    if args.show {
        return code(chosen.iter().try_for_each(|plan| write!(out, "{}", plan.text)).map(|()| true));
    }
    for plan in &mut chosen {
        plan.think_ms = args.think_ms.unwrap_or(plan.think_ms);
    }
    if let Some(binary) = &args.old_binary {
        chosen.iter_mut().for_each(|plan| plan.set_old_binary(binary));
    } else if args.names == ["all"] {
        for plan in chosen.extract_if(.., |plan| plan.needs_old_binary()) {
            say(format_args!("{}: skipped, it needs `--old-binary PATH`", plan.name));
        }
    }
    drill::own_mounts(&chosen, on.as_ref());
    if let Err(error) = handle_signals() {
        say(format_args!("dolomedes-chaos: cannot listen for signals: {error}"));
        return ExitCode::FAILURE;
    }
    // Panics are caught and appear in the report.
    std::panic::set_hook(Box::new(|_| {}));
    let ended = code(run(args, &chosen, on.as_ref(), out));
    if is_interrupted() { ExitCode::from(INTERRUPTED) } else { ended }
}

/// The first signal ends the drill and undoes its faults. The second exits at once.
fn handle_signals() -> std::io::Result<()> {
    // Respect `nohup`.
    let heeds_hang_up = !ignores_hang_up();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate, mut hang_up) = {
        let _inside = runtime.enter();
        // SIGHUP arrives when the terminal closes or disconnects.
        let [interrupt, terminate, hang_up] =
            [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
        (interrupt?, terminate?, hang_up?)
    };
    std::thread::spawn(move || {
        runtime.block_on(async {
            for first in [true, false] {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                    _ = hang_up.recv(), if heeds_hang_up => {}
                }
                if first {
                    say("stopping and undoing faults; press Ctrl-C again to exit at once");
                    dolomedes_tests::wait::interrupt();
                }
            }
            // Kill the local nodes, including frozen ones.
            let _ =
                Command::new("pkill").args(["-KILL", "--parent", &std::process::id().to_string()]).status();
            std::process::exit(INTERRUPTED.into());
        });
    });
    Ok(())
}

/// Whether SIGHUP is ignored (`SigIgn` in proc_pid_status(5), a bit for each signal from 1 on).
fn ignores_hang_up() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored
        .and_then(|ignored| u64::from_str_radix(ignored.trim(), 16).ok())
        .is_some_and(|ignored| ignored & 1 == 1)
}

/// Resolves drill names and paths to plans.
fn choose(names: &[String]) -> Result<Vec<Plan>, String> {
    let built_in = drill::plans()?;
    if names == ["all"] || names == ["list"] {
        return Ok(built_in);
    }
    let choice = |name: &String| {
        if Path::new(name).extension().is_some() {
            return drill::read_plan(Path::new(name));
        }
        let found = built_in.iter().find(|plan| plan.name == *name).cloned();
        found.ok_or_else(|| format!("unknown drill `{name}`; see `dolomedes-chaos drill list`"))
    };
    names.iter().map(choice).collect()
}

/// Runs the drills. Returns whether every verdict is `kept`.
fn run(
    args: &DrillArgs,
    chosen: &[Plan],
    on: Option<&ExternalCluster>,
    out: &mut impl std::io::Write,
) -> std::io::Result<bool> {
    let mut reports = Vec::new();
    for plan in chosen.iter().take_while(|_| !is_interrupted()) {
        say(format_args!("{}: {}", plan.name, plan.about));
        let report = plan.run(args.rounds.unwrap_or(plan.rounds), args.seed, on);
        match args.json {
            true => writeln!(out, "{}", report.json())?,
            false => writeln!(out, "{report}")?,
        }
        out.flush()?;
        reports.push(report);
        // Write after each drill, so that an interrupted run leaves a report.
        if let Some(file) = &args.html {
            fs::write(file, Report::page(&reports))?;
        }
    }
    if reports.len() > 1 {
        let totals = Totals::of(&reports);
        match args.json {
            true => writeln!(out, "{}", totals.json())?,
            false => writeln!(out, "{totals}")?,
        }
    }
    Ok(reports.iter().all(|report| report.verdict == Verdict::Kept))
}
