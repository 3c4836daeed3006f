//! Checks the results of jobs for their gauges. That asks other nodes, so it runs beside the passes and holds up no round.

use std::{mem, sync::Arc, time::Duration};

use dolomedes_crawl::status::completeness::stops_at_budget;
use dolomedes_raft::machine::read::QueueInfo;
use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;
use tonic::Status;

use super::{Actions, JOB_TIMEOUT, Timetable, watch::Verdict};
use crate::{
    jobs::{FrontierName, JobId, Listed},
    results::{Store, shortfalls},
    rpc::failed,
};

const CHECKS_AT_ONCE: usize = 2;
/// How long a check may hold up the next round.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A job as it was when its check came due.
pub(super) struct Check {
    pub listed: Listed,
    pub is_continuous: bool,
}

impl Verdict {
    async fn of(store: &Arc<Store>, info: &QueueInfo) -> Result<Self, Status> {
        let list = shortfalls::of_job(store, info).await?;
        let mut held_since_ms = None;
        if list.sites.iter().any(|site| site.state == "held") {
            let publication = store.publication(&FrontierName::of_queue(info)).await;
            let publication = publication.map_err(|error| Status::unavailable(error.to_string()))?;
            let holds =
                publication.into_iter().flat_map(|it| it.sites.into_values()).filter_map(|site| site.hold);
            held_since_ms = holds.map(|hold| hold.since_ms).min();
        }
        Ok(Self { is_incomplete: !list.shortfalls.is_empty() && !stops_at_budget(&list), held_since_ms })
    }
}

impl Timetable {
    /// Takes the verdict on a round just before the next begins, after which no check could.
    pub(crate) async fn note_last_round(&self, id: JobId, info: &QueueInfo) {
        let limit = self.jobs.node.extend(LAST_CHECK_TIMEOUT);
        if let Ok(Ok(verdict)) = timeout(limit, Verdict::of(&self.supervisor.store, info)).await
            && let Some(watch) = self.memory.lock().watches.get_mut(&id)
        {
            watch.verdict = Some(verdict);
        }
    }

    /// Runs the checks that are due. One that fails comes due again later.
    pub(super) async fn check_results(&self, actions: &dyn Actions) {
        let due = mem::take(&mut self.memory.lock().checks);
        let run = |check: Check| async move {
            let limit = self.jobs.node.extend(JOB_TIMEOUT / 2);
            if let Ok(Ok(Some(verdict))) = timeout(limit, self.verdict(&check, actions)).await
                && let Some(watch) = self.memory.lock().watches.get_mut(&check.listed.id)
            {
                watch.verdict = Some(verdict);
            }
        };
        stream::iter(due.into_values()).for_each_concurrent(CHECKS_AT_ONCE, run).await;
    }

    /// `None` if another round has started, whose counts would be taken for those of the last one.
    async fn verdict(&self, check: &Check, actions: &dyn Actions) -> Result<Option<Verdict>, Status> {
        let Listed { name, info, refreshes, .. } = &check.listed;
        let store = &self.supervisor.store;
        if check.is_continuous && store.audit(name).await?.to_repair(true).is_some() {
            actions.repair(name).await?;
        }

        let verdict = Verdict::of(store, info).await?;
        let outlook = self.jobs.node.outlook(&info.name).await.map_err(failed)?;
        let is_same_round = outlook.is_some_and(|it| it.refreshes == *refreshes);
        Ok(is_same_round.then_some(verdict))
    }
}
