//! `dolomedes cluster remove`.

mod copies;
mod records;

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use clap::Args;
use dolomedes_netproto::wire::{Client, v1};

use self::records::Plan;
use super::node_ref::NodeRef;
use crate::cli::{redundancy, to::To};

/// How long `remove` waits until groups have changed their members.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for replacing a live node. Its successor may need a full snapshot.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
/// A node that has been silent this long is removed without draining.
const GONE_MS: u64 = 5_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(super) struct RemoveArgs {
    #[command(flatten)]
    to: To,
    /// The node's records are already exported, so do not fetch its pages again
    #[arg(long)]
    exported: bool,
    /// Do not hand the records of a running node to another one; fetch again the pages that have no copy
    #[arg(long, conflicts_with = "exported")]
    refetch: bool,
    /// Only say what would happen to the node's records
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Node ID or address
    node: NodeRef,
}

pub(super) async fn run(
    RemoveArgs { to, exported, refetch, dry_run, json, node }: RemoveArgs,
) -> anyhow::Result<String> {
    let client = to.client()?;
    let node = node.id(&client).await?;
    let nodes = client.status().await?.nodes;
    let is_member = nodes.iter().any(|known| known.id == node);
    let mut plan = Plan::make(&client, node, is_member, exported, refetch).await?;
    if dry_run {
        ensure!(is_member, "there is no node {node}; see `dolomedes cluster members`");
        if json {
            return Ok(plan.json(None).to_string());
        }
        let lines = plan.lines().into_iter().chain(redundancy::warning(&nodes, node).map(str::to_owned));
        return Ok(lines
            .chain([format!("dry run: node {node} is not removed")])
            .collect::<Vec<_>>()
            .join("\n"));
    }
    plan.lines().iter().for_each(|line| eprintln!("{line}"));
    let is_in = |meta: &v1::Group| meta.members.iter().any(|member| member.node == node);
    let has_ca_key = to.ca().is_ok() && client.status().await?.groups.first().is_some_and(is_in);
    let others = drain_for_removal(&client, node).await?;
    let moved = plan.hand_over(&client).await?;
    let recalled = client.remove_node(node, exported).await?;
    let settled = changing(&client, &others).await.is_some_and(|groups| groups.is_empty());
    if !is_member {
        eprintln!("node {node} was removed before; any count of queued URLs includes the earlier attempts");
    }
    if has_ca_key {
        eprintln!("the disk of node {node} has the CA's key; erase it, or run `dolomedes cluster rotate-ca`");
    }
    if json {
        let mut object = plan.json(Some(recalled));
        object["changing"] = (!settled).into();
        object["removed_before"] = (!is_member).into();
        return Ok(object.to_string());
    }
    let mut records = String::new();
    if moved > 0 {
        records += &format!("; {moved} records are handed over");
    }
    if recalled > 0 {
        records += &format!("; {recalled} URLs whose records were stored on it are queued again");
    }
    Ok(match settled {
        true => format!("node {node} is removed and has left all groups{records}"),
        false => format!(
            "node {node} is removed{records}; do not stop or remove another node while `dolomedes cluster status` shows a \
             membership change in progress"
        ),
    })
}

/// Drains a node before its removal, so that no group loses its leader. Returns the addresses of the other nodes.
async fn drain_for_removal(client: &Client, node: u64) -> anyhow::Result<Vec<String>> {
    let nodes = client.status().await?.nodes;
    let others: Vec<String> =
        nodes.iter().filter(|known| known.id != node).map(|known| known.address.clone()).collect();
    // A node that is down or alone cannot be drained.
    if others.is_empty() || others.len() == nodes.len() {
        return Ok(others);
    }
    if let Some(warning) = redundancy::warning(&nodes, node) {
        eprintln!("{warning}");
    }
    client.drain_node(v1::DrainNodeRequest { node, undo: false, for_good: true }).await?;
    let has_left = |status: &v1::StatusReply| {
        // A leaderless group's membership is unknown, and its election may need this node.
        status
            .groups
            .iter()
            .all(|group| group.leader != 0 && group.members.iter().all(|member| member.node != node))
    };
    let lives = |status: &v1::StatusReply| {
        status.nodes.iter().any(|known| known.id == node && known.silent_ms < GONE_MS)
    };
    let mut status = until(client, CHANGE_TIMEOUT, |status| has_left(status) || !lives(status)).await?;
    if lives(&status) && !has_left(&status) {
        eprintln!("waiting for other nodes to catch up and replace node {node}");
        status = until(client, DRAIN_TIMEOUT, |status| has_left(status) || !lives(status)).await?;
    }
    if lives(&status) && !has_left(&status) {
        bail!(
            "node {node} is not removed: no other node could replace it in its groups, see `dolomedes cluster status`; \
             `dolomedes cluster drain {node} --undo` keeps it in service; to remove it anyway, stop it first"
        );
    }
    if lives(&status) {
        // Removal fences the node, and a batch that it delivers after that would also be fetched again.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, crawls_stopped(client, node)).await;
    }
    Ok(others)
}

/// Waits until a draining node has stopped its crawls and flushed their sinks, or no longer answers.
async fn crawls_stopped(client: &Client, node: u64) -> anyhow::Result<()> {
    for job in client.list_jobs().await? {
        while client.job_on_node(&job.name, node, 0).await?.working {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Waits, with a timeout, for membership changes to finish. Returns the groups still changing, or `None` if no member
/// responds.
async fn changing(client: &Client, others: &[String]) -> Option<Vec<u32>> {
    let changing = |status: &v1::StatusReply| {
        status.groups.iter().filter(|group| group.changing).map(|group| group.group).collect::<Vec<_>>()
    };
    // The current client may be connected to the removed node.
    for client in [Ok(client.clone()), client.with_other_members(others)].into_iter().flatten() {
        if let Ok(status) = until(&client, CHANGE_TIMEOUT, |status| changing(status).is_empty()).await {
            return Some(changing(&status));
        }
    }
    None
}

/// Polls the status until the condition holds or the timeout expires, and returns the last status.
async fn until(
    client: &Client,
    timeout: Duration,
    is_so: impl Fn(&v1::StatusReply) -> bool,
) -> anyhow::Result<v1::StatusReply> {
    let deadline = Instant::now() + timeout;
    loop {
        let status = client.status().await?;
        if (is_so(&status) && !status.groups.is_empty()) || Instant::now() > deadline {
            return Ok(status);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
