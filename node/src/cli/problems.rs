//! Asks a cluster for the problems that `job` and `cluster health` show.

use std::time::Duration;

use dolomedes_netproto::wire::{
    Client, ClientError,
    v1::{self, problems_client::ProblemsClient},
};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Empty if the node is too old to know. Any other failure is a warning, since the caller has more to show.
pub(super) async fn fetch(client: &Client) -> v1::ProblemReport {
    let call = |connection| async move {
        ProblemsClient::new(connection).list_problems(v1::ListProblemsRequest {}).await
    };
    match tokio::time::timeout(TIMEOUT, client.with_members(call)).await {
        Ok(Ok(report)) => return report.into_inner(),
        Ok(Err(ClientError::Refused(status))) if status.code() == tonic::Code::Unimplemented => {}
        Ok(Err(error)) => eprintln!("warning: cannot check the sinks and snapshots: {error}"),
        Err(_) => eprintln!("warning: cannot check the sinks and snapshots: no answer"),
    }
    v1::ProblemReport::default()
}
