//! The `dolomedes queue` commands. [`output`] formats their output.

mod batch;
pub(super) mod output;
mod put;
mod take;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use dolomedes_netproto::wire::{Client, v1};
use dolomedes_server::jobs::PREFIX;

use super::{
    Exit,
    job::refresh,
    time::{time, time_or_none},
    to::To,
};
use output::{Format, count, say};

/// Messages per request of a redrive, replay or purge.
const BATCH: u32 = 10_000;

#[derive(Args)]
pub(super) struct QueueArgs {
    #[command(subcommand)]
    command: QueueCommand,
}

/// A queue of a cluster.
#[derive(Args)]
struct Target {
    #[command(flatten)]
    to: To,
    /// Queue name
    queue: String,
}

/// A queue and an output format.
#[derive(Args)]
struct ShowArgs {
    #[command(flatten)]
    target: Target,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum QueueCommand {
    /// Create a queue; an existing queue is left unchanged
    Create {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        rules: Rules,
    },
    /// Change a queue's settings; omitted settings keep their values
    Configure {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        rules: Rules,
    },
    /// List queues with their counters; queues of crawl jobs are named job/NAME
    List {
        #[command(flatten)]
        to: To,
        /// Print one JSON object per queue
        #[arg(long)]
        json: bool,
    },
    /// Show a queue's state, settings and counters
    Show(ShowArgs),
    /// Publish messages from the arguments or from standard input
    Put(put::PutArgs),
    /// Consume messages: print and acknowledge each one, or run a command for it
    Take(take::TakeArgs),
    /// List the next ready and delayed messages without taking them
    Peek {
        #[command(flatten)]
        shown: ShowArgs,
        /// Number of messages; the list also ends at 4 MiB
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// List leased messages with idle time and remaining TTL
    Pending {
        #[command(flatten)]
        shown: ShowArgs,
        /// Only messages leased to this consumer id
        #[arg(long, value_name = "NUMBER")]
        consumer: Option<u64>,
    },
    /// List dead letters with their reasons
    Dead(ShowArgs),
    /// Requeue dead letters and reset their attempt counts
    Redrive {
        #[command(flatten)]
        target: Target,
        /// Only messages with this key
        #[arg(long)]
        key: Option<String>,
        /// Only messages with this reason
        #[arg(long)]
        reason: Option<String>,
    },
    /// Requeue retained completed messages (see create --keep)
    Replay {
        #[command(flatten)]
        target: Target,
        /// Only messages completed within this period, such as 90s, 30m or 24h
        #[arg(long, value_name = "DURATION", value_parser = time)]
        since: Option<u64>,
        /// Only this message and later ones
        #[arg(long, value_name = "ID", value_parser = message_id)]
        from: Option<v1::MessageId>,
        /// Only messages with this key
        #[arg(long)]
        key: Option<String>,
    },
    /// Delete messages
    Purge {
        #[command(flatten)]
        target: Target,
        /// State of the messages to delete
        what: Purged,
        /// Only messages with this key
        #[arg(long)]
        key: Option<String>,
    },
    /// Pause delivery; publishing and acknowledging still work
    Pause(Target),
    /// Resume delivery
    Resume(Target),
    /// Delete a queue and all its messages
    Drop(Target),
}

#[derive(Args)]
struct Rules {
    /// Failed attempts and lost leases before a message becomes a dead letter [default: 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: Option<u32>,
    /// Delay before the first retry; triples with each attempt, with 20% jitter [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = time)]
    retry: Option<u64>,
    /// Maximum ready, delayed and leased messages; producers wait when it is reached [default: 1000000000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    capacity: Option<u64>,
    /// Maximum leased messages per key, all held by one consumer [default: 4096]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=4096))]
    key_concurrency: Option<u64>,
    /// Minimum delay between two leases of a key [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = time_or_none)]
    key_delay: Option<u64>,
    /// How long completed messages are retained for replay [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = time_or_none)]
    keep: Option<u64>,
}

impl Rules {
    /// Overrides `rules` with the flags that were given.
    fn over(&self, rules: v1::QueueRules) -> v1::QueueRules {
        v1::QueueRules {
            max_attempts: self.max_attempts.unwrap_or(rules.max_attempts),
            capacity: self.capacity.unwrap_or(rules.capacity),
            retry_ms: self.retry.unwrap_or(rules.retry_ms),
            key_delay_ms: self.key_delay.unwrap_or(rules.key_delay_ms),
            retention_ms: self.keep.unwrap_or(rules.retention_ms),
            key_concurrency: self.key_concurrency.unwrap_or(rules.key_concurrency),
        }
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Purged {
    /// Ready messages
    Ready,
    /// Delayed messages, including retries
    Delayed,
    /// Dead letters
    Dead,
    /// Retained completed messages
    Done,
}

fn message_id(text: &str) -> Result<v1::MessageId, String> {
    let wrong = || format!("expected a message id such as 4711.0, found `{text}`");
    let (index, ordinal) = text.split_once('.').ok_or_else(wrong)?;
    let (index, ordinal) = (index.parse().map_err(|_| wrong())?, ordinal.parse().map_err(|_| wrong())?);
    Ok(v1::MessageId { index, ordinal })
}

fn bytes(text: Option<String>) -> Option<Bytes> {
    text.map(Bytes::from)
}

/// Runs the command.
pub(super) fn run(args: QueueArgs) -> anyhow::Result<Exit> {
    // Two threads, so that blocking output cannot delay lease renewals.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let ending = runtime.block_on(execute(args.command));
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    ending
}

async fn execute(command: QueueCommand) -> anyhow::Result<Exit> {
    match command {
        QueueCommand::Create { target: Target { to, queue }, rules } => {
            let created = to.client()?.create_queue(&queue, rules.over(v1::QueueRules::default())).await?;
            say(&match created {
                true => format!("created queue `{queue}`"),
                false => {
                    format!("queue `{queue}` already exists; use `queue configure` to change its settings")
                }
            })?;
        }
        QueueCommand::Configure { target: Target { to, queue }, rules } => {
            let client = to.client()?;
            let before = client.describe_queue(&queue).await?.rules.unwrap_or_default();
            client.configure_queue(&queue, rules.over(before)).await?;
        }
        QueueCommand::List { to, json } => {
            for queue in to.client()?.list_queues().await? {
                say(&Format::of(json).queue_line(&queue))?;
            }
        }
        QueueCommand::Show(ShowArgs { target: Target { to, queue }, json }) => {
            let found = to.client()?.describe_queue(&queue).await?;
            say(&Format::of(json).queue(&found))?;
        }
        QueueCommand::Put(args) => return put::run(args).await,
        QueueCommand::Take(args) => return take::run(args).await,
        QueueCommand::Peek { shown: ShowArgs { target: Target { to, queue }, json }, limit } => {
            for waiting in to.client()?.peek(&queue, limit).await? {
                say(&Format::of(json).waiting(waiting))?;
            }
        }
        QueueCommand::Pending { shown: ShowArgs { target: Target { to, queue }, json }, consumer } => {
            let client = to.client()?;
            let mut last = None;
            loop {
                let page = client.pending(&queue, consumer, last.take()).await?;
                for message in &page {
                    say(&Format::of(json).pending(message))?;
                }
                let Some(message) = page.into_iter().next_back() else { break };
                last = Some(message);
            }
        }
        QueueCommand::Dead(ShowArgs { target: Target { to, queue }, json }) => {
            let client = to.client()?;
            let mut last = None;
            loop {
                let page = client.dead_letters(&queue, last).await?;
                for letter in &page {
                    say(&Format::of(json).dead(&queue, letter))?;
                }
                let Some(letter) = page.last() else { break };
                last = letter.id;
            }
        }
        QueueCommand::Redrive { target: Target { to, queue }, key, reason } => {
            let request = v1::RedriveRequest { queue, key: bytes(key), reason, ..Default::default() };
            say(&format!("requeued {}", count(redrive(&to.client()?, request).await?, "message")))?;
        }
        QueueCommand::Replay { target: Target { to, queue }, since, from, key } => {
            let request = v1::ReplayRequest {
                queue,
                key: bytes(key),
                from,
                within_ms: since,
                limit: BATCH,
                ..Default::default()
            };
            say(&format!("requeued {}", count(replay(&to.client()?, request).await?, "message")))?;
        }
        QueueCommand::Purge { target: Target { to, queue }, what, key } => {
            let from = match what {
                Purged::Ready => v1::PurgeFrom::Ready,
                Purged::Delayed => v1::PurgeFrom::Delayed,
                Purged::Dead => v1::PurgeFrom::Dead,
                Purged::Done => v1::PurgeFrom::Done,
            };
            let request = v1::PurgeRequest {
                queue,
                from: from as i32,
                key: bytes(key),
                limit: BATCH,
                ..Default::default()
            };
            say(&format!("deleted {}", count(purge(&to.client()?, request).await?, "message")))?;
        }
        QueueCommand::Pause(Target { to, queue }) => {
            to.client()?.set_queue_state(&queue, v1::QueueState::Paused).await?;
        }
        QueueCommand::Resume(Target { to, queue }) => {
            to.client()?.set_queue_state(&queue, v1::QueueState::Running).await?;
        }
        QueueCommand::Drop(Target { to, queue }) => to.client()?.drop_queue(&queue).await?,
    }
    Ok(Exit::Done)
}

fn full_after_requeue(queue: &str, moved: u64) -> String {
    format!(
        "queue `{queue}` is full after requeueing {}; repeat the command once there is room, or raise `queue configure --capacity`",
        count(moved, "message")
    )
}

/// Requeues at most as many dead letters as there were at the start, since they may fail again meanwhile.
async fn redrive(client: &Client, request: v1::RedriveRequest) -> anyhow::Result<u64> {
    let counts = client.describe_queue(&request.queue).await?.counts.unwrap_or_default();
    let over_host_budget = match request.queue.strip_prefix(PREFIX) {
        Some(job) => refresh::round(client, job).await.ok().and_then(|round| round.over_host_budget),
        None => None,
    };
    let (mut left, mut moved) = (counts.dead, 0);
    while left > 0 {
        let limit = u32::try_from(left).unwrap_or(BATCH).min(BATCH);
        let step = client.redrive(v1::RedriveRequest { limit, ..request.clone() }).await?;
        moved += step;
        left = left.saturating_sub(step);
        // A request can stop early at its byte limit, so only 0 means that nothing is left.
        if step == 0 {
            break;
        }
    }
    if left > 0 {
        let found = client.describe_queue(&request.queue).await?;
        let (rules, counts) = (found.rules.unwrap_or_default(), found.counts.unwrap_or_default());
        // The queue of a job with shards has no capacity of its own.
        ensure!(
            rules.capacity == 0 || counts.ready + counts.delayed + counts.leased < rules.capacity,
            full_after_requeue(&request.queue, moved)
        );
        if request.queue.starts_with(PREFIX) {
            explain_left(&request, moved, over_host_budget.map(|over| left.saturating_sub(over)));
        }
    }
    Ok(moved)
}

/// Says why a redrive has `left` dead letters of a job where they were.
fn explain_left(request: &v1::RedriveRequest, moved: u64, left: Option<u64>) {
    const ADVICE: &str = "pause the job, raise the budget with `job update`, redrive, and resume";
    let is_filtered = request.key.is_some() || request.reason.is_some();
    match left {
        Some(left @ 1..) if !is_filtered => {
            eprintln!(
                "warning: left {} of hosts that have used up their budget; {ADVICE}",
                count(left, "dead letter")
            );
        }
        _ if is_filtered && moved == 0 => eprintln!(
            "warning: nothing matches; give the key and reason as `queue dead` lists them. If the host has used up its budget, {ADVICE}"
        ),
        _ => {}
    }
}

async fn replay(client: &Client, mut request: v1::ReplayRequest) -> anyhow::Result<u64> {
    let mut moved = 0;
    loop {
        let reply = client.replay(request.clone()).await?;
        moved += reply.replayed;
        if reply.next.is_empty() {
            return Ok(moved);
        }
        if reply.next == request.after {
            bail!(full_after_requeue(&request.queue, moved));
        }
        request.after = reply.next;
    }
}

async fn purge(client: &Client, mut request: v1::PurgeRequest) -> anyhow::Result<u64> {
    let mut moved = 0;
    loop {
        let reply = client.purge(request.clone()).await?;
        moved += reply.purged;
        if reply.next.is_empty() {
            return Ok(moved);
        }
        request.after = reply.next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ids_are_parsed() {
        assert_eq!(message_id("12.3"), Ok(v1::MessageId { index: 12, ordinal: 3 }));
        for text in ["", "12", "12.", ".3", "a.b", "-1.0", "1.4294967296"] {
            assert!(message_id(text).is_err(), "{text}");
        }
    }
}
