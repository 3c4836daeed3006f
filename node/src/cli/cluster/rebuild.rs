//! `dolomedes cluster rebuild-group`.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use dolomedes_netproto::{
    call,
    wire::v1::{self, cluster_client::ClusterClient},
};
use dolomedes_storage::directory::DataDir;
use serde_json::json;

use crate::cli::to::To;

#[derive(Args)]
pub(super) struct RebuildArgs {
    /// The group that has lost its quorum; for group 0, use `snapshot save --local`
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    group: u32,
    /// Data directory of the surviving node, which must be running
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Only say what may be lost
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(
    RebuildArgs { group, data_dir, dry_run, json }: RebuildArgs,
) -> anyhow::Result<String> {
    let client = To::local(data_dir.clone()).client()?;
    let call = |to| call!(to, ClusterClient.status(v1::StatusRequest { local: true }));
    let local = client.with_members(call).await?.into_inner();
    let node = local.answered_by;
    let is_own = DataDir::look(&data_dir)?.is_some_and(|identity| identity.node_id == node);
    ensure!(is_own, "the node in `{}` does not answer; start it", data_dir.display());
    let status = client
        .status()
        .await
        .context("group 0 must have a quorum; if it has none, use `snapshot save --local`")?;
    let health = super::health::fetch(&client).await?;
    let state = health
        .groups
        .iter()
        .find(|it| it.group == group)
        .with_context(|| format!("there is no group {group}"))?;
    ensure!(!state.available, "group {group} needs no rebuild: node {} leads it", state.leader);
    let replica = local
        .groups
        .iter()
        .find(|it| it.group == group && it.members.iter().any(|member| member.node == node));
    let replica = replica.with_context(|| {
        format!("node {node} has no replica of group {group}; run this on a node that has one")
    })?;
    let mut others: Vec<u64> = replica.members.iter().map(|member| member.node).collect();
    others.retain(|other| *other != node && status.nodes.iter().any(|known| known.id == *other));
    let removals: Vec<String> =
        others.iter().map(|other| format!("`dolomedes cluster remove {other}`")).collect();
    let removals = format!(
        "the group's other members must never come back: stop them, and run {}",
        removals.join(" and ")
    );
    let last = replica.last_index;
    let mut lines = vec![
        format!("node {node} has group {group} up to entry {last}, in term {}", replica.term),
        "any later write that only the other members had is lost: messages come back or are missing, pages are fetched again, and \
         a job that was submitted since is deleted with its files, so run `dolomedes job salvage` first if you need those"
            .to_owned(),
    ];
    if dry_run {
        lines.extend((!others.is_empty()).then_some(removals));
        lines.push("dry run: nothing has changed".to_owned());
    } else {
        ensure!(others.is_empty(), removals);
        dolomedes_raft::cluster::rebuild::request(&data_dir, group)?;
        lines.push(format!("restart node {node}; it then leads the group, and the cluster adds voters"));
    }
    let object = json!({"group": group, "node": node, "last_index": last, "term": replica.term, "to_remove": others, "requested": !dry_run});
    Ok(if json { object.to_string() } else { lines.join("\n") })
}
