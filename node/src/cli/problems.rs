//! Asks a cluster for the problems that `job` and `cluster health` show.

use dolomedes_netproto::wire::{
    Client,
    v1::{self, problems_client::ProblemsClient},
};
use dolomedes_rpc::call;

use super::optional;

/// Empty if the node is too old to know, or after a warning.
pub(super) async fn fetch(client: &Client) -> v1::ProblemReport {
    let call = |to| call!(to, ProblemsClient.list_problems(v1::ListProblemsRequest {}));
    let report = optional::fetch("the sinks and snapshots", client.with_members(call)).await;
    report.map(tonic::Response::into_inner).unwrap_or_default()
}
