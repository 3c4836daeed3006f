//! Checks the results of jobs for their gauges. That asks other nodes, so it runs beside the passes and holds up no round.

use std::mem;

use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;
use tonic::Status;

use super::{Actions, JOB_TIMEOUT, Timetable};
use crate::{jobs::Listed, results::shortfalls, rpc::failed};

const CHECKS_AT_ONCE: usize = 2;

/// A job as it was when its check came due.
pub(super) struct Check {
    pub listed: Listed,
    pub is_continuous: bool,
}

impl Timetable {
    /// Runs the checks that are due. One that fails comes due again later.
    pub(super) async fn check_results(&self, actions: &dyn Actions) {
        let due = mem::take(&mut self.memory.lock().checks);
        let run = |check: Check| async move {
            let limit = self.jobs.node.extend(JOB_TIMEOUT / 2);
            if let Ok(Ok(Some(is_incomplete))) = timeout(limit, self.is_incomplete(&check, actions)).await
                && let Some(watch) = self.memory.lock().watches.get_mut(&check.listed.id)
            {
                watch.is_incomplete = Some(is_incomplete);
            }
        };
        stream::iter(due.into_values()).for_each_concurrent(CHECKS_AT_ONCE, run).await;
    }

    /// `None` if another round has started, whose counts would be taken for those of the last one.
    async fn is_incomplete(&self, check: &Check, actions: &dyn Actions) -> Result<Option<bool>, Status> {
        let Listed { name, info, refreshes, .. } = &check.listed;
        let store = &self.supervisor.store;
        if check.is_continuous && store.audit(name).await?.to_repair(true).is_some() {
            actions.repair(name).await?;
        }

        let verdict = shortfalls::of_job(store, info).await?;
        let outlook = self.jobs.node.outlook(&info.name).await.map_err(failed)?;
        let is_same_round = outlook.is_some_and(|it| it.refreshes == *refreshes);
        Ok(is_same_round.then_some(!verdict.shortfalls.is_empty()))
    }
}
