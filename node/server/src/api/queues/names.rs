//! Finding a queue by its name.

use std::sync::Arc;

use dolomedes_raft::{
    command::QueueId,
    group::{Group, NamedQueue},
};
use tonic::Status;

use super::super::failed;
use crate::jobs::PREFIX as JOB_PREFIX;

/// Rejects job queues. This service may only read and redrive them, because a job has more state than its messages.
pub(super) fn check_own(queue: &str) -> Result<(), Status> {
    match queue.strip_prefix(JOB_PREFIX) {
        None => Ok(()),
        Some(job) => Err(Status::failed_precondition(format!(
            "`{queue}` belongs to the job `{job}`; use `dolomedes job` to change it"
        ))),
    }
}

/// The id of a queue that does not belong to a job.
pub(super) async fn own_queue(group: &Group, name: &str) -> Result<QueueId, Status> {
    check_own(name)?;
    queue_id(group, name).await
}

/// A queue's id.
pub(super) async fn queue_id(group: &Group, name: &str) -> Result<QueueId, Status> {
    named_queue(group, name).await.map(|queue| queue.id)
}

/// Looks up a queue. Its id is immutable, so a local read suffices. A linearizable read is needed only if the queue is
/// missing, or if this leader has not yet applied the entries of earlier terms.
pub(super) async fn named_queue(group: &Group, name: &str) -> Result<Arc<NamedQueue>, Status> {
    let find = || group.queue(name).map_err(|error| Status::internal(error.to_string()));
    if group.watch().borrow().settled
        && let Some(found) = find()?
    {
        return Ok(found);
    }
    group.linearizable().await.map_err(failed)?;
    find()?.ok_or_else(|| no_queue(name))
}

pub(super) fn no_queue(name: &str) -> Status {
    Status::not_found(format!("there is no queue `{name}`; create it first"))
}
