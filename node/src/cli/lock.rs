//! `dolomedes lock`: runs a command under a lock, or shows the holders of locks.

use std::{
    ffi::OsString,
    io::{IsTerminal as _, Write as _, stdin},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use dolomedes_netproto::wire::{Lock, v1::LockDescription};
use dolomedes_options::units;
use serde_json::json;
use tokio::process::Command;

use super::{
    Exit, Usage,
    child::{Ending, Lease, Leased, code},
    signals::Signals,
    to::To,
};

/// The environment variable that holds the fencing token.
const FENCE: &str = "DOLOMEDES_FENCE";

#[derive(Args)]
pub(super) struct LockArgs {
    #[command(subcommand)]
    command: LockCommand,
}

#[derive(Subcommand)]
enum LockCommand {
    /// Run a command while holding a lock; it is stopped if the lock is lost. The exit code is the command's
    ///
    /// The command and its child processes end before the lock passes on, even if this process is killed.
    Run {
        #[command(flatten)]
        to: To,
        /// Maximum time to wait for the lock; a bare number is seconds
        #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value_t = 86_400)]
        wait: u64,
        /// Lock TTL, counted from the last keepalive; a bare number is seconds
        #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value_t = 10)]
        ttl: u64,
        /// Lock name
        name: String,
        /// Command to run; DOLOMEDES_FENCE holds the fencing token
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// Show a lock's holder, fencing token and number of waiters
    Show {
        #[command(flatten)]
        to: To,
        /// Lock name
        name: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List the locks that are held
    List {
        #[command(flatten)]
        to: To,
        /// Only names with this prefix
        #[arg(default_value = "")]
        prefix: String,
        /// Print one JSON object per lock
        #[arg(long)]
        json: bool,
    },
}

/// Runs the command.
pub(super) fn run(args: LockArgs) -> anyhow::Result<Exit> {
    // Two threads, so that blocking work cannot delay keepalives.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let ending = runtime.block_on(execute(args.command));
    runtime.shutdown_timeout(Duration::from_secs(1));
    ending
}

async fn execute(command: LockCommand) -> anyhow::Result<Exit> {
    match command {
        LockCommand::Show { to, name, json } => {
            show(&name, to.client()?.describe_lock(&name).await?, json)?;
            Ok(Exit::Done)
        }
        LockCommand::List { to, prefix, json } => {
            let (client, mut after) = (to.client()?, String::new());
            loop {
                let page = client.list_locks(&prefix, &after).await?;
                if page.is_empty() {
                    return Ok(Exit::Done);
                }
                for named in page {
                    show(&named.name, named.lock.unwrap_or_default(), json)?;
                    after = named.name;
                }
            }
        }
        LockCommand::Run { to, wait, ttl, name, command } => {
            ensure!(
                (1..=86_400).contains(&ttl),
                Usage(anyhow::anyhow!("--ttl {ttl}: expected 1 to 86400 seconds"))
            );
            let client = to.client()?;
            let session =
                client.open_session(Duration::from_secs(ttl)).await.context("cannot open a session")?;
            let lock = session.acquire(&name, Duration::from_secs(wait)).await?;
            let lock = lock.with_context(|| format!("timed out after {wait} s waiting for lock `{name}`; raise --wait, or see its holder with `lock show`"))?;
            let lease = Lease { until: session.valid_until(), ttl: Duration::from_secs(ttl) };
            let ending = run_under(&lock, lease, &name, &command).await;
            // Release the lock unless it was lost, so that waiters need not wait for the TTL.
            if !matches!(ending, Ok(Exit::Failed)) {
                let _ = lock.release().await;
                let _ = client.close_session(session.number()).await;
            }
            ending
        }
    }
}

fn show(name: &str, lock: LockDescription, json: bool) -> anyhow::Result<()> {
    let free = lock.fence == 0;
    let text = match (json, free) {
        (true, _) => json!({
            "lock": name,
            "holder": (!free).then_some(lock.holder),
            "fence": (!free).then_some(lock.fence),
            "waiters": lock.waiters,
        })
        .to_string(),
        (false, true) => format!("{name} is free"),
        (false, false) => format!(
            "{} is held by session {} with fencing token {}; {} waiting",
            name.replace(char::is_control, " "),
            lock.holder,
            lock.fence,
            lock.waiters
        ),
    };
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")
}

async fn run_under(lock: &Lock, mut lease: Lease, name: &str, words: &[OsString]) -> anyhow::Result<Exit> {
    let (program, args) = words.split_first().context("expected a command after `--`")?;
    let mut command = Command::new(program);
    command.args(args).env(FENCE, lock.fence().to_string());

    // The grant may be old, if this process was suspended while it waited.
    if !lease.confirm().await {
        eprintln!(
            "dolomedes: lost the lock `{name}` before the command could start (a longer --ttl tolerates longer outages)"
        );
        return Ok(Exit::Failed);
    }

    let mut signals = Signals::listen()?;
    let child = Leased::start(&mut command, stdin().is_terminal(), lease);
    let child = child.with_context(|| format!("cannot run `{}`", program.to_string_lossy()))?;
    let on_loss = || {
        eprintln!(
            "dolomedes: lost the lock `{name}`; stopping the command (a longer --ttl tolerates longer outages)"
        )
    };
    Ok(match child.finish(signals.next(), on_loss).await? {
        Ending::Exited(status) | Ending::Interrupted(_, status) => Exit::As(code(status)),
        Ending::Lost => Exit::Failed,
    })
}
