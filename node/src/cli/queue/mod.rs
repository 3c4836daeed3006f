//! `dolomedes queue …`: queues of a cluster from a shell. What a command prints is in [`tell`].

mod put;
mod take;
mod tell;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use dolomedes_netproto::wire::{Client, v1};

use super::{
    Ending,
    time::{time, time_or_none},
    to::To,
};
use tell::{Form, say};

/// Messages of one step of a long operation.
const STEP: u32 = 10_000;

#[derive(Args)]
pub(super) struct QueueArgs {
    #[command(subcommand)]
    command: QueueCommand,
}

/// A queue of a cluster.
#[derive(Args)]
struct Of {
    #[command(flatten)]
    to: To,
    /// Queue name
    queue: String,
}

/// One, and how to print what is found.
#[derive(Args)]
struct Shown {
    #[command(flatten)]
    of: Of,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum QueueCommand {
    /// Create a queue; an existing queue is left unchanged
    Create {
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        rules: Rules,
    },
    /// Change a queue's settings; omitted settings keep their values
    Configure {
        #[command(flatten)]
        of: Of,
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
    Show(Shown),
    /// Publish messages from the arguments or from standard input
    Put(put::PutArgs),
    /// Consume messages: print and acknowledge each one, or run a command for it
    Take(take::TakeArgs),
    /// List leased messages with idle time and remaining TTL
    Pending {
        #[command(flatten)]
        shown: Shown,
        /// Only messages leased to this consumer id
        #[arg(long, value_name = "NUMBER")]
        consumer: Option<u64>,
    },
    /// List dead letters with their reasons
    Dead(Shown),
    /// Requeue dead letters and reset their attempt counts
    Redrive {
        #[command(flatten)]
        of: Of,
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
        of: Of,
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
        of: Of,
        /// State of the messages to delete
        what: Purged,
        /// Only messages with this key
        #[arg(long)]
        key: Option<String>,
    },
    /// Pause delivery; publishing and acknowledging still work
    Pause(Of),
    /// Resume delivery
    Resume(Of),
    /// Delete a queue and all its messages
    Drop(Of),
}

#[derive(Args)]
struct Rules {
    /// Failed attempts before a message becomes a dead letter [default: 5]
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
    /// `rules` with what was named.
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
    let wrong = || format!("`{text}` is no message's id, such as 4711.0");
    let (index, ordinal) = text.split_once('.').ok_or_else(wrong)?;
    let (index, ordinal) = (index.parse().map_err(|_| wrong())?, ordinal.parse().map_err(|_| wrong())?);
    Ok(v1::MessageId { index, ordinal })
}

fn bytes(text: Option<String>) -> Option<Bytes> {
    text.map(Bytes::from)
}

/// Runs the command.
pub(super) fn run(args: QueueArgs) -> anyhow::Result<Ending> {
    // Two threads: leases are renewed whatever the other does.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let ending = runtime.block_on(carry_out(args.command));
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    ending
}

async fn carry_out(command: QueueCommand) -> anyhow::Result<Ending> {
    match command {
        QueueCommand::Create { of: Of { to, queue }, rules } => {
            let created = to.client()?.create_queue(&queue, rules.over(v1::QueueRules::default())).await?;
            say(&match created {
                true => format!("`{queue}` is created"),
                false => format!("`{queue}` was there; its rules are as they were"),
            })?;
        }
        QueueCommand::Configure { of: Of { to, queue }, rules } => {
            let client = to.client()?;
            let before = client.describe_queue(&queue).await?.rules.unwrap_or_default();
            client.configure_queue(&queue, rules.over(before)).await?;
        }
        QueueCommand::List { to, json } => {
            for queue in to.client()?.list_queues().await? {
                say(&Form::of(json).queue_line(&queue))?;
            }
        }
        QueueCommand::Show(Shown { of: Of { to, queue }, json }) => {
            let found = to.client()?.describe_queue(&queue).await?;
            say(&Form::of(json).queue(&found))?;
        }
        QueueCommand::Put(args) => return put::run(args).await,
        QueueCommand::Take(args) => return take::run(args).await,
        QueueCommand::Pending { shown: Shown { of: Of { to, queue }, json }, consumer } => {
            let client = to.client()?;
            let mut last = None;
            loop {
                let page = client.pending(&queue, consumer, last.take()).await?;
                for message in &page {
                    say(&Form::of(json).pending(message))?;
                }
                let Some(message) = page.into_iter().next_back() else { break };
                last = Some(message);
            }
        }
        QueueCommand::Dead(Shown { of: Of { to, queue }, json }) => {
            let client = to.client()?;
            let mut last = None;
            loop {
                let page = client.dead_letters(&queue, last).await?;
                for letter in &page {
                    say(&Form::of(json).dead(letter))?;
                }
                let Some(letter) = page.last() else { break };
                last = letter.id;
            }
        }
        QueueCommand::Redrive { of: Of { to, queue }, key, reason } => {
            let request = v1::RedriveRequest { queue, key: bytes(key), reason, ..Default::default() };
            say(&format!("{} messages are ready again", redrive(&to.client()?, request).await?))?;
        }
        QueueCommand::Replay { of: Of { to, queue }, since, from, key } => {
            let request = v1::ReplayRequest {
                queue,
                key: bytes(key),
                from,
                within_ms: since,
                limit: STEP,
                ..Default::default()
            };
            say(&format!("{} messages are ready again", replay(&to.client()?, request).await?))?;
        }
        QueueCommand::Purge { of: Of { to, queue }, what, key } => {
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
                limit: STEP,
                ..Default::default()
            };
            say(&format!("{} messages are thrown away", purge(&to.client()?, request).await?))?;
        }
        QueueCommand::Pause(Of { to, queue }) => {
            to.client()?.set_queue_state(&queue, v1::QueueState::Paused).await?;
        }
        QueueCommand::Resume(Of { to, queue }) => {
            to.client()?.set_queue_state(&queue, v1::QueueState::Running).await?;
        }
        QueueCommand::Drop(Of { to, queue }) => to.client()?.drop_queue(&queue).await?,
    }
    Ok(Ending::Done)
}

/// Goes on until as many were looked at as there were to begin with: some may be dead again meanwhile.
async fn redrive(client: &Client, request: v1::RedriveRequest) -> anyhow::Result<u64> {
    let counts = client.describe_queue(&request.queue).await?.counts.unwrap_or_default();
    let (mut left, mut moved) = (counts.dead, 0);
    while left > 0 {
        let limit = u32::try_from(left).unwrap_or(STEP).min(STEP);
        let step = client.redrive(v1::RedriveRequest { limit, ..request.clone() }).await?;
        moved += step;
        left = left.saturating_sub(step);
        // A step may end early for the bytes that it has moved.
        if step == 0 {
            break;
        }
    }
    if left > 0 {
        let found = client.describe_queue(&request.queue).await?;
        let (rules, counts) = (found.rules.unwrap_or_default(), found.counts.unwrap_or_default());
        ensure!(
            counts.ready + counts.delayed + counts.leased < rules.capacity,
            "`{}` is at its capacity: {moved} messages are ready again, and there may be more; repeat the command once there is room",
            request.queue
        );
    }
    Ok(moved)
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
            bail!(
                "`{}` is at its capacity: {moved} messages are ready again, and there are more; repeat the command once there is room",
                request.queue
            );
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
    fn ids_of_messages_are_read() {
        assert_eq!(message_id("12.3"), Ok(v1::MessageId { index: 12, ordinal: 3 }));
        for text in ["", "12", "12.", ".3", "a.b", "-1.0", "1.4294967296"] {
            assert!(message_id(text).is_err(), "{text}");
        }
    }
}
