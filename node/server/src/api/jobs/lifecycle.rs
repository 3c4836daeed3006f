//! The DeleteJob call.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    command::{Command, QueueState, shards::SEPARATOR},
    group::Group,
};
use tonic::Status;

use super::queue_name;
use crate::{
    api::{Api, failed, read, submit},
    jobs::{Spec, public_id},
};

/// Checkpoints read at a time; each has up to 1 MiB.
const CHECKPOINT_BATCH: usize = 32;

/// Runs on the leader of group 0. The queue goes last, so an interrupted call leaves a cancelled job that can be deleted
/// again, and a new job of the same name never inherits checkpoints.
pub(super) async fn delete(
    api: &Api,
    meta: Group,
    request: v1::DeleteJobRequest,
) -> Result<v1::DeleteJobReply, Status> {
    let node = &api.node;
    let name = queue_name(&request.name);
    let group = node.group_of(&name);
    let Some((info, spec)) = node.queue(group, &name).await.map_err(failed)? else {
        return Ok(v1::DeleteJobReply { deleted: false });
    };
    if !request.id.is_empty() && request.id != public_id((group, info.id)) {
        return Ok(v1::DeleteJobReply { deleted: false });
    }
    let webhook = format!("{}{}", crate::jobs::spec::WEBHOOK_PREFIX, request.name);
    submit(&meta, removal(webhook), None).await?;
    // Both commands are refused only if a concurrent call has already dropped the queue.
    let cancel = Command::SetQueueState { queue: info.id, state: QueueState::Cancelled };
    node.submit(group, cancel).await.map_err(failed)?;
    delete_checkpoints(&meta, &format!("{name}/")).await?;
    delete_checkpoints(&meta, &format!("{name}{SEPARATOR}")).await?;
    if let Some(key) = Spec::read(&spec).ok().and_then(|spec| spec.options.seeds_from) {
        let forgotten = super::streams::forget(api, &request.name, key).await;
        forgotten.map_err(|error| Status::unavailable(error.to_string()))?;
    }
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
