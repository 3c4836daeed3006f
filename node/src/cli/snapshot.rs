//! `dolomedes snapshot …`: backs up and restores a cluster.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use dolomedes_netproto::wire::ClientError;
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_server::snapshot::{Manifest, RestoreOptions, Restored, Results, SnapshotStore, restore, save};
use indicatif::HumanBytes;
use serde_json::{Value, json};

use super::{Exit, to::To};

#[derive(Args)]
pub(super) struct SnapshotArgs {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Subcommand)]
enum SnapshotCommand {
    /// Save a consistent snapshot of the cluster and its results, and print its name; uploads only the results that are new
    Save {
        #[command(flatten)]
        to: To,
        /// Snapshot location; S3 credentials are read from the AWS_* environment variables
        #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX")]
        into: String,
        /// After saving, keep only this cluster's newest N snapshots
        #[arg(long, value_name = "N", value_parser = keep)]
        keep: Option<usize>,
        /// Copy the replicas that the answering node has or can reach, which works without a quorum but may lack recent writes
        #[arg(long, conflicts_with = "keep")]
        local: bool,
        /// Leave out the results of jobs, so that a restore fetches their pages again
        #[arg(long)]
        without_results: bool,
        /// Save the results of jobs, which is the default
        #[arg(long, conflicts_with = "without_results")]
        with_results: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Restore a snapshot as a node of a new cluster; start it with `dolomedes node`
    Restore {
        /// The snapshot's name, or `latest`
        name: String,
        /// Snapshot location
        #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX")]
        from: String,
        /// Data directory to create
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        #[command(flatten)]
        options: RestoreOptions,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List snapshots, oldest first
    List {
        /// Snapshot location
        #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX")]
        from: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

/// Parses the number of snapshots to keep. The newest is always kept.
pub(super) fn keep(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|keep| *keep > 0)
        .ok_or_else(|| "expected a whole number of at least 1".to_owned())
}

/// Runs the command.
pub(super) fn run(args: SnapshotArgs) -> anyhow::Result<Exit> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let (output, ending) = runtime.block_on(execute(args.command))?;
    writeln!(std::io::stdout(), "{output}").context("cannot write to standard output")?;
    Ok(ending)
}

/// The results on the nodes that are up. For some seconds after it has lost its quorum, a node still waits for the others.
async fn surviving_results(
    client: &dolomedes_netproto::wire::Client,
    progress: impl FnMut(u64) + Copy + Send + Sync + 'static,
) -> anyhow::Result<Results> {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);
    let started = std::time::Instant::now();
    loop {
        let attempt = async {
            let nodes = super::cluster::health::fetch(client).await?.nodes;
            let up = Vec::from_iter(nodes.iter().filter(|node| node.up).map(|node| node.id));
            Results::on_survivors(client, &up, progress).await
        };
        match attempt.await {
            Err(error) if started.elapsed() < TIMEOUT => eprintln!("trying again: {error:#}"),
            result => return result,
        }
        tokio::time::sleep(TIMEOUT / 10).await;
    }
}

async fn execute(command: SnapshotCommand) -> anyhow::Result<(String, Exit)> {
    Ok(match command {
        SnapshotCommand::Save { to, into, keep, local, without_results, with_results: _, json } => {
            let client = to.client()?;
            let store = SnapshotStore::open(&into, true)?;
            let mut said = std::time::Instant::now();
            let progress = move |bytes| {
                if said.elapsed().as_secs() >= 5 {
                    said = std::time::Instant::now();
                    eprintln!("{} of results saved so far", HumanBytes(bytes));
                }
            };
            let results = match (without_results, local) {
                (true, _) => Ok(None),
                (false, false) => Results::list(&client, progress).await.map(Some),
                (false, true) => surviving_results(&client, progress).await.map(Some),
            };
            let results = results.map_err(|error| {
                if error.is::<ClientError>() {
                    return error;
                }
                error.context("nothing was saved; --without-results saves all but the results of jobs")
            })?;
            let parts =
                if local { client.take_local_snapshot().await? } else { client.take_snapshot().await? };
            let saved = save(&store, parts, keep, results).await?;
            if local {
                eprintln!(
                    "warning: the groups were not copied at one moment; a restored job with shards can lack links, unless it fetches \
                     all its pages again"
                );
            }
            let output = if json {
                let mut output = as_json(&saved.name, &saved.manifest);
                output["removed"] = saved.removed.into();
                output["new_result_bytes"] = saved.new_result_bytes.into();
                output.to_string()
            } else {
                eprintln!(
                    "saved {} of {} groups",
                    HumanBytes(saved.manifest.bytes()),
                    saved.manifest.groups.len()
                );
                if !without_results {
                    eprintln!("saved {} of new results", HumanBytes(saved.new_result_bytes));
                }
                saved.name
            };
            (output, Exit::Done)
        }
        SnapshotCommand::Restore { name, from, data_dir, options, json } => {
            let store = SnapshotStore::open(&from, false)?;
            let (name, manifest) = store.choose(&name).await?;
            let restored = restore(&store, name.clone(), manifest, &data_dir, options).await?;
            let output = if json {
                let Restored { founded, groups, recalled, paused, token, records } = restored;
                let (cluster, node) =
                    founded.map(|(cluster, node)| (format!("{cluster:032x}"), node)).unzip();
                json!({"snapshot": name, "cluster": cluster, "node": node, "groups": groups, "recalled": recalled, "paused": paused, "records": records, "token_file": token})
                    .to_string()
            } else {
                describe_restored(&restored, &name, &data_dir, options)
            };
            (output, Exit::Done)
        }
        SnapshotCommand::List { from, json } => list(&SnapshotStore::open(&from, false)?, json).await?,
    })
}

fn describe_restored(restored: &Restored, name: &str, dir: &Path, options: RestoreOptions) -> String {
    let dir = dir.display();
    let mut output = match restored.founded {
        Some((cluster, node)) => {
            format!("`{dir}` is node {node} of the new cluster {cluster:032x}, restored from {name}")
        }
        None => format!("`{dir}` is restored from {name}"),
    };
    if restored.records > 0 {
        output += &format!(", with {} records", restored.records);
    }
    if restored.recalled > 0 {
        output += &format!(
            "; {} URLs are requeued, because the snapshot does not contain their records",
            restored.recalled
        );
    }
    if let Some(part) = options.part {
        let groups: Vec<String> = restored.groups.iter().map(u32::to_string).collect();
        output += &format!(
            "\nit has part {} of {}, with these queue groups: {}",
            part.number,
            part.count,
            groups.join(", ")
        );
    }
    if restored.paused > 0 {
        output += &format!("\npaused jobs: {}; continue each with `dolomedes job resume`", restored.paused);
    }
    if let Some(token) = &restored.token {
        output += &format!("\nits access token is in `{}`", token.display());
    }
    let flags = match (restored.founded.is_some(), options.insecure) {
        (true, false) => "",
        (true, true) => " --insecure",
        (false, false) => " --join FIRST_NODE --token JOIN_TOKEN",
        (false, true) => " --join FIRST_NODE --insecure",
    };
    output + &format!("\nstart it with: dolomedes node --data-dir {dir} --listen HOST:PORT{flags}")
}

async fn list(store: &SnapshotStore, json: bool) -> anyhow::Result<(String, Exit)> {
    let (mut whole, mut ending) = (Vec::new(), Exit::Done);
    for found in store.find().await? {
        match found.manifest {
            Some(Ok(manifest)) => whole.push((found.name, manifest)),
            Some(Err(error)) => {
                eprintln!("dolomedes: {error:#}");
                // Archived S3 objects answer 403, and are not damaged.
                if !matches!(error.downcast_ref(), Some(object_store::Error::PermissionDenied { .. })) {
                    ending = Exit::Failed;
                }
            }
            None => {}
        }
    }
    if json {
        let snapshots: Vec<Value> = whole.iter().map(|(name, manifest)| as_json(name, manifest)).collect();
        return Ok((json!({"snapshots": snapshots}).to_string(), ending));
    }
    let mut lines = vec![format!("{:<16}  {:>10}  {:<32}  release", "name", "size", "cluster")];
    for (name, manifest) in &whole {
        let size = HumanBytes(manifest.bytes()).to_string();
        let results = if manifest.has_results() { "  with results" } else { "" };
        lines.push(format!("{name}  {size:>10}  {}  {}{results}", manifest.cluster, manifest.version));
    }
    Ok((lines.join("\n"), ending))
}

fn as_json(name: &str, manifest: &Manifest) -> Value {
    json!({
        "name": name,
        "taken_at": rfc3339_ms(manifest.taken_at_ms),
        "cluster": manifest.cluster,
        "release": manifest.version,
        "groups": manifest.groups.len(),
        "bytes": manifest.bytes(),
        "results": manifest.has_results(),
    })
}
