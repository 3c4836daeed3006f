//! What becomes of the records on a node that is removed: says it first, then hands them over if it can.

use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use dolomedes_netproto::{
    call,
    wire::{
        Client, ClientError,
        v1::{self, problems_client::ProblemsClient, records_client::RecordsClient},
    },
};
use dolomedes_raft::cluster::worker::is_worker;
use dolomedes_server::{
    jobs::job_of,
    results::copies::{list, plan::View},
};
use indicatif::{HumanBytes, HumanCount};
use serde_json::{Value, json};

use super::{CHANGE_TIMEOUT, GONE_MS, POLL_INTERVAL, copies};
use crate::cli::job::sinks::has_remote_sinks;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A node reports the progress of a hand-over every second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Plan {
    node: u64,
    /// False if the removal is repeated, or there has never been such a node.
    is_member: bool,
    /// `None` if the cluster cannot list them.
    parts: Option<Vec<v1::JobPart>>,
    /// The parts that list the node.
    copies: Vec<View>,
    jobs: Vec<v1::Job>,
    /// Those with records of earlier rounds, which cannot be fetched again.
    refreshed: Vec<String>,
    fate: Fate,
}

enum Fate {
    /// To one of these nodes.
    HandOver(Vec<u64>),
    /// The user has them.
    Exported,
    /// They go with the node, for this reason.
    Lost(&'static str),
}

impl Plan {
    pub(super) async fn make(
        client: &Client,
        node: u64,
        is_member: bool,
        exported: bool,
        refetch: bool,
    ) -> anyhow::Result<Self> {
        let fate = match (exported, refetch) {
            (true, _) => Fate::Exported,
            (_, true) => Fate::Lost("--refetch is given"),
            _ if !is_member => Fate::Lost("it is no longer a member"),
            _ => possible_fate(client, node).await?,
        };
        let mut parts = match held(client, node).await {
            // A group without a leader must not prevent the removal of a lost node.
            Err(ClientError::NoAnswer { .. }) if !matches!(fate, Fate::HandOver(_)) => None,
            parts => Some(parts?),
        };
        let mut copies = Vec::new();
        if let Some(parts) = &mut parts {
            copies = list(client, &v1::ListCopiesRequest { node, ..Default::default() }).await?;
            add_ended(parts, &copies, node);
            // The queues keep a removed node's counters, also after its records have moved or been requeued.
            if !is_member {
                parts.retain(|part| copies.iter().any(|view| is_same(view, part)));
            }
        }
        let jobs =
            if parts.iter().flatten().next().is_some() { client.list_jobs().await? } else { Vec::new() };
        for part in parts.iter_mut().flatten() {
            part.cancelled |= jobs
                .iter()
                .any(|job| job.name == job_of(&part.job) && job.state() == v1::JobState::Cancelled);
        }
        let mut refreshed = Vec::new();
        for job in jobs.iter().filter(|_| matches!(fate, Fate::Lost(_))) {
            if parts.iter().flatten().any(|part| job_of(&part.job) == job.name)
                && crate::cli::job::refresh::round(client, &job.name)
                    .await
                    .is_ok_and(|round| round.number > 0)
            {
                refreshed.push(job.name.clone());
            }
        }
        Ok(Self { node, is_member, parts, copies, jobs, refreshed, fate })
    }

    fn view(&self, part: &v1::JobPart) -> Option<&View> {
        self.copies.iter().find(|view| is_same(view, part))
    }

    /// The records that other nodes have.
    fn copied(&self, part: &v1::JobPart) -> u64 {
        self.view(part).map_or(0, |view| copies::elsewhere(view, self.node)).min(part.records)
    }

    /// What will happen, with a line for each part.
    pub(super) fn lines(&self) -> Vec<String> {
        let node = self.node;
        let mut lines = Vec::new();
        match (&self.fate, self.parts.as_deref()) {
            (_, Some([])) if self.is_member => lines.push(format!("node {node} holds no records")),
            (_, Some(parts)) if parts.iter().all(|part| self.copied(part) == part.records) => {}
            (Fate::Lost(why), None) => lines.push(format!(
                "warning: the records of node {node} cannot be handed over: {why}. Its pages are fetched again, but those of \
                 cancelled jobs are lost"
            )),
            (Fate::Lost(why), _) => lines.push(format!("warning: the records of node {node} are not handed over: {why}")),
            _ => {}
        }
        lines.extend(
            self.parts.iter().flatten().map(|part| format!("{}: {}", title(part), self.effect(part))),
        );
        lines
    }

    fn effect(&self, part: &v1::JobPart) -> String {
        let job = self.jobs.iter().find(|job| job.name == job_of(&part.job));
        let options: Value = job.and_then(|job| serde_json::from_str(&job.options).ok()).unwrap_or_default();
        let has_rounds =
            !options["every"].is_null() || job.is_some_and(|job| self.refreshed.contains(&job.name));
        let remote = job.is_some_and(has_remote_sinks);
        let copied = self.copied(part);
        let rest = part.records.saturating_sub(part.delivered.max(copied));
        let has_budget = ["max-pages", "max-bytes", "max-pages-per-host", "max-bytes-per-host"]
            .iter()
            .any(|key| !options[key].is_null());
        let [all, delivered, lacking] = [part.records, part.delivered, rest].map(HumanCount);
        let mut effects = Vec::new();
        if copied > 0 && !matches!(self.fate, Fate::HandOver(_)) {
            effects.push(format!("{} of its {all} records have a copy on another node", HumanCount(copied)));
        }
        match self.fate {
            Fate::HandOver(_) if self.view(part).is_some_and(View::has_lost_files) && rest > 0 => {
                effects.push(format!("the node has lost files, so up to {lacking} pages are fetched again"));
            }
            Fate::HandOver(_) => effects.push(format!("its records ({all} so far) move to another node")),
            _ if copied == part.records => {}
            Fate::Exported => {
                let all = HumanCount(part.records - copied);
                effects.push(format!("its records ({all}) are dropped, because --exported is given"));
                effects.extend(
                    (remote && rest > 0)
                        .then(|| format!("warning: up to {lacking} never reach the remote sinks")),
                );
            }
            Fate::Lost(_) => {
                effects.extend(match rest {
                    0 => None,
                    _ if part.cancelled => {
                        Some(format!("up to {lacking} records are lost, because the job is cancelled"))
                    }
                    _ if has_rounds => Some(format!(
                        "up to {lacking} records are lost, and only their last round is fetched again"
                    )),
                    _ if has_budget => Some(format!(
                        "up to {lacking} pages are fetched again, or others in their place within the budget"
                    )),
                    _ => Some(format!("up to {lacking} pages are fetched again")),
                });
                if part.delivered > 0 {
                    effects.push(format!("{delivered} records stay in the remote sinks, but not in exports"));
                } else if remote && !part.cancelled {
                    effects.push("the remote sinks may get them twice".to_owned());
                }
            }
        }
        if let Some(view) = self.view(part).filter(|_| copied < part.records) {
            for other in
                view.record.nodes.iter().filter(|other| **other != self.node && view.on(**other).is_none())
            {
                effects
                    .push(format!("node {other} may have a copy, so this waits until it is back or removed"));
            }
        }
        effects.join("; ")
    }

    /// `requeued` is `None` for a dry run.
    pub(super) fn json(&self, requeued: Option<u64>) -> Value {
        let describe = |part: &v1::JobPart| {
            let action = match self.fate {
                Fate::HandOver(_) => "hand_over",
                _ if self.copied(part) == part.records => "keep",
                Fate::Exported => "drop",
                Fate::Lost(_) if part.cancelled => "lose",
                Fate::Lost(_) => "refetch",
            };
            json!({"job": part.job, "origin": part.origin, "records": part.records, "delivered": part.delivered, "copied": self.copied(part), "action": action})
        };
        let records = self.parts.as_ref().map(|parts| parts.iter().map(describe).collect::<Value>());
        json!({"node": self.node, "removed": requeued.is_some(), "requeued": requeued, "records": records})
    }

    /// Moves the parts of the drained node if that is the plan. Returns the number of records.
    pub(super) async fn hand_over(&mut self, client: &Client) -> anyhow::Result<u64> {
        let (node, Fate::HandOver(receivers)) = (self.node, &self.fate) else { return Ok(0) };
        let views = copies::evacuate(client, node).await;
        let views = views.map_err(|error| not_removed(node, &format!("{error:#}")))?;
        // The node has crawled on since the plan was made.
        let parts = self.parts.insert(held(client, node).await?);
        add_ended(parts, &self.copies, node);
        'parts: for (turn, part) in parts.iter().enumerate() {
            if !views.iter().any(|view| is_same(view, part) && copies::has_spool(view, node)) {
                continue;
            }
            let mut errors = Vec::new();
            for &to in receivers.iter().cycle().skip(turn % receivers.len()).take(receivers.len()) {
                match send(client, part, to).await {
                    Ok(()) => continue 'parts,
                    Err(error) => errors.push(format!("to node {to}: {error:#}")),
                }
            }
            return Err(not_removed(node, &format!("job {} {}", part.job, errors.join("; "))));
        }
        let moved = |part: &v1::JobPart| {
            let end = views.iter().find(|view| is_same(view, part)).and_then(|view| view.record.end);
            end.map_or(part.records, |end| end.sequence)
        };
        Ok(parts.iter().map(moved).sum())
    }
}

fn title(part: &v1::JobPart) -> String {
    match part.origin == part.holder {
        true => format!("job {}", part.job),
        false => format!("job {}, received from node {}", part.job, part.origin),
    }
}

fn not_removed(node: u64, cause: &str) -> anyhow::Error {
    anyhow!(
        "node {node} is not removed, and nothing is lost: cannot hand over the records of {cause}. Run the command again, pass \
         --refetch to give them up, or keep the node with `dolomedes cluster drain {node} --undo`"
    )
}

fn is_same(view: &View, part: &v1::JobPart) -> bool {
    view.record.id.as_ref().is_some_and(|id| id.job == part.job && id.origin == part.origin)
}

/// Adds the parts on `holder` whose writer is gone or down.
fn add_ended(parts: &mut Vec<v1::JobPart>, views: &[View], holder: u64) {
    for view in views {
        let is_orphan = view.record.writer != holder && view.original().is_none();
        let Some(records) = view.record.end.map(|end| end.sequence).or(is_orphan.then_some(view.committed))
        else {
            continue;
        };
        let v1::PartId { job, origin, .. } = view.id();
        parts.retain(|part| !is_same(view, part));
        parts.extend((records > 0).then(|| v1::JobPart {
            job,
            origin,
            holder,
            records,
            ..Default::default()
        }));
    }
}

/// Waits until the node either answers or counts as down, so that a slow answer does not cost its records.
async fn possible_fate(client: &Client, node: u64) -> anyhow::Result<Fate> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let mut limit = client.extend(PROBE_TIMEOUT);
    loop {
        let status = client.status().await?;
        if !status.nodes.iter().any(|known| known.id == node && known.silent_ms < GONE_MS) {
            return Ok(Fate::Lost("it is down"));
        }
        let can_hold = |other: &&v1::Node| {
            other.id != node && other.silent_ms < GONE_MS && !other.draining && !is_worker(&other.version)
        };
        let receivers: Vec<u64> = status.nodes.iter().filter(can_hold).map(|other| other.id).collect();
        if receivers.is_empty() {
            return Ok(Fate::Lost("every other node is a worker, draining or down"));
        }
        let probe = |to| call!(to, ProblemsClient.node_problems(v1::NodeProblemsRequest { node }));
        if let Ok(Ok(_)) = tokio::time::timeout(limit, client.with_members(probe)).await {
            return Ok(Fate::HandOver(receivers));
        }
        // Its heartbeats go on, so it may be busy or far from the member that is asked.
        limit *= 2;
        ensure!(
            Instant::now() < deadline,
            "node {node} sends heartbeats but answers no call, so it cannot hand over its records; pass --refetch to remove it anyway"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn held(client: &Client, node: u64) -> Result<Vec<v1::JobPart>, ClientError> {
    let call = |to| call!(to, RecordsClient.list_held(v1::ListHeldRequest { node }));
    Ok(client.with_members(call).await?.into_inner().parts)
}

/// Hands one part over, and prints the progress.
async fn send(client: &Client, part: &v1::JobPart, to: u64) -> anyhow::Result<()> {
    let request =
        &v1::HandOverRequest { job: part.job.clone(), origin: part.origin, holder: part.holder, to };
    let call = |to| call!(to, RecordsClient.hand_over(request.clone()));
    let (mut stream, mut said) = (client.with_members(call).await?.into_inner(), Instant::now());
    loop {
        let next = tokio::time::timeout(SILENCE_TIMEOUT, stream.message())
            .await
            .map_err(|_| anyhow!("no answer"))?;
        let Some(progress) = next.map_err(|status| anyhow!("{}", status.message()))? else { break };
        if said.elapsed() >= PROGRESS_INTERVAL {
            said = Instant::now();
            let [sent, total] = [progress.sent_bytes, progress.total_bytes].map(HumanBytes);
            eprintln!("{}: {sent} of {total} sent to node {to}", title(part));
        }
    }
    // A node that shuts down also ends its streams without an error.
    let left = held(client, part.holder).await?;
    ensure!(
        left.iter().all(|held| (&held.job, held.origin) != (&part.job, part.origin)),
        "the transfer was interrupted"
    );
    eprintln!("{}: handed over", title(part));
    Ok(())
}
