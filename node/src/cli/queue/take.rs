//! `dolomedes queue take`: prints messages and completes them, or runs a command for each.

use std::{
    convert::Infallible,
    ffi::{OsStr, OsString},
    future::pending,
    io::Write as _,
    os::unix::{ffi::OsStrExt as _, process::ExitStatusExt as _},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use dolomedes_netproto::wire::{
    Client, ClientError,
    v1::{self, result::Outcome},
};
use tokio::{
    io::AsyncWriteExt as _,
    process::Command,
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep_until, timeout, timeout_at},
};

use super::{batch::BatchSize, output};
use crate::cli::{
    Exit, Usage,
    child::{Ending, Lease, Leased, force_exit_on_signal},
    signals::Signals,
    time::{time, time_or_none},
    to::To,
};

/// The exit code that makes a message a dead letter: `EX_DATAERR` from `sysexits.h`.
const DEAD_LETTER_CODE: i32 = 65;
/// The longest poll of one claim.
const ONE_WAIT: Duration = Duration::from_secs(5);
/// The shortest lease that leaves time to stop a command gracefully.
const MIN_LEASE_MS: u64 = 1_000;
/// How many times a lease is renewed per TTL.
const RENEWALS_PER_TTL: u32 = 3;
/// How long to wait for the signal that ended a command to reach this process too.
const SIGNAL_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Args)]
#[command(after_help = "\
A command runs once per message, with the payload as standard input and DOLOMEDES_MESSAGE (the id), \
DOLOMEDES_KEY, DOLOMEDES_ATTEMPT and DOLOMEDES_FENCE in its environment.
Exit code 0 acknowledges the message and 65 makes it a dead letter. Any other code retries it, up to the queue's attempt limit.
The lease is renewed while the command runs. If the lease is lost, the command and its child processes are stopped before the \
message is redelivered.")]
pub(super) struct TakeArgs {
    #[command(flatten)]
    to: To,
    /// Exit after this many messages
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Exit after this long without a message; 0 exits as soon as none is ready
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = time_or_none)]
    wait: u64,
    /// Keep waiting for new messages
    #[arg(long, conflicts_with = "wait")]
    follow: bool,
    /// Lease TTL, counted from the last renewal
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = time)]
    lease: u64,
    /// Print one JSON object per message, with id, key, attempt and payload
    #[arg(long, conflicts_with = "command")]
    json: bool,
    /// Queue name
    queue: String,
    /// Command to run for each message
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// A running consumer.
struct CliConsumer {
    args: TakeArgs,
    client: Client,
    /// The consumer's number and current incarnation.
    number: u64,
    consumer: v1::Consumer,
    signals: Signals,
    /// Whether a lease was lost before its result was accepted.
    late: bool,
}

/// Runs the command.
pub(super) async fn run(args: TakeArgs) -> anyhow::Result<Exit> {
    ensure!(args.lease >= MIN_LEASE_MS, Usage(anyhow!("--lease must be at least {MIN_LEASE_MS}ms")));
    let (client, signals) = (args.to.client()?, Signals::listen()?);
    tokio::spawn(force_exit_on_signal(Signals::listen()?));
    let number = consumer_number()?;
    let consumer = client.attach(&args.queue, number).await?;
    let mut taker = CliConsumer { args, client, number, consumer, signals, late: false };
    let stopped = taker.take_all().await;
    if !matches!(stopped, Ok(None)) {
        // Attaching again releases any orphaned lease at once.
        let _ = taker.client.attach(&taker.args.queue, number).await;
    }
    Ok(match stopped? {
        Some(signal) => Exit::Stopped(signal),
        None if taker.late => Exit::Failed,
        None => Exit::Done,
    })
}

/// A consumer number derived from the machine and process id. It is unique among running processes but recurs, because a
/// queue keeps state for every number it has seen.
fn consumer_number() -> anyhow::Result<u64> {
    let boot = std::fs::read("/proc/sys/kernel/random/boot_id");
    let space = std::fs::read_link("/proc/self/ns/pid");
    let Ok((boot, space)) = boot.and_then(|boot| Ok((boot, space?))) else {
        // Not on Linux.
        let mut drawn = [0; 8];
        std::fs::File::open("/dev/urandom")
            .and_then(|mut file| std::io::Read::read_exact(&mut file, &mut drawn))
            .context("cannot read /dev/urandom")?;
        return Ok(u64::from_be_bytes(drawn));
    };
    // Linux numbers processes with 22 bits at most.
    let machine = xxhash_rust::xxh3::xxh3_64(&[&boot, space.as_os_str().as_bytes()].concat());
    Ok(machine << 22 | u64::from(std::process::id()) & ((1 << 22) - 1))
}

impl CliConsumer {
    /// Consumes until there is nothing left to do, or returns the signal that interrupted it.
    async fn take_all(&mut self) -> anyhow::Result<Option<i32>> {
        let mut left = self.args.limit.unwrap_or(u64::MAX);
        let mut size = BatchSize::default();
        while left > 0 {
            let shape = if self.args.command.is_empty() { size.shape(left) } else { (1, 1) };
            let claimed = tokio::select! {
                claimed = claim(&self.client, &self.args, self.consumer, shape) => claimed,
                signal = self.signals.next() => return Ok(Some(signal)),
            };
            let (since, claimed) = match claimed {
                Err(ClientError::Unknown(_)) => {
                    // No message is being processed, so this releases only what the claim may have leased.
                    self.consumer = self.client.attach(&self.args.queue, self.number).await?;
                    continue;
                }
                claimed => claimed?,
            };
            if claimed.is_empty() {
                break;
            }

            // Skip leases that have expired meanwhile.
            let (since, grants) = self.fresh(claimed, since).await?;
            left = left.saturating_sub(grants.iter().map(|grant| grant.messages.len() as u64).sum());
            if self.args.command.is_empty() {
                let keys = grants.len() as u64;
                size.learn(shape.0, keys, self.print(grants, since).await?);
                continue;
            }
            for grant in grants {
                if let Some(signal) = self.work(grant, since).await? {
                    return Ok(Some(signal));
                }
            }
        }
        Ok(None)
    }

    /// Renews the leases that were requested at `since`, unless that was recent. Returns the start of their TTL, and the grants
    /// that still stand.
    async fn fresh(
        &self,
        mut grants: Vec<v1::Grant>,
        since: Instant,
    ) -> anyhow::Result<(Instant, Vec<v1::Grant>)> {
        if since.elapsed() < Duration::from_millis(self.args.lease) / RENEWALS_PER_TTL {
            return Ok((since, grants));
        }
        let asked = Instant::now();
        let stands =
            self.client.renew(&self.args.queue, self.consumer, leases_of(&grants), self.args.lease).await?;
        let mut stands = stands.into_iter();
        grants.retain(|_| stands.next() == Some(true));
        Ok((asked, grants))
    }

    /// Prints messages, then completes them in one call. Returns how long the reader took.
    async fn print(&mut self, grants: Vec<v1::Grant>, since: Instant) -> anyhow::Result<Duration> {
        let (began, ttl) = (Instant::now(), Duration::from_millis(self.args.lease));
        let texts = Vec::from_iter(grants.iter().map(|grant| text_of(grant, self.args.json)));
        // The reader may take longer than a lease lasts.
        let writing = spawn_blocking(move || write_out(&texts));
        let (renewed, _) = watch::channel(since + ttl);
        let (printed, written) = tokio::select! {
            written = writing => written?,
            never = keep_alive(&self.client, &self.args.queue, self.consumer, leases_of(&grants), ttl, renewed) => match never {},
        };
        let taken = began.elapsed();

        let outcome = |at| if at < printed { Outcome::Done(v1::Done {}) } else { untried("not printed") };
        self.complete(grants.into_iter().enumerate().map(|(at, grant)| (grant, outcome(at))).collect())
            .await?;
        written.context("cannot write to standard output")?;
        Ok(taken)
    }

    /// Runs the command for a message whose lease TTL started at `since`. Returns any signal received meanwhile.
    async fn work(&mut self, grant: v1::Grant, since: Instant) -> anyhow::Result<Option<i32>> {
        let lease = grant.lease.clone().unwrap_or_default();
        let [message] = &grant.messages[..] else { return Ok(None) };
        let ttl = Duration::from_millis(self.args.lease);
        let (renewed, until) = watch::channel(since + ttl);
        let child = match self.start(&lease, message, Lease { until, ttl }) {
            Ok(child) => child,
            Err(error) => {
                self.complete(vec![(grant, untried("not started"))]).await?;
                return Err(error);
            }
        };

        let on_loss = || {
            eprintln!(
                "dolomedes: lost the lease on message {}; stopping the command (a longer --lease tolerates longer outages)",
                output::id(message.id)
            )
        };
        let ending = tokio::select! {
            ending = child.finish(self.signals.next(), on_loss) => ending?,
            never = keep_alive(&self.client, &self.args.queue, self.consumer, vec![lease], ttl, renewed) => match never {},
        };
        let ended = match ending {
            Ending::Exited(ended) => ended,
            Ending::Lost => {
                self.late = true;
                return Ok(None);
            }
            Ending::Interrupted(signal, ended) => {
                // The command may still have finished its work.
                let outcome = match ended.code() {
                    Some(0 | DEAD_LETTER_CODE) => outcome(ended),
                    _ => untried("stopped"),
                };
                self.complete(vec![(grant, outcome)]).await?;
                return Ok(Some(signal));
            }
        };

        // A terminal also signals the command, which may exit before this process sees the signal.
        if let Some(2 | 15) = ended.signal()
            && let Ok(signal) = timeout(SIGNAL_TIMEOUT, self.signals.next()).await
        {
            self.complete(vec![(grant, untried("stopped"))]).await?;
            return Ok(Some(signal));
        }
        self.complete(vec![(grant, outcome(ended))]).await?;
        Ok(None)
    }

    fn start(&self, lease: &v1::Lease, message: &v1::Message, held: Lease) -> anyhow::Result<Leased> {
        let (program, words) = self.args.command.split_first().context("expected a command after `--`")?;
        let mut command = Command::new(program);
        command
            .args(words)
            .env("DOLOMEDES_MESSAGE", output::id(message.id))
            .env("DOLOMEDES_ATTEMPT", message.attempt.to_string())
            .env("DOLOMEDES_FENCE", lease.fence.to_string())
            .stdin(Stdio::piped());
        if !message.traceparent.is_empty() {
            command.env("TRACEPARENT", &message.traceparent);
        }
        // Generated keys are binary and meaningless, so they are left out of the environment.
        match lease.key.contains(&0) {
            true => command.env_remove("DOLOMEDES_KEY"),
            false => command.env("DOLOMEDES_KEY", OsStr::from_bytes(&lease.key)),
        };
        let child = Leased::start(&mut command, false, held);
        let mut child = child.with_context(|| format!("cannot run `{}`", program.to_string_lossy()))?;
        if let Some(mut input) = child.input() {
            let payload = message.payload.clone();
            // The command does not have to read its input.
            tokio::spawn(async move { input.write_all(&payload).await });
        }
        Ok(child)
    }

    /// Reports one outcome for all messages of each lease, and releases the leases.
    async fn complete(&mut self, ended: Vec<(v1::Grant, Outcome)>) -> anyhow::Result<()> {
        let mut completions = Vec::new();
        for (grant, outcome) in &ended {
            let result = |message: &v1::Message| v1::Result {
                id: message.id,
                attempt: message.attempt,
                outcome: Some(outcome.clone()),
            };
            let results = grant.messages.iter().map(result).collect();
            completions.push(v1::Completion {
                lease: grant.lease.clone(),
                results,
                release: true,
                hold_ms: None,
            });
        }
        let reply = self.client.complete(&self.args.queue, self.consumer, completions).await?;

        for ((grant, outcome), verdict) in ended.iter().zip(&reply.verdicts) {
            for ((message, accepted), dead) in grant.messages.iter().zip(&verdict.accepted).zip(&verdict.dead)
            {
                self.late |= !accepted;
                report(message, outcome, *accepted, *dead);
            }
        }
        Ok(())
    }
}

fn report(message: &v1::Message, outcome: &Outcome, is_accepted: bool, is_dead: bool) {
    if !is_accepted {
        eprintln!(
            "dolomedes: the lease on message {} expired before its result arrived, so it may be redelivered; raise --lease",
            output::id(message.id)
        );
    } else if is_dead
        && let Outcome::Retry(v1::Retry { reason, .. }) | Outcome::Dead(v1::GiveUp { reason }) = outcome
    {
        let attempts = output::count(message.attempt.into(), "attempt");
        eprintln!(
            "dolomedes: message {} is a dead letter after {attempts}: {reason}",
            output::id(message.id)
        );
    }
}

fn leases_of(grants: &[v1::Grant]) -> Vec<v1::Lease> {
    grants.iter().map(|grant| grant.lease.clone().unwrap_or_default()).collect()
}

/// A line for each message.
fn text_of(grant: &v1::Grant, as_json: bool) -> Vec<u8> {
    let key = grant.lease.as_ref().map_or_default(|lease| lease.key.clone());
    let mut text = Vec::new();
    for message in &grant.messages {
        match as_json {
            true => text.extend(output::message(message, &key).to_string().into_bytes()),
            false => text.extend_from_slice(&message.payload),
        }
        text.push(b'\n');
    }
    text
}

/// Also returns how many of the `texts` were written whole. Blocks.
fn write_out(texts: &[Vec<u8>]) -> (usize, std::io::Result<()>) {
    let mut out = std::io::stdout().lock();
    for (at, text) in texts.iter().enumerate() {
        if let Err(error) = out.write_all(text).and_then(|()| out.flush()) {
            return (at, Err(error));
        }
    }
    (texts.len(), Ok(()))
}

/// Returns the start of the leases' TTL and the next grants, which are empty if the wait timed out.
async fn claim(
    client: &Client,
    args: &TakeArgs,
    consumer: v1::Consumer,
    (keys, per_key): (u64, u64),
) -> Result<(Instant, Vec<v1::Grant>), ClientError> {
    let end = Instant::now() + Duration::from_millis(args.wait);
    loop {
        let wait = match args.follow {
            true => ONE_WAIT,
            false => end.saturating_duration_since(Instant::now()).min(ONE_WAIT),
        };
        let request = v1::ClaimRequest {
            queue: args.queue.clone(),
            consumer: Some(consumer),
            keys: keys as u32,
            per_key: per_key as u32,
            lease_ms: args.lease,
            wait_ms: wait.as_millis() as u64,
        };
        let asked = Instant::now();
        let claimed = client.claim(request).await?.grants;
        if !claimed.is_empty() || (!args.follow && Instant::now() >= end) {
            return Ok((asked, claimed));
        }
    }
}

/// Renews leases and publishes their end, until all are lost. The TTL is counted from when a renewal is sent, so it ends here
/// before it does in the cluster.
async fn keep_alive(
    client: &Client,
    queue: &str,
    consumer: v1::Consumer,
    leases: Vec<v1::Lease>,
    ttl: Duration,
    renewed: watch::Sender<Instant>,
) -> Infallible {
    let mut until = *renewed.borrow();
    let mut next = until - ttl + ttl / RENEWALS_PER_TTL;
    loop {
        sleep_until(next).await;
        let asked = Instant::now();
        let renewing = client.renew(queue, consumer, leases.clone(), ttl.as_millis() as u64);
        match timeout_at(until, renewing).await {
            Ok(Ok(stands)) if stands.contains(&true) => {
                until = asked + ttl;
                renewed.send_replace(until);
            }
            // Another member may still answer in time.
            Ok(Err(ClientError::NoAnswer { .. })) => {}
            Ok(_) | Err(_) => break,
        }
        next = asked + ttl / RENEWALS_PER_TTL;
    }
    drop(renewed);
    pending().await
}

/// Releases a message without counting a failed attempt.
fn untried(reason: &str) -> Outcome {
    Outcome::Retry(v1::Retry { after_ms: None, reason: reason.to_owned(), untried: true })
}

fn outcome(ended: ExitStatus) -> Outcome {
    let reason = match (ended.code(), ended.signal()) {
        (Some(0), _) => return Outcome::Done(v1::Done {}),
        (Some(code), _) => format!("exit {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "ended".to_owned(),
    };
    match ended.code() {
        Some(DEAD_LETTER_CODE) => Outcome::Dead(v1::GiveUp { reason }),
        _ => Outcome::Retry(v1::Retry { after_ms: None, reason, untried: false }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_outcomes() {
        let retry = |reason: &str| {
            Outcome::Retry(v1::Retry { after_ms: None, reason: reason.to_owned(), untried: false })
        };
        for (raw, expected) in [
            (0, Outcome::Done(v1::Done {})),
            (1 << 8, retry("exit 1")),
            (65 << 8, Outcome::Dead(v1::GiveUp { reason: "exit 65".to_owned() })),
            (75 << 8, retry("exit 75")),
            (9, retry("signal 9")),
        ] {
            assert_eq!(outcome(ExitStatus::from_raw(raw)), expected);
        }
    }
}
