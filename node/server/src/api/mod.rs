//! The public gRPC API of `netproto/proto`. The leader of the relevant group executes each call; other nodes forward it
//! unchanged, at most once.

mod auth;
mod authority;
mod cluster;
mod copies;
mod disk;
mod export;
mod feed;
mod jobs;
mod locks;
mod monitor;
mod page;
mod placement;
mod problems;
mod queues;
mod records;
mod registry;
mod results;
mod roles;
mod scaling;
mod snapshots;
mod tokens;

use std::{
    collections::HashMap,
    error::Error as _,
    future::Future,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use dolomedes_netproto::{
    peer::{Member, Security},
    wire::{self, CALLING_NODE, LEADER, may_have_happened, node_channel, v1},
};
use dolomedes_raft::{
    cluster::{ClusterNode, VersionError},
    command::{Command, Refusal, Reply},
    group::{Group, SubmitError},
    machine::read::State,
};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status,
    metadata::{MetadataMap, MetadataValue},
    service::Routes,
    transport::Channel,
};

pub(crate) use self::jobs::{no_job, times};
pub use self::results::MAX_REPLY_BYTES as MAX_RESULT_BYTES;
pub use self::{
    auth::CALLER_REMOVED,
    jobs::{describe as describe_job, times::add_to_json as add_job_times},
    roles::Role,
};
use crate::{
    health::{Monitor, explain_outage},
    jobs::Jobs,
    keys::Authority,
    snapshot::Snapshotter,
};

/// Maximum message size in either direction: a put or grant of 1 MiB, with room for framing.
const MESSAGE_BYTES: usize = 8 << 20;
/// Marks a forwarded call, which is not forwarded again.
const FORWARDED: &str = "dolomedes-passed-on";
/// How long a call waits for a leader to be known.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long connecting to the leader may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for every node to learn of a new member.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);

pub use self::results::ResultReader;

/// State shared by the services.
#[derive(Clone)]
pub(crate) struct Api {
    node: Arc<ClusterNode>,
    wakes: Arc<queues::Wakes>,
    channels: Arc<Mutex<HashMap<u64, (String, Channel)>>>,
    security: Security,
    /// The cluster's CA; `None` in an insecure cluster.
    authority: Option<Arc<Authority>>,
}

/// Builds the node's routes: the API, health, reflection and the peer service. With an `authority`, calls are
/// authenticated. `process` is a random id of this process.
///
/// # Errors
/// If the service descriptors are invalid.
pub fn services(
    node: Arc<ClusterNode>,
    (jobs, taker, monitor): (Arc<Jobs>, Snapshotter, Monitor),
    process: u128,
    security: Security,
    authority: Option<Arc<Authority>>,
    policy: crate::scaling::Policy,
) -> BoxFuture<'static, anyhow::Result<Routes>> {
    // Boxing compiles the future in this crate and not in its caller, which is optimized less.
    Box::pin(async move {
        let gate =
            authority.as_ref().map(|own| Arc::new(auth::Authenticator::new(node.clone(), own.clone())));
        let disk_guard = disk::DiskGuardLayer { hangs: node.disk_hangs() };
        let peers = node.peer_service();
        let wakes = Arc::new(queues::Wakes::new(process));
        let api = Api { node, wakes, channels: Arc::default(), security, authority };
        let queues = v1::queues_server::QueuesServer::new(queues::QueueService(api.clone()))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let cluster = cluster::ClusterService { api: api.clone(), jobs: jobs.clone() };
        let cluster = v1::cluster_server::ClusterServer::new(cluster);
        let explaining = axum::middleware::from_fn_with_state(monitor.clone(), explain_outage);
        let monitor = monitor::MonitorService { api: api.clone(), jobs: jobs.clone(), monitor };
        let scaling = scaling::ScalingService { api: api.clone(), jobs: jobs.clone() };
        tokio::spawn(scaling.clone().publish(policy));
        let feeds = feed::Feeds::new();
        tokio::spawn(feeds.clone().run(api.node.clone()));
        let locks = locks::LockService { api: api.clone(), feeds: feeds.clone() };
        let locks = v1::locks_server::LocksServer::new(locks);
        let registry = registry::RegistryService { api: api.clone(), feeds: feeds.clone() };
        let registry = v1::registry_server::RegistryServer::new(registry)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let checkpoints = registry::CheckpointService { api: api.clone(), feeds };
        let checkpoints = v1::checkpoints_server::CheckpointsServer::new(checkpoints)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let problems = problems::service(api.clone(), jobs.clone(), taker.clone());
        let snapshots = snapshots::SnapshotService { api: api.clone(), taker };
        let snapshots =
            v1::snapshots_server::SnapshotsServer::new(snapshots).max_encoding_message_size(MESSAGE_BYTES);
        let (authority, certificates) = authority::services(api.clone());
        let placement = placement::service(api.clone());
        let rounds = jobs::rounds::service(api.clone());
        let shortfalls = jobs::shortfalls::service(api.clone());
        let times = times::service(api.clone(), jobs.clone());
        let explain = jobs::explain::service(api.clone(), jobs.clone());
        let results = results::service(api.clone(), jobs.clone());
        let gone = results::gone_service(api.clone(), jobs.clone());
        let copies = copies::service(crate::jobs::copies::Copies { api: api.clone(), jobs: jobs.clone() });
        let records = records::service(api.clone(), jobs.clone());
        let jobs = v1::jobs_server::JobsServer::new(jobs::JobService { api, jobs })
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let (health, served) = tonic_health::server::health_reporter();
        health.set_serving::<v1::queues_server::QueuesServer<queues::QueueService>>().await;
        health.set_serving::<v1::locks_server::LocksServer<locks::LockService>>().await;
        health.set_serving::<v1::registry_server::RegistryServer<registry::RegistryService>>().await;
        health.set_serving::<v1::checkpoints_server::CheckpointsServer<registry::CheckpointService>>().await;
        health.set_serving::<v1::jobs_server::JobsServer<jobs::JobService>>().await;
        health.set_serving::<v1::snapshots_server::SnapshotsServer<snapshots::SnapshotService>>().await;
        health.set_serving::<v1::cluster_server::ClusterServer<cluster::ClusterService>>().await;
        health.set_serving::<v1::scaling_server::ScalingServer<scaling::ScalingService>>().await;
        let described = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(wire::DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        // Older tools still use v1alpha.
        let (reflection, first_reflection) = (described().build_v1()?, described().build_v1alpha()?);
        let routes = Routes::new(queues)
            .add_service(cluster)
            .add_service(placement)
            .add_service(authority)
            .add_service(certificates)
            .add_service(jobs)
            .add_service(records)
            .add_service(copies)
            .add_service(results)
            .add_service(gone)
            .add_service(rounds)
            .add_service(times)
            .add_service(shortfalls)
            .add_service(explain)
            .add_service(problems)
            .add_service(locks)
            .add_service(registry)
            .add_service(checkpoints)
            .add_service(snapshots)
            .add_service(v1::scaling_server::ScalingServer::new(scaling))
            .add_service(v1::monitor_server::MonitorServer::new(monitor))
            .add_service(served)
            .add_service(reflection)
            .add_service(first_reflection);
        let (router, tracing) =
            (routes.into_axum_router(), axum::middleware::from_fn(crate::observe::trace_call));
        // One call to `layer`, because each one boxes and clones the service on every request.
        let router = match gate {
            Some(gate) => router.layer((disk_guard, explaining, auth::AuthLayer(gate), tracing)),
            None => router.layer((disk_guard, explaining, tracing)),
        };
        // Outside the layers: the peer service authenticates its own callers, and must respond while the disk is stalled.
        Ok(Routes::from(router).add_service(peers))
    })
}

impl Api {
    /// Refuses `feature` until every node supports it.
    async fn require(&self, version: u32, feature: &str) -> Result<(), Status> {
        self.node.require_version(version, feature).await.map_err(|error| match error {
            VersionError::Unavailable { .. } => Status::unavailable(error.to_string()),
            _ => Status::failed_precondition(error.to_string()),
        })
    }

    /// Executes a call locally if this node leads `group`, or forwards it to the leader.
    async fn serve<Q, T, L, P>(
        &self,
        group: u32,
        request: Request<Q>,
        here: impl FnOnce(Group, Q) -> L,
        there: impl FnOnce(Channel, Request<Q>) -> P,
    ) -> Result<Response<T>, Status>
    where
        L: Future<Output = Result<T, Status>>,
        P: Future<Output = Result<Response<T>, Status>>,
    {
        let leader = tokio::time::timeout(LEADER_TIMEOUT, self.node.known_leader(group))
            .await
            .map_err(|_| Status::unavailable(format!("group {group} has no leader; try again")))?;
        if leader == self.node.number() {
            let own = self.node.group(group).ok_or_else(|| Status::unavailable("this node is stopping"))?;
            return here(own, request.into_inner()).await.map(Response::new);
        }
        if request.metadata().contains_key(FORWARDED) {
            return Err(Status::unavailable(format!(
                "node {} does not lead group {group}",
                self.node.number()
            )));
        }
        let address = self.node.address(leader).ok_or_else(|| {
            Status::unavailable(format!(
                "the address of node {leader}, which leads group {group}, is not known yet"
            ))
        })?;
        let (mut metadata, extensions, message) = request.into_parts();
        self.vouch(&mut metadata);
        let passed_on = Request::from_parts(metadata, extensions, message);
        let answer = tokio::select! {
            answer = there(self.channel(leader, &address)?, passed_on) => answer,
            () = self.node.leader_replaced(group, leader) => {
                Err(Status::unknown(format!("node {leader} did not respond and no longer leads group {group}")))
            }
        };
        let mut answer = answer.map_err(|status| forwarding_error(status, leader))?;
        // Lets the client call the leader directly next time.
        if let Ok(address) = address.parse() {
            answer.metadata_mut().insert(LEADER, address);
        }
        Ok(answer)
    }

    /// Executes a call locally if this is `node`, or forwards it there.
    async fn serve_on<Q, T, L, P>(
        &self,
        node: u64,
        request: Request<Q>,
        here: impl FnOnce(Q) -> L,
        there: impl FnOnce(Channel, Request<Q>) -> P,
    ) -> Result<Response<T>, Status>
    where
        L: Future<Output = Result<T, Status>>,
        P: Future<Output = Result<Response<T>, Status>>,
    {
        if node == self.node.number() {
            return here(request.into_inner()).await.map(Response::new);
        }
        let address = self.address_of(node).await;
        let address = address.ok_or_else(|| Status::not_found(format!("there is no node {node}")))?;
        if request.metadata().contains_key(FORWARDED) {
            return Err(Status::unavailable(format!("this is node {}, not {node}", self.node.number())));
        }
        let (mut metadata, extensions, message) = request.into_parts();
        self.vouch(&mut metadata);
        let answer =
            there(self.channel(node, &address)?, Request::from_parts(metadata, extensions, message)).await;
        answer.map_err(|status| forwarding_error(status, node))
    }

    /// A node's address. Waits briefly, because the leader learns of a new member first.
    async fn address_of(&self, node: u64) -> Option<String> {
        let deadline = Instant::now() + DISCOVERY_TIMEOUT;
        loop {
            let address = self.node.address(node);
            if address.is_some() || Instant::now() > deadline {
                return address;
            }
            tokio::time::sleep(DISCOVERY_TIMEOUT / 20).await;
        }
    }

    /// Marks a call as forwarded. The receiver trusts this node to have authenticated the client.
    fn vouch(&self, metadata: &mut MetadataMap) {
        metadata.insert(FORWARDED, MetadataValue::from(self.node.number()));
        metadata.insert(CALLING_NODE, MetadataValue::from(self.node.number()));
    }

    /// The connection to a node, opened on first use and replaced when its address changes.
    fn channel(&self, node: u64, address: &str) -> Result<Channel, Status> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, channel)) = channels.get(&node).filter(|(known, _)| known == address) {
            return Ok(channel.clone());
        }
        let to = Member { cluster: self.node.cluster(), node };
        let channel = node_channel(address, to, &self.security, CONNECT_TIMEOUT)
            .ok_or_else(|| Status::internal(format!("`{address}` of node {node} is not an address")))?;
        // Bounded by the number of members.
        channels.insert(node, (address.to_owned(), channel.clone()));
        Ok(channel)
    }
}

/// Maps the error of a call forwarded to `node` to the status for the client.
fn forwarding_error(status: Status, node: u64) -> Status {
    // A transport error. The client must know that the call may have taken effect.
    if status.source().is_some() && may_have_happened(&status) {
        return Status::unknown(format!("the connection to node {node} broke"));
    }
    status
}

/// Relays another node's stream, buffering `ahead` messages.
fn pass_stream_on<T: Send + 'static>(
    mut stream: tonic::Streaming<T>,
    ahead: usize,
) -> ReceiverStream<Result<T, Status>> {
    let (sender, receiver) = mpsc::channel(ahead);
    tokio::spawn(async move {
        loop {
            let next = tokio::select! {
                next = stream.message() => next,
                () = sender.closed() => return,
            };
            let next = match next {
                Ok(None) => return,
                Ok(Some(message)) => Ok(message),
                // A transport error.
                Err(status) if status.source().is_some() => Err(Status::unavailable(
                    "lost the connection to the node serving this stream; resume on any member",
                )),
                Err(status) => Err(status),
            };
            let last = next.is_err();
            if sender.send(next).await.is_err() || last {
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}

/// Submits `command`, as an idempotent request if the call has an operation id.
async fn submit(
    group: &Group,
    command: Command,
    operation: Option<v1::OperationId>,
) -> Result<Reply, Status> {
    let opening = operation.as_ref().is_some_and(|operation| operation.opening);
    let command = match operation {
        None => command,
        Some(operation) => {
            let client = <[u8; 16]>::try_from(operation.client.as_ref())
                .map_err(|_| Status::invalid_argument("operation.client must be 16 bytes"))?;
            let client = u128::from_be_bytes(client);
            Command::Once { client, sequence: operation.sequence, command: Box::new(command) }
        }
    };
    if !opening {
        return judge(group.submit(command).await.map_err(failed)?);
    }
    let reply = group.submit(command.clone()).await.map_err(failed)?;
    match (reply, command) {
        // A client's first operations register it.
        (Reply::Refused(Refusal::NoClient(_)), Command::Once { client, sequence, command }) => {
            let opened = group.submit(Command::OpenClient { client }).await.map_err(failed)?;
            if let Reply::Refused(refusal) = opened {
                return Err(refused(&refusal));
            }
            let again = Command::Once { client, sequence, command };
            judge(group.submit(again).await.map_err(failed)?)
        }
        (reply, _) => judge(reply),
    }
}

fn judge(reply: Reply) -> Result<Reply, Status> {
    match reply {
        Reply::Refused(refusal) => Err(refused(&refusal)),
        reply => Ok(reply),
    }
}

pub(crate) fn failed(error: SubmitError) -> Status {
    let text = error.to_string();
    match error {
        SubmitError::Closed | SubmitError::NotLeader { .. } => Status::unavailable(text),
        SubmitError::Unknown => Status::unknown(text),
        SubmitError::Overloaded => Status::resource_exhausted(text),
        SubmitError::TooLarge { .. } => Status::invalid_argument(text),
    }
}

fn refused(refusal: &Refusal) -> Status {
    let text = refusal.to_string();
    match refusal {
        Refusal::NoQueue(_) | Refusal::NoNode(_) => Status::not_found(text),
        Refusal::Invalid(_) => Status::invalid_argument(text),
        Refusal::Full(_) => Status::resource_exhausted(text),
        Refusal::BadToken | Refusal::NodeRemoved(_) => Status::permission_denied(text),
        _ => Status::failed_precondition(text),
    }
}

/// Performs a linearizable read.
pub(crate) async fn read<T: Send + 'static>(
    group: &Group,
    read: impl FnOnce(&State<'_>) -> dolomedes_storage::Result<T> + Send + 'static,
) -> Result<T, Status> {
    group.linearizable().await.map_err(failed)?;
    let group = group.clone();
    let reading = tokio::task::spawn_blocking(move || {
        group.view(|reader, generation| read(&State::new(reader, group.number(), generation).at(group.now())))
    });
    match reading.await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => Err(Status::internal(error.to_string())),
        Err(_) => Err(Status::unavailable("the node is stopping")),
    }
}

fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("unexpected reply from the state machine: {reply:?}"))
}
