//! Assembles the view of a job for DescribeJob.

use std::{collections::BTreeMap, time::Duration};

use dolomedes_netproto::{
    call,
    wire::{
        ext::{DescribeJobRequest, JobNode, JobView},
        v1::{
            self, jobs_client::JobsClient, monitor_client::MonitorClient, problems_client::ProblemsClient,
            queues_client::QueuesClient, rounds_client::RoundsClient, shortfalls_client::ShortfallsClient,
            times_client::TimesClient,
        },
    },
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Response, Status, service::Routes};

use crate::{
    health::problems::of_job,
    supervisor::{SLEEPING, WAITING},
};

/// Dead letters in a view.
pub const DEAD_LETTERS: u32 = 50;
/// The longest wait for details. It ends before a client gives up.
pub const MAX_TIMEOUT_MS: u32 = 10_000;
/// The wait on a local network, unless the request names one.
pub const DEFAULT_TIMEOUT_MS: u32 = 5_000;
/// A node that has been silent for longer is not asked.
const MAX_SILENCE_MS: u64 = 3_000;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The nodes to ask, each with the milliseconds for which it has been silent.
type Silences = BTreeMap<u64, u64>;

/// Answers DescribeJob with the calls that `to` routes.
pub(super) async fn assemble(
    to: Routes,
    request: &DescribeJobRequest,
    nodes: &Silences,
) -> Result<JobView, Status> {
    // The job is read first, so that the details of one that has ended are final.
    let name = || request.name.clone();
    let job = call!(to.clone(), JobsClient.show_job(v1::ShowJobRequest { name: name() })).await?.into_inner();
    let has_dead = job.counts.unwrap_or_default().dead > 0;
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.min(MAX_TIMEOUT_MS).into());

    let shortfalls =
        || call!(to.clone(), ShortfallsClient.list_shortfalls(v1::ListShortfallsRequest { name: name() }));
    let times = || call!(to.clone(), TimesClient.list_times(v1::ListTimesRequest { name: name() }));
    let problems = || call!(to.clone(), ProblemsClient.list_problems(v1::ListProblemsRequest {}));
    let round = || call!(to.clone(), RoundsClient.show_round(v1::ShowRoundRequest { name: name() }));
    let dead = v1::DeadRequest { queue: format!("job/{}", name()), limit: DEAD_LETTERS, after: None };
    let dead = || call!(to.clone(), QueuesClient.dead(dead.clone()));
    let (nodes, shortfalls, times, problems, round, dead) = tokio::join!(
        join_all(nodes.iter().map(|(id, silent_ms)| on_node(to.clone(), request, *id, *silent_ms, deadline))),
        detail("whether the result is complete", true, deadline, shortfalls),
        detail("the times of jobs", true, deadline, times),
        detail("the sinks and snapshots", request.with_problems, deadline, problems),
        detail("the budgets of hosts", has_dead, deadline, round),
        detail("the failed URLs", has_dead && request.with_activity, deadline, dead),
    );

    let problems_of_job = of_job(&problems.0.unwrap_or_default().problems, &job);
    let over_host_budget = match round {
        (Some(round), _) => round.over_host_budget,
        (None, None) => Some(0),
        (None, Some(_)) => None,
    };
    Ok(JobView {
        job: Some(job),
        nodes,
        problems: problems_of_job,
        completeness: shortfalls.0,
        times: times.0.unwrap_or_default().jobs.pop(),
        over_host_budget,
        dead_letters: dead.0.unwrap_or_default().letters,
        warnings: [shortfalls.1, times.1, problems.1, round.1, dead.1].into_iter().flatten().collect(),
        ..JobView::default()
    })
}

/// The reply to a call, which is repeated during an election, or else a warning.
async fn detail<T, F: Future<Output = Result<Response<T>, Status>>>(
    subject: &str,
    is_wanted: bool,
    deadline: Instant,
    call: impl Fn() -> F,
) -> (Option<T>, Option<String>) {
    if !is_wanted {
        return (None, None);
    }

    let mut cause = "no answer".to_owned();
    while Instant::now() < deadline
        && let Ok(reply) = timeout_at(deadline, Box::pin(call())).await
    {
        let status = match reply {
            Ok(reply) => return (Some(reply.into_inner()), None),
            Err(status) => status,
        };
        cause = status.message().to_owned();
        if !matches!(status.code(), Code::Unavailable | Code::Unknown) {
            break;
        }
        sleep(RETRY_DELAY).await;
    }
    (None, Some(format!("cannot check {subject}: {cause}")))
}

async fn on_node(
    to: Routes,
    request: &DescribeJobRequest,
    id: u64,
    silent_ms: u64,
    deadline: Instant,
) -> JobNode {
    let mut node = JobNode { id, ..JobNode::default() };
    if silent_ms > MAX_SILENCE_MS {
        return JobNode { error: format!("no heartbeat for {} s", silent_ms / 1_000), ..node };
    }

    let status = v1::JobOnNodeRequest { name: request.name.clone(), node: id, lines: request.log_lines };
    let Ok(Ok(reply)) = timeout_at(deadline, call!(to.clone(), JobsClient.job_on_node(status))).await else {
        return JobNode { error: format!("node {id} does not answer"), ..node };
    };
    for (key, state) in [(SLEEPING, "sleeping"), (WAITING, "waiting")] {
        if let Some(reason) = reply.metadata().get(key).and_then(|reason| reason.to_str().ok()) {
            (node.idle_state, node.idle_reason) = (state.to_owned(), reason.to_owned());
        }
    }
    node.status = Some(reply.into_inner());

    let activity = v1::JobActivityRequest { name: request.name.clone(), node: id };
    if request.with_activity
        && let Ok(Ok(reply)) = timeout_at(deadline, call!(to, MonitorClient.job_activity(activity))).await
    {
        node.activity = Some(reply.into_inner());
    }
    node
}
