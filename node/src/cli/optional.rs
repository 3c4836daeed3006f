//! Asks a cluster for details that a command can do without.

use std::time::Duration;

use dolomedes_netproto::wire::{Client, ClientError, Connection};
use dolomedes_rpc::describe::is_unknown_call;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Response, Status};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A call failed, and a warning has said so.
pub(super) struct Failed;

/// `None` if the node is too old to know. Any other failure is also a warning that names `subject`.
pub(super) async fn fetch<T>(
    client: &Client,
    subject: &str,
    call: impl Future<Output = Result<T, ClientError>>,
) -> Option<T> {
    try_fetch(client, subject, call).await.unwrap_or_default()
}

/// Like [`fetch`], but tells a failure from an old node.
pub(super) async fn try_fetch<T>(
    client: &Client,
    subject: &str,
    call: impl Future<Output = Result<T, ClientError>>,
) -> Result<Option<T>, Failed> {
    let mut call = std::pin::pin!(call);
    let mut answer = timeout(TIMEOUT, &mut call).await;
    if answer.is_err() {
        // The call may have been the first, and so have measured the round trip.
        answer = timeout(client.extend(Duration::ZERO), call).await;
    }
    match answer {
        Ok(Ok(answer)) => return Ok(Some(answer)),
        Ok(Err(ClientError::Refused(status))) if is_unknown_call(&status) => return Ok(None),
        Ok(Err(error)) => eprintln!("warning: cannot check {subject}: {error}"),
        Err(_) => eprintln!("warning: cannot check {subject}: no answer"),
    }
    Err(Failed)
}

/// Like [`fetch`] for a read, which starts at once. Only awaiting it can cause the warning.
pub(super) fn start<T, F>(
    client: &Client,
    subject: &'static str,
    call: impl Fn(Connection) -> F + Send + Sync + 'static,
) -> impl Future<Output = Option<T>>
where
    T: Send + 'static,
    F: Future<Output = Result<Response<T>, Status>> + Send,
{
    let caller = client.clone();
    let reading = AbortOnDropHandle::new(tokio::spawn(async move { caller.read(call).await }));
    fetch(client, subject, async {
        let reply =
            reading.await.map_err(|error| ClientError::Refused(Status::internal(error.to_string())))?;
        Ok(reply?.into_inner())
    })
}
