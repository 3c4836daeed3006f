//! Reads whether a job's result is complete, from the leaders of its queue and its shards.

use std::sync::Arc;

use dolomedes_crawl::status::{
    budget,
    completeness::{self, Omissions, Progress},
};
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    cluster::ClusterNode,
    command::{
        QueueState,
        shards::{Query, shard_name},
        shortfalls::Account,
    },
    group::SubmitError,
    machine::read::QueueInfo,
};
use futures_util::future::try_join_all;
use tonic::Status;

use super::Store;
use crate::{jobs::FrontierName, rpc::failed};

/// `info` was read first, so the account of a job that has ended there is final.
pub async fn of_job(store: &Arc<Store>, info: &QueueInfo) -> Result<v1::ShortfallList, Status> {
    let node = &*store.jobs.node;
    let mut account = account(node, &info.name).await.map_err(failed)?;
    let progress = match info.state {
        QueueState::Running | QueueState::Paused => Progress::Going,
        QueueState::Finished
            if node.outlook(&info.name).await.map_err(failed)?.is_some_and(|it| it.reached_nothing) =>
        {
            Progress::ReachedNothing
        }
        QueueState::Finished | QueueState::BudgetReached => Progress::Ended,
        QueueState::Cancelled => Progress::Stopped,
    };

    // A round that goes on has no verdict yet, but one under `--every` never gets any.
    let name = FrontierName::of_queue(info);
    let settings = store.jobs.settings(&name, (node.group_of(&info.name), info.id));
    if !name.is_shard()
        && (progress != Progress::Going
            || settings.await.map_err(failed)?.is_some_and(|it| it.every_ms.is_some()))
    {
        store.audit(&name).await?.report(&mut account);
    }
    if !name.is_shard() && progress == Progress::Ended && budget::is_reached(info) {
        let frontier = store.jobs.frontier(node.group_of(&info.name), info.name.clone());
        account.add(1, budget::shortfall(&frontier, &name, info).await.map_err(failed)?);
    }
    Ok(completeness::of(account, progress))
}

/// What the job with this queue leaves out without being incomplete.
pub async fn omissions(node: &ClusterNode, queue: &str) -> Result<Omissions, SubmitError> {
    Ok(Omissions::of(&account(node, queue).await?))
}

async fn account(node: &ClusterNode, queue: &str) -> Result<Account, SubmitError> {
    let ask = |group, name: String| node.shard_report(group, Query { with_account: true, ..Query::of(name) });
    let own = ask(node.group_of(queue), queue.to_owned()).await?;
    let mut account = own.account.unwrap_or_default();
    if own.head.is_some() {
        let shards = own.groups.iter().map(|group| ask(*group, shard_name(queue, *group)));
        for shard in try_join_all(shards).await? {
            for total in shard.account.unwrap_or_default().totals {
                account.add(total.count, total.example);
            }
        }
    }
    Ok(account)
}
