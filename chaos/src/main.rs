//! `dolomedes-chaos`: runs simulations from seeds until one breaks a promise, and drills on real processes.

mod seeds;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use clap::{Args, Parser, Subcommand};
use dolomedes_chaos::drill::{self, Elsewhere, Plan, Report, Totals, Verdict};
use dolomedes_tests::{say, wait::is_interrupted};
use seeds::{SimArgs, simulate};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The exit code of a drill that was ended by a signal, as a shell has it.
const INTERRUPTED: u8 = 130;

#[derive(Debug, Parser)]
#[command(name = "dolomedes-chaos", version, about = "Finds out whether Dolomedes keeps its promises")]
struct Cli {
    #[command(subcommand)]
    command: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Simulate crawls and clusters, one of each per seed, and stop at the first that breaks a promise.
    ///
    /// Exit code: 0 if every promise was kept, 1 if one was broken, 2 for wrong usage.
    Sim(SimArgs),
    /// Break a cluster of real processes under load, and see whether it keeps its promises.
    ///
    /// What is done stands in plans: YAML files with steps. `drill NAME --show` prints the plan of a drill, to change it and run
    /// it as a file. Clusters are started on this machine, and end with the drill; `--on` names one that is there.
    ///
    /// Exit code: 0 if every promise was kept, 1 if one was broken or a fault could not be made, 2 for wrong usage, 130 if it was
    /// interrupted.
    Drill(DrillArgs),
}

#[derive(Debug, Args)]
struct DrillArgs {
    /// Names of drills, files with plans of your own (`*.yaml`), `all`, or `list` to see them.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Print the plans, and run nothing.
    #[arg(long)]
    show: bool,
    /// Break the cluster that this YAML file describes: `to` (addresses of members), `token-file`, and `hooks`, the shell
    /// commands that kill, stop, start, freeze and thaw a node of it, cut a way and heal it.
    #[arg(long, value_name = "FILE")]
    on: Option<PathBuf>,
    /// The `dolomedes` binary of an older release, for drills that upgrade. Without it, `all` skips them.
    #[arg(long, value_name = "PATH", value_parser = old_binary)]
    old_binary: Option<PathBuf>,
    /// How often to break it; each drill has its own default.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Decides on the web that is crawled meanwhile.
    #[arg(long, value_name = "S", default_value_t = 1)]
    seed: u64,
    /// Print one JSON object for each drill, and behind several of them one with their sums.
    #[arg(long)]
    json: bool,
    /// Write the report with its timelines as a page.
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
        What::Sim(args) => simulate(&args, out),
        What::Drill(args) => return drills(&args, out),
    };
    code(ended)
}

fn code(ended: std::io::Result<bool>) -> ExitCode {
    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            // Nothing is left to say it to if this fails as well.
            let _ = writeln!(std::io::stderr(), "dolomedes-chaos: cannot write the report: {error}");
            ExitCode::FAILURE
        }
    }
}

fn drills(args: &DrillArgs, out: &mut impl std::io::Write) -> ExitCode {
    let usage = |wrong: String| {
        say(format_args!("dolomedes-chaos: {wrong}"));
        ExitCode::from(2)
    };
    let mut chosen = match choose(&args.names) {
        Ok(chosen) => chosen,
        Err(wrong) => return usage(wrong),
    };
    let on = match args.on.as_deref().map(drill::read_cluster).transpose() {
        Ok(on) => on,
        Err(wrong) => return usage(wrong),
    };
    if args.names == ["list"] {
        let told = chosen.iter().try_for_each(|plan| {
            writeln!(out, "{:22} {:16} {}", plan.name, plan.scenarios.join(" "), plan.about)
        });
        return code(told.map(|()| true));
    }
    if args.show {
        return code(chosen.iter().try_for_each(|plan| write!(out, "{}", plan.text)).map(|()| true));
    }
    if let Some(binary) = &args.old_binary {
        chosen.iter_mut().for_each(|plan| plan.set_old_binary(binary));
    } else if args.names == ["all"] {
        for plan in chosen.extract_if(.., |plan| plan.needs_old_binary()) {
            say(format_args!("{}: skipped, it needs `--old-binary PATH`", plan.name));
        }
    }
    drill::own_mounts(&chosen, on.as_ref());
    if let Err(error) = mind_signals() {
        say(format_args!("dolomedes-chaos: cannot listen for signals: {error}"));
        return ExitCode::FAILURE;
    }
    // What panics is caught and stands in the report.
    std::panic::set_hook(Box::new(|_| {}));
    let ended = code(run(args, &chosen, on.as_ref(), out));
    if is_interrupted() { ExitCode::from(INTERRUPTED) } else { ended }
}

/// Lets the first signal end the drill in good order: what was broken is made good again. The next one ends the process at once.
fn mind_signals() -> std::io::Result<()> {
    // Whoever begins a program with `nohup` wants it to go on.
    let heeds_hang_up = !ignores_hang_up();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate, mut hang_up) = {
        let _inside = runtime.enter();
        // The last one comes when a terminal is closed or its line breaks.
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
                    say("stopping: what was broken is made good first; once more to stop at once");
                    dolomedes_tests::wait::interrupt();
                }
            }
            // Nodes that were started here, also those that stand still.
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

/// The plans of these names.
fn choose(names: &[String]) -> Result<Vec<Plan>, String> {
    let own = drill::plans()?;
    if names == ["all"] || names == ["list"] {
        return Ok(own);
    }
    let choice = |name: &String| {
        if Path::new(name).extension().is_some() {
            return drill::read_plan(Path::new(name));
        }
        let found = own.iter().find(|plan| plan.name == *name).cloned();
        found.ok_or_else(|| format!("there is no drill `{name}`; `dolomedes-chaos drill list` shows them"))
    };
    names.iter().map(choice).collect()
}

/// Whether all promises were kept, as far as that can be known.
fn run(
    args: &DrillArgs,
    chosen: &[Plan],
    on: Option<&Elsewhere>,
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
        // After each, so that a run that is broken off leaves what it had.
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
