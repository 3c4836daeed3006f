//! Formats job status as text or JSON.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use dolomedes_crawl::status::completeness;
use dolomedes_netproto::wire::{
    Client, ClientError,
    v1::{self, jobs_client::JobsClient, shortfalls_client::ShortfallsClient},
};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_server::health::problems::{NO_SEED, SINK, describe};
use futures_util::{StreamExt as _, stream};
use indicatif::{HumanBytes, HumanCount};
use serde_json::{Value, json};

use super::{
    closed::{self, Closed},
    refresh, sinks, times,
};
use crate::cli::{optional, outdated, problems};

/// The pauses between two polls of a job's status. They start short for the sake of small jobs.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Nodes without a heartbeat for this long are skipped.
const HEARTBEAT_TIMEOUT_MS: u64 = 3_000;
/// How long a job must stay failed before waiting ends. Nodes retry every five seconds, and the cause may
/// just have been fixed.
const FAILURE_GRACE: Duration = Duration::from_secs(12);
/// For each further call after one has found a group unavailable.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Open breakers that the text form lists.
const MAX_BREAKERS: usize = 20;
/// Jobs that `list` asks about at once.
const CONCURRENT_CALLS: usize = 8;
/// How often a line is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A job and its status on each node.
pub(super) struct JobView {
    pub job: v1::Job,
    pub nodes: Vec<(u64, Result<v1::JobOnNodeReply, String>)>,
    pub closed: BTreeMap<u64, Closed>,
    pub problems: Vec<v1::Problem>,
    /// See [`v1::Round::over_host_budget`].
    pub over_host_budget: Option<u64>,
    /// `None` in a list of jobs.
    pub completeness: Option<v1::ShortfallList>,
    pub times: Option<v1::JobTimes>,
}

impl JobView {
    /// The job without its nodes, with those of the cluster's `problems` that are its own.
    pub(super) async fn of(client: &Client, job: v1::Job, problems: &[v1::Problem]) -> Self {
        let problems = problems.iter().filter(|problem| problem.job == job.name).cloned().collect();
        let over_host_budget = match job.counts.unwrap_or_default().dead {
            0 => Some(0),
            _ => refresh::round(client, &job.name).await.ok().and_then(|round| round.over_host_budget),
        };
        Self {
            job,
            nodes: Vec::new(),
            closed: BTreeMap::new(),
            problems,
            over_host_budget,
            completeness: None,
            times: None,
        }
    }

    /// The state and counters, then a line for each problem.
    fn summary(&self) -> String {
        let has = |kind| self.problems.iter().any(|problem| problem.kind == kind);
        let state = match state(&self.job) {
            _ if has(NO_SEED) => "reached no seed".to_owned(),
            state if has(SINK) => format!("waiting for a sink ({state})"),
            state => state.to_owned(),
        };
        let mut text = line(&self.job, &state, self.over_host_budget);
        if self.job.budget_reached {
            text.push_str("; budget reached");
        }
        text.extend(self.problems.iter().map(|problem| format!("\n  {}", describe(problem))));
        text.extend(self.times.as_ref().map(times::future));
        text
    }
}

/// Fetches a job's status from all nodes.
pub(super) async fn fetch_status(client: &Client, name: &str) -> anyhow::Result<JobView> {
    let job = client.show_job(name).await?;
    // A job with an unavailable shard is shown without its shortfalls.
    let list = optional::fetch("whether the result is complete", shortfalls(client, name));
    let (nodes, report, list, mut times) =
        tokio::join!(on_nodes(client, name, 0), problems::fetch(client), list, times::fetch(client, name));
    let times = times.remove(name);
    let completeness = Some(list.unwrap_or_default());
    let nodes = nodes?;
    let closed = closed::on_nodes(client, &job, &nodes).await;
    Ok(JobView { nodes, closed, completeness, times, ..JobView::of(client, job, &report.problems).await })
}

pub(super) async fn completeness(client: &Client, name: &str) -> anyhow::Result<v1::ShortfallList> {
    shortfalls(client, name).await.map_err(outdated::explain("--strict"))
}

async fn shortfalls(client: &Client, name: &str) -> Result<v1::ShortfallList, ClientError> {
    let call = |connection| async move {
        ShortfallsClient::new(connection)
            .list_shortfalls(v1::ListShortfallsRequest { name: name.to_owned() })
            .await
    };
    Ok(client.with_members(call).await?.into_inner())
}

pub(super) async fn on_nodes(
    client: &Client,
    name: &str,
    lines: u32,
) -> anyhow::Result<Vec<(u64, Result<v1::JobOnNodeReply, String>)>> {
    let nodes = client.status().await?.nodes;
    let asked = nodes.into_iter().map(|node| async move {
        if node.silent_ms > HEARTBEAT_TIMEOUT_MS {
            return (node.id, Err(format!("no heartbeat for {} s", node.silent_ms / 1_000)));
        }
        let reply = client.job_on_node(name, node.id, lines).await;
        (node.id, reply.map_err(|error| error.to_string()))
    });
    Ok(futures_util::future::join_all(asked).await)
}

/// Waits until a job ends, printing progress to stderr.
pub(super) async fn wait_for_end(client: &Client, name: &str) -> anyhow::Result<v1::Job> {
    let mut said = tokio::time::Instant::now();
    let started = said;
    let mut failed = None;
    loop {
        let job = match client.show_job(name).await {
            // The cluster is there, and the job's group may come back.
            Err(error @ ClientError::NoAnswer { .. }) if status_now(client).await.is_some() => {
                eprintln!("job {name}: its Raft group is unavailable; still waiting ({error})");
                continue;
            }
            job => job?,
        };
        let mut note = String::new();
        match job.state() {
            v1::JobState::Cancelled => return Ok(job),
            v1::JobState::Finished => match sinks::pending(client, &job).await? {
                Some(pending) => note = pending,
                None => return Ok(job),
            },
            v1::JobState::Failed => {
                let since = failed.get_or_insert_with(tokio::time::Instant::now);
                if since.elapsed() >= FAILURE_GRACE {
                    return Ok(job);
                }
            }
            _ => failed = None,
        }
        if said.elapsed() >= PROGRESS_INTERVAL {
            said = tokio::time::Instant::now();
            if job.state() == v1::JobState::Running && job.counts.unwrap_or_default().leased == 0 {
                let nodes = on_nodes(client, name, 0).await.unwrap_or_default();
                if let Some((_, Closed { state, reason })) =
                    closed::on_nodes(client, &job, &nodes).await.pop_first()
                {
                    note = format!("; {state}: {reason}");
                }
            }
            let shown = JobView::of(client, job, &problems::fetch(client).await.problems).await;
            eprintln!("{}{}", shown.summary(), if shown.problems.is_empty() { &note } else { "" });
        }
        tokio::time::sleep((started.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

fn state(job: &v1::Job) -> &'static str {
    match job.state() {
        v1::JobState::Running => "running",
        v1::JobState::Paused => "paused",
        v1::JobState::Finished => "finished",
        v1::JobState::Cancelled => "cancelled",
        v1::JobState::Failed => "failed",
        v1::JobState::Unspecified => "unknown",
    }
}

fn line(job: &v1::Job, state: &str, over_host_budget: Option<u64>) -> String {
    let counts = job.counts.unwrap_or_default();
    let failed = match over_host_budget.map(|over| over.min(counts.dead)) {
        Some(0) => format!("{} given up", HumanCount(counts.dead)),
        Some(over) => format!(
            "{} given up, {} over their host's budget",
            HumanCount(counts.dead - over),
            HumanCount(over)
        ),
        None => format!("{} given up or over their host's budget", HumanCount(counts.dead)),
    };
    format!(
        "{} {}: {} pages, {}, {} URLs known, {} queued, {} leased, {failed}, {} hosts{}",
        job.name,
        state,
        HumanCount(counts.pages),
        HumanBytes(counts.bytes),
        HumanCount(counts.urls),
        HumanCount(counts.ready + counts.delayed),
        HumanCount(counts.leased),
        HumanCount(counts.hosts),
        crate::cli::progress::blocked(job.open_breakers.len() as u64),
    )
}

pub(super) fn text(shown: &JobView) -> String {
    let mut text = shown.summary();
    text.extend(shown.times.as_ref().map(times::past));
    if shown.job.state() == v1::JobState::Failed {
        text.push_str(
            "\n  it fails on every node. The nodes keep retrying: fix the cause, or cancel the job",
        );
    }
    for v1::OpenBreaker { host, reason, next_probe_in_ms } in
        shown.job.open_breakers.iter().take(MAX_BREAKERS)
    {
        let wait = humantime::format_duration(Duration::from_secs(next_probe_in_ms / 1_000));
        let _ = write!(text, "\n  {host}: circuit breaker open ({reason}), next probe in {wait}");
    }
    for (node, reply) in &shown.nodes {
        // Writing to a string cannot fail.
        let _ = match reply {
            Ok(reply) if !reply.trouble.is_empty() => {
                write!(text, "\n  node {node}: error: {}", reply.trouble)
            }
            Ok(reply) if reply.working => write!(
                text,
                "\n  node {node}: {} pages, {} hosts, {} of {} requests in flight, weight {}",
                HumanCount(reply.pages),
                reply.hosts,
                reply.in_flight,
                reply.limit,
                reply.weight
            ),
            Ok(_) => match shown.closed.get(node) {
                Some(Closed { state, reason }) => write!(text, "\n  node {node}: {state}: {reason}"),
                None => write!(text, "\n  node {node}: idle"),
            },
            Err(error) => write!(text, "\n  node {node}: {error}"),
        };
        text.extend(reply.iter().map(sinks::text));
    }
    if let Some(list) = &shown.completeness {
        text += &completeness::text(list, Some(&shown.job.name));
    }
    text
}

pub(super) fn json(shown: &JobView) -> Value {
    let v1::Job { name, budget_reached, counts, group, seeds, options, .. } = &shown.job;
    let counts = counts.unwrap_or_default();
    let nodes: Vec<Value> = shown
        .nodes
        .iter()
        .map(|(node, reply)| match reply {
            Ok(reply) => json!({
                "node": node, "working": reply.working, "pages": reply.pages, "hosts": reply.hosts,
                "in_flight": reply.in_flight, "limit": reply.limit, "weight": reply.weight,
                "trouble": (!reply.trouble.is_empty()).then_some(&reply.trouble),
                "sinks": sinks::json(reply), "delivered": reply.delivered,
                "idle": shown.closed.get(node).map(|it| json!({"state": it.state, "reason": it.reason})),
            }),
            Err(error) => json!({"node": node, "error": error}),
        })
        .collect();
    let breaker = |it: &v1::OpenBreaker| json!({"host": it.host, "reason": it.reason, "next_probe_in_ms": it.next_probe_in_ms});
    let mut object = json!({
        "name": name,
        "state": state(&shown.job),
        "budget_reached": budget_reached,
        "pages": counts.pages,
        "bytes": counts.bytes,
        "urls": counts.urls,
        "ready": counts.ready,
        "delayed": counts.delayed,
        "leased": counts.leased,
        "done": counts.done,
        "dead": counts.dead,
        "over_host_budget": shown.over_host_budget,
        "retries": counts.retries,
        "lost": counts.lost,
        "hosts": counts.hosts,
        "hosts_leased": counts.hosts_leased,
        "open_breakers": shown.job.open_breakers.iter().map(breaker).collect::<Value>(),
        "problems": shown.problems,
        "complete": shown.completeness.as_ref().and_then(|list| list.complete),
        "shortfalls": shown.completeness.as_ref().map(|list| &list.shortfalls),
        "group": group,
        "seeds": seeds,
        "options": serde_json::from_str(options).unwrap_or(Value::Null),
        "nodes": nodes,
    });
    dolomedes_server::api::add_job_times(&mut object, shown.times.as_ref());
    object
}

/// After a call has timed out: the status, if the cluster as a whole does answer.
async fn status_now(client: &Client) -> Option<v1::StatusReply> {
    tokio::time::timeout(OUTAGE_TIMEOUT, client.status()).await.ok()?.ok()
}

/// The jobs of the groups that answer, and whether all do.
async fn available_jobs(client: &Client) -> anyhow::Result<(Vec<v1::Job>, bool)> {
    let error = match client.list_jobs().await {
        Err(error @ ClientError::NoAnswer { .. }) => error,
        jobs => return Ok((jobs?, true)),
    };
    let Some(status) = status_now(client).await else { return Err(error.into()) };
    let calls = status.groups.iter().skip(1).map(|&v1::Group { group, .. }| async move {
        let call = |connection| async move {
            let mut jobs = JobsClient::new(connection)
                .max_decoding_message_size(dolomedes_server::api::MAX_RESULT_BYTES);
            jobs.list_jobs(v1::ListJobsRequest { group }).await
        };
        (group, tokio::time::timeout(OUTAGE_TIMEOUT, client.with_members(call)).await)
    });
    let mut jobs = Vec::new();
    let mut is_whole = true;
    for (group, answer) in futures_util::future::join_all(calls).await {
        if let Ok(Ok(reply)) = answer {
            jobs.extend(reply.into_inner().jobs);
        } else {
            eprintln!(
                "dolomedes: the jobs of group {group} are not listed, because it does not answer; see `dolomedes cluster health`"
            );
            is_whole = false;
        }
    }
    Ok((jobs, is_whole))
}

/// Also returns whether the list is whole.
pub(super) async fn list(client: &Client, as_json: bool) -> anyhow::Result<(String, bool)> {
    let (jobs, is_whole) = available_jobs(client).await?;
    let (report, mut times) = tokio::join!(problems::fetch(client), times::fetch(client, ""));
    let views = stream::iter(jobs).map(|job| JobView::of(client, job, &report.problems));
    let mut jobs: Vec<JobView> = views.buffered(CONCURRENT_CALLS).collect().await;
    for view in &mut jobs {
        view.times = times.remove(&view.job.name);
    }
    let text = match &jobs[..] {
        jobs if as_json => serde_json::to_string(&jobs.iter().map(json).collect::<Value>())?,
        [] if is_whole => "there are no jobs".to_owned(),
        jobs => jobs.iter().map(JobView::summary).collect::<Vec<_>>().join("\n"),
    };
    Ok((text, is_whole))
}

/// The log lines of all nodes, sorted by time.
pub(super) async fn logs(
    client: &Client,
    name: &str,
    lines: u32,
    as_json: bool,
) -> anyhow::Result<Vec<String>> {
    client.show_job(name).await?;
    let mut all = Vec::new();
    for (node, reply) in on_nodes(client, name, lines).await? {
        match reply {
            Ok(reply) => all.extend(reply.log.into_iter().map(|line| (line.at_ms, node, line.text))),
            Err(error) => eprintln!("node {node}: {error}"),
        }
    }
    all.sort();
    let print = |(at, node, text): (u64, u64, String)| {
        let at = rfc3339_ms(at);
        if as_json {
            json!({"at": at, "node": node, "text": text}).to_string()
        } else {
            format!("{at} node {node}: {text}")
        }
    };
    Ok(all.into_iter().map(print).collect())
}
