//! `job sites --accept`: takes the held rounds of some sites for right, and has the job audited again without fetching a page.

use dolomedes_crawl::publication::checkpoints::Turn;
use dolomedes_raft::{command::reconcile::Step, version::SITES_VERSION};
use tonic::Status;

use super::queue_name;
use crate::{
    api::Api,
    jobs::frontiers::{reopen, settle},
    rpc::{failed, no_job},
};

/// `round` is the one that the user has looked at, counted from 1.
pub(super) async fn accept(api: &Api, job: &str, sites: &[String], round: Option<u64>) -> Result<(), Status> {
    api.rpc.require(SITES_VERSION, "`job sites --accept`").await?;
    let frontiers = api.jobs.frontiers(job).await.map_err(failed)?.ok_or_else(|| no_job(job))?;
    let queue = queue_name(job);
    let head = api.jobs.frontier(api.node.group_of(&queue), queue.clone());
    let unavailable = |error: anyhow::Error| Status::unavailable(format!("{error:#}"));

    let turn = Turn::take(&head, job).await.map_err(unavailable)?;
    let mut publication = turn.read().await.map_err(unavailable)?.unwrap_or_default();
    for site in sites {
        let refused = |error: anyhow::Error| Status::failed_precondition(error.to_string());
        let held = publication.sites[publication.find(site).map_err(refused)?].round + 1;
        if round.is_some_and(|round| round != held) {
            return Err(Status::failed_precondition(format!(
                "the last round of `{site}` is now round {held}, so nothing was accepted; look at that one"
            )));
        }
        publication.accept(site).map_err(refused)?;
    }
    if !turn.replace(&publication).await.map_err(unavailable)? {
        return Err(Status::aborted("the job has just had another audit; look at its sites again"));
    }

    for (_, (group, id)) in frontiers.all {
        api.node.submit(group, Step::Request(()).to_command(id)).await.map_err(failed)?;
    }
    if frontiers.info.is_head() {
        reopen(&api.node, &queue).await.map_err(failed)?;
        settle(&api.node, &queue).await;
    }
    Ok(())
}
