//! `dolomedes node`: runs a cluster member until shutdown. Bootstrapping and joining are in [`dolomedes_server::startup`].

mod config;
mod remembered;
pub(super) mod serve;
mod threads;

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use clap::Args;
use dolomedes_crawl::config::signing::Signer;
use dolomedes_netproto::peer;
use dolomedes_options::{clock::Clock, location};
use dolomedes_raft::{
    cluster::{ClusterNode, ClusterOptions, SecretStore, plan::PlanRules},
    command::placement::MAX_GROUPS,
    group::{GroupOptions, GroupTimeouts},
};
use dolomedes_server::{
    api,
    health::Monitor,
    jobs::{Policy, PolicyFlags},
    scaling,
    snapshot::{SnapshotStore, Snapshotter, schedule},
    startup,
    startup::{StartupConfig, is_address, prepare, worker},
};
use dolomedes_storage::rocks::RocksOptions;
use dolomedes_web as web;
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;

pub(super) use self::config::arguments;
use super::{
    Exit, Usage,
    scaling::{HEADING, PolicyArgs},
    time::time,
};

/// A healthy worker can be silent for a few seconds during an election.
const MIN_EVICTION_MS: u64 = 5_000;

#[derive(Args)]
pub(super) struct NodeArgs {
    /// Read options from a TOML file whose keys are the flag names; flags and environment variables take precedence
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory; an empty one bootstraps a new cluster unless --join is given
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Address to listen on; remembered across restarts; a worker needs none
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address that other nodes connect to, if different from --listen; remembered across restarts
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Join a cluster through one of these comma-separated members; with an existing data directory, look for moved members there
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// Join token from `dolomedes cluster token create --join`; it also authenticates the cluster
    #[arg(long, value_name = "TOKEN", env = "DOLOMEDES_JOIN_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Never vote, and leave the cluster on shutdown if remote sinks have all records; remembered across restarts
    #[arg(long)]
    worker: bool,
    /// Disable TLS and tokens; allowed only on loopback addresses
    #[arg(long)]
    insecure: bool,
    /// Number of Raft groups for the queues of a new cluster [default: 4]
    #[arg(long, value_name = "N")]
    groups: Option<u32>,
    /// Voters per group: 1, 3 or 5; remembered across restarts [default: 3, or the joined cluster's setting]
    #[arg(long, value_name = "N")]
    voters: Option<usize>,
    /// The rack or availability zone of this node, for spread placement and --node-zone; the cluster remembers it, and '' clears it
    #[arg(long, value_name = "NAME", value_parser = zone)]
    zone: Option<String>,
    /// A label that jobs can ask for with --node-label (repeatable); pass it at every start
    #[arg(long, value_name = "KEY=VALUE", value_parser = location::label, value_delimiter = ',')]
    label: Vec<String>,
    /// Take no work while less disk space is free [default: a tenth of the disk, from 32MiB to 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = dolomedes_options::units::bytes)]
    min_free_disk: Option<u64>,
    /// Send at most this much per second for copies, exports and snapshots, such as 500KiB; at least 32KiB
    #[arg(long, value_name = "SIZE", value_parser = transfer_rate)]
    transfer_rate: Option<u64>,
    /// RocksDB block cache size [default: an eighth of the memory, at least 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = cache_size)]
    cache_size: Option<usize>,
    /// Threads that replicate and apply log entries [default: half the cores, from 2 to 16]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    raft_threads: Option<u16>,
    /// How long a silent leader keeps its lease, from 200ms to 5s; use the same on every node
    ///
    /// When a leader freezes or is cut off, writes pause for about 1.6 times this long. A short timeout also deposes leaders that
    /// are only busy.
    #[arg(long, value_name = "TIME", value_parser = election_timeout, default_value = "800ms")]
    election_timeout: Duration,
    /// Save periodic cluster snapshots here; set it on every node, because the leader of group 0 takes them; remembered across restarts
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX")]
    snapshots: Option<String>,
    /// Interval between snapshots, such as 30m, 6h or 1d
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "6h", requires = "snapshots")]
    snapshot_every: u64,
    /// Number of snapshots to keep
    #[arg(long, value_name = "N", default_value_t = 28, requires = "snapshots", value_parser = super::snapshot::keep)]
    keep_snapshots: usize,
    /// Leave the results of jobs out of the snapshots
    #[arg(long, requires = "snapshots")]
    snapshots_without_results: bool,
    #[command(flatten)]
    job_policy: PolicyFlags,
    /// Let the jobs with --sign use this file from `dolomedes key create`; set it on every node
    #[arg(long, value_name = "FILE", help_heading = "Job policy")]
    signing_key: Option<PathBuf>,
    #[command(flatten)]
    browser: dolomedes_options::BrowserOptions,
    #[command(flatten)]
    handlers: super::handlers::HandlerArgs,
    #[command(flatten)]
    http: web::HttpArgs,
    #[command(flatten)]
    api: web::ApiFlags,
    #[command(flatten)]
    redis: dolomedes_resp::RedisArgs,
    #[command(flatten)]
    etcd: api::etcd::EtcdArgs,
    /// Whether HTTP callers on this machine act as the operator.
    #[arg(skip)]
    without_tokens: bool,
    /// `serve` derives its policy from its other flags at each start, so that policy is not remembered.
    #[arg(skip)]
    is_serve: bool,
    #[command(flatten)]
    scaling: PolicyArgs,
    /// Remove a worker that is silent for this long, and fetch its undelivered pages again; set it on every voter
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = HEADING)]
    evict_workers_after: Option<u64>,
}

fn cache_size(text: &str) -> Result<usize, String> {
    let bytes = usize::try_from(dolomedes_options::units::bytes(text)?).unwrap_or(usize::MAX);
    if bytes < 1 << 20 { Err("expected at least 1MiB".to_owned()) } else { Ok(bytes) }
}

fn zone(text: &str) -> Result<String, String> {
    if text.is_empty() { Ok(String::new()) } else { location::name(text) }
}

fn transfer_rate(text: &str) -> Result<u64, String> {
    let bytes = dolomedes_options::units::bytes(text.trim_end_matches("/s"))?;
    if bytes < 32 << 10 { Err("expected at least 32KiB".to_owned()) } else { Ok(bytes) }
}

/// Records the node's zone, and says so if that has no effect yet.
async fn register_zone(node: Arc<ClusterNode>, zone: String) {
    let is_named = !zone.is_empty() && !node.paths().is_worker();
    match node.set_zone(zone).await {
        Ok(false) if is_named => {
            dolomedes_telemetry::notice!(
                "--zone places the copies of results, but has no effect on groups until you run `dolomedes cluster placement spread`"
            );
        }
        Ok(_) => {}
        Err(reason) => tracing::error!(reason, "cannot record --zone"),
    }
}

fn election_timeout(text: &str) -> Result<Duration, String> {
    match dolomedes_options::units::millis(text)? {
        // An election must end before a client gives up.
        ms @ 200..=5_000 => Ok(Duration::from_millis(ms)),
        _ => Err("expected 200ms to 5s".to_owned()),
    }
}

/// Runs the command.
pub(super) fn run(args: NodeArgs) -> anyhow::Result<Exit> {
    if let Some(voters) = args.voters.filter(|voters| !matches!(voters, 1 | 3 | 5)) {
        return Err(Usage(anyhow::anyhow!("--voters {voters}: expected 1, 3 or 5")).into());
    }
    if let Some(groups) = args.groups.filter(|groups| !(1..=MAX_GROUPS).contains(groups)) {
        return Err(Usage(anyhow::anyhow!("--groups {groups}: expected 1 to {MAX_GROUPS}")).into());
    }
    for (flag, address) in [("--listen", &args.listen), ("--advertise", &args.advertise)] {
        if let Some(address) = address.as_ref().filter(|address| !is_address(address)) {
            return Err(Usage(anyhow::anyhow!("{flag} `{address}`: expected HOST:PORT")).into());
        }
    }
    args.scaling.policy()?;
    args.api.check().map_err(Usage)?;
    args.handlers.install().map_err(Usage)?;
    if let Some(flag) = args.api.first_set().filter(|_| !args.http.listens()) {
        return Err(Usage(anyhow::anyhow!(
            "--{flag} applies to the HTTP API; add --http-listen, or pass it to `job submit`"
        ))
        .into());
    }
    if args.evict_workers_after.is_some_and(|ms| ms < MIN_EVICTION_MS) {
        return Err(Usage(anyhow::anyhow!(
            "--evict-workers-after: expected at least {}s",
            MIN_EVICTION_MS / 1_000
        ))
        .into());
    }
    threads::run(async |peer_runtime| serve(args, peer_runtime).await)
}

async fn serve(args: NodeArgs, peer_runtime: Handle) -> anyhow::Result<Exit> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for signals")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for signals")?;
    dolomedes_fetch::reserve_descriptors(
        dolomedes_netproto::admission::Seats::of_process().occupancy().limit,
    );
    // Mistakes in the flags are reported before the data directory is touched.
    Policy::new(&args.job_policy).map_err(Usage)?;
    let browsers = dolomedes_crawl::config::browsers(&args.browser).map_err(Usage)?;
    let signer = args.signing_key.as_deref().map(Signer::load).transpose().map_err(Usage)?;
    let open_store = |place: &str| SnapshotStore::open(place, true).context("--snapshots");
    args.snapshots.as_deref().map(open_store).transpose()?;

    let http = web::Server::start(&args.http).await?;
    let redis = dolomedes_resp::bind(&args.redis, args.insecure).await?;
    let etcd = api::etcd::bind(&args.etcd, args.insecure).await?;
    let NodeArgs { data_dir, listen, advertise, join, token, worker, insecure, groups, voters, .. } = args;
    let mut startup =
        startup::Options { data_dir, listen, advertise, join, token, worker, insecure, groups, voters };
    let dir = worker::open_directory(&mut startup).await?;
    let StartupConfig { config, listener, start, security, authority, first_access } =
        prepare(&startup, &dir).await?;

    let flags =
        if args.is_serve { args.job_policy } else { remembered::policy(dir.path(), args.job_policy)? };
    let mut policy = Policy::new(&flags)?;
    (policy.browsers, policy.signer) = (browsers, signer);
    policy.zone.clone_from(&args.zone);
    policy.labels.clone_from(&args.label);
    policy.min_free_disk = args.min_free_disk;

    let given = args.snapshots.map(|place| remembered::Backups {
        place,
        every_ms: args.snapshot_every,
        keep: args.keep_snapshots,
        without_results: args.snapshots_without_results,
    });
    let backups = remembered::backups(dir.path(), given)?;
    let store = backups.as_ref().map(|backups| open_store(&backups.place)).transpose()?;

    let clock = Clock::start();
    // A restore has done so before it wrote its results.
    if config.starts == 0 && !dolomedes_server::results::has_restored_results(&dir) {
        dolomedes_server::results::keep_leftovers(dir.path(), clock.now_ms())
            .with_context(|| format!("cannot move the old job files in `{}`", dir.path().display()))?;
    }
    let engine = RocksOptions::for_server();
    let options = ClusterOptions {
        clock: Arc::new(move || clock.now_ms()),
        group: GroupOptions {
            times: GroupTimeouts::scaled_to(args.election_timeout),
            ..GroupOptions::default()
        },
        engine: RocksOptions {
            niceness: threads::NICENESS,
            cache_bytes: args.cache_size.unwrap_or(engine.cache_bytes),
            ..engine
        },
        security: security.clone(),
        secret: authority.clone().map(|authority| authority as Arc<dyn SecretStore>),
        first_access,
        plan: PlanRules { voters: config.voters, ..PlanRules::default() },
        version: startup.release(),
    };
    let advertise = config.advertise.clone();
    let threads = args.raft_threads.map(usize::from);
    let node = Arc::new(ClusterNode::open(dir, config, start, options, threads).await?);
    if let Some(rate) = args.transfer_rate {
        node.peers().cap_transfers(rate);
    }
    policy.warn_if_open();
    let server = api::Api::new(node.clone(), clock, policy.clone(), security.clone(), authority)?;
    let snapshotter = Snapshotter::new(node.clone());
    let monitor = Monitor::start(node.clone());
    let observers = dolomedes_server::observe::observe_node(&node, monitor.clone());
    let routes = server.routes(snapshotter.clone(), monitor.clone(), args.scaling.policy()?).await?;
    if let Some(http) = &http {
        let backend = web::ClusterBackend::new(routes.clone(), monitor.clone(), &security);
        http.attach_api(web::Api::new(routes.clone(), &args.api, &policy, &server, clock)?);
        http.attach(if args.without_tokens { backend.without_tokens(node.dir().path())? } else { backend });
    }
    let redis = redis.map(|port| dolomedes_resp::serve(port, &server, &advertise));
    let etcd = etcd.map(|port| api::etcd::serve(port, &server, &advertise));
    let stopping = CancellationToken::new();
    let serving =
        peer_runtime.spawn(peer::serve(listener, routes, security, Handle::current(), stopping.clone()));
    dolomedes_telemetry::notice!(
        "node {} of cluster {:032x} is up, advertised at {advertise}",
        node.number(),
        node.cluster()
    );
    let registering = args.zone.map(|zone| tokio::spawn(register_zone(node.clone(), zone)));
    let working = tokio::spawn(server.clone().run_jobs());
    let saving = store.zip(backups).map(|(store, backups)| {
        let (every, keep) = (Duration::from_millis(backups.every_ms), backups.keep);
        let results = (!backups.without_results).then(|| server.store.clone());
        tokio::spawn(schedule::run(snapshotter, schedule::Schedule { store, every, keep, results }))
    });
    let evicting = args.evict_workers_after.map(|ms| {
        tokio::spawn(scaling::evict_workers(node.clone(), server.store.clone(), Duration::from_millis(ms)))
    });
    let ending = tokio::select! {
        _ = interrupt.recv() => Ok(Exit::Stopped(libc::SIGINT)),
        _ = terminate.recv() => Ok(Exit::Stopped(libc::SIGTERM)),
        reason = node.failed() => Err(anyhow::anyhow!(reason)),
    };
    if let Ok(Exit::Stopped(_)) = ending {
        dolomedes_telemetry::notice!(
            "stopping: finishing pages and transferring leaderships; signal again to stop immediately"
        );
        tokio::spawn(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            std::process::exit(1);
        });
    }
    for port in [redis, etcd].into_iter().flatten() {
        port.stop().await;
    }
    if startup.worker && ending.is_ok() {
        Box::pin(worker::leave(&node, &server.supervisor)).await;
    }
    // Leases are released first, because that needs leaders. A removed node has already lost them.
    match ending {
        Ok(_) => server.supervisor.stop().await,
        Err(_) => server.supervisor.abort(),
    }
    working.abort();
    drop(observers);
    for task in saving.into_iter().chain(evicting).chain(registering) {
        task.abort();
    }
    // The server stops last, because leadership transfers need it.
    let closed = node.close().await;
    stopping.cancel();
    let _ = serving.await;
    ending.and_then(|ending| closed.map(|()| ending).context("the data directory was not closed cleanly"))
}
