//! `dolomedes cluster health`: a summary line, any warnings and an exit code, for scripts and probes.

use std::{
    io::Write as _,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use dolomedes_netproto::wire::{
    Client, ClientError,
    v1::{self, monitor_client::MonitorClient},
};
use dolomedes_server::health::{
    QUORUM_LOST, STARTING, notes,
    problems::concerns_cluster,
    tolerance::{failures_tolerated, voters},
};
use tonic::Status;

use super::placement;
use crate::cli::{Exit, problems, to::To};

/// The longest that a node takes to notice an outage, and one more round of probes.
const DETECTION_TIME: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Args)]
pub(super) struct HealthArgs {
    #[command(flatten)]
    to: To,
    /// Also exit with 1 if any node is down or cannot commit
    #[arg(long)]
    strict: bool,
    /// Also exit with 1 unless every group keeps its quorum if N more nodes fail
    #[arg(long, value_name = "N")]
    survives: Option<usize>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: HealthArgs) -> anyhow::Result<Exit> {
    let client = args.to.client()?;
    let mut health = current(&client).await?;
    let mut report = if health.ready { problems::fetch(&client).await } else { v1::ProblemReport::default() };
    report.problems.retain(concerns_cluster);
    let meta_is_available = health.groups.first().is_some_and(|meta| meta.available);
    let placed = if meta_is_available { placement::fetch(&client).await } else { None };
    if meta_is_available && placed.is_none() {
        health = confirm(&client, health).await?;
    } else if health.ready {
        // The calls may have waited for an election, so the first report can be seconds old.
        health = current(&client).await?;
    }
    let tolerated: Vec<_> =
        health.groups.iter().map(|group| failures_tolerated(voters(group), &health.nodes)).collect();
    let least = tolerated.iter().copied().min().flatten();
    let survives = args.survives.is_none_or(|failures| least >= Some(failures));

    let text = if args.json {
        let mut object = serde_json::to_value(&health)?;
        object["failures_tolerated"] = least.into();
        for (group, tolerated) in object["groups"].as_array_mut().into_iter().flatten().zip(&tolerated) {
            group["failures_tolerated"] = (*tolerated).into();
        }
        object["problems"] = serde_json::to_value(report.problems)?;
        object["snapshots"] = serde_json::to_value(report.snapshots)?;
        object["placement"] = placed.as_ref().map(placement::as_json).into();
        object.to_string()
    } else {
        let notes = notes(&health, &report, placed.as_ref(), args.survives.unwrap_or(0));
        notes.iter().fold(health.summary.clone(), |text, note| format!("{text}\n{note}"))
    };
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")?;
    let passed = health.ready
        && survives
        && (!args.strict || health.nodes.iter().all(|node| node.up && !node.cannot_commit));
    Ok(if passed { Exit::Done } else { Exit::Failed })
}

/// The health after a call that needs a quorum has failed. An outage may have begun that the node's probes have not
/// seen yet, so `ready` counts only once they have had the time to see it.
pub(super) async fn confirm(client: &Client, mut health: v1::HealthReply) -> anyhow::Result<v1::HealthReply> {
    let deadline = Instant::now() + DETECTION_TIME;
    while health.ready && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        health = current(client).await?;
    }
    Ok(health)
}

/// A cluster that does not answer is not ready, and no error.
async fn current(client: &Client) -> anyhow::Result<v1::HealthReply> {
    match fetch(client).await {
        Err(error @ ClientError::NoAnswer { .. }) => Ok(not_ready(format!("unreachable: {error}"))),
        other => Ok(other?),
    }
}

/// The health report of the first member that returns one.
pub(in crate::cli) async fn fetch(client: &Client) -> Result<v1::HealthReply, ClientError> {
    let call = |connection| async move {
        match MonitorClient::new(connection).health(v1::HealthRequest {}).await {
            Ok(reply) if reply.get_ref().groups.is_empty() => Err(Status::unavailable(STARTING)),
            Ok(reply) => Ok(reply.into_inner()),
            // Tokens cannot be verified without a quorum, so that error is itself the health report.
            Err(status) if status.metadata().contains_key(QUORUM_LOST) => {
                Ok(not_ready(status.message().to_owned()))
            }
            Err(status) => Err(status),
        }
    };
    client.read(call).await
}

fn not_ready(summary: String) -> v1::HealthReply {
    v1::HealthReply { summary, ..Default::default() }
}
