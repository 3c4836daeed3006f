//! Asks a cluster for details that a command can do without.

use std::time::Duration;

use dolomedes_netproto::wire::ClientError;
use tonic::Code;

const TIMEOUT: Duration = Duration::from_secs(5);

/// `None` if the node is too old to know. Any other failure is also a warning that names `subject`.
pub(super) async fn fetch<T>(subject: &str, call: impl Future<Output = Result<T, ClientError>>) -> Option<T> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(Ok(answer)) => return Some(answer),
        // Every role may make these calls, but a node that does not know one asks for the admin role.
        Ok(Err(ClientError::Refused(status)))
            if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {}
        Ok(Err(error)) => eprintln!("warning: cannot check {subject}: {error}"),
        Err(_) => eprintln!("warning: cannot check {subject}: no answer"),
    }
    None
}
