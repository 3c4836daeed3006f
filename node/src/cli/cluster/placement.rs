//! `dolomedes cluster placement`, and the JSON of the placement in `cluster status` and `cluster health`.

use std::time::Duration;

use anyhow::ensure;
use clap::{Args, ValueEnum};
use dolomedes_netproto::{
    call,
    wire::{
        Client,
        v1::{self, PlacementMode, placement_client::PlacementClient},
    },
};
use dolomedes_raft::command::placement::MAX_GROUPS;
use dolomedes_server::health::placement::{activity, list, mode, summary};
use serde_json::{Value, json};

use crate::cli::{optional, to::To};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Args)]
pub(super) struct PlacementArgs {
    #[command(flatten)]
    to: To,
    /// The new mode; omit it to show the placement
    mode: Option<Mode>,
    /// Add queue groups until there are this many; the added ones hold only shards, and cannot be removed
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_GROUPS)))]
    groups: Option<u32>,
    /// Wait until no group or leader is left to move, and show what is moving
    #[arg(long)]
    wait: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Mode {
    /// Each group has its own voters, evenly over all nodes and zones
    Spread,
    /// All groups have the same voters, and the other nodes are spares
    Fixed,
}

pub(super) async fn run(args: PlacementArgs) -> anyhow::Result<String> {
    let client = args.to.client()?;
    if let Some(groups) = args.groups {
        let call = |to| call!(to, PlacementClient.set_placement(v1::SetPlacementRequest { mode: 0, groups }));
        client.with_members(call).await?;
    }
    let mut status = match args.mode {
        None => client.placement().await?,
        Some(Mode::Spread) => client.set_placement(PlacementMode::Spread).await?,
        Some(Mode::Fixed) => {
            let missing = client.placement().await?.missing_parts;
            ensure!(
                missing.is_empty(),
                "the restore is not complete; first start the nodes with parts {}",
                list(missing)
            );
            client.set_placement(PlacementMode::Fixed).await?
        }
    };
    let mut said = None;
    while args.wait && !status.settled {
        if let Some(now) = activity(&status).filter(|now| Some(now) != said.as_ref()) {
            eprintln!("{now}");
            said = Some(now);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = client.placement().await?;
    }
    Ok(if args.json { as_json(&status).to_string() } else { as_text(&status) })
}

/// `None` after a warning. The call needs a quorum.
pub(super) async fn fetch(client: &Client) -> Option<v1::PlacementStatus> {
    optional::fetch(client, "the placement", client.placement()).await
}

pub(super) fn as_json(status: &v1::PlacementStatus) -> Value {
    json!({
        "mode": mode(status),
        "settled": status.settled,
        "groups": status.groups,
        "nodes": status.nodes,
        "moving": status.moving,
        "zone_majorities": status.zone_majorities,
        "missing_parts": status.missing_parts,
        "leaderless": status.leaderless,
    })
}

fn as_text(status: &v1::PlacementStatus) -> String {
    let node = |node: &v1::NodePlacement| {
        let roles = [("votes in", &node.votes), ("leads", &node.leads), ("learner in", &node.learns)];
        let roles = roles.into_iter().filter(|(_, groups)| !groups.is_empty());
        let roles: Vec<String> = roles.map(|(role, groups)| format!("{role} {}", list(groups))).collect();
        let roles = if roles.is_empty() { "no groups".to_owned() } else { roles.join("; ") };
        let zone = if node.zone.is_empty() { "-" } else { &node.zone };
        format!("  node {:<6} {:<24} {zone:<12} {roles}", node.id, node.address)
    };
    let mut lines = Vec::from_iter(summary(status).iter().map(ToString::to_string));
    lines.splice(1..1, status.nodes.iter().map(node));
    lines.join("\n")
}
