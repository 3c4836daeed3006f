//! The Rounds service: `job refresh`, and the state of a job's recrawl.

use std::time::Duration;

use dolomedes_crawl::status::budget;
use dolomedes_netproto::wire::v1::{self, rounds_client::RoundsClient, rounds_server::Rounds};
use dolomedes_raft::{
    command::{Command, QueueId, QueueState, rounds::SetRounds, shards::shard_name},
    group::Group,
    machine::read::QueueInfo,
};
use futures_util::future::join_all;
use tokio::time::timeout;
use tonic::{Request, Status};

use super::{JobService, cancelled, changes, config_of, find, queue_name};
use crate::{
    api::{Answer, Api, read, submit, there},
    jobs::{Spec, frontiers::settle},
    rpc::failed,
};

/// The most hosts at their budget whose URLs one call counts.
const MAX_COUNTED_HOSTS: u64 = 200_000;
/// How long a shard may take to count.
const SHARD_TIMEOUT: Duration = Duration::from_secs(3);

pub(in crate::api) struct RoundService(pub(in crate::api) Api);

impl RoundService {
    /// See [`v1::Round::over_host_budget`].
    async fn over_host_budget(
        &self,
        group: &Group,
        job: &str,
        info: &QueueInfo,
    ) -> Result<Option<u64>, Status> {
        if info.exhausted_keys == 0 {
            return Ok(Some(0));
        }
        let Some(head) = super::shards::head(group, &info.name).await? else {
            let (queue, is_countable) = (info.id, info.exhausted_keys <= MAX_COUNTED_HOSTS);
            return read(group, move |state| is_countable.then(|| state.over_key_budget(queue)).transpose())
                .await;
        };
        let counts = head.state.groups().into_iter().map(|shard| async move {
            let request = Request::new(v1::ShowRoundRequest { name: shard_name(job, shard) });
            timeout(self.0.node.extend(SHARD_TIMEOUT), self.show_round(request))
                .await
                .ok()?
                .ok()?
                .into_inner()
                .over_host_budget
        });
        Ok(join_all(counts).await.into_iter().sum())
    }
}

#[tonic::async_trait]
impl Rounds for RoundService {
    async fn refresh_job(&self, request: Request<v1::RefreshJobRequest>) -> Answer<v1::RefreshJobReply> {
        super::shards::require_whole(&request.get_ref().name)?;
        let group = self.0.node.group_of(&queue_name(&request.get_ref().name));
        let there = there!(RoundsClient.refresh_job);
        let here = |group, request: v1::RefreshJobRequest| async move {
            if !request.accept_sites.is_empty() {
                super::sites::accept(&self.0, &request.name, &request.accept_sites, request.accept_round)
                    .await?;
                return Ok(v1::RefreshJobReply { started: false });
            }
            // The message goes on if the client gives up, so that its next call succeeds.
            let (api, job) = (self.0.clone(), request.name.clone());
            let composed = tokio::spawn(async move { api.compose_notice(&job).await }).await;
            if let Ok(Err(error)) = composed {
                return Err(Status::unavailable(format!(
                    "--notify has yet to report the last round: {error:#}"
                )));
            }
            JobService(self.0.clone()).repair_losses(&group, &request.name).await?;
            refresh(&self.0, group, request).await
        };
        self.0.rpc.serve(group, request, here, there).await
    }

    async fn show_round(&self, request: Request<v1::ShowRoundRequest>) -> Answer<v1::Round> {
        let group = self.0.node.group_of(&queue_name(&request.get_ref().name));
        let here = |group: Group, request: v1::ShowRoundRequest| async move {
            let (info, _) = find(&group, &request.name).await?;
            let over_host_budget = self.over_host_budget(&group, &request.name, &info).await?;
            let rounds = read(&group, move |state| state.rounds(info.id)).await?.unwrap_or_default();
            let pages = info.counters.units.saturating_sub(rounds.units_before);
            Ok(v1::Round { number: rounds.round, pages, past_results: rounds.past_results, over_host_budget })
        };
        self.0.rpc.serve(group, request, here, there!(RoundsClient.show_round)).await
    }
}

async fn refresh(
    api: &Api,
    group: Group,
    request: v1::RefreshJobRequest,
) -> Result<v1::RefreshJobReply, Status> {
    let (last, _) = find(&group, &request.name).await?;
    if matches!(last.state, QueueState::Finished | QueueState::BudgetReached) {
        api.timetable.note_last_round((group.number(), last.id), &last).await;
    }

    let turn = changes::UPDATING.lock().await;
    let (info, spec) = changes::stored(&group, &request.name).await?;
    let (queue, schedule, counters) = (info.id, config_of(&spec)?.run.schedule(), info.counters);
    let started = match info.state {
        QueueState::Cancelled => return Err(cancelled(&request.name)),
        QueueState::Finished | QueueState::BudgetReached => true,
        QueueState::Running => schedule.is_some(),
        QueueState::Paused => schedule.is_some() || counters.ready + counters.delayed + counters.leased == 0,
    };
    if started {
        let frontier = api.jobs.frontier(group.number(), info.name.clone());
        budget::remember(&frontier, &request.name, &info).await.map_err(failed)?;
        set_schedule(&group, queue, &spec, schedule.is_some()).await?;
        let refresh =
            Command::SetRounds(SetRounds { queue, schedule, refresh: true, ..SetRounds::default() });
        submit(&group, refresh, None).await?;
    }
    drop(turn);
    if started && info.is_head() {
        settle(&api.node, &info.name).await;
    }
    Ok(v1::RefreshJobReply { started })
}

/// Gives a job's queue the schedule of `spec`. `had_every`: the job had one until now.
pub(super) async fn set_schedule(
    group: &Group,
    queue: QueueId,
    spec: &Spec,
    had_every: bool,
) -> Result<(), Status> {
    let schedule = config_of(spec)?.run.schedule();
    for command in dolomedes_crawl::crawl::schedule_commands(queue, schedule, had_every, false) {
        submit(group, command, None).await?;
    }
    Ok(())
}
