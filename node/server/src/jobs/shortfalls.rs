//! Reads whether a job's result is complete, from the leaders of its queue and its shards.

use dolomedes_crawl::status::completeness::{self, Progress};
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    cluster::ClusterNode,
    command::{
        QueueState,
        shards::{Query, shard_name},
        shortfalls::SINCE,
    },
    group::SubmitError,
    machine::read::QueueInfo,
};
use futures_util::future::try_join_all;

/// `info` was read first, so the account of a job that has ended there is final.
pub async fn of_job(node: &ClusterNode, info: &QueueInfo) -> Result<v1::ShortfallList, SubmitError> {
    if node.cluster_version() < SINCE {
        return Ok(v1::ShortfallList::default());
    }
    let ask = |group, name: String| node.shard_report(group, Query { with_account: true, ..Query::of(name) });
    let own = ask(node.group_of(&info.name), info.name.clone()).await?;
    let mut account = own.account.unwrap_or_default();
    if own.head.is_some() {
        let shards = own.groups.iter().map(|group| ask(*group, shard_name(&info.name, *group)));
        for shard in try_join_all(shards).await? {
            for total in shard.account.unwrap_or_default().totals {
                account.add(total.count, total.example);
            }
        }
    }
    let progress = match info.state {
        QueueState::Running | QueueState::Paused => Progress::Going,
        QueueState::Finished if node.outlook(&info.name).await?.is_some_and(|it| it.reached_nothing) => {
            Progress::ReachedNothing
        }
        QueueState::Finished | QueueState::BudgetReached => Progress::Ended,
        QueueState::Cancelled => Progress::Stopped,
    };
    Ok(completeness::of(account, progress))
}
