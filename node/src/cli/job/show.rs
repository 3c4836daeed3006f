//! Formats job status as text or JSON.

use std::{fmt::Write as _, time::Duration};

use dolomedes_crawl::status::completeness;
use dolomedes_netproto::{
    call,
    wire::{
        Client, ClientError,
        ext::{DescribeJobRequest, JobNode, JobView, job_views_client::JobViewsClient},
        v1::{self, jobs_client::JobsClient, shortfalls_client::ShortfallsClient},
    },
};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_results::fault::shortfall::Kind;
use dolomedes_server::{
    health::problems::{COPIES, NO_SEED, SINK, describe, of_job},
    jobs::display::{Times, state_name},
};
use futures_util::{StreamExt as _, stream};
use indicatif::{HumanBytes, HumanCount};
use serde_json::{Value, json};

use super::{refresh, sinks, times};
use crate::cli::problems;

/// The pauses between two polls of a job's status. They start short for the sake of small jobs.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a job must stay failed before waiting ends. Nodes retry every five seconds, and the cause may
/// just have been fixed.
const FAILURE_GRACE: Duration = Duration::from_secs(12);
/// How long records may be unavailable at the end of a job before its verdict says so.
const STALL_GRACE: Duration = Duration::from_secs(10);
/// For each further call after one has found a group unavailable.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Open breakers that the text form lists.
const MAX_BREAKERS: usize = 20;
/// Jobs that `list` asks about at once.
const CONCURRENT_CALLS: usize = 8;
/// How often a line is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A request for a job with its status on every node.
pub(super) fn with_nodes(name: &str) -> DescribeJobRequest {
    DescribeJobRequest { name: name.to_owned(), with_all_nodes: true, ..Default::default() }
}

/// Fetches a job's view, and warns of the details that it lacks.
pub(super) async fn fetch(client: &Client, request: DescribeJobRequest) -> anyhow::Result<JobView> {
    let view =
        client.with_members(|to| call!(to, JobViewsClient.describe_job(request.clone()))).await?.into_inner();
    view.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    Ok(view)
}

/// The view of a job in a list: without its nodes, and with those of the cluster's `problems` that are its own.
pub(super) async fn brief(
    client: &Client,
    job: v1::Job,
    problems: &[v1::Problem],
    times: Option<v1::JobTimes>,
) -> JobView {
    let mut problems = of_job(problems, &job);
    let completeness =
        if job.state() == v1::JobState::Finished { verdict(client, &job.name).await } else { None };
    if let Some(lack) = completeness.as_ref().and_then(unavailable_records) {
        let (kind, cause) = (COPIES.to_owned(), lack.cause.clone());
        problems.push(v1::Problem { kind, job: job.name.clone(), cause, ..Default::default() });
    }
    let over_host_budget = match job.counts.unwrap_or_default().dead {
        0 => Some(0),
        _ => refresh::round(client, &job.name).await.ok().and_then(|round| round.over_host_budget),
    };
    JobView { job: Some(job), problems, completeness, over_host_budget, times, ..JobView::default() }
}

/// `None` if the cluster cannot tell in time.
async fn verdict(client: &Client, name: &str) -> Option<v1::ShortfallList> {
    let call =
        |to| call!(to, ShortfallsClient.list_shortfalls(v1::ListShortfallsRequest { name: name.to_owned() }));
    let reply = tokio::time::timeout(client.extend(OUTAGE_TIMEOUT), client.with_members(call)).await;
    Some(reply.ok()?.ok()?.into_inner())
}

fn unavailable_records(verdict: &v1::ShortfallList) -> Option<&v1::Shortfall> {
    verdict.shortfalls.iter().find(|it| it.kind == Kind::RecordsUnavailable.name())
}

/// Gives a node that has the only copy of some records the time to get over a short stall.
pub(super) async fn wait_for_records(client: &Client, name: &str) {
    let deadline = tokio::time::Instant::now() + STALL_GRACE;
    while tokio::time::Instant::now() < deadline
        && verdict(client, name).await.is_none_or(|verdict| unavailable_records(&verdict).is_some())
    {
        tokio::time::sleep(MAX_POLL_INTERVAL).await;
    }
}

/// The state and counters, then a line for each problem.
fn summary(view: &JobView) -> String {
    let Some(job) = &view.job else { return String::new() };
    let has = |kind| view.problems.iter().any(|problem| problem.kind == kind);
    let state = match state_name(job) {
        _ if has(NO_SEED) => "reached no seed".to_owned(),
        state if has(SINK) => format!("waiting for a sink ({state})"),
        state => state.to_owned(),
    };

    let mut text = line(job, &state, view.over_host_budget);
    if view
        .completeness
        .as_ref()
        .is_some_and(|it| it.complete == Some(false) && !completeness::stops_at_budget(it))
    {
        text.push_str("; incomplete");
    }
    if job.budget_reached {
        text.push_str("; budget reached");
    }
    text.extend(view.problems.iter().map(|problem| format!("\n  {}", describe(problem))));
    text.extend(view.times.as_ref().map(times::future));
    text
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
            let is_idle = job.state() == v1::JobState::Running && job.counts.unwrap_or_default().leased == 0;
            let request =
                DescribeJobRequest { with_all_nodes: is_idle, with_problems: true, ..with_nodes(name) };
            let Ok(shown) = fetch(client, request).await else { continue };
            if is_idle {
                note = idle_reasons(&shown.nodes);
            }
            let shown = JobView { times: None, ..shown };
            eprintln!("{}{}", summary(&shown), if shown.problems.is_empty() { &note } else { "" });
        }
        tokio::time::sleep((started.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

/// Why no node has the job open, each reason once. Empty if some node has.
fn idle_reasons(nodes: &[JobNode]) -> String {
    let mut reasons: Vec<&JobNode> = Vec::new();
    for node in nodes {
        if node.status.as_ref().is_some_and(|status| status.working) {
            return String::new();
        }
        if !node.idle_state.is_empty() && reasons.iter().all(|other| other.idle_reason != node.idle_reason) {
            reasons.push(node);
        }
    }
    let is_unanimous = reasons.len() == 1 && nodes.iter().all(|node| !node.idle_state.is_empty());
    let mut text = String::new();
    for JobNode { id, idle_state, idle_reason, .. } in reasons {
        let place = if is_unanimous { String::new() } else { format!("node {id} is ") };
        let _ = write!(text, "; {place}{idle_state}: {idle_reason}");
    }
    text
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
    let Some(job) = &shown.job else { return String::new() };
    let mut text = summary(shown);
    text.extend(shown.times.as_ref().map(times::past));
    if job.state() == v1::JobState::Failed {
        text.push_str(
            "\n  it fails on every node. The nodes keep retrying: fix the cause, or cancel the job",
        );
    }
    for v1::OpenBreaker { host, reason, next_probe_in_ms } in job.open_breakers.iter().take(MAX_BREAKERS) {
        let wait = humantime::format_duration(Duration::from_secs(next_probe_in_ms / 1_000));
        let _ = write!(text, "\n  {host}: circuit breaker open ({reason}), next probe in {wait}");
    }
    for JobNode { id: node, status, error, idle_state, idle_reason, .. } in &shown.nodes {
        // Writing to a string cannot fail.
        let _ = match status {
            Some(reply) if !reply.trouble.is_empty() => {
                write!(text, "\n  node {node}: error: {}", reply.trouble)
            }
            Some(reply) if reply.working => write!(
                text,
                "\n  node {node}: {} pages, {} hosts, {} of {} requests in flight, weight {}",
                HumanCount(reply.pages),
                reply.hosts,
                reply.in_flight,
                reply.limit,
                reply.weight
            ),
            Some(_) if idle_state.is_empty() => write!(text, "\n  node {node}: idle"),
            Some(_) => write!(text, "\n  node {node}: {idle_state}: {idle_reason}"),
            None => write!(text, "\n  node {node}: {error}"),
        };
        text.extend(status.iter().map(sinks::text));
    }
    if let Some(list) = &shown.completeness {
        let omissions = completeness::Omissions {
            not_followed: shown.not_followed.clone(),
            not_offered: shown.not_offered.clone(),
        };
        text += &completeness::text(list, &omissions, Some(&job.name));
    }
    text
}

pub(super) fn json(shown: &JobView) -> Value {
    let Some(job) = &shown.job else { return Value::Null };
    let v1::Job { name, budget_reached, counts, group, seeds, options, .. } = job;
    let counts = counts.unwrap_or_default();
    let nodes: Vec<Value> = shown
        .nodes
        .iter()
        .map(|JobNode { id: node, status, error, idle_state, idle_reason, .. }| match status {
            Some(reply) => json!({
                "node": node, "working": reply.working, "pages": reply.pages, "hosts": reply.hosts,
                "in_flight": reply.in_flight, "limit": reply.limit, "weight": reply.weight,
                "trouble": (!reply.trouble.is_empty()).then_some(&reply.trouble),
                "sinks": sinks::json(reply), "delivered": reply.delivered,
                "idle": (!idle_state.is_empty()).then(|| json!({"state": idle_state, "reason": idle_reason})),
            }),
            None => json!({"node": node, "error": error}),
        })
        .collect();
    let own = json!({
        "name": name,
        "state": state_name(job),
        "budget_reached": budget_reached,
        "over_host_budget": shown.over_host_budget,
        "open_breakers": job.open_breakers,
        "problems": shown.problems,
        "complete": shown.completeness.as_ref().and_then(|list| list.complete),
        "shortfalls": shown.completeness.as_ref().map(|list| &list.shortfalls),
        "sites": shown.completeness.as_ref().map(|list| &list.sites),
        "not_followed": shown.not_followed,
        "not_offered": shown.not_offered,
        "group": group,
        "seeds": seeds,
        "options": serde_json::from_str(options).unwrap_or(Value::Null),
        "nodes": nodes,
    });
    let parts = [own, json!(counts), json!(Times::from(shown.times.as_ref()))];
    parts.iter().filter_map(Value::as_object).flat_map(Clone::clone).collect()
}

/// After a call has timed out: the status, if the cluster as a whole does answer.
async fn status_now(client: &Client) -> Option<v1::StatusReply> {
    tokio::time::timeout(client.extend(OUTAGE_TIMEOUT), client.status()).await.ok()?.ok()
}

/// The jobs of the groups that answer, and whether all do.
async fn available_jobs(client: &Client) -> anyhow::Result<(Vec<v1::Job>, bool)> {
    let error = match client.list_jobs().await {
        Err(error @ ClientError::NoAnswer { .. }) => error,
        jobs => return Ok((jobs?, true)),
    };
    let Some(status) = status_now(client).await else { return Err(error.into()) };
    let calls = status.groups.iter().skip(1).map(|&v1::Group { group, .. }| async move {
        let call = |to| call!(to, JobsClient.list_jobs(v1::ListJobsRequest { group }));
        (group, tokio::time::timeout(client.extend(OUTAGE_TIMEOUT), client.with_members(call)).await)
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
    let (report, times) = (problems::fetch(client), times::fetch(client, ""));
    let (jobs, is_whole) = available_jobs(client).await?;
    let (report, mut times) = tokio::join!(report, times);
    let views = stream::iter(jobs).map(|job| {
        let times = times.remove(&job.name);
        brief(client, job, &report.problems, times)
    });
    let jobs: Vec<JobView> = views.buffered(CONCURRENT_CALLS).collect().await;
    let text = match &jobs[..] {
        jobs if as_json => serde_json::to_string(&jobs.iter().map(json).collect::<Value>())?,
        [] if is_whole => "there are no jobs".to_owned(),
        jobs => jobs.iter().map(summary).collect::<Vec<_>>().join("\n"),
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
    let view = fetch(client, DescribeJobRequest { log_lines: lines, ..with_nodes(name) }).await?;
    let mut all = Vec::new();
    for JobNode { id: node, status, error, .. } in view.nodes {
        match status {
            Some(reply) => all.extend(reply.log.into_iter().map(|line| (line.at_ms, node, line.text))),
            None => eprintln!("node {node}: {error}"),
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
