//! `dolomedes cluster`: inspects a cluster and changes its membership through any member.

pub(super) mod health;
mod node_ref;
mod placement;
mod rebuild;
mod remove;
mod rotate_ca;
mod status;

use std::io::Write as _;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use dolomedes_netproto::wire::v1;

use self::{
    health::HealthArgs,
    node_ref::NodeRef,
    placement::PlacementArgs,
    remove::RemoveArgs,
    rotate_ca::RotateCaArgs,
    status::{Report, node_as_json, node_as_text},
};
use super::{
    Exit,
    to::To,
    token::{self, TokenCommand},
};

#[derive(Args)]
pub(super) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Show the cluster version, the nodes, and each group's leader and replication lag
    Status {
        #[command(flatten)]
        to: To,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
        /// Show the answering node's own view, which works without a leader but may be stale
        #[arg(long)]
        local: bool,
    },
    /// Exit with 0 if the cluster can serve requests, or else with 1 and the reason
    Health(HealthArgs),
    /// List the nodes: ID, role, address, release and time since the last heartbeat
    Members {
        #[command(flatten)]
        to: To,
        /// Print one JSON object per node
        #[arg(long)]
        json: bool,
    },
    /// Show which nodes hold which groups, choose how groups are placed, or add groups
    Placement(PlacementArgs),
    /// Rebuild a queue group that has lost its quorum for good from one surviving replica
    RebuildGroup(rebuild::RebuildArgs),
    /// Remove a node permanently; it stops, and its ID is never reused
    Remove(RemoveArgs),
    /// Move a node's leaderships and hosts to other nodes, and its votes if another node can take them
    Drain {
        #[command(flatten)]
        to: To,
        /// Node ID or address
        node: NodeRef,
        /// End the drain, so that the node can vote, lead and crawl again
        #[arg(long)]
        undo: bool,
    },
    /// Transfer a group's leadership to another voter; rebalancing may move it again
    Transfer {
        #[command(flatten)]
        to: To,
        /// Group number
        group: u32,
        /// ID or address of the new leader
        node: NodeRef,
    },
    /// Replace the certificate authority and all node certificates, while the cluster keeps serving
    RotateCa(RotateCaArgs),
    /// Create, list and revoke join tokens and access tokens
    #[command(subcommand)]
    Token(TokenCommand),
}

/// Runs the command.
pub(super) fn run(args: ClusterArgs) -> anyhow::Result<Exit> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(execute(args.command))
}

async fn execute(command: ClusterCommand) -> anyhow::Result<Exit> {
    let said = match command {
        ClusterCommand::Status { to, json, local } => {
            let report = Report::fetch(&to.client()?, local).await?;
            if json { report.json().to_string() } else { report.text() }
        }
        ClusterCommand::Health(args) => return health::run(args).await,
        ClusterCommand::Members { to, json } => {
            let status = to.client()?.status().await?;
            let line = |node| if json { node_as_json(node).to_string() } else { node_as_text(node) };
            status.nodes.iter().map(line).collect::<Vec<_>>().join("\n")
        }
        ClusterCommand::Placement(args) => placement::run(args).await?,
        ClusterCommand::RebuildGroup(args) => rebuild::run(args).await?,
        ClusterCommand::Remove(args) => remove::run(args).await?,
        ClusterCommand::Drain { to, node, undo } => {
            let client = to.client()?;
            let node = node.id(&client).await?;
            client.drain_node(v1::DrainNodeRequest { node, undo, for_good: false }).await?;
            match undo {
                false => format!(
                    "node {node} is draining: its leaderships and hosts move to other nodes, and its votes if another node can take them"
                ),
                true => format!("node {node} may vote, lead and crawl again"),
            }
        }
        ClusterCommand::Transfer { to, group, node } => {
            let client = to.client()?;
            let node = node.id(&client).await?;
            client.transfer_leader(group, node).await?;
            format!("node {node} leads group {group}")
        }
        ClusterCommand::RotateCa(args) => return rotate_ca::run(args).await,
        ClusterCommand::Token(command) => token::execute(command).await?,
    };
    writeln!(std::io::stdout(), "{said}").context("cannot write to standard output")?;
    Ok(Exit::Done)
}
