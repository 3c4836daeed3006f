//! `job copies`: where a job's results are, and whether they have their copies.

use std::time::{Duration, Instant};

use clap::Args;
use dolomedes_netproto::wire::{Client, v1};
use dolomedes_server::results::copies::{
    list,
    plan::{View, head},
};
use indicatif::HumanCount;
use serde_json::{Value, json};

use super::say;
use crate::cli::{Exit, to::To};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(super) struct CopiesArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    name: String,
    /// First read every copy, and repair damage from the others
    #[arg(long)]
    verify: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The parts of a job, each with the number of its good copies.
pub(super) struct Report(Vec<(View, usize)>);

impl Report {
    /// Waits until the copies have what is committed now, or cannot get it.
    pub(super) async fn fetch(client: &Client, name: &str, verify: bool) -> anyhow::Result<Self> {
        let mut request = v1::ListCopiesRequest { job: name.to_owned(), verify, node: 0 };
        let mut goals = std::collections::HashMap::new();
        let mut said = Instant::now();
        loop {
            let parts = list(client, &request).await?;
            request.verify = false;
            let mut report = Self(Vec::new());
            let mut busy = 0;
            for part in parts.into_iter().filter(|part| !part.is_void() && part.committed > 0) {
                let goal = goals.entry(part.id()).or_insert(u64::MAX);
                *goal = part.committed.min(*goal);
                let good = match part.record.end {
                    Some(_) => part.good().count(),
                    None => part
                        .stored
                        .iter()
                        .filter(|copy| head(copy).cut >= *goal && copy.damage.is_empty())
                        .count(),
                };
                let is_checking = verify && part.stored.iter().any(|copy| copy.is_checking);
                busy += u32::from(is_checking || part.is_copying && good < part.wanted as usize);
                report.0.push((part, good));
            }
            if busy == 0 {
                return Ok(report);
            }
            if said.elapsed() >= PROGRESS_INTERVAL {
                said = Instant::now();
                eprintln!(
                    "job {name}: {busy} of {} parts are still being copied or verified",
                    report.0.len()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A line for each part that has too few.
    pub(super) fn shortages(&self) -> Vec<String> {
        self.0
            .iter()
            .filter(|(part, good)| *good < part.wanted as usize)
            .map(|(part, good)| part.shortage(*good))
            .collect()
    }

    fn text(&self) -> String {
        let mut lines = Vec::new();
        for (part, good) in &self.0 {
            let v1::PartId { job, origin, .. } = part.id();
            let records = HumanCount(part.target().records);
            let name = |node: &u64| {
                if part.on(*node).is_some() { node.to_string() } else { format!("{node} is down") }
            };
            let nodes = part.record.nodes.iter().map(name).collect::<Vec<_>>().join(", ");
            lines.push(format!(
                "{job}, fetched by node {origin}: {records} records, {good} of {} copies (nodes {nodes})",
                part.wanted
            ));
        }
        lines.extend(self.shortages().iter().map(|line| format!("warning: {line}")));
        if lines.is_empty() { "the job has no records".to_owned() } else { lines.join("\n") }
    }

    fn json(&self) -> Value {
        let describe = |(part, good): &(View, usize)| {
            json!({
                "job": part.id().job, "origin": part.id().origin, "records": part.target().records, "nodes": part.record.nodes,
                "wanted": part.wanted, "good": good, "faults": part.faults(),
            })
        };
        json!({"parts": self.0.iter().map(describe).collect::<Value>(), "missing_copies": self.shortages()})
    }
}

pub(super) async fn run(args: CopiesArgs) -> anyhow::Result<Exit> {
    dolomedes_server::jobs::spec::check_name(&args.name).map_err(crate::cli::Usage)?;
    let report = Report::fetch(&args.to.client()?, &args.name, args.verify).await?;
    say(&if args.json { report.json().to_string() } else { report.text() })?;
    Ok(if report.shortages().is_empty() { Exit::Done } else { Exit::Failed })
}
