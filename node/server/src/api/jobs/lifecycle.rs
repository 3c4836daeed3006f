//! The UpdateJob and DeleteJob calls.

use dolomedes_crawl::crawl::queue_rules;
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    cluster::ClusterNode,
    command::{Command, QueueState, shards::SEPARATOR},
    group::Group,
    machine::read::QueueInfo,
};
use tokio::sync::Mutex;
use tonic::Status;

use super::{bad, cancelled, check_sinks, config_of, describe, find, forbidden, queue_name};
use crate::{
    api::{failed, read, submit},
    jobs::{Changes, Policy, Spec, frontiers::settle},
};

/// The cluster version whose nodes notice updated and deleted jobs.
pub(super) const SINCE: u32 = 2;
/// Checkpoints read at a time; each has up to 1 MiB.
const CHECKPOINT_BATCH: usize = 32;

/// Serializes the read-modify-write of specs on the leader.
pub(super) static UPDATING: Mutex<()> = Mutex::const_new(());

/// Runs on the leader of the job's group.
pub(super) async fn update(
    node: &ClusterNode,
    policy: &Policy,
    group: Group,
    request: v1::UpdateJobRequest,
) -> Result<v1::Job, Status> {
    let changes = Changes::parse(&request.options).map_err(bad)?;
    let given = changes.given().map_err(bad)?;
    policy.check(&given).map_err(forbidden)?;
    if !given.sink.is_empty() {
        // Only the given sinks: the others may be down, or wait for their own update.
        let (_, mut spec) = changed(&group, &request.name, &changes).await?;
        spec.options.sink = given.sink;
        policy.admit(&request.name, &spec.options).map_err(forbidden)?;
        check_sinks(&config_of(&spec)?, &spec).await?;
    }
    let turn = UPDATING.lock().await;
    let (info, spec) = changed(&group, &request.name, &changes).await?;
    let config = config_of(&spec)?;
    if changes.has("every") {
        let had_every =
            Spec::read(&find(&group, &request.name).await?.1.unwrap_or_default()).map_err(bad)?.options.every;
        super::rounds::set_schedule(&group, info.id, &spec, had_every.is_some()).await?;
    }
    let configure = Command::ConfigureQueue {
        queue: info.id,
        config: queue_rules(&config, info.config.retention_ms),
        spec: Some(spec.bytes().map_err(bad)?.into()),
    };
    submit(&group, configure, None).await?;
    drop(turn);
    if info.is_head() {
        settle(node, &info.name).await;
    }
    let (info, stored) = find(&group, &request.name).await?;
    Ok(describe(group.number(), info, stored.as_ref()))
}

/// The job, and its spec with the changes.
async fn changed(group: &Group, name: &str, changes: &Changes) -> Result<(QueueInfo, Spec), Status> {
    let (info, stored) = find(group, name).await?;
    // A cancelled job still delivers its records.
    if info.state == QueueState::Cancelled && !changes.only_output() {
        return Err(cancelled(name));
    }
    let mut spec = Spec::read(&stored.unwrap_or_default())
        .map_err(|error| Status::failed_precondition(format!("{error:#}")))?;
    changes.apply(&mut spec).map_err(bad)?;
    Ok((info, spec))
}

/// Runs on the leader of group 0. The queue goes last, so an interrupted call leaves a cancelled job that can be deleted
/// again, and a new job of the same name never inherits checkpoints.
pub(super) async fn delete(
    node: &ClusterNode,
    meta: Group,
    request: v1::DeleteJobRequest,
) -> Result<v1::DeleteJobReply, Status> {
    let name = queue_name(&request.name);
    let group = node.group_of(&name);
    let Some((info, _)) = node.queue(group, &name).await.map_err(failed)? else {
        return Ok(v1::DeleteJobReply { deleted: false });
    };
    let webhook = format!("{}{}", crate::jobs::spec::WEBHOOK_PREFIX, request.name);
    submit(&meta, removal(webhook), None).await?;
    // Both commands are refused only if a concurrent call has already dropped the queue.
    let cancel = Command::SetQueueState { queue: info.id, state: QueueState::Cancelled };
    node.submit(group, cancel).await.map_err(failed)?;
    delete_checkpoints(&meta, &format!("{name}/")).await?;
    delete_checkpoints(&meta, &format!("{name}{SEPARATOR}")).await?;
    // The leaders of its shards drop them when they find it gone.
    node.submit(group, Command::DropQueue { queue: info.id }).await.map_err(failed)?;
    Ok(v1::DeleteJobReply { deleted: true })
}

async fn delete_checkpoints(meta: &Group, prefix: &str) -> Result<(), Status> {
    loop {
        let prefix = prefix.to_owned();
        let found = read(meta, move |state| state.checkpoints(&prefix, None, CHECKPOINT_BATCH)).await?;
        let last = found.len() < CHECKPOINT_BATCH;
        for (name, _) in found {
            submit(meta, removal(name), None).await?;
        }
        if last {
            return Ok(());
        }
    }
}

fn removal(name: String) -> Command {
    Command::SetCheckpoint { name, expect: None, value: None, keep: 0, guard: None }
}
