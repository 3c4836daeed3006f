//! Asks a cluster for details that a command can do without.

use std::time::Duration;

use dolomedes_netproto::wire::ClientError;
use dolomedes_rpc::describe::is_unknown_call;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A call failed, and a warning has said so.
pub(super) struct Failed;

/// `None` if the node is too old to know. Any other failure is also a warning that names `subject`.
pub(super) async fn fetch<T>(subject: &str, call: impl Future<Output = Result<T, ClientError>>) -> Option<T> {
    try_fetch(subject, call).await.unwrap_or_default()
}

/// Like [`fetch`], but tells a failure from an old node.
pub(super) async fn try_fetch<T>(
    subject: &str,
    call: impl Future<Output = Result<T, ClientError>>,
) -> Result<Option<T>, Failed> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(Ok(answer)) => return Ok(Some(answer)),
        Ok(Err(ClientError::Refused(status))) if is_unknown_call(&status) => return Ok(None),
        Ok(Err(error)) => eprintln!("warning: cannot check {subject}: {error}"),
        Err(_) => eprintln!("warning: cannot check {subject}: no answer"),
    }
    Err(Failed)
}
