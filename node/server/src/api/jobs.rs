//! The gRPC service for crawl jobs. A job's queue and metadata are in the group that its name hashes to. Its
//! records are on the nodes that fetched them.

pub(super) mod explain;
mod lifecycle;
mod listing;
pub(super) mod rounds;
mod seeds;
pub(super) mod shards;
pub(super) mod shortfalls;
pub(crate) mod times;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_crawl::{
    config::{CrawlConfig, resolve},
    crawl::queue_rules,
};
use dolomedes_netproto::wire::v1::{
    self, cluster_server::Cluster as _, jobs_client::JobsClient, jobs_server::Jobs as JobsApi,
};
use dolomedes_raft::{
    cluster::{META, worker::is_worker},
    command::{
        Command, QueueState, Reply,
        shards::{Action, Settings},
    },
    group::Group,
    machine::read::{QueueInfo, State},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{Api, MESSAGE_BYTES, export, read, submit, unexpected};
use crate::jobs::{
    Changes, Jobs, Spec,
    shards::settle,
    spec::{PREFIX, check_name, newest_option},
    timetable,
};

/// The cluster version that introduced the AddSeeds call.
const ADD_SEEDS_VERSION: u32 = 2;
/// A job retains its completed messages indefinitely, so that they can be requeued if records are lost.
const RETAIN_FOREVER_MS: u64 = u64::MAX / 4;
/// Timeout for another node's job status.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Asks a node to check the job's options before it reports its status. A node of an earlier release ignores it.
const AFTER_UPDATE: &str = "dolomedes-after-update";
/// Asks a node to look for a new job now, and not at its next poll.
const AFTER_SUBMISSION: &str = "dolomedes-after-submission";
/// How long an update waits for a node to apply it.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of log lines per response.
const MAX_LINES: u32 = 500;

#[derive(Clone)]
pub(super) struct JobService {
    pub(super) api: Api,
    pub(super) jobs: Arc<Jobs>,
}

/// A client for forwarding calls.
fn client(channel: tonic::transport::Channel) -> JobsClient<tonic::transport::Channel> {
    JobsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES).max_encoding_message_size(MESSAGE_BYTES)
}

/// Forwards a call unchanged.
macro_rules! there {
    ($method:ident) => {
        |channel, request| async move { client(channel).$method(request).await }
    };
}

impl JobService {
    fn group_of(&self, job: &str) -> u32 {
        self.api.node.group_of(&queue_name(job))
    }

    /// Refuses options that some node does not know, or that the operator does not allow.
    async fn require_options(&self, json: &str) -> Result<(), Status> {
        let options = Spec::options(json).map_err(bad)?;
        self.jobs.policy.check(&options).map_err(forbidden)?;
        match newest_option(&options).map_err(bad)? {
            Some((version @ 2.., name)) => self.api.require(version, &format!("--{name}")).await,
            _ => Ok(()),
        }
    }

    /// Two, if two nodes have lasting disks and the job's files are needed.
    async fn default_copies(&self, config: &CrawlConfig) -> Result<Option<u32>, Status> {
        let rules =
            config.extract.rules.clone().and_then(|text| dolomedes_items::RuleVersion::parse(text).ok());
        if self.jobs.copies().is_none() || config.is_all_remote(rules.as_ref()) {
            return Ok(None);
        }
        let cluster = super::cluster::ClusterService { api: self.api.clone(), jobs: self.jobs.clone() };
        let nodes = cluster.status(Request::new(v1::StatusRequest::default())).await?.into_inner().nodes;
        Ok((nodes.iter().filter(|node| !is_worker(&node.version)).count() > 1).then_some(2))
    }

    /// Tells every node that answers of an `event`: [`AFTER_UPDATE`] or [`AFTER_SUBMISSION`].
    async fn announce(&self, job: &str, event: &'static str) {
        let calls = self.api.node.members().into_keys().map(|node| {
            let mut request = Request::new(v1::JobOnNodeRequest { name: job.to_owned(), node, lines: 0 });
            request.metadata_mut().insert(event, 1.into());
            tokio::time::timeout(UPDATE_TIMEOUT, self.job_on_node(request))
        });
        futures_util::future::join_all(calls).await;
    }

    /// Reports a running job as failed if no node can run it.
    async fn check(&self, job: &mut v1::Job) {
        if job.state() == v1::JobState::Running && self.is_stuck(&job.name).await {
            job.set_state(v1::JobState::Failed);
        }
    }

    /// Whether the job is failing on every reachable node. Other nodes are asked only if it fails on this
    /// one.
    async fn is_stuck(&self, job: &str) -> bool {
        if !self.jobs.on_node(job, 0).stuck {
            return false;
        }
        let own = self.api.node.number();
        let others = self.api.node.members().into_keys().filter(|node| *node != own);
        let asked = others.map(|node| async move {
            let request = v1::JobOnNodeRequest { name: job.to_owned(), node, lines: 0 };
            let asking = self.job_on_node(Request::new(request));
            match tokio::time::timeout(NODE_TIMEOUT, asking).await {
                Ok(Ok(reply)) => reply.get_ref().stuck,
                Ok(Err(_)) | Err(_) => true,
            }
        });
        futures_util::future::join_all(asked).await.into_iter().all(|stuck| stuck)
    }
}

#[tonic::async_trait]
impl JobsApi for JobService {
    async fn submit_job(
        &self,
        request: Request<v1::SubmitJobRequest>,
    ) -> Result<Response<v1::SubmitJobReply>, Status> {
        let group = self.group_of(&request.get_ref().name);
        self.require_options(&request.get_ref().options).await?;
        let here = |group, request| submit_job(self, group, request);
        self.api.serve(group, request, here, there!(submit_job)).await
    }

    async fn add_seeds(
        &self,
        request: Request<v1::AddSeedsRequest>,
    ) -> Result<Response<v1::AddSeedsReply>, Status> {
        let group = self.group_of(&request.get_ref().name);
        shards::require_whole(&request.get_ref().name)?;
        self.api.require(ADD_SEEDS_VERSION, "--seeds").await?;
        if let Some(definition) = &request.get_ref().definition {
            self.require_options(&definition.options).await?;
        }
        let as_written = self.api.node.cluster_version() >= dolomedes_raft::command::rounds::SINCE;
        let here = |group, request| seeds::add(self, group, request, as_written);
        self.api.serve(group, request, here, there!(add_seeds)).await
    }

    async fn list_jobs(
        &self,
        request: Request<v1::ListJobsRequest>,
    ) -> Result<Response<v1::ListJobsReply>, Status> {
        // Each group stores its own jobs, so ask every group's leader.
        let (metadata, _, v1::ListJobsRequest { group: only }) = request.into_parts();
        let mut jobs = Vec::new();
        for group in self.api.node.queue_groups().filter(|group| only == 0 || only == *group) {
            let here = |group: Group, _: v1::ListJobsRequest| async move {
                let number = group.number();
                Ok(v1::ListJobsReply {
                    jobs: read(&group, move |state| listing::of_group(state, number)).await?,
                })
            };
            let mut one = Request::new(v1::ListJobsRequest { group });
            *one.metadata_mut() = metadata.clone();
            jobs.extend(self.api.serve(group, one, here, there!(list_jobs)).await?.into_inner().jobs);
        }
        futures_util::future::join_all(jobs.iter_mut().map(|job| self.check(job))).await;
        listing::abridge(&mut jobs);
        Ok(Response::new(v1::ListJobsReply { jobs }))
    }

    async fn show_job(&self, request: Request<v1::ShowJobRequest>) -> Result<Response<v1::Job>, Status> {
        let group = self.group_of(&request.get_ref().name);
        let here = |group: Group, request: v1::ShowJobRequest| async move {
            let (info, spec) = find(&group, &request.name).await?;
            if info.is_head()
                && let Some(head) = shards::head(&group, &info.name).await?
            {
                let open_breakers = self.breakers_of_shards(&request.name, &head).await;
                return Ok(v1::Job { open_breakers, ..describe(group.number(), info, spec.as_ref()) });
            }
            let queue = info.id;
            let blocked =
                read(&group, move |state| dolomedes_crawl::status::blocked::stored(state, queue, 0)).await?;
            let breakers = blocked.into_iter().map(|it| v1::OpenBreaker {
                host: it.host,
                reason: it.reason,
                next_probe_in_ms: it.until_ms,
            });
            Ok(v1::Job { open_breakers: breakers.collect(), ..describe(group.number(), info, spec.as_ref()) })
        };
        let mut shown = self.api.serve(group, request, here, there!(show_job)).await?;
        self.check(shown.get_mut()).await;
        Ok(shown)
    }

    async fn set_job_state(
        &self,
        request: Request<v1::SetJobStateRequest>,
    ) -> Result<Response<v1::SetJobStateReply>, Status> {
        let group = self.group_of(&request.get_ref().name);
        shards::require_whole(&request.get_ref().name)?;
        let here = |group: Group, request: v1::SetJobStateRequest| async move {
            let state = match request.state() {
                v1::JobState::Running => QueueState::Running,
                v1::JobState::Paused => QueueState::Paused,
                v1::JobState::Cancelled => QueueState::Cancelled,
                other => {
                    return Err(Status::invalid_argument(format!(
                        "state cannot be set to {}; expected RUNNING, PAUSED or CANCELLED",
                        other.as_str_name()
                    )));
                }
            };
            let (info, _) = find(&group, &request.name).await?;
            if info.state == QueueState::Cancelled && state != info.state {
                return Err(cancelled(&request.name));
            }
            submit(&group, Command::SetQueueState { queue: info.id, state }, None).await?;
            if info.is_head() {
                settle(&self.api.node, &info.name).await;
            }
            Ok(v1::SetJobStateReply {})
        };
        self.api.serve(group, request, here, there!(set_job_state)).await
    }

    async fn update_job(&self, request: Request<v1::UpdateJobRequest>) -> Result<Response<v1::Job>, Status> {
        let group = self.group_of(&request.get_ref().name);
        shards::require_whole(&request.get_ref().name)?;
        self.api.require(lifecycle::SINCE, "job update").await?;
        if let Some((version, name)) = Changes::parse(&request.get_ref().options).map_err(bad)?.since() {
            self.api.require(version, &format!("job update --{name}")).await?;
        }
        let here = |group, request| async move {
            let job = lifecycle::update(&self.api.node, &self.jobs.policy, group, request).await?;
            // The URLs of the caller's next command must get the new options.
            self.announce(&job.name, AFTER_UPDATE).await;
            Ok(job)
        };
        self.api.serve(group, request, here, there!(update_job)).await
    }

    async fn delete_job(
        &self,
        request: Request<v1::DeleteJobRequest>,
    ) -> Result<Response<v1::DeleteJobReply>, Status> {
        shards::require_whole(&request.get_ref().name)?;
        self.api.require(lifecycle::SINCE, "job delete").await?;
        let name = request.get_ref().name.clone();
        let here = |meta, request| async {
            // No record may be written after the job's checkpoints are deleted.
            let _turn = self.jobs.copying.turn.lock().await;
            let _times_turn = self.jobs.timetable.turn.lock().await;
            self.jobs.forget_settings(&name);
            let deleted = lifecycle::delete(&self.api.node, meta, request).await;
            // Another loop may have read them again meanwhile.
            self.jobs.forget_settings(&name);
            deleted
        };
        self.api.serve(META, request, here, there!(delete_job)).await
    }

    async fn job_on_node(
        &self,
        request: Request<v1::JobOnNodeRequest>,
    ) -> Result<Response<v1::JobOnNodeReply>, Status> {
        let jobs = self.jobs.clone();
        let is_after_update = request.metadata().contains_key(AFTER_UPDATE);
        let is_after_submission = request.metadata().contains_key(AFTER_SUBMISSION);
        let here = |request: v1::JobOnNodeRequest| async move {
            if is_after_submission {
                jobs.poll_now(self.group_of(&request.name));
            }
            if is_after_update {
                jobs.apply_update(&request.name).await;
            }
            let correction =
                dolomedes_options::clock::wall_ms().wrapping_sub(self.api.node.now_ms()).cast_signed();
            // Whole seconds, so that a line keeps its time from call to call.
            let correction = correction / 1_000 * 1_000;
            let found = jobs.on_node(&request.name, request.lines.min(MAX_LINES) as usize);
            Ok(v1::JobOnNodeReply {
                working: found.working,
                in_flight: found.in_flight,
                limit: found.limit,
                weight: found.weight as f64 / 100.0,
                hosts: found.hosts,
                pages: found.pages,
                trouble: found.trouble,
                stuck: found.stuck,
                sinks: found.sinks.into_iter().map(sink_status).collect(),
                delivered: found.delivered,
                log: found
                    .log
                    .into_iter()
                    .map(|(at_ms, text)| v1::LogLine { at_ms: at_ms.saturating_add_signed(correction), text })
                    .collect(),
            })
        };
        let node = request.get_ref().node;
        let name = request.get_ref().name.clone();
        let mut reply = self.api.serve_on(node, request, here, there!(job_on_node)).await?;
        // The released message cannot get another field.
        if node == self.api.node.number()
            && !reply.get_ref().working
            && let Some((key, reason)) = self.jobs.why_closed(&name)
            && let Ok(reason) = reason.parse()
        {
            reply.metadata_mut().insert(key, reason);
        }
        Ok(reply)
    }

    type ExportStream = ReceiverStream<Result<v1::ExportChunk, Status>>;

    async fn export(
        &self,
        request: Request<v1::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        // With copies, any member can answer for a node.
        let node = self.jobs.copies().map_or(request.get_ref().node, |_| self.api.node.number());
        let here = |request: v1::ExportRequest| async move {
            let found = self.jobs.frontiers(&request.name).await;
            let found = found.map_err(|error| Status::unavailable(error.to_string()))?;
            let frontiers = found.ok_or_else(|| no_job(&request.name))?;
            let is_running = frontiers.info.state == QueueState::Running;
            if let Some(copies) = self.jobs.copies() {
                return export::of_holder(&copies, &request, is_running).await;
            }
            let dirs = self.jobs.exportable(&frontiers, !is_running).await;
            let dirs = dirs.map_err(|error| Status::unavailable(format!("{error:#}")))?;
            export::of_directories(dirs.into_iter().map(|dir| dir.path).collect()).await
        };
        let there = |channel, request| async move {
            let stream = client(channel).export(request).await?.into_inner();
            Ok(Response::new(super::pass_stream_on(stream, export::CHUNKS_AHEAD)))
        };
        self.api.serve_on(node, request, here, there).await
    }
}

pub(super) fn queue_name(job: &str) -> String {
    format!("{PREFIX}{job}")
}

fn forbidden(error: anyhow::Error) -> Status {
    Status::permission_denied(format!("{error:#}"))
}

fn bad(error: anyhow::Error) -> Status {
    Status::invalid_argument(format!("{error:#}"))
}

/// The validated crawl config of a spec, without directories.
fn config_of(spec: &Spec) -> Result<CrawlConfig, Status> {
    let config = resolve::job(spec.seeds.clone(), &spec.options, "/".into(), "/".into()).map_err(bad)?;
    dolomedes_crawl::crawl::check(&config).map_err(bad)?;
    Ok(config)
}

async fn check_sinks(config: &CrawlConfig, spec: &Spec) -> Result<(), Status> {
    let checked = dolomedes_sink::sink::check_job(config.sink_settings(), &spec.ca).await;
    checked.map_err(|error| Status::failed_precondition(format!("on the cluster's nodes: {error:#}")))
}

/// Validates a job and creates it unless its name is taken. Returns the requested spec and whether it was created.
async fn create(
    service: &JobService,
    group: &Group,
    request: v1::SubmitJobRequest,
) -> Result<(Spec, bool), Status> {
    check_name(&request.name).map_err(bad)?;
    let options = Spec::options(&request.options).map_err(bad)?;
    let mut spec = Spec::new(&request.seeds, options, request.ca).map_err(bad)?;
    let config = config_of(&spec)?;
    let stored = find(group, &request.name).await.ok();
    spec.default_copies(match &stored {
        // The same request again must match, whatever has become of the cluster.
        Some((_, stored)) => stored.as_ref().and_then(|stored| Spec::read(stored).ok()?.options.copies),
        None => service.default_copies(&config).await?,
    });
    if !spec.options.sink.is_empty() && stored.is_none() {
        service.jobs.policy.admit(&request.name, &spec.options).map_err(forbidden)?;
        check_sinks(&config, &spec).await?;
    }
    if service.api.node.cluster_version() >= timetable::SINCE {
        spec.created_ms = Some(dolomedes_options::clock::wall_ms());
    }
    let bytes = spec.bytes().map_err(|error| Status::internal(format!("{error:#}")))?;
    let (name, rules) = (queue_name(&request.name), queue_rules(&config, RETAIN_FOREVER_MS));
    let create = match spec.options.shards {
        None => Command::CreateQueue { name, config: rules, spec: bytes.into() },
        Some(count) => {
            let groups = shards::choose_groups(&service.api.node, group.number(), count).await?;
            let settings = Settings::new(groups, &rules, Some(bytes.into()), config.run.schedule());
            Action::Create(Box::new(settings)).to_command(&name, 0)
        }
    };
    let reply = submit(group, create, None).await?;
    let Reply::Queue { created, .. } = reply else { return Err(unexpected(&reply)) };
    Ok((spec, created))
}

async fn submit_job(
    service: &JobService,
    group: Group,
    request: v1::SubmitJobRequest,
) -> Result<v1::SubmitJobReply, Status> {
    let name = request.name.clone();
    let (spec, created) = create(service, &group, request).await?;
    if created {
        let (service, name) = (service.clone(), name.clone());
        tokio::spawn(async move { service.announce(&name, AFTER_SUBMISSION).await });
    } else {
        let (info, stored) = find(&group, &name).await?;
        let stored = stored.and_then(|stored| Spec::read(&stored).ok());
        if !stored.is_some_and(|stored| stored.is_same(&spec)) {
            if info.state == QueueState::Cancelled {
                return Err(Status::already_exists(cancelled(&name).message()));
            }
            return Err(Status::already_exists(format!(
                "a different job named `{name}` already exists; choose another --name, or use `job \
                 add-seeds`, `job update` or `job delete`"
            )));
        }
    }
    Ok(v1::SubmitJobReply { created })
}

async fn find(group: &Group, job: &str) -> Result<(QueueInfo, Option<Bytes>), Status> {
    let name = queue_name(job);
    let look = move |state: &State<'_>| {
        let Some(queue) = state.queue_by_name(&name)? else { return Ok(None) };
        let spec = state.spec(queue)?;
        Ok(state.queue(queue)?.map(|info| (info, spec)))
    };
    read(group, look).await?.ok_or_else(|| no_job(job))
}

fn cancelled(name: &str) -> Status {
    Status::failed_precondition(format!(
        "job `{name}` is cancelled, which is final; choose another name, or free this one with `dolomedes job delete {name}`"
    ))
}

fn sink_status(
    dolomedes_sink::sink::SinkStatus { name, lag, rejected, error }: dolomedes_sink::sink::SinkStatus,
) -> v1::SinkStatus {
    v1::SinkStatus { name, lag, rejected, error: error.unwrap_or_default() }
}

pub(crate) fn no_job(name: &str) -> Status {
    Status::not_found(format!("there is no job `{name}`"))
}

/// A job's queue as the API shows it.
pub fn describe(group: u32, info: QueueInfo, spec: Option<&Bytes>) -> v1::Job {
    let state = match info.state {
        QueueState::Running => v1::JobState::Running,
        QueueState::Paused => v1::JobState::Paused,
        QueueState::Cancelled => v1::JobState::Cancelled,
        QueueState::Finished | QueueState::BudgetReached => v1::JobState::Finished,
    };
    let counters = info.counters;
    let spec = spec.and_then(|spec| Spec::read(spec).ok()).map(Spec::redacted);
    v1::Job {
        name: info.name.strip_prefix(PREFIX).unwrap_or(&info.name).to_owned(),
        state: state as i32,
        budget_reached: info.state == QueueState::BudgetReached,
        counts: Some(v1::JobCounts {
            urls: counters.accepted,
            ready: counters.ready,
            delayed: counters.delayed,
            leased: counters.leased,
            done: counters.done,
            dead: counters.dead,
            pages: counters.units,
            bytes: counters.bytes,
            retries: counters.retries,
            lost: counters.lost,
            hosts: counters.keys,
            hosts_leased: info.leased_keys,
        }),
        group,
        open_breakers: Vec::new(),
        options: spec.as_ref().and_then(|spec| spec.options_json().ok()).unwrap_or_default(),
        seeds: spec.map(|spec| spec.seeds).unwrap_or_default(),
    }
}
