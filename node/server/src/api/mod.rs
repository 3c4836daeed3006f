//! The gRPC API of `netproto/proto`. The leader of the relevant group executes each call; other nodes forward it
//! unchanged, at most once.

mod auth;
mod authority;
mod cluster;
pub mod describe;
mod disk;
pub mod etcd;
mod history;
mod jobs;
mod locks;
mod monitor;
mod nodes;
mod page;
mod placement;
pub mod port;
mod problems;
mod queues;
mod readers;
mod records;
mod registry;
mod results;
mod routes;
mod scaling;
mod snapshots;
mod tokens;

use std::sync::{Arc, OnceLock};

use dolomedes_netproto::peer::Security;
use dolomedes_options::clock::Clock;
use dolomedes_raft::cluster::ClusterNode;
use futures_util::future::BoxFuture;

pub use self::jobs::describe as describe_job;
pub use crate::service::Role;
use crate::{
    jobs::{Catalog, Policy},
    keys::Authority,
    results::{Store, copies},
    rpc::{
        Answer, FORWARDED, Forwarder, failed, judge, pass_stream_on, read, refused, submit, there, unexpected,
    },
    service::{Error, Feeds, Tokens, Wakes, streams::Streams},
    supervisor::{Supervisor, Table},
    timetable::Timetable,
};

/// The parts of a node that its services call.
#[derive(Clone)]
pub struct Api {
    /// The node's Raft groups.
    pub node: Arc<ClusterNode>,
    /// Runs its crawls.
    pub supervisor: Arc<Supervisor>,
    /// Keeps their results.
    pub store: Arc<Store>,
    /// Its access to streams.
    pub streams: Arc<Streams>,
    jobs: Arc<Catalog>,
    timetable: Arc<Timetable>,
    rpc: Arc<Forwarder>,
    wakes: Arc<Wakes>,
    feeds: Arc<Feeds>,
    etcd_url: Arc<OnceLock<String>>,
    notices: Arc<jobs::notices::Work>,
    /// The cluster's CA; `None` in an insecure cluster.
    authority: Option<Arc<Authority>>,
    tokens: Option<Arc<Tokens>>,
    bridges: Arc<jobs::streams::Problems>,
}

/// Why a caller gets no role.
pub enum Denial {
    /// Its token is not valid.
    Invalid(String),
    /// The token cannot be checked now.
    Unavailable(String),
}

dolomedes_raft::thread_safe!(Api {
    node,
    supervisor,
    store,
    streams,
    tokens,
    bridges,
    jobs,
    timetable,
    rpc,
    wakes,
    feeds,
    etcd_url,
    notices,
    authority
});

impl Api {
    /// Connects the parts. With an `authority`, calls are authenticated.
    pub fn new(
        node: Arc<ClusterNode>,
        clock: Clock,
        policy: Policy,
        security: Security,
        authority: Option<Arc<Authority>>,
    ) -> anyhow::Result<Self> {
        let rpc = Arc::new(Forwarder::new(node.clone(), security));
        let jobs = Arc::new(Catalog::new(node.clone()));
        let table = Arc::new(Table::default());
        let store = Arc::new(Store::open(jobs.clone(), rpc.clone(), table.clone()));
        let supervisor = Arc::new(Supervisor::new(store.clone(), table, clock, policy));
        let timetable = Arc::new(Timetable::new(jobs.clone(), supervisor.clone()));
        let wakes = Arc::new(Wakes::new(crate::keys::random()?));
        let streams = Arc::new(Streams::new(node.clone(), crate::keys::random()?));
        let tokens = authority.clone().map(|authority| Tokens::new(node.clone(), authority));
        let (notices, bridges) = Default::default();
        Ok(Self {
            node,
            supervisor,
            store,
            streams,
            jobs,
            timetable,
            rpc,
            wakes,
            feeds: Feeds::new(),
            etcd_url: Arc::default(),
            notices,
            authority,
            tokens,
            bridges,
        })
    }

    /// Whether callers need a token.
    pub fn is_secure(&self) -> bool {
        self.tokens.is_some()
    }

    /// The role of a caller with this access token. In an insecure cluster, everybody is an administrator.
    pub async fn role(&self, token: &str) -> Result<Role, Denial> {
        let Some(tokens) = &self.tokens else { return Ok(Role::Admin) };
        tokens.role(token).await.map_err(|error| match error {
            Error::Unauthenticated(reason) => Denial::Invalid(reason),
            error => Denial::Unavailable(error.to_string()),
        })
    }

    /// Runs the jobs, their copies and their timetable until [`Supervisor::stop`].
    pub fn run_jobs(self) -> BoxFuture<'static, ()> {
        // Boxing compiles the future in this crate and not in its caller, which is optimized less.
        Box::pin(async move {
            self.supervisor.start().await;
            tokio::spawn(copies::run(self.store.clone()));
            tokio::spawn(self.timetable.clone().run(jobs::JobService(self.clone())));
            tokio::spawn(jobs::streams::run(self.clone()));
            self.supervisor.run().await;
        })
    }
}
