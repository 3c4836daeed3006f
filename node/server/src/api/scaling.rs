//! The service that measures the demand for workers, and the gauges that publish it.

use std::time::Duration;

use dolomedes_netproto::wire::v1::{self, scaling_client::ScalingClient, scaling_server::Scaling};
use dolomedes_raft::{
    cluster::{META, worker::is_worker},
    command::DesiredState,
    group::Group,
    machine::read::QueueInfo,
};
use futures_util::future::join_all;
use tonic::{Request, Status};

use super::{Answer, Api, failed, read, there};
use crate::{
    jobs::PREFIX,
    scaling::{INTERVAL, Policy, Stabilizer},
};

/// A node that is silent for longer counts as down.
const MAX_SILENCE: Duration = Duration::from_secs(5);
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct ScalingService(pub Api);

#[tonic::async_trait]
impl Scaling for ScalingService {
    async fn get_demand(&self, request: Request<v1::GetDemandRequest>) -> Answer<v1::Demand> {
        self.0.rpc.serve(META, request, |meta, _| self.measure(meta), there!(ScalingClient.get_demand)).await
    }

    async fn get_node_load(&self, request: Request<v1::GetNodeLoadRequest>) -> Answer<v1::NodeLoad> {
        let here = |_| std::future::ready(Ok(v1::NodeLoad { jobs: self.0.supervisor.load() }));
        self.0.rpc.serve_on(request.get_ref().node, request, here, there!(ScalingClient.get_node_load)).await
    }
}

impl ScalingService {
    /// Updates the gauges until the process ends. They are 0 unless this node leads group 0.
    pub(super) async fn publish(self, policy: Policy) {
        let Some(meta) = self.0.node.group(META) else { return };
        let gauge = |name: &'static str, help: &'static str| {
            opentelemetry::global::meter("dolomedes").u64_gauge(name).with_description(help).build()
        };
        let desired = gauge("crawler_desired_workers", "Workers that the running jobs need");
        let backlog = gauge("crawler_backlog_urls", "Ready and leased URLs of running jobs");
        let mut stabilizer = Stabilizer::new(policy);
        loop {
            if !meta.watch().borrow().leads {
                stabilizer = Stabilizer::new(policy);
                desired.record(0, &[]);
                backlog.record(0, &[]);
            } else if let Ok(demand) = self.measure(meta.clone()).await {
                desired.record(stabilizer.observe(&demand, self.0.node.now_ms()).into(), &[]);
                backlog.record(demand.jobs.iter().map(|job| job.backlog).sum(), &[]);
            } else {
                stabilizer.hold(self.0.node.now_ms());
            }
            dolomedes_raft::timer::next_tick(INTERVAL).await;
        }
    }

    async fn measure(&self, meta: Group) -> Result<v1::Demand, Status> {
        let mut nodes = read(&meta, |state| state.nodes()).await?;
        nodes.retain(|node| {
            node.wish == DesiredState::Any && self.0.node.silent(node.node) < self.0.node.extend(MAX_SILENCE)
        });
        let mut jobs = self.running_jobs().await?;
        if !jobs.is_empty() {
            let asked: Vec<_> = nodes.iter().map(|node| self.load_of(node.node)).collect();
            let loads = join_all(asked).await.concat();
            for job in &mut jobs {
                job.load = mean(&loads, &job.name);
            }
        }
        let workers = nodes.iter().filter(|node| is_worker(&node.version)).count();
        Ok(v1::Demand { workers: workers as u32, other_nodes: (nodes.len() - workers) as u32, jobs })
    }

    async fn running_jobs(&self) -> Result<Vec<v1::JobDemand>, Status> {
        let (node, mut jobs) = (&self.0.node, Vec::new());
        for group in node.queue_groups() {
            let listing = self.0.jobs.poll_listing(group).await.map_err(failed)?;
            for job in listing.jobs() {
                if job.is_running()
                    && let Some(settings) = self.0.jobs.settings(&job.name, job.id).await.map_err(failed)?
                {
                    jobs.push(demand_of(&job.info, settings.per_host));
                }
            }
        }
        Ok(jobs)
    }

    /// Empty if the node does not answer.
    async fn load_of(&self, node: u64) -> Vec<v1::JobLoad> {
        let asking = self.get_node_load(Request::new(v1::GetNodeLoadRequest { node }));
        match tokio::time::timeout(self.0.node.extend(NODE_TIMEOUT), asking).await {
            Ok(Ok(reply)) => reply.into_inner().jobs,
            _ => Vec::new(),
        }
    }
}

fn demand_of(info: &QueueInfo, per_host: u32) -> v1::JobDemand {
    let counters = &info.counters;
    let pages_left = info.config.unit_budget.map_or(u64::MAX, |budget| budget.saturating_sub(counters.units));
    v1::JobDemand {
        name: info.name.trim_start_matches(PREFIX).to_owned(),
        backlog: (counters.ready + counters.leased).min(pages_left),
        hosts: info.waiting_keys + info.leased_keys,
        delay_ms: info.config.key_delay_ms,
        per_host,
        load: None,
    }
}

fn mean(loads: &[v1::JobLoad], job: &str) -> Option<v1::JobLoad> {
    let loads: Vec<_> = loads.iter().filter(|load| load.name == job).collect();
    let mean =
        |value: fn(&v1::JobLoad) -> f64| loads.iter().copied().map(value).sum::<f64>() / loads.len() as f64;
    (!loads.is_empty()).then(|| v1::JobLoad {
        name: job.to_owned(),
        p95_ms: mean(|load| load.p95_ms),
        requests_per_second: mean(|load| load.requests_per_second),
        concurrency: mean(|load| load.concurrency as f64).round() as u64,
        weight: mean(|load| load.weight),
    })
}
