//! `dolomedes registry` and `dolomedes checkpoint`: linearizable keys and versioned checkpoints.

use std::{io::Write as _, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use dolomedes_netproto::wire::{
    Client, ClientError,
    v1::{self, condition::Condition::Held, operation::Operation as Op},
};
use dolomedes_options::units;
use dolomedes_raft::machine::limits::TTL_MS;
use serde_json::{Value, json};

use super::{Exit, Usage, queue::output::add, to::To};

/// Keys per page.
const PAGE: u32 = 100;

#[derive(Args)]
pub(super) struct RegistryArgs {
    #[command(subcommand)]
    command: RegistryCommand,
}

#[derive(Subcommand)]
enum RegistryCommand {
    /// Print a key's value
    Get {
        #[command(flatten)]
        to: To,
        /// Key
        key: String,
        /// Print one JSON object with its revisions
        #[arg(long)]
        json: bool,
    },
    /// Set a key
    Set {
        #[command(flatten)]
        to: To,
        /// Only if the key has this revision; 0 means that it must not exist
        #[arg(long, value_name = "REVISION")]
        expect: Option<u64>,
        /// Delete the key after this long, unless it is set again; at most 24h, and a bare number is seconds
        #[arg(long, value_name = "DURATION", value_parser = units::seconds)]
        ttl: Option<u64>,
        #[command(flatten)]
        guard: Guard,
        /// Key
        key: String,
        /// Value
        value: String,
    },
    /// Remove a key
    Delete {
        #[command(flatten)]
        to: To,
        /// Only if the key has this revision
        #[arg(long, value_name = "REVISION")]
        expect: Option<u64>,
        #[command(flatten)]
        guard: Guard,
        /// Key
        key: String,
    },
    /// Print the keys that begin with a prefix, with their values
    List {
        #[command(flatten)]
        to: To,
        /// Prefix to match
        #[arg(default_value = "")]
        prefix: String,
        /// Print one JSON object per key
        #[arg(long)]
        json: bool,
    },
    /// Stream changes to keys with a prefix, as JSON Lines
    Watch {
        #[command(flatten)]
        to: To,
        /// Start at this revision instead of the current one
        #[arg(long, value_name = "REVISION", default_value_t = 0)]
        from: u64,
        /// Prefix to match
        #[arg(default_value = "")]
        prefix: String,
    },
}

#[derive(Args)]
pub(super) struct CheckpointArgs {
    #[command(subcommand)]
    command: CheckpointCommand,
}

#[derive(Subcommand)]
enum CheckpointCommand {
    /// Print a checkpoint's value
    Get {
        #[command(flatten)]
        to: To,
        /// Checkpoint name
        name: String,
        /// Print one JSON object with its version
        #[arg(long)]
        json: bool,
    },
    /// Set a checkpoint
    Set {
        #[command(flatten)]
        to: To,
        /// Only if the checkpoint has this version; 0 means that it must not exist
        #[arg(long, value_name = "VERSION")]
        expect: Option<u64>,
        /// Number of versions to keep
        #[arg(long, value_name = "N", default_value_t = 1)]
        keep: u32,
        #[command(flatten)]
        guard: Guard,
        /// Checkpoint name
        name: String,
        /// Value
        value: String,
    },
    /// Remove a checkpoint with its history
    Delete {
        #[command(flatten)]
        to: To,
        /// Only if the checkpoint has this version
        #[arg(long, value_name = "VERSION")]
        expect: Option<u64>,
        #[command(flatten)]
        guard: Guard,
        /// Checkpoint name
        name: String,
    },
    /// Stream new versions of checkpoints with a name prefix, as JSON Lines
    Watch {
        #[command(flatten)]
        to: To,
        /// Start at this revision instead of the current one
        #[arg(long, value_name = "REVISION", default_value_t = 0)]
        from: u64,
        /// Prefix to match
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Print a checkpoint's earlier versions, without the current one, as JSON Lines
    History {
        #[command(flatten)]
        to: To,
        /// Checkpoint name
        name: String,
    },
}

/// A lock that must be held for a change.
#[derive(Args)]
struct Guard {
    /// Only if this lock is held with this fencing token (DOLOMEDES_FENCE under `lock run`)
    #[arg(long = "guard", value_name = "LOCK:FENCE", value_parser = guard)]
    held: Option<v1::LockHeld>,
}

fn guard(text: &str) -> Result<v1::LockHeld, String> {
    let held = text.rsplit_once(':').and_then(|(lock, fence)| Some((lock, fence.parse().ok()?)));
    let (lock, fence) =
        held.filter(|(lock, _)| !lock.is_empty()).ok_or("expected LOCK:FENCE, as in nightly:42")?;
    Ok(v1::LockHeld { lock: lock.to_owned(), fence })
}

fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?
        .block_on(work)
}

/// Keys and values need not be text.
fn say(line: impl AsRef<[u8]>) -> anyhow::Result<()> {
    std::io::stdout().write_all(&[line.as_ref(), b"\n"].concat()).context("cannot write to standard output")
}

/// `object` with a further field.
fn with(mut object: Value, name: &str, bytes: &[u8]) -> Value {
    add(&mut object, name, bytes);
    object
}

/// Runs `dolomedes registry`.
pub(super) fn run(args: RegistryArgs) -> anyhow::Result<Exit> {
    block_on(registry(args.command))
}

/// Runs `dolomedes checkpoint`.
pub(super) fn run_checkpoint(args: CheckpointArgs) -> anyhow::Result<Exit> {
    block_on(checkpoint(args.command))
}

fn key(key: &v1::Key) -> Value {
    let mut object = with(with(json!({}), "key", &key.key), "value", &key.value);
    object["created"] = key.created.into();
    object["revision"] = key.revision.into();
    object["session"] = (key.session != 0).then_some(key.session).into();
    object
}

async fn registry(command: RegistryCommand) -> anyhow::Result<Exit> {
    match command {
        RegistryCommand::Get { to, key: name, json } => {
            let found = to.client()?.get_key(name.clone()).await?;
            let found = found.with_context(|| format!("key `{name}` does not exist"))?;
            if json { say(key(&found).to_string())? } else { say(&found.value)? }
        }
        RegistryCommand::Set { to, expect, ttl, guard, key, value } => {
            let (client, mut session) = (to.client()?, 0);
            if let Some(seconds) = ttl {
                ensure!((1..=TTL_MS / 1_000).contains(&seconds), Usage(anyhow!("--ttl: expected 1s to 24h")));
                session = client.open_expiring_session(Duration::from_secs(seconds)).await?.session;
            }
            let set = v1::SetKey { key: key.clone().into(), value: value.into(), expect, session };
            let written = write(&client, guard, &key, Op::Set(set)).await;
            // A command that polls with --expect would otherwise use up the sessions.
            if session != 0 && written.as_ref().is_err_and(|error| !error.is::<ClientError>()) {
                let _ = client.close_session(session).await;
            }
            say(written?.to_string())?;
        }
        RegistryCommand::Delete { to, expect, guard, key } => {
            let delete = v1::DeleteKey { key: key.clone().into(), expect };
            if write(&to.client()?, guard, &key, Op::Delete(delete)).await? == 0 {
                bail!("key `{key}` does not exist");
            }
        }
        RegistryCommand::List { to, prefix, json } => {
            let client = to.client()?;
            let mut after = bytes::Bytes::new();
            loop {
                let request = v1::ListRequest { prefix: prefix.clone().into(), after, limit: PAGE };
                let page = client.list_keys(request).await?;
                for found in &page.keys {
                    match json {
                        true => say(key(found).to_string())?,
                        false => say([&found.key[..], &found.value].join(&b'\t'))?,
                    }
                }
                match page.keys.last().filter(|_| page.more) {
                    Some(last) => after = last.key.clone(),
                    None => break,
                }
            }
        }
        RegistryCommand::Watch { to, from, prefix } => {
            let mut watch = to.client()?.watch_keys(prefix, from).await?;
            loop {
                for change in watch.changes().await? {
                    let mut line = with(json!({"revision": change.revision}), "key", &change.key);
                    match &change.value {
                        Some(value) => add(&mut line, "value", value),
                        None => line["value"] = Value::Null,
                    }
                    say(line.to_string())?;
                }
            }
        }
    }
    Ok(Exit::Done)
}

/// Applies one change and returns its revision.
async fn write(client: &Client, guard: Guard, key: &str, operation: Op) -> anyhow::Result<u64> {
    let operation = v1::Operation { operation: Some(operation) };
    let held = guard.held.clone().map(|held| v1::Condition { condition: Some(Held(held)) });
    let reply = client.txn(held.into_iter().collect(), vec![operation]).await?;
    match reply.revisions.first() {
        Some(revision) if reply.written => Ok(*revision),
        _ if reply.failed == 0 && guard.held.is_some() => {
            // Conditions are indexed before operations.
            let held = guard.held.unwrap_or_default();
            bail!("--guard failed: lock `{}` is not held with fencing token {}", held.lock, held.fence)
        }
        _ if reply.found == 0 => bail!("--expect failed: key `{key}` does not exist"),
        _ => bail!("--expect failed: key `{key}` has revision {}", reply.found),
    }
}

async fn checkpoint(command: CheckpointCommand) -> anyhow::Result<Exit> {
    match command {
        CheckpointCommand::Get { to, name, json } => {
            let found = to.client()?.get_checkpoint(&name).await?;
            if found.version == 0 {
                bail!("checkpoint `{name}` does not exist");
            }
            let object = json!({"name": name, "version": found.version, "oldest": found.oldest});
            if json { say(with(object, "value", &found.value).to_string())? } else { say(&found.value)? }
        }
        CheckpointCommand::Set { to, expect, keep, guard, name, value } => {
            let client = to.client()?;
            let reply = client.set_checkpoint(&name, Some(value.into()), expect, keep, guard.held).await?;
            if !reply.written {
                bail!("--expect failed: checkpoint `{name}` has version {}", reply.version);
            }
            say(reply.version.to_string())?;
        }
        CheckpointCommand::Delete { to, expect, guard, name } => {
            let client = to.client()?;
            if client.get_checkpoint(&name).await?.version == 0 {
                bail!("checkpoint `{name}` does not exist");
            }
            let reply = client.set_checkpoint(&name, None, expect, 0, guard.held).await?;
            if !reply.written {
                bail!("--expect failed: checkpoint `{name}` has version {}", reply.version);
            }
        }
        CheckpointCommand::Watch { to, from, prefix } => {
            let mut watch = to.client()?.watch_checkpoints(&prefix, from).await?;
            loop {
                for change in watch.changes().await? {
                    let line = json!({
                        "revision": change.revision,
                        "name": change.name,
                        "version": change.version,
                        "removed": change.removed,
                    });
                    say(line.to_string())?;
                }
            }
        }
        CheckpointCommand::History { to, name } => {
            let client = to.client()?;
            let mut after = 0;
            loop {
                let page = client.checkpoint_history(&name, after).await?;
                for past in &page {
                    say(with(json!({"version": past.version}), "value", &past.value).to_string())?;
                }
                match page.last() {
                    Some(last) => after = last.version,
                    None => break,
                }
            }
        }
    }
    Ok(Exit::Done)
}
