//! The gRPC API of `netproto/proto`. The leader of the relevant group executes each call; other nodes forward it
//! unchanged, at most once.

mod auth;
mod authority;
mod cluster;
pub mod describe;
mod disk;
mod history;
mod jobs;
mod locks;
mod monitor;
mod nodes;
mod page;
mod placement;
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

use std::sync::Arc;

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
    service::Wakes,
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
    jobs: Arc<Catalog>,
    timetable: Arc<Timetable>,
    rpc: Arc<Forwarder>,
    wakes: Arc<Wakes>,
    notices: Arc<jobs::notices::Work>,
    /// The cluster's CA; `None` in an insecure cluster.
    authority: Option<Arc<Authority>>,
}

dolomedes_raft::thread_safe!(Api {
    node,
    supervisor,
    store,
    jobs,
    timetable,
    rpc,
    wakes,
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
        Ok(Self { node, supervisor, store, jobs, timetable, rpc, wakes, notices: Arc::default(), authority })
    }

    /// Runs the jobs, their copies and their timetable until [`Supervisor::stop`].
    pub fn run_jobs(self) -> BoxFuture<'static, ()> {
        // Boxing compiles the future in this crate and not in its caller, which is optimized less.
        Box::pin(async move {
            self.supervisor.start().await;
            tokio::spawn(copies::run(self.store.clone()));
            tokio::spawn(self.timetable.clone().run(jobs::JobService(self.clone())));
            self.supervisor.run().await;
        })
    }
}
