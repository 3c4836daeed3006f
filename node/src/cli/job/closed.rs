//! Asks the nodes why they do not crawl a running job.

use std::collections::BTreeMap;

use dolomedes_netproto::wire::{
    Client,
    v1::{self, jobs_client::JobsClient},
};
use dolomedes_server::jobs::{SLEEPING, WAITING};
use futures_util::future::join_all;

use crate::cli::optional;

/// Why a node has not opened a job.
pub(super) struct Closed {
    /// `sleeping` or `waiting`.
    pub state: &'static str,
    pub reason: String,
}

/// The answers of those `nodes` that are idle.
pub(super) async fn on_nodes(
    client: &Client,
    job: &v1::Job,
    nodes: &[(u64, Result<v1::JobOnNodeReply, String>)],
) -> BTreeMap<u64, Closed> {
    let mut calls = Vec::new();
    for (node, reply) in nodes {
        if job.state() == v1::JobState::Running && reply.as_ref().is_ok_and(|reply| !reply.working) {
            calls.push(ask(client, &job.name, *node));
        }
    }
    join_all(calls).await.into_iter().flatten().collect()
}

async fn ask(client: &Client, name: &str, node: u64) -> Option<(u64, Closed)> {
    let call = |connection| async move {
        JobsClient::new(connection)
            .job_on_node(v1::JobOnNodeRequest { name: name.to_owned(), node, lines: 0 })
            .await
    };
    let reply = optional::fetch(&format!("why node {node} is idle"), client.with_members(call)).await?;
    for (key, state) in [(SLEEPING, "sleeping"), (WAITING, "waiting")] {
        if let Some(reason) = reply.metadata().get(key) {
            return Some((node, Closed { state, reason: reason.to_str().ok()?.to_owned() }));
        }
    }
    None
}
