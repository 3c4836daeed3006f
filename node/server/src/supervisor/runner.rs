//! One node's work on one job, from opening its files to the last record.

use std::{path::PathBuf, sync::Arc};

use anyhow::Context as _;
use dolomedes_crawl::crawl::{
    self, AttachedJob, End, Frontier, JobDirs, Requester, RunResult, SchedulerLimits, Watch,
};
use dolomedes_options::{JobOptions, clock::Clock};
use dolomedes_raft::command::{QueueId, QueueState};
use dolomedes_sink::sink::Checksums;
use dolomedes_storage::spool::{Spool, SpoolOptions};
use tokio_util::sync::CancellationToken;

use crate::jobs::{Policy, Spec};

/// Host lease TTL: how long a dead node blocks its hosts.
const LEASE_MS: u64 = 15_000;
/// Poll interval for URLs that other nodes have queued or released.
const POLL_MS: u64 = 500;

/// The node lacks something that the job needs, which is no fault of the cluster.
#[derive(Debug, thiserror::Error)]
#[error("this node leaves the job to the others")]
pub(super) struct Declined;

pub(super) struct Run {
    pub frontier: Frontier,
    pub job: String,
    pub shard: Option<u32>,
    pub worker: u64,
    /// The node that fetched the records in `dir`.
    pub origin: u64,
    /// Whether that is another node.
    pub received: bool,
    pub dir: PathBuf,
    pub clock: Clock,
    pub policy: Arc<Policy>,
    pub watch: Arc<Watch>,
    pub stop: CancellationToken,
}

impl Run {
    /// Works on the job until it ends or the work is stopped.
    pub(super) async fn work(mut self, queue: QueueId) -> anyhow::Result<End> {
        let (info, spec) = self.frontier.described(queue).await?;
        let spec = Spec::read(&spec)?;
        if self.policy.check(&spec.options).is_err()
            && (info.state != QueueState::Running || self.stop.is_cancelled())
        {
            // A policy that came after the job must not lock in its records. This run sends no request to a site.
            if self.has_empty_spool().await? {
                if self.dir.join("sinks").exists() {
                    tokio::task::spawn_blocking(move || Checksums::open(&self.dir)?.complete()).await??;
                }
                return Ok(End::Stopped);
            }
            self.stop.cancel();
            self.policy
                .admit(&self.job, &JobOptions { sink: spec.options.sink.clone(), ..JobOptions::default() })?;
        } else {
            self.policy.admit(&self.job, &spec.options)?;
        }
        let dir = self.dir.clone();
        dolomedes_storage::private::create_dir(&dir)
            .with_context(|| format!("cannot create `{}`", dir.display()))?;
        let mut config = spec.config(&dir)?;
        if let Frontier::Cluster(shared) = &mut self.frontier {
            shared.hosts = (!spec.options.politeness_per_job).then(|| self.policy.hosts.clone());
        }
        config.render.pool = self.policy.browsers.clone();
        if !self.stop.is_cancelled() {
            config.network.signer = self.policy.signer_for(&spec.options)?;
        }
        if config.render.is_enabled && info.state == QueueState::Running {
            // Before this node takes any of the job's hosts.
            let checked = self.stop.run_until_cancelled(config.render.pool.check()).await;
            checked.transpose().context(Declined)?;
        }
        if info.state == QueueState::Running {
            let checked = self.stop.run_until_cancelled(config.extract.check_handlers()).await;
            checked.transpose().context(Declined)?;
        }
        if let Some(limit) = &mut config.network.transport.address_limit {
            self.watch.share_address_limit(limit);
        }
        let requester =
            Requester::new(&config.network, config.job.warc, config.run.retry_delay_ms, self.clock)?;
        let place = JobDirs {
            job: self.job.clone(),
            worker: self.worker,
            spool: dir.join("spool"),
            sinks: dir.join("sinks"),
            warc_name: format!(
                "{}-n{}{}",
                self.job,
                self.origin,
                self.shard.map_or_default(|it| format!("-s{it}"))
            ),
        };
        let limits = SchedulerLimits {
            lease_ms: LEASE_MS,
            poll_ms: Some(POLL_MS),
            worker: self.worker,
            ..crawl::limits(&config)
        };
        let taken = AttachedJob { queue, spec: config.job.clone(), before: Some(info.state) };
        if !self.received {
            self.say(format!("started: {} URLs known, {} done", info.counters.accepted, info.counters.done));
        }
        let (watch, stop) = (self.watch.clone(), self.stop.clone());
        let worked =
            crawl::work(&self.frontier, &place, taken, &config, limits, requester, watch, self.clock, stop);
        let RunResult { end, totals, .. } = worked.await?;
        let why = match end {
            End::Finished => "the job is finished",
            End::BudgetReached => "a budget of the job is used up",
            End::Stopped => "stopped",
        };
        self.say(match self.received {
            true => format!("{} records of node {} are on this node", totals.all(), self.origin),
            false => format!("ended: {why}; {} records are on this node", totals.all()),
        });
        Ok(end)
    }

    /// Whether every record has reached every sink.
    async fn has_empty_spool(&self) -> anyhow::Result<bool> {
        let spool = self.dir.join("spool");
        if !spool.exists() {
            return Ok(true);
        }
        let (_, found) =
            tokio::task::spawn_blocking(move || Spool::open(&spool, SpoolOptions::default())).await??;
        Ok(found.first_seq > found.last_seq)
    }

    pub(super) fn say(&self, text: String) {
        let shard = self.shard.map_or_default(|shard| format!("shard {shard}: "));
        self.watch.say(&self.job, self.clock.now_ms(), shard + &text);
    }
}
