//! Asks a cluster for details that a command can do without.

use std::time::Duration;

use dolomedes_netproto::wire::{Client, ClientError, Connection};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Response, Status};

const TIMEOUT: Duration = Duration::from_secs(5);

/// `None` after a warning that names `subject`.
pub(super) async fn fetch<T>(
    client: &Client,
    subject: &str,
    call: impl Future<Output = Result<T, ClientError>>,
) -> Option<T> {
    let mut call = std::pin::pin!(call);
    let mut answer = timeout(TIMEOUT, &mut call).await;
    if answer.is_err() {
        // The call may have been the first, and so have measured the round trip.
        answer = timeout(client.extend(Duration::ZERO), call).await;
    }
    match answer {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(error)) => eprintln!("warning: cannot check {subject}: {error}"),
        Err(_) => eprintln!("warning: cannot check {subject}: no answer"),
    }
    None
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
