//! Asks a cluster for the problems that `job` and `cluster health` show.

use dolomedes_netproto::{
    call,
    wire::{
        Client,
        v1::{self, problems_client::ProblemsClient},
    },
};
use futures_util::FutureExt as _;

use super::optional;

/// Empty after a warning.
pub(super) fn fetch(client: &Client) -> impl Future<Output = v1::ProblemReport> {
    let call = |to| call!(to, ProblemsClient.list_problems(v1::ListProblemsRequest {}));
    optional::start(client, "the sinks and snapshots", call).map(Option::unwrap_or_default)
}
