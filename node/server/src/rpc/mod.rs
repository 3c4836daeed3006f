//! What every gRPC service needs: the [service layer](crate::service) with statuses as errors, and calls to other nodes.

mod forward;

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    command::{Command, Refusal, Reply},
    group::{Group, SubmitError},
    machine::read::State,
};
use tonic::Status;

use crate::service::{self, Error, Operation};

pub(crate) use self::forward::{FORWARDED, Forwarder, MAX_FORWARDED_BYTES, Traffic, pass_stream_on, there};

/// The result of a gRPC method.
pub(crate) type Answer<T> = Result<tonic::Response<T>, Status>;

/// Submits `command`, as an idempotent request if the call has an operation id.
pub(crate) async fn submit(
    group: &Group,
    command: Command,
    operation: Option<v1::OperationId>,
) -> Result<Reply, Status> {
    let operation = operation.map(|id| {
        let client = <[u8; 16]>::try_from(id.client.as_ref())
            .map_err(|_| Status::invalid_argument("operation.client must be 16 bytes"))?;
        let client = u128::from_be_bytes(client);
        Ok::<_, Status>(Operation { client, sequence: id.sequence, is_opening: id.opening })
    });
    Ok(service::submit(group, command, operation.transpose()?).await?)
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::Submit(error) => failed(error),
            Error::Refused(refusal) => refused(&refusal),
            Error::Storage(_) => Self::internal(text),
            Error::Unavailable(_) => Self::unavailable(text),
            Error::TooManyLookups => Self::resource_exhausted(text),
            Error::Unauthenticated(_) => Self::unauthenticated(text),
            Error::Compacted { .. } => Self::out_of_range(text),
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
    Ok(service::read(group, read).await?)
}
