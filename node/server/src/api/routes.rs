//! The one list of gRPC services. The routes, the roles and the answers to health checks are made from it.

use std::{collections::HashMap, sync::Arc};

use axum::middleware::{from_fn, from_fn_with_state};
use dolomedes_netproto::wire::{ext, v1};
use futures_util::future::BoxFuture;
use tonic::{server::NamedService, service::Routes};
use tonic_health::ServingStatus;

use super::{
    Api, Role, auth, authority, cluster, disk, etcd, jobs, locks, monitor, nodes, placement, problems,
    queues, records, registry, results, scaling, snapshots,
};
use crate::{
    health::{Monitor, explain_outage},
    scaling::Policy,
    snapshot::Snapshotter,
};

/// The largest request: a put of 1 MiB, with room for framing.
const MAX_REQUEST_BYTES: usize = 8 << 20;

#[derive(Default)]
struct Services {
    routes: Routes,
    names: Vec<&'static str>,
    /// The narrowest roles that may call each path. Any other path needs [`Role::Admin`].
    roles: HashMap<String, Vec<Role>>,
}

/// Adds to `$list` each generated server with its implementation, and the methods that need less than the admin role.
macro_rules! services {
    ($list:ident: $($server:ty = $service:expr $(, $role:ident [$($method:ident)*])*;)*) => {$(
        let server = <$server>::new($service).max_decoding_message_size(MAX_REQUEST_BYTES);
        let name = name_of(&server);
        $($($list.roles.entry(format!("/{name}/{}", stringify!($method))).or_default().push(Role::$role);)*)*
        $list.names.push(name);
        $list.routes = $list.routes.add_service(server);
    )*};
}

fn name_of<S: NamedService>(_: &S) -> &'static str {
    S::NAME
}

impl Api {
    fn services(&self, taker: Snapshotter, monitor: &Monitor) -> Services {
        let api = || self.clone();
        let authority = authority::AuthorityService::start(api());
        tokio::spawn(self.feeds.clone().run(self.node.clone()));

        let mut list = Services::default();
        services! { list:
            v1::authority_server::AuthorityServer<_> = authority.clone();
            v1::certificates_server::CertificatesServer<_> = authority;
            v1::checkpoints_server::CheckpointsServer<_> = registry::CheckpointService(api()),
                Read [GetCheckpoint CheckpointHistory WatchCheckpoints], Write [SetCheckpoint];
            v1::cluster_server::ClusterServer<_> = cluster::ClusterService(api(), monitor.clone()),
                Read [Status], Produce [Status], Consume [Status], Coordinate [Status];
            v1::copies_server::CopiesServer<_> = self.store.copies(),
                Read [ListCopies ListStored ReadPart];
            v1::explain_server::ExplainServer<_> = jobs::explain::ExplainService::new(api()),
                Read [Why SearchNode];
            v1::gone_items_server::GoneItemsServer<_> = results::ResultService(api()),
                Read [ReadGone ReadNodeGone];
            v1::history_server::HistoryServer<_> = super::history::HistoryService::new(api()), Read [ReadChanges];
            v1::jobs_server::JobsServer<_> = jobs::JobService(api()),
                Read [ListJobs ShowJob JobOnNode Export], Write [SubmitJob AddSeeds SetJobState UpdateJob
                DeleteJob];
            v1::locks_server::LocksServer<_> = locks::LockService(api()),
                Read [DescribeLock ListLocks], Coordinate [DescribeLock ListLocks OpenSession KeepAlive CloseSession Acquire Release];
            v1::monitor_server::MonitorServer<_> = monitor::MonitorService { api: api(), monitor: monitor.clone() },
                Read [Health JobActivity];
            v1::placement_server::PlacementServer<_> = placement::PlacementService(api()),
                Read [GetPlacement];
            v1::problems_server::ProblemsServer<_> = problems::ProblemService::new(api(), taker.clone()),
                Read [ListProblems NodeProblems];
            v1::queues_server::QueuesServer<_> = queues::QueueService(api()),
                Read [DescribeQueue ListQueues ListQueuesPage Pending Peek Dead], Produce [Put PutStream],
                Consume [Attach Claim Renew Complete Consume],
                Write [CreateQueue ConfigureQueue SetQueueState DropQueue Redrive Replay Purge];
            v1::records_server::RecordsServer<_> = records::RecordService(api()),
                Read [ListHeld ListHandedOver ExportStored];
            v1::registry_server::RegistryServer<_> = registry::RegistryService(api()),
                Read [Get List Watch], Coordinate [Get List Watch Txn];
            v1::results_server::ResultsServer<_> = results::ResultService(api()),
                Read [ReadResults ReadNodeResults];
            v1::rounds_server::RoundsServer<_> = jobs::rounds::RoundService(api()),
                Read [ShowRound], Write [RefreshJob];
            v1::scaling_server::ScalingServer<_> = scaling::ScalingService(api()),
                Read [GetDemand GetNodeLoad];
            v1::shortfalls_server::ShortfallsServer<_> = jobs::JobService(api()), Read [ListShortfalls];
            v1::snapshots_server::SnapshotsServer<_> = snapshots::SnapshotService { api: api(), taker };
            v1::times_server::TimesServer<_> = jobs::JobService(api()), Read [ListTimes];
            ext::job_changes_server::JobChangesServer<_> = jobs::JobService(api()), Write [ChangeJob];
            ext::node_views_server::NodeViewsServer<_> = nodes::NodeViewService(api()), Read [DescribeNodes];
            etcd::wire::relay_server::RelayServer<_> = etcd::RelayService(api());
            // It calls the services above it.
            ext::job_views_server::JobViewsServer<_> = monitor::JobViewService(list.routes.clone().prepare(), monitor.clone()),
                Read [DescribeJob];
        }
        list
    }

    /// Builds the node's routes: the API, health, reflection and the peer service. Fails if their descriptors are invalid.
    pub fn routes(
        &self,
        taker: Snapshotter,
        monitor: Monitor,
        policy: Policy,
    ) -> BoxFuture<'_, anyhow::Result<Routes>> {
        // Boxing compiles the future in this crate and not in its caller, which is optimized less.
        Box::pin(async move {
            let Services { routes, names, roles } = self.services(taker, &monitor);
            tokio::spawn(scaling::ScalingService(self.clone()).publish(policy));

            let (reporter, health) = tonic_health::server::health_reporter();
            for name in names {
                reporter.set_service_status(name, ServingStatus::Serving).await;
            }
            let reflection = || {
                tonic_reflection::server::Builder::configure()
                    .register_encoded_file_descriptor_set(dolomedes_netproto::wire::DESCRIPTORS)
                    .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            };
            let routes = routes.add_service(health).add_service(reflection().build_v1()?);
            // Older tools still use v1alpha.
            let router = routes.add_service(reflection().build_v1alpha()?).into_axum_router();

            let disk_guard = from_fn_with_state(self.node.disk_hangs(), disk::guard);
            let explaining = from_fn_with_state(monitor, explain_outage);
            let tracing = from_fn(crate::observe::trace_call);
            // One call to `layer`, because each one boxes and clones the service on every request.
            let router = match self.tokens.clone() {
                Some(tokens) => {
                    let gate = Arc::new(auth::Authenticator { node: self.node.clone(), tokens, roles });
                    router.layer((disk_guard, explaining, from_fn_with_state(gate, auth::check), tracing))
                }
                None => router.layer((disk_guard, explaining, tracing)),
            };
            // Outside the layers: the peer service authenticates its own callers, and must respond while the disk is stalled.
            Ok(Routes::from(router).add_service(self.node.peer_service()))
        })
    }
}
