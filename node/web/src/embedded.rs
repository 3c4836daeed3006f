//! The dashboard of `dolomedes crawl`: one job, read directly from its embedded group.

use std::sync::Arc;

use dolomedes_crawl::{
    crawl::Watch,
    status::{
        activity,
        completeness::{self, Progress},
    },
};
use dolomedes_netproto::wire::v1;
use dolomedes_options::redact;
use dolomedes_raft::{
    command::{Command, QueueId, Reply},
    group::Group,
};
use dolomedes_server::{
    api::{self, describe::DEAD_LETTERS},
    health::{self, DISK_STALLED, STARTING, StallDetector, problems::SITE},
    rpc::read,
};
use tokio::sync::watch;
use tonic::Status;

use super::{
    backend::{Backend, Caller, DeadLetter, JobDetail, JobSummary, Overview},
    findings::Findings,
    merge::merge,
};

/// The dashboard's view of an embedded crawl.
pub struct CrawlBackend {
    watch: Arc<Watch>,
    seed: Option<String>,
    disk_stalled: watch::Receiver<bool>,
}

impl CrawlBackend {
    /// A backend for the crawl that reports to `watch`.
    pub fn new(watch: Arc<Watch>, seeds: &[String]) -> Self {
        let (publish, disk_stalled) = watch::channel(false);
        let crawl = watch.clone();
        tokio::spawn(async move {
            let mut detector = StallDetector::default();
            let mut stalled =
                || crawl.control().frontier().is_some_and(|(group, _)| detector.observe(&group.metrics()));
            while publish.send(stalled()).is_ok() {
                tokio::time::sleep(health::INTERVAL).await;
            }
        });
        Self { watch, seed: seeds.first().map(|seed| redact::url(seed)), disk_stalled }
    }

    fn frontier(&self) -> Result<(Group, QueueId), Status> {
        if *self.disk_stalled.borrow() {
            return Err(Status::unavailable(DISK_STALLED));
        }
        self.watch.control().frontier().ok_or_else(|| Status::unavailable(STARTING))
    }

    async fn only_job(&self) -> Result<v1::Job, Status> {
        let (group, queue) = self.frontier()?;
        let info = read(&group, move |state| state.queue(queue)).await?;
        let info = info.ok_or_else(|| Status::internal("the crawl has no queue"))?;
        let mut job = api::describe_job(group.number(), info, None);
        job.seeds.extend(self.seed.clone());
        job.open_breakers.extend(self.watch.blocked_hosts().into_iter().map(|blocked| v1::OpenBreaker {
            host: blocked.host,
            reason: blocked.reason,
            next_probe_in_ms: blocked.until_ms.saturating_sub(activity::now_ms()),
        }));
        if self.watch.control().is_paused() {
            job.set_state(v1::JobState::Paused);
        }
        Ok(job)
    }

    async fn find(&self, name: &str) -> Result<v1::Job, Status> {
        let job = self.only_job().await?;
        if job.name == name { Ok(job) } else { Err(Status::not_found(format!("there is no job `{name}`"))) }
    }
}

#[tonic::async_trait]
impl Backend for CrawlBackend {
    fn needs_token(&self) -> bool {
        false
    }

    fn health(&self) -> v1::HealthReply {
        let problem = self.frontier().err();
        v1::HealthReply {
            ready: problem.is_none(),
            summary: problem.as_ref().map_or("healthy", Status::message).to_owned(),
            disk_stalled: *self.disk_stalled.borrow(),
            ..Default::default()
        }
    }

    async fn overview(&self, _: &Caller) -> Result<Overview, Status> {
        let jobs = Some(vec![JobSummary::new(self.only_job().await?, &[], None, &Findings::default())]);
        let (health, notes) = (self.health(), Vec::new());
        Ok(Overview { embedded: true, read_only: false, health, is_degraded: false, notes, jobs })
    }

    async fn job(&self, _: &Caller, name: &str) -> Result<JobDetail, Status> {
        let job = self.find(name).await?;
        let (group, queue) = self.frontier()?;
        let dead = read(&group, move |state| state.dead_letters(queue, None, DEAD_LETTERS as usize)).await?;
        let dead =
            dead.into_iter().map(|letter| DeadLetter::new(&letter.payload, letter.reason, letter.attempts));
        let activity = merge(vec![activity::report(&self.watch)], activity::now_ms());
        let completeness =
            completeness::of(read(&group, move |state| state.account(queue)).await?, Progress::Going);

        let findings = Findings {
            completeness: Some(completeness.clone()),
            over_host_budget: Some(read(&group, move |state| state.over_key_budget(queue)).await?),
            blocked: job.open_breakers.first().cloned(),
            ..Findings::default()
        };
        let failing = self.watch.failing_hosts().map(|cause| v1::Problem {
            kind: SITE.to_owned(),
            job: job.name.clone(),
            cause,
            ..Default::default()
        });
        Ok(JobDetail {
            summary: JobSummary::new(job, failing.as_slice(), None, &findings),
            activity,
            completeness,
            omissions: Default::default(),
            dead_letters: dead.collect(),
            nodes: Vec::new(),
        })
    }

    async fn set_paused(&self, _: &Caller, name: &str, paused: bool) -> Result<(), Status> {
        self.find(name).await?;
        self.watch.control().set_paused(paused);
        self.watch.notify(format!("{} from the dashboard", if paused { "paused" } else { "resumed" }));
        Ok(())
    }

    async fn redrive(&self, _: &Caller, name: &str) -> Result<u64, Status> {
        self.find(name).await?;
        let (group, queue) = self.frontier()?;
        let reply = group.submit(Command::Redrive { queue, key: None, reason: None, limit: u32::MAX }).await;
        self.watch.control().set_requeued();
        match reply.map_err(|error| Status::unavailable(error.to_string()))? {
            Reply::Redriven(count) => Ok(count),
            other => Err(Status::internal(format!("cannot requeue dead letters: {other:?}"))),
        }
    }
}
