//! A crawl's access to its queue, which is in the Raft group of an embedded node or in one of a cluster's groups.

use std::sync::Arc;

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_netproto::backoff::Backoff;
use dolomedes_raft::{
    cluster::ClusterNode,
    command::{Command, QueueId, Reply},
    group::{Group, SubmitError},
    machine::read::{QueueInfo, State},
};
use tokio_util::sync::CancellationToken;

/// The delays between attempts to reach a cluster's leader.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// A handle for commands and reads on a job's queue. Cheap to clone.
#[derive(Clone)]
pub enum Frontier {
    /// In this process.
    Embedded(Group),
    /// In a cluster.
    Cluster(Shared),
}

/// A job's queue in a cluster.
#[derive(Clone)]
pub struct Shared {
    /// The local node.
    pub node: Arc<ClusterNode>,
    /// The group that stores the queue.
    pub group: u32,
    /// The queue's name.
    pub name: String,
    /// Cancelled at shutdown, to stop waiting for a leader.
    pub closing: CancellationToken,
}

impl Frontier {
    /// Submits a command. In a cluster, it is retried until its outcome is known or the node shuts down. Puts are
    /// idempotent by fingerprint and results by sequence number, and a repeated renewal or attach is harmless. A claim
    /// with an unknown outcome is not retried, because that would orphan the leases of the first attempt.
    ///
    /// # Errors
    /// [`SubmitError::Unknown`] only for claims.
    pub async fn submit(&self, command: Command) -> Result<Reply, SubmitError> {
        let shared = match self {
            Self::Embedded(group) => return group.submit(command).await,
            Self::Cluster(shared) => shared,
        };
        let idempotent = !matches!(command, Command::Claim { .. });
        shared.with_retries(idempotent, || shared.node.submit(shared.group, command.clone())).await
    }

    /// The approximate number of nodes that work on the job.
    pub(crate) fn crawlers(&self) -> usize {
        match self {
            Self::Embedded(_) => 1,
            Self::Cluster(shared) => shared.node.members().len(),
        }
    }

    /// The state and counters of the job's queue.
    pub(crate) async fn info(&self, queue: QueueId) -> anyhow::Result<QueueInfo> {
        Ok(self.described(queue).await?.0)
    }

    /// As [`Self::info`], with the job's spec.
    pub async fn described(&self, queue: QueueId) -> anyhow::Result<(QueueInfo, Bytes)> {
        let found = match self {
            Self::Embedded(group) => {
                let number = group.number();
                group.view(|reader, generation| {
                    let state = State::new(reader, number, generation);
                    Ok(state.queue(queue)?.zip(state.spec(queue)?))
                })?
            }
            Self::Cluster(shared) => {
                shared.with_retries(true, || shared.node.queue(shared.group, &shared.name)).await?
            }
        };
        found.filter(|(info, _)| info.id == queue).context("the job no longer exists")
    }

    /// A checkpoint of the cluster; an embedded crawl has none.
    #[doc(hidden)]
    pub async fn checkpoint(&self, name: &str) -> Result<Option<Bytes>, SubmitError> {
        match self {
            Self::Embedded(_) => Ok(None),
            Self::Cluster(shared) => shared.with_retries(true, || shared.node.checkpoint(name)).await,
        }
    }

    /// The sequence number of the worker's last accepted or rejected record; `None` for an unknown worker.
    pub async fn judged_upto(&self, worker: u64) -> anyhow::Result<Option<u64>> {
        let found = match self {
            Self::Embedded(group) => {
                let number = group.number();
                group.view(|reader, generation| State::new(reader, number, generation).consumer(worker))?
            }
            Self::Cluster(shared) => {
                shared.with_retries(true, || shared.node.consumer(shared.group, worker)).await?
            }
        };
        Ok(found.map(|consumer| consumer.judged_upto))
    }
}

impl Shared {
    pub(super) async fn with_retries<T, F: Future<Output = Result<T, SubmitError>>>(
        &self,
        idempotent: bool,
        ask: impl Fn() -> F,
    ) -> Result<T, SubmitError> {
        let mut backoff = BACKOFF;
        loop {
            let answer = tokio::select! {
                answer = ask() => answer,
                () = self.closing.cancelled() => return Err(SubmitError::Closed),
            };
            match answer {
                Err(SubmitError::NotLeader { .. } | SubmitError::Overloaded) => {}
                Err(SubmitError::Unknown) if idempotent => {}
                known => return known,
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay()) => {}
                () = self.closing.cancelled() => return Err(SubmitError::Closed),
            }
        }
    }
}
