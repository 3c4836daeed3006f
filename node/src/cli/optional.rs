//! Asks a cluster for details that a command can do without.

use std::time::Duration;

use dolomedes_netproto::wire::ClientError;
use tonic::Code;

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
        // Every role may make these calls, but a node that does not know one asks for the admin role.
        Ok(Err(ClientError::Refused(status)))
            if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) =>
        {
            return Ok(None);
        }
        Ok(Err(error)) => eprintln!("warning: cannot check {subject}: {error}"),
        Err(_) => eprintln!("warning: cannot check {subject}: no answer"),
    }
    Err(Failed)
}
