//! `dolomedes autoscale`: runs the operator's scale command with the desired number of workers.

use std::{io::Write as _, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use clap::Args;
use dolomedes_netproto::{
    backoff::Backoff,
    wire::{ClientError, v1::Demand},
};
use dolomedes_options::clock::{Clock, rfc3339_ms};
use dolomedes_server::scaling::{INTERVAL, Policy, Stabilizer};
use serde_json::json;
use tokio::process::Command;

use super::{Exit, child::Supervised, scaling::PolicyArgs, signals::Signals, time::time, to::To};

const MAX_BACKOFF: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(super) struct AutoscaleArgs {
    #[command(flatten)]
    to: To,
    /// Kill and retry the command if it runs for longer
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "5m")]
    command_timeout: u64,
    /// Print one JSON object per change
    #[arg(long)]
    json: bool,
    /// Command that sets the number of workers, given as `{}` and in DOLOMEDES_WORKERS; if omitted, changes are only printed
    #[arg(last = true)]
    command: Vec<String>,
    #[command(flatten)]
    policy: PolicyArgs,
}

pub(super) fn run(args: &AutoscaleArgs) -> anyhow::Result<Exit> {
    let policy = args.policy.policy()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(async {
        let mut signals = Signals::listen()?;
        tokio::select! {
            failed = control(args, policy) => failed,
            signal = signals.next() => Ok(Exit::Stopped(signal)),
        }
    })
}

/// Returns only with an error that retrying cannot fix.
async fn control(args: &AutoscaleArgs, policy: Policy) -> anyhow::Result<Exit> {
    let (client, clock) = (args.to.client()?, Clock::start());
    let mut demand = client.demand().await?;
    let (mut stabilizer, mut applied, mut pause) = (Stabilizer::new(policy), None, INTERVAL);
    let mut backoff = Backoff::new(INTERVAL * 2, MAX_BACKOFF);
    loop {
        let desired = stabilizer.observe(&demand, clock.now_ms());
        if applied != Some(desired) {
            match finish(start(&args.command, desired)?, args.command_timeout).await {
                Ok(()) => {
                    (applied, pause) = (Some(desired), INTERVAL);
                    backoff.reset();
                    report(&demand, desired, clock.now_ms(), args.json)?;
                }
                Err(error) => {
                    (applied, pause) = (None, backoff.next_delay());
                    eprintln!(
                        "cannot scale to {desired} workers: {error:#}; retrying in {} s",
                        pause.as_secs()
                    );
                }
            }
        }
        demand = loop {
            tokio::time::sleep(pause).await;
            match client.demand().await {
                Ok(demand) => break demand,
                Err(ClientError::Refused(status)) if status.code() == tonic::Code::Unauthenticated => {
                    return Err(ClientError::Refused(status).into());
                }
                Err(error) => {
                    eprintln!("cannot measure the demand, so the number of workers is unchanged: {error}")
                }
            }
            stabilizer.hold(clock.now_ms());
        };
    }
}

fn start(words: &[String], workers: u32) -> anyhow::Result<Option<Supervised>> {
    let Some((program, arguments)) = words.split_first() else { return Ok(None) };
    let workers = workers.to_string();
    let mut command = Command::new(program);
    command.args(arguments.iter().map(|argument| argument.replace("{}", &workers)));
    command.env("DOLOMEDES_WORKERS", workers).stdin(Stdio::null()).stdout(std::io::stderr());
    let started = Supervised::start(&mut command);
    started.map(Some).with_context(|| format!("cannot run `{program}`; check the command after `--`"))
}

async fn finish(command: Option<Supervised>, timeout_ms: u64) -> anyhow::Result<()> {
    let Some(mut command) = command else { return Ok(()) };
    let ended = tokio::time::timeout(Duration::from_millis(timeout_ms), command.wait()).await;
    let status = ended.ok().context("the command exceeded --command-timeout")??;
    ensure!(status.success(), "the command failed ({status})");
    Ok(())
}

fn report(demand: &Demand, desired: u32, now_ms: u64, json: bool) -> anyhow::Result<()> {
    let (at, workers) = (rfc3339_ms(now_ms), demand.workers);
    let backlog = demand.jobs.iter().map(|job| job.backlog).fold(0, u64::saturating_add);
    let line = if json {
        json!({"at": at, "desired": desired, "workers": workers, "backlog": backlog}).to_string()
    } else {
        format!("{at} {desired} workers desired, {workers} running, backlog of {backlog} URLs")
    };
    writeln!(std::io::stdout(), "{line}").context("cannot write to standard output")
}
