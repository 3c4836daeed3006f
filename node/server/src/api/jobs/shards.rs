//! The calls for a job with shards that its head cannot answer alone.

use std::time::Duration;

use bytes::Bytes;
use dolomedes_netproto::wire::v1::{self, jobs_server::Jobs as _};
use dolomedes_raft::{
    cluster::ClusterNode,
    command::shards::{HeadReport, Query, shard_name},
    group::Group,
};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::timeout;
use tonic::{Request, Status};

use super::{JobService, queue_name};
use crate::{
    api::read,
    jobs::{FrontierName, PREFIX},
};

/// How long a read waits for a shard that it can do without.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Open circuit breakers that a job shows.
const MAX_BREAKERS: usize = 1_000;

/// Refuses the name of a shard, for a call that changes a job.
pub(super) fn require_whole(name: &str) -> Result<(), Status> {
    let name = FrontierName::new(name);
    if name.is_shard() {
        return Err(Status::invalid_argument(format!(
            "`{name}` is a shard; change the job `{}`",
            name.job()
        )));
    }
    Ok(())
}

/// The groups for the shards of a new job whose head is in `first`.
pub(super) async fn choose_groups(node: &ClusterNode, first: u32, shards: u32) -> Result<Vec<u32>, Status> {
    node.update_groups().await.map_err(Status::unavailable)?;
    let groups: Vec<u32> = node.queue_groups().collect();
    if shards as usize > groups.len() {
        return Err(Status::failed_precondition(format!(
            "--shards {shards} needs as many queue groups, but the cluster has {}; add some with `dolomedes cluster \
             placement --groups {shards}`",
            groups.len()
        )));
    }
    Ok(groups.iter().cycle().skip(first.saturating_sub(1) as usize).take(shards as usize).copied().collect())
}

/// The queue `name` if it is a head. For the leader of its group.
pub(in crate::api) async fn head(group: &Group, name: &str) -> Result<Option<HeadReport>, Status> {
    if !name.starts_with(PREFIX) {
        return Ok(None);
    }
    let (query, now) = (Query::of(name), group.now());
    Ok(read(group, move |state| state.shard_report(&query, now)).await?.head)
}

/// The payload of a URL that has ended in one of these shards of `job`.
pub(super) async fn find_ended(
    node: &ClusterNode,
    job: &str,
    groups: &[u32],
    fingerprint: u128,
) -> Option<Bytes> {
    let ask = |group: &u32| {
        let query =
            Query { find: Some(fingerprint.into()), ..Query::of(shard_name(&queue_name(job), *group)) };
        timeout(node.extend(TIMEOUT), node.shard_report(*group, query))
    };
    let mut answers: FuturesUnordered<_> = groups.iter().map(ask).collect();
    while let Some(answer) = answers.next().await {
        if let Some(found) = answer.ok().and_then(Result::ok).and_then(|report| report.found) {
            return Some(found);
        }
    }
    None
}

impl JobService {
    /// The open circuit breakers in those shards of a job that answer.
    pub(super) async fn breakers_of_shards(&self, job: &str, head: &HeadReport) -> Vec<v1::OpenBreaker> {
        let with_work = head
            .state
            .ledger
            .iter()
            .filter(|entry| !entry.is_unavailable && entry.summary.counters().ready > 0);
        let shown = with_work.map(|entry| {
            timeout(
                self.0.node.extend(TIMEOUT),
                self.show_job(Request::new(v1::ShowJobRequest { name: shard_name(job, entry.group) })),
            )
        });
        let shown = join_all(shown).await.into_iter().flatten().flatten();
        shown.flat_map(|shard| shard.into_inner().open_breakers).take(MAX_BREAKERS).collect()
    }
}
