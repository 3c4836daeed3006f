//! The etcd port of a node. It translates etcd's v3 API into [calls](dolomedes_raft::command::kv) on the registry, which the
//! leader of group 0 runs. Watches and keepalives stay on this node, so they outlast a change of leader.

mod auth;
mod cluster;
mod errors;
mod keys;
mod leases;
mod line;
mod lock;
mod mirror;
mod relay;
mod watch;

/// The generated services and clients.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]
pub mod wire {
    tonic::include_proto!("etcdserverpb");
    tonic::include_proto!("v3lockpb");
    tonic::include_proto!("dolomedes.relay");
}

use std::{
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use axum::middleware::from_fn_with_state;
use clap::Args;
use dolomedes_netproto::peer::serve_client;
use dolomedes_raft::{
    cluster::META,
    command::kv::{Call, Fault, Outcome, Request, ResponseHeader},
    group::Group,
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, service::Routes};

pub(super) use self::relay::RelayService;
use self::{auth::Caller, line::Lines, mirror::Mirror};
use super::{
    Api,
    port::{Port, Protocol, Serving},
};

const HEADING: &str = "etcd";
const ETCD: Protocol = Protocol { name: "etcd", number: 2379, scheme: "http", alpn: Some(b"h2") };
/// Above the limit of a call, so that a request which is somewhat too large gets etcd's error.
const MAX_REQUEST_BYTES: usize = 4 << 20;
/// Of a caller who has shown no token yet.
const MAX_LOGIN_BYTES: usize = 4 << 10;
/// How long a call waits for a leader and its answer, as in etcd.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The options of the port.
#[derive(Args)]
pub struct EtcdArgs {
    /// Serve etcd's v3 API on this address; unless the cluster is insecure, it has TLS, and the password is an access token
    #[arg(long, value_name = "HOST:PORT", help_heading = HEADING)]
    etcd_listen: Option<String>,
    /// Use this PEM certificate chain there, instead of one from the cluster's CA; a renewed file is picked up without a restart
    #[arg(long, value_name = "FILE", requires_all = ["etcd_listen", "etcd_key"], help_heading = HEADING)]
    etcd_cert: Option<PathBuf>,
    /// PEM private key for --etcd-cert
    #[arg(long, value_name = "FILE", requires = "etcd_cert", help_heading = HEADING)]
    etcd_key: Option<PathBuf>,
}

/// Binds the port if `args` ask for it.
pub async fn bind(args: &EtcdArgs, is_insecure: bool) -> anyhow::Result<Option<Port>> {
    let Some(address) = &args.etcd_listen else { return Ok(None) };
    let port =
        Port::bind(ETCD, address, args.etcd_cert.clone().zip(args.etcd_key.clone()), is_insecure).await?;
    dolomedes_telemetry::notice!("etcd at {}", port.url(None));
    Ok(Some(port))
}

/// Serves the node that is advertised at `advertise`.
pub fn serve(port: Port, api: &Api, advertise: &str) -> Serving {
    api.etcd_url.get_or_init(|| port.url(Some(advertise)));
    let stopping = CancellationToken::new();
    let shared = Shared {
        api: api.clone(),
        meta: api.node.group(META),
        mirror: Mutex::default(),
        lines: Mutex::default(),
        stopping: stopping.clone(),
    };
    let routes = Etcd(Arc::new(shared)).routes();
    port.serve(api, advertise, stopping.clone(), move |socket, pass| {
        serve_client(socket, pass, routes.clone(), stopping.child_token())
    })
}

/// Implements all of etcd's services.
#[derive(Clone)]
struct Etcd(Arc<Shared>);

struct Shared {
    api: Api,
    meta: Option<Group>,
    /// It runs while anybody watches.
    mirror: Mutex<Weak<Mirror>>,
    lines: Mutex<Lines>,
    stopping: CancellationToken,
}

impl Etcd {
    fn routes(&self) -> Routes {
        use wire::*;
        let routes = Routes::default()
            .add_service(kv_server::KvServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
            .add_service(watch_server::WatchServer::new(self.clone()))
            .add_service(lease_server::LeaseServer::new(self.clone()))
            .add_service(lock_server::LockServer::new(self.clone()))
            .add_service(cluster_server::ClusterServer::new(self.clone()))
            .add_service(maintenance_server::MaintenanceServer::new(self.clone()))
            .add_service(
                auth_server::AuthServer::new(self.clone()).max_decoding_message_size(MAX_LOGIN_BYTES),
            );
        Routes::from(routes.into_axum_router().layer(from_fn_with_state(self.clone(), auth::check))).prepare()
    }

    fn header(&self, revision: u64) -> Option<ResponseHeader> {
        let node = &self.0.api.node;
        let raft_term = self.0.meta.as_ref().map_or(0, |meta| meta.watch().borrow().term);
        Some(ResponseHeader {
            cluster_id: node.cluster() as u64,
            member_id: node.number(),
            revision,
            raft_term,
        })
    }

    /// Runs a call for `caller`. A fault is an error.
    async fn run(&self, caller: &Caller, request: Request) -> Result<Outcome, Status> {
        self.run_as(caller, request, false).await
    }

    /// A write that `can_wait` joins the next log entry; see [`Group::submit_as`].
    async fn run_as(&self, caller: &Caller, request: Request, can_wait: bool) -> Result<Outcome, Status> {
        let call = Call { request: Some(request) };
        caller.may(call.writes())?;
        call.check().map_err(errors::of_fault)?;

        let answered = timeout(self.0.api.node.extend(CALL_TIMEOUT), async {
            loop {
                match self.0.api.run_kv(call.clone(), can_wait).await {
                    Err(status) if status.code() == Code::Unavailable => {}
                    Err(status) if status.code() == Code::Unknown && !call.writes() => {}
                    answer => return answer,
                }
                caller.check_leader(&self.0.api)?;
                sleep(RETRY_DELAY).await;
            }
        });

        let outcome = answered.await.map_err(|_| errors::timed_out())?.map_err(errors::of_cluster)?;
        match outcome.fault.map(Fault::try_from) {
            None => Ok(outcome),
            Some(Ok(fault)) => Err(errors::of_fault(fault)),
            Some(Err(unknown)) => Err(Status::internal(unknown.to_string())),
        }
    }
}
