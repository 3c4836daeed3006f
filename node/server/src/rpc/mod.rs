//! What every gRPC service needs: reads and writes of a Raft group that fail with a status, and calls to other nodes.

mod forward;

use std::time::Duration;

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    command::{Command, Refusal, Reply},
    group::{Group, SubmitError},
    machine::read::State,
};
use tonic::Status;

pub(crate) use self::forward::{
    FORWARDED, Forwarder, LEADER_TIMEOUT, MAX_FORWARDED_BYTES, Traffic, pass_stream_on, there,
};

/// How long a stream outlasts the loss of its quorum, so that a busy moment does not end it.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a gRPC method.
pub(crate) type Answer<T> = Result<tonic::Response<T>, Status>;

/// Submits `command`, as an idempotent request if the call has an operation id.
pub(crate) async fn submit(
    group: &Group,
    command: Command,
    operation: Option<v1::OperationId>,
) -> Result<Reply, Status> {
    let opening = operation.as_ref().is_some_and(|operation| operation.opening);
    let command = match operation {
        None => command,
        Some(operation) => {
            let client = <[u8; 16]>::try_from(operation.client.as_ref())
                .map_err(|_| Status::invalid_argument("operation.client must be 16 bytes"))?;
            let client = u128::from_be_bytes(client);
            Command::Once { client, sequence: operation.sequence, command: Box::new(command) }
        }
    };
    if !opening {
        return judge(group.submit(command).await.map_err(failed)?);
    }
    let reply = group.submit(command.clone()).await.map_err(failed)?;
    match (reply, command) {
        // A client's first operations register it.
        (Reply::Refused(Refusal::NoClient(_)), Command::Once { client, sequence, command }) => {
            let opened = group.submit(Command::OpenClient { client }).await.map_err(failed)?;
            if let Reply::Refused(refusal) = opened {
                return Err(refused(&refusal));
            }
            let again = Command::Once { client, sequence, command };
            judge(group.submit(again).await.map_err(failed)?)
        }
        (reply, _) => judge(reply),
    }
}

/// Returns the error for a long-lived call once this node has lost the group's leadership, or has been without its quorum for
/// [`QUORUM_TIMEOUT`]. A leader that is cut off does not learn of its successor, so its streams would just fall silent.
pub(crate) async fn deposed(group: &Group) -> Status {
    let mut status = group.watch();
    loop {
        if status.wait_for(|status| !status.heard).await.is_err() {
            return Status::unavailable("this node is stopping; resume on another member");
        }
        let settled = async {
            status.wait_for(|status| status.heard || !status.leads).await.is_ok_and(|status| status.leads)
        };
        match tokio::time::timeout(QUORUM_TIMEOUT, settled).await {
            Ok(true) => {}
            Ok(false) => {
                return Status::unavailable("this node is no longer the leader; resume on any member");
            }
            Err(_) => {
                return Status::unavailable(
                    "this node has lost contact with its quorum; resume on another member",
                );
            }
        }
    }
}

pub(crate) fn judge(reply: Reply) -> Result<Reply, Status> {
    match reply {
        Reply::Refused(refusal) => Err(refused(&refusal)),
        reply => Ok(reply),
    }
}

pub(crate) fn failed(error: SubmitError) -> Status {
    let text = error.to_string();
    match error {
        SubmitError::Closed | SubmitError::NotLeader { .. } => Status::unavailable(text),
        SubmitError::Unknown => Status::unknown(text),
        SubmitError::Overloaded => Status::resource_exhausted(text),
        SubmitError::TooLarge { .. } => Status::invalid_argument(text),
    }
}

pub(crate) fn refused(refusal: &Refusal) -> Status {
    let text = refusal.to_string();
    match refusal {
        Refusal::NoQueue(_) | Refusal::NoNode(_) => Status::not_found(text),
        Refusal::Invalid(_) => Status::invalid_argument(text),
        Refusal::Full(_) => Status::resource_exhausted(text),
        Refusal::BadToken | Refusal::NodeRemoved(_) => Status::permission_denied(text),
        _ => Status::failed_precondition(text),
    }
}

pub(crate) fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("unexpected reply from the state machine: {reply:?}"))
}

pub(crate) fn no_job(name: &str) -> Status {
    Status::not_found(format!("there is no job `{name}`"))
}

/// Performs a linearizable read.
pub async fn read<T: Send + 'static>(
    group: &Group,
    read: impl FnOnce(&State<'_>) -> dolomedes_storage::Result<T> + Send + 'static,
) -> Result<T, Status> {
    group.linearizable().await.map_err(failed)?;
    let group = group.clone();
    let reading = tokio::task::spawn_blocking(move || {
        group.view(|reader, generation| read(&State::new(reader, group.number(), generation).at(group.now())))
    });
    match reading.await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => Err(Status::internal(error.to_string())),
        Err(_) => Err(Status::unavailable("the node is stopping")),
    }
}
