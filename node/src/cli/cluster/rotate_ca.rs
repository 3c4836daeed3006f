//! `dolomedes cluster rotate-ca`: starts a rotation and reports its progress. The cluster carries it out.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use clap::Args;
use data_encoding::HEXLOWER;
use dolomedes_netproto::wire::{
    Client, ClientError,
    v1::{CaPhase, CaStatus, PendingNode, RotateCaRequest},
};
use serde_json::{Value, json};

use crate::cli::{Exit, time::time, to::To, token};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A node is reported once it has failed for this long, which a leader change or a reconnect does not take.
const REPORT_AFTER: Duration = Duration::from_secs(3);

#[derive(Args)]
pub(super) struct RotateCaArgs {
    #[command(flatten)]
    to: To,
    /// Pause once the nodes trust both CAs, so that other gRPC clients can get the new tls/ca.pem first
    #[arg(long)]
    prepare: bool,
    /// Only show the CA, the progress of a rotation, and the tokens that pin a former CA
    #[arg(long, conflicts_with_all = ["prepare", "timeout"])]
    status: bool,
    /// Stop waiting after this long and exit with 1; the rotation continues
    #[arg(long, value_name = "DURATION", value_parser = time, default_value = "10m")]
    timeout: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: RotateCaArgs) -> anyhow::Result<Exit> {
    let client = args.to.client()?;
    let mut status = client.ca_status().await?;
    if !args.status {
        let idle = status.phase() == CaPhase::Idle;
        if !idle {
            eprintln!("continuing the rotation that is in progress");
        }
        if idle || status.paused != args.prepare {
            let request = RotateCaRequest { replace: status.fingerprint, prepare: args.prepare };
            status = client.rotate_ca(request).await?;
        }
        eprintln!(
            "from phase 2 on, a `dolomedes` client of a release without `rotate-ca` needs a new token, and another gRPC \
             client may need the new tls/ca.pem"
        );
        status = follow(&client, status, Duration::from_millis(args.timeout)).await?;
    }
    let said = if args.json { as_json(&status).to_string() } else { as_text(&status) };
    writeln!(std::io::stdout(), "{said}").context("cannot write to standard output")?;
    if args.json {
        warnings(&status).iter().for_each(|warning| eprintln!("{warning}"));
    }
    ensure!(
        args.status || is_at_rest(&status),
        "the rotation has not finished within --timeout; the cluster continues it, and `dolomedes cluster rotate-ca \
         --status` shows how far it is"
    );
    Ok(Exit::Done)
}

/// Whether the rotation is finished or prepared.
fn is_at_rest(status: &CaStatus) -> bool {
    status.phase() == CaPhase::Idle || (status.paused && status.pending.is_empty())
}

/// Prints the progress until the rotation is at rest or the timeout expires, and returns the last status.
async fn follow(client: &Client, mut status: CaStatus, timeout: Duration) -> anyhow::Result<CaStatus> {
    let began = Instant::now();
    let (mut phase, mut failing_since, mut reported) = (CaPhase::Idle, BTreeMap::new(), BTreeSet::new());
    while !is_at_rest(&status) && began.elapsed() < timeout {
        if status.phase() != phase {
            (phase, failing_since, reported) = (status.phase(), BTreeMap::new(), BTreeSet::new());
            eprintln!("{}", describe(phase).1);
        }
        for node in status.pending.iter().filter(|node| !node.error.is_empty()) {
            let since = failing_since.entry(node.node).or_insert_with(Instant::now);
            if since.elapsed() >= REPORT_AFTER && reported.insert(node.node) {
                eprintln!("{}", waiting_for(node));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.ca_status().await {
            Ok(latest) => status = latest,
            Err(error @ ClientError::NoAnswer { .. }) => eprintln!("still waiting: {error}"),
            Err(error) => {
                return Err(error).context("cannot follow the rotation, which the cluster continues");
            }
        }
    }
    Ok(status)
}

/// A phase's name and description.
fn describe(phase: CaPhase) -> (&'static str, &'static str) {
    match phase {
        CaPhase::Idle => ("idle", "no rotation is in progress"),
        CaPhase::Trust => ("trust", "phase 1 of 3: the nodes add the new CA to those they trust"),
        CaPhase::Switch => ("switch", "phase 2 of 3: the nodes switch to certificates from the new CA"),
        CaPhase::Retire => ("retire", "phase 3 of 3: the nodes stop trusting the old CA"),
    }
}

fn waiting_for(PendingNode { node, address, error }: &PendingNode) -> String {
    match error.as_str() {
        "" => format!("waiting for node {node} at {address}"),
        _ => format!(
            "waiting for node {node} at {address} ({error}); start it or, if it is gone for good, run `dolomedes cluster \
             remove {node}`"
        ),
    }
}

/// What the operator still has to do.
fn warnings(status: &CaStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    for node in &status.removed_key_holders {
        warnings.push(format!(
            "node {node} is removed and may have the key of the newest CA; to lock it out, rotate the CA once more"
        ));
    }
    if !status.old_tokens.is_empty() {
        warnings.push(format!(
            "tokens from before the rotation still work ({} in all), but a removed node may know them, or pose as the \
             cluster to their users; replace those that `dolomedes cluster token list` marks, then run `dolomedes cluster \
             token revoke --old-ca`",
            status.old_tokens.len()
        ));
    }
    warnings
}

fn as_text(status: &CaStatus) -> String {
    let mut lines = vec![format!("the cluster's CA is {}", HEXLOWER.encode(&status.fingerprint))];
    if !status.next_fingerprint.is_empty() {
        lines.push(format!("the next CA is {}", HEXLOWER.encode(&status.next_fingerprint)));
    }
    lines.push(match status.paused && is_at_rest(status) {
        true => "the rotation is prepared: tls/ca.pem on every node holds both CAs; run `dolomedes cluster rotate-ca` to finish it",
        false => describe(status.phase()).1,
    }.to_owned());
    lines.extend(status.pending.iter().map(waiting_for));
    lines.extend(warnings(status));
    lines.join("\n")
}

fn as_json(status: &CaStatus) -> Value {
    let pending = status.pending.iter().map(|PendingNode { node, address, error }| {
        json!({"node": node, "address": address, "error": Some(error).filter(|error| !error.is_empty())})
    });
    json!({
        "phase": describe(status.phase()).0,
        "paused": status.paused,
        "fingerprint": HEXLOWER.encode(&status.fingerprint),
        "next_fingerprint": Some(HEXLOWER.encode(&status.next_fingerprint)).filter(|hex| !hex.is_empty()),
        "pending": pending.collect::<Vec<_>>(),
        "old_tokens": status.old_tokens.iter().map(|hash| token::short(hash)).collect::<Vec<_>>(),
        "removed_key_holders": status.removed_key_holders,
    })
}
