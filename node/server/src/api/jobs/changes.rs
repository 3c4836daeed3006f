//! All that changes the spec of a job: the UpdateJob and ChangeJob calls, and the repair of lost records.

use std::time::Duration;

use dolomedes_crawl::config::difference::{Difference, without};
use dolomedes_netproto::wire::ext::{
    ChangeJobReply, ChangeJobRequest, OptionDifference, job_changes_client::JobChangesClient,
    job_changes_server::JobChanges,
};
use dolomedes_options::JobOptions;
use dolomedes_raft::{command::QueueState, group::Group, machine::read::QueueInfo};
use tokio::{sync::Mutex, time::timeout};
use tonic::{Request, Status};

use super::{
    AFTER_UPDATE, JobService, bad, cancelled, check_sinks, config_of, describe, find, forbidden, shards,
};
use crate::{
    api::{Answer, submit, there},
    jobs::{Change, Changes, Spec, frontiers::settle, spec::newest_option},
};

/// How long a round waits to learn whether records are lost.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(6);

/// Serializes the read-modify-write of specs on the leader.
pub(super) static UPDATING: Mutex<()> = Mutex::const_new(());

#[tonic::async_trait]
impl JobChanges for JobService {
    async fn change_job(&self, request: Request<ChangeJobRequest>) -> Answer<ChangeJobReply> {
        let group = self.group_of(&request.get_ref().name);
        let ChangeJobRequest { options, is_whole, .. } = request.get_ref();
        self.require_own_credentials(&request, given_options(options, *is_whole))?;
        let here = |group, request| self.change(group, request);
        self.0.rpc.serve(group, request, here, there!(JobChangesClient.change_job)).await
    }
}

/// The options that a change sets. `is_whole`: `json` has all of the job's options.
pub(super) fn given_options(json: &str, is_whole: bool) -> anyhow::Result<JobOptions> {
    if is_whole { Spec::options(json) } else { Changes::parse(json)?.given() }
}

pub(super) async fn stored(group: &Group, name: &str) -> Result<(QueueInfo, Spec), Status> {
    let (info, spec) = find(group, name).await?;
    let spec = Spec::read(&spec.unwrap_or_default())
        .map_err(|error| Status::failed_precondition(format!("{error:#}")))?;
    Ok((info, spec))
}

impl JobService {
    /// Runs on the leader of the job's group.
    pub(super) async fn change(
        &self,
        group: Group,
        request: ChangeJobRequest,
    ) -> Result<ChangeJobReply, Status> {
        let name = &request.name;
        shards::require_whole(name)?;
        let given = given_options(&request.options, request.is_whole).map_err(bad)?;
        self.0.supervisor.policy.check(&given).map_err(forbidden)?;

        // Only the given sinks: the others may be down, or wait for their own update.
        let (_, old, mut change) = self.plan_change(&group, &request).await?;
        change.spec.options.sink =
            if request.is_whole { without(&given.sink, &old.options.sink) } else { given.sink };
        if !change.spec.options.sink.is_empty() {
            self.0.supervisor.policy.admit(name, &change.spec.options).map_err(forbidden)?;
            // The check creates tables.
            if !request.dry_run {
                check_sinks(&config_of(&change.spec)?, &change.spec).await?;
            }
        }

        let turn = UPDATING.lock().await;
        let (info, old, change) = self.plan_change(&group, &request).await?;
        if !request.dry_run {
            if change.has("every") {
                super::rounds::set_schedule(&group, info.id, &change.spec, old.options.every.is_some())
                    .await?;
            }
            submit(&group, change.spec.to_command(&info).map_err(bad)?, None).await?;
            drop(turn);
            self.announce(name, &info).await;
            if change.spec.options.every.is_some() {
                self.repair_losses(&group, name).await?;
            }
        }

        let (info, stored) = find(&group, name).await?;
        let to_wire =
            |Difference { option, removed, added, notes }| OptionDifference { option, removed, added, notes };
        let differences = change.differences.into_iter().map(to_wire).collect();
        Ok(ChangeJobReply { job: Some(describe(group.number(), info, stored.as_ref())), differences })
    }

    /// The job, its spec, and a change that is valid.
    async fn plan_change(
        &self,
        group: &Group,
        request: &ChangeJobRequest,
    ) -> Result<(QueueInfo, Spec, Change), Status> {
        let (info, old) = stored(group, &request.name).await?;
        let change = Change::new(&old, request).map_err(bad)?;
        // A call that is repeated after a failover meets its own change, which is no conflict.
        let revision = old.revision();
        if !request.replaces.is_empty() && request.replaces != revision && change.spec.revision() != revision
        {
            return Err(Status::failed_precondition(
                "the job has been changed since you read it, so nothing was changed; read it again",
            ));
        }
        // A cancelled job still delivers its records.
        if info.state == QueueState::Cancelled && !change.only_output() {
            return Err(cancelled(&request.name));
        }
        for (version, option) in
            change.since.clone().into_iter().chain(newest_option(&change.spec.options).map_err(bad)?)
        {
            self.0.rpc.require(version, &format!("job update --{option}")).await?;
        }
        config_of(&change.spec)?;
        Ok((info, old, change))
    }

    /// The URLs of the caller's next command must get the new spec.
    async fn announce(&self, name: &str, info: &QueueInfo) {
        if info.is_head() {
            settle(&self.0.node, &info.name).await;
        }
        self.ask_nodes(name, Some(AFTER_UPDATE)).await;
    }

    /// Has the job's next round write everything again, if records are missing that no round has made up for. Runs on the leader of
    /// the job's group.
    pub(super) async fn repair_losses(&self, group: &Group, name: &str) -> Result<(), Status> {
        let (info, spec) = stored(group, name).await?;
        let is_continuous = spec.options.every.is_some();
        let is_between_rounds = info.counters.ready + info.counters.delayed + info.counters.leased == 0
            || info.state == QueueState::BudgetReached;
        if !is_continuous && !is_between_rounds {
            return Ok(());
        }

        // A round that starts without the answer has the loss in its verdict.
        let Ok(Ok(audit)) = timeout(self.0.node.extend(AUDIT_TIMEOUT), self.0.store.audit(name)).await else {
            return Ok(());
        };
        let Some(losses) = audit.to_repair(is_continuous) else { return Ok(()) };

        let turn = UPDATING.lock().await;
        let (info, mut spec) = stored(group, name).await?;
        spec.repair_in(audit.round + 1, losses);
        submit(group, spec.to_command(&info).map_err(bad)?, None).await?;
        drop(turn);
        tracing::info!(job = name, "records are missing, so the next round writes every page and item again");
        self.announce(name, &info).await;
        Ok(())
    }
}
