//! The gRPC service for crawl jobs. A job's queue and metadata are in the group that its name hashes to. Its
//! records are on the nodes that fetched them.

mod changes;
pub(super) mod explain;
mod lifecycle;
mod listing;
pub(super) mod notices;
pub(super) mod rounds;
mod seeds;
pub(super) mod shards;
mod shortfalls;
mod sites;
pub(super) mod streams;
mod times;

use std::time::Duration;

use bytes::Bytes;
use dolomedes_crawl::{
    config::{CrawlConfig, resolve},
    crawl::queue_rules,
};
use dolomedes_netproto::wire::v1::{self, jobs_client::JobsClient, jobs_server::Jobs as JobsApi};
use dolomedes_options::JobOptions;
use dolomedes_raft::{
    cluster::META,
    command::{
        Command, QueueState, Reply,
        shards::{Action, Settings},
    },
    group::Group,
    machine::read::{QueueInfo, State},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{Answer, Api, Role, read, readers, submit, there, unexpected};
use crate::{
    jobs::{
        Spec,
        frontiers::settle,
        public_id,
        spec::{PREFIX, check_name, newest_option},
    },
    results::export,
    rpc::no_job,
};

/// A job retains its completed messages indefinitely, so that they can be requeued if records are lost.
const RETAIN_FOREVER_MS: u64 = u64::MAX / 4;
/// Timeout for another node's job status.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Asks a node to check the job's options before it reports its status.
const AFTER_UPDATE: &str = "dolomedes-after-update";
/// Asks a node to look for a new job now, and not at its next poll.
const AFTER_SUBMISSION: &str = "dolomedes-after-submission";
/// How long an update waits for a node to apply it.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of log lines per response.
const MAX_LINES: u32 = 500;

#[derive(Clone)]
pub(super) struct JobService(pub Api);

impl JobService {
    fn group_of(&self, job: &str) -> u32 {
        self.0.node.group_of(&queue_name(job))
    }

    /// Refuses options that some node does not know, or that the operator does not allow.
    async fn require_options(&self, json: &str) -> Result<(), Status> {
        let options = Spec::options(json).map_err(bad)?;
        self.0.supervisor.policy.check(&options).map_err(forbidden)?;
        match newest_option(&options).map_err(bad)? {
            Some((version, name)) => self.0.rpc.require(version, &format!("--{name}")).await,
            None => Ok(()),
        }
    }

    /// Lends the node's credentials only to an administrator's sinks, and to those that the operator has named. The node that a client
    /// calls must check this, because a forwarded call has the admin role.
    fn require_own_credentials<T>(
        &self,
        request: &Request<T>,
        options: anyhow::Result<JobOptions>,
    ) -> Result<(), Status> {
        if request.extensions().get::<Role>().is_none_or(|role| *role == Role::Admin) {
            return Ok(());
        }
        let checked = self.0.supervisor.policy.check_credentials(&options.map_err(bad)?);
        checked.map_err(|error| forbidden(error.into()))
    }

    /// The job's status on each node, or `None` for one that does not answer in time. An `event` is [`AFTER_UPDATE`] or
    /// [`AFTER_SUBMISSION`].
    async fn ask_nodes(&self, job: &str, event: Option<&'static str>) -> Vec<Option<v1::JobOnNodeReply>> {
        let limit = if event.is_some() { UPDATE_TIMEOUT } else { NODE_TIMEOUT };
        let calls = self.0.node.members().into_keys().map(|node| async move {
            let mut request = Request::new(v1::JobOnNodeRequest { name: job.to_owned(), node, lines: 0 });
            if let Some(event) = event {
                request.metadata_mut().insert(event, 1.into());
            }
            Some(
                tokio::time::timeout(self.0.node.extend(limit), self.job_on_node(request))
                    .await
                    .ok()?
                    .ok()?
                    .into_inner(),
            )
        });
        futures_util::future::join_all(calls).await
    }

    /// Reports a running job as failed if no reachable node can run it.
    async fn check(&self, job: &mut v1::Job) {
        if job.state() == v1::JobState::Running
            && self.0.supervisor.on_node(&job.name, 0).stuck
            && self.ask_nodes(&job.name, None).await.iter().flatten().all(|node| node.stuck)
        {
            job.set_state(v1::JobState::Failed);
        }
    }
}

#[tonic::async_trait]
impl JobsApi for JobService {
    async fn submit_job(&self, request: Request<v1::SubmitJobRequest>) -> Answer<v1::SubmitJobReply> {
        let group = self.group_of(&request.get_ref().name);
        self.require_options(&request.get_ref().options).await?;
        self.require_own_credentials(&request, Spec::options(&request.get_ref().options))?;
        let here = |group, request| submit_job(self, group, request);
        self.0.rpc.serve(group, request, here, there!(JobsClient.submit_job)).await
    }

    async fn add_seeds(&self, request: Request<v1::AddSeedsRequest>) -> Answer<v1::AddSeedsReply> {
        let group = self.group_of(&request.get_ref().name);
        shards::require_whole(&request.get_ref().name)?;
        if let Some(definition) = &request.get_ref().definition {
            self.require_options(&definition.options).await?;
            self.require_own_credentials(&request, Spec::options(&definition.options))?;
        }
        let here = |group, request| seeds::add(self, group, request);
        self.0.rpc.serve(group, request, here, there!(JobsClient.add_seeds)).await
    }

    async fn list_jobs(&self, request: Request<v1::ListJobsRequest>) -> Answer<v1::ListJobsReply> {
        let is_reader = readers::is_reader(&request);
        // Each group stores its own jobs, so ask every group's leader.
        let (metadata, _, v1::ListJobsRequest { group: only }) = request.into_parts();
        let mut calls = Vec::new();
        for group in self.0.node.queue_groups().filter(|group| only == 0 || only == *group) {
            let here = |group: Group, _: v1::ListJobsRequest| async move {
                let number = group.number();
                Ok(v1::ListJobsReply {
                    jobs: read(&group, move |state| listing::of_group(state, number)).await?,
                })
            };
            let mut one = Request::new(v1::ListJobsRequest { group });
            *one.metadata_mut() = metadata.clone();
            calls.push(self.0.rpc.serve(group, one, here, there!(JobsClient.list_jobs)));
        }
        let replies = futures_util::future::try_join_all(calls).await?;
        let mut jobs: Vec<_> = replies.into_iter().flat_map(|reply| reply.into_inner().jobs).collect();
        futures_util::future::join_all(jobs.iter_mut().map(|job| self.check(job))).await;
        if is_reader {
            jobs.iter_mut().for_each(readers::mask_job);
        }
        listing::abridge(&mut jobs);
        Ok(Response::new(v1::ListJobsReply { jobs }))
    }

    async fn show_job(&self, request: Request<v1::ShowJobRequest>) -> Answer<v1::Job> {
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
        let is_reader = readers::is_reader(&request);
        let mut shown = self.0.rpc.serve(group, request, here, there!(JobsClient.show_job)).await?;
        self.check(shown.get_mut()).await;
        if is_reader {
            readers::mask_job(shown.get_mut());
        }
        Ok(shown)
    }

    async fn set_job_state(&self, request: Request<v1::SetJobStateRequest>) -> Answer<v1::SetJobStateReply> {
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
                settle(&self.0.node, &info.name).await;
            }
            Ok(v1::SetJobStateReply {})
        };
        self.0.rpc.serve(group, request, here, there!(JobsClient.set_job_state)).await
    }

    async fn update_job(&self, request: Request<v1::UpdateJobRequest>) -> Answer<v1::Job> {
        let group = self.group_of(&request.get_ref().name);
        self.require_own_credentials(&request, changes::given_options(&request.get_ref().options, false))?;
        let here = |group, v1::UpdateJobRequest { name, options }| async move {
            let request =
                dolomedes_netproto::wire::ext::ChangeJobRequest { name, options, ..Default::default() };
            Ok(self.change(group, request).await?.job.unwrap_or_default())
        };
        self.0.rpc.serve(group, request, here, there!(JobsClient.update_job)).await
    }

    async fn delete_job(&self, request: Request<v1::DeleteJobRequest>) -> Answer<v1::DeleteJobReply> {
        shards::require_whole(&request.get_ref().name)?;
        let name = request.get_ref().name.clone();
        let here = |meta, request| async {
            // No record may be written after the job's checkpoints are deleted.
            let _turn = self.0.store.copying.turn.lock().await;
            let _times_turn = self.0.timetable.turn.write().await;
            self.0.jobs.forget_settings(&name);
            let deleted = lifecycle::delete(&self.0, meta, request).await;
            // Another loop may have read them again meanwhile.
            self.0.jobs.forget_settings(&name);
            deleted
        };
        self.0.rpc.serve(META, request, here, there!(JobsClient.delete_job)).await
    }

    async fn job_on_node(&self, request: Request<v1::JobOnNodeRequest>) -> Answer<v1::JobOnNodeReply> {
        let is_after_update = request.metadata().contains_key(AFTER_UPDATE);
        let is_after_submission = request.metadata().contains_key(AFTER_SUBMISSION);
        let here = |request: v1::JobOnNodeRequest| async move {
            if is_after_submission {
                self.0.jobs.poll_now(self.group_of(&request.name));
            }
            if is_after_update {
                self.0.supervisor.apply_update(&request.name).await;
            }
            let correction =
                dolomedes_options::clock::wall_ms().wrapping_sub(self.0.node.now_ms()).cast_signed();
            // Whole seconds, so that a line keeps its time from call to call.
            let correction = correction / 1_000 * 1_000;
            let mut reply = self.0.supervisor.on_node(&request.name, request.lines.min(MAX_LINES) as usize);
            for line in &mut reply.log {
                line.at_ms = line.at_ms.saturating_add_signed(correction);
            }
            Ok(reply)
        };
        let node = request.get_ref().node;
        let name = request.get_ref().name.clone();
        let mut reply = self.0.rpc.serve_on(node, request, here, there!(JobsClient.job_on_node)).await?;
        // Nodes of 0.1.3 look for it in the metadata.
        if node == self.0.node.number()
            && !reply.get_ref().working
            && let Some((key, reason)) = self.0.supervisor.why_closed(&name)
            && let Ok(reason) = reason.parse()
        {
            reply.metadata_mut().insert(key, reason);
        }
        Ok(reply)
    }

    type ExportStream = ReceiverStream<Result<v1::ExportChunk, Status>>;

    async fn export(&self, request: Request<v1::ExportRequest>) -> Answer<Self::ExportStream> {
        let v1::ExportRequest { name, node } = request.into_inner();
        let chunks = self.0.store.export(&name, node).await?;
        Ok(Response::new(self.0.rpc.paced(chunks, export::chunk_bytes)))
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
    // 0.1.3 stored the default as if it had been given, and the same request again must still match.
    if let Some((_, Some(stored))) = &stored {
        spec.options.copies = spec.options.copies.or_else(|| Spec::read(stored).ok()?.options.copies);
    }
    if (spec.options.sign || !spec.options.sink.is_empty()) && stored.is_none() {
        service.0.supervisor.policy.admit(&request.name, &spec.options).map_err(forbidden)?;
        check_sinks(&config, &spec).await?;
    }
    if service.0.node.cluster_version() >= dolomedes_raft::version::SITES_VERSION {
        spec.history.first_site = Some(dolomedes_crawl::crawl::first_site(&config));
    }
    spec.created_ms = Some(dolomedes_options::clock::wall_ms());
    let bytes = spec.bytes().map_err(|error| Status::internal(format!("{error:#}")))?;
    let (name, rules) = (queue_name(&request.name), queue_rules(&config, RETAIN_FOREVER_MS));
    let create = match spec.options.shards {
        None => Command::CreateQueue { name, config: rules, spec: bytes.into() },
        Some(count) => {
            let groups = shards::choose_groups(&service.0.node, group.number(), count).await?;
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
        tokio::spawn(async move { service.ask_nodes(&name, Some(AFTER_SUBMISSION)).await });
    } else {
        let (info, stored) = find(&group, &name).await?;
        let stored = stored.and_then(|stored| Spec::read(&stored).ok());
        if !stored.is_some_and(|stored| stored.is_same(&spec)) {
            if info.state == QueueState::Cancelled {
                return Err(Status::already_exists(cancelled(&name).message()));
            }
            return Err(Status::already_exists(format!(
                "a different job named `{name}` already exists; choose another --name, pass --apply to change it, or \
                 use `job add-seeds`, `job update` or `job delete`"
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

/// A job's queue as the API shows it.
pub fn describe(group: u32, info: QueueInfo, spec: Option<&Bytes>) -> v1::Job {
    let state = match info.state {
        QueueState::Running => v1::JobState::Running,
        QueueState::Paused => v1::JobState::Paused,
        QueueState::Cancelled => v1::JobState::Cancelled,
        QueueState::Finished | QueueState::BudgetReached => v1::JobState::Finished,
    };
    let counters = info.counters;
    let spec = spec.and_then(|spec| Spec::read(spec).ok());
    let revision = spec.as_ref().map_or_default(Spec::revision);
    let spec = spec.map(Spec::redacted);
    v1::Job {
        id: public_id((group, info.id)),
        revision,
        name: info.name.trim_prefix(PREFIX).to_owned(),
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
        seeds: spec.map_or_default(|spec| spec.seeds),
    }
}
