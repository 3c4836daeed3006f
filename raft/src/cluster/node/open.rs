//! Opens a node's identity, storage and groups. The first node also bootstraps the cluster.

use std::sync::{Arc, atomic::AtomicBool};

use dolomedes_netproto::peer::{Member, PeerClient, SNAPSHOT_RATE, monitor::PathMonitor};
use dolomedes_storage::{
    Error,
    directory::{DataDir, Identity},
    engine::Engine,
    log::LogSync,
    rocks::RocksEngine,
    watermark::Watermark,
};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
    task::JoinHandle,
};

use super::{
    super::{
        clones, controller,
        directory::Directory,
        discovery, disk,
        groups::{self, Groups},
        heartbeat::{self, Heartbeats},
        idle_keys,
        node_config::NodeConfig,
        part, placement, rebuild, reclaim, secret, upgrade, view,
        worker::is_worker,
    },
    ClusterError, ClusterOptions, ClusterStart, FIRST_NODE, Shared,
};
use crate::{
    command::{Bootstrapped, Command, FirstNode, Incarnation, Reply},
    group::{GroupStart, SubmitError, batch_heartbeats},
    version::{self, MAX_CLUSTER_VERSION, MIN_CLUSTER_VERSION},
};

/// A node's shared part, its directory, and its tasks.
pub(super) type Opened = (Arc<Shared>, Arc<DataDir>, Vec<JoinHandle<()>>);

/// Runs [`open`] on the consensus runtime. This function is not async, so the node's tasks are compiled in this crate and not in
/// its caller, which is optimized less.
pub(super) fn spawn(
    runtime: &tokio::runtime::Runtime,
    dir: DataDir,
    config: NodeConfig,
    start: ClusterStart,
    options: ClusterOptions,
) -> JoinHandle<std::result::Result<Opened, ClusterError>> {
    runtime.spawn(open(dir, config, start, options))
}

async fn blocking<T: Send + 'static>(
    open: impl FnOnce() -> dolomedes_storage::Result<T> + Send + 'static,
) -> dolomedes_storage::Result<T> {
    let opened = tokio::task::spawn_blocking(open).await;
    opened.map_err(|error| Error::Engine(format!("opening the data directory failed: {error}")))?
}

/// Opens storage and groups, and starts the background tasks.
async fn open(
    mut dir: DataDir,
    mut config: NodeConfig,
    start: ClusterStart,
    mut options: ClusterOptions,
) -> std::result::Result<Opened, ClusterError> {
    options.version = version::label(&options.version, MAX_CLUSTER_VERSION);
    config.starts += 1;
    let seeds = std::mem::take(&mut config.joining);
    let life = Incarnation { starts: config.starts, mark: fastrand::u64(..) };
    let identity = identity(&mut dir, &config, start)?;
    let local = Member { cluster: identity.cluster, node: identity.node_id };
    let new_client = || PeerClient::new(local, options.security.clone(), Handle::current(), SNAPSHOT_RATE);

    let (floor_path, db, bounds) = (dir.floor(), dir.db(), options.engine);
    let mut floor = blocking(move || Watermark::open(floor_path, identity.node_id)).await?;
    if floor.cluster_version() < MIN_CLUSTER_VERSION {
        let check = upgrade::refuse_older_members(new_client(), identity.node_id, &config.members);
        check.await.map_err(ClusterError::Start)?;
    }
    let (floor, engine) = blocking(move || {
        let engine = RocksEngine::open_as(db, bounds, true)?;
        if floor.cluster_version() < MIN_CLUSTER_VERSION {
            floor.raise_cluster_version(MIN_CLUSTER_VERSION)?;
        }
        Ok((floor, engine))
    })
    .await?;
    // Only now: a directory that this binary cannot open stays unchanged.
    config.save(dir.path())?;

    let cluster_version = floor.cluster_version();
    let (floor, work) = (Arc::new(Mutex::new(floor)), engine.work());
    let rocks = Arc::new(engine);
    let engine: Arc<dyn Engine> = rocks.clone();
    let sync = LogSync::start(engine.clone())?;
    let peers = new_client();
    peers.raise_cluster_version(cluster_version);
    let directory = Directory::open(identity.node_id, &config, dir.path(), peers.clone());
    if start == ClusterStart::Again {
        clones::check(&peers, identity.node_id, &config).await.map_err(ClusterError::Start)?;
    }
    let welcome = heartbeat::check_incarnation(&peers, identity.node_id, &config, &options.version, life);
    welcome.await.map_err(ClusterError::Start)?;
    let last_group = groups::load_last(dir.path(), config.groups)?;
    part::take_over(&dir, identity.node_id, &config, &peers, (&engine, &sync), last_group).await?;
    rebuild::carry_out(dir.path(), &sync, identity.node_id, last_group, (options.clock)()).await?;
    let transport = batch_heartbeats(Arc::new(peers.clone()));
    let (snapshots, shared_floor, initial) = (dir.snapshots(), floor.clone(), config.groups);
    let (clock, group_options) = (options.clock.clone(), options.group.clone());
    let start = move |group| GroupStart {
        group,
        node: identity.node_id,
        engine: engine.clone(),
        sync: sync.clone(),
        snapshots: snapshots.clone(),
        floor: Some(shared_floor.clone()),
        clock: clock.clone(),
        transport: Some(transport.clone()),
        bootstrap: identity.node_id == FIRST_NODE && group <= initial,
        options: group_options.clone(),
    };
    let groups = Groups::open(dir.path(), last_group, start).await?;
    let (stop_reason, _) = watch::channel(None);
    let disk_hangs = disk::monitor(Arc::downgrade(&work), Arc::downgrade(&groups.switches))
        .map_err(|error| Error::Engine(format!("cannot start the disk monitor thread: {error}")))?;
    let shared = Arc::new(Shared {
        number: identity.node_id,
        cluster: identity.cluster,
        groups,
        paths: PathMonitor::new(peers.clone(), &config.listen, is_worker(&options.version)),
        findings: Mutex::default(),
        summary: Mutex::default(),
        vacancies: Mutex::default(),
        peers,
        options,
        heartbeats: Heartbeats::default(),
        arbiter: std::sync::OnceLock::new(),
        life,
        infos: Mutex::default(),
        draining: AtomicBool::new(false),
        closing: AtomicBool::new(false),
        directory,
        removed: Mutex::default(),
        picture: Mutex::default(),
        leaders: Mutex::default(),
        outside: Mutex::default(),
        spread: AtomicBool::new(false),
        has_discarded: AtomicBool::new(false),
        forwarded: Default::default(),
        views: Arc::new(Semaphore::new(view::MAX_SERVED)),
        disk_hangs,
        stop_reason,
        rocks,
        floor,
        config,
    });
    bootstrap(&shared).await?;
    shared.refresh_from_rows()?;
    let background = vec![
        tokio::spawn(shared.paths.clone().run()),
        tokio::spawn(heartbeat::run(shared.clone())),
        tokio::spawn(groups::supervise(shared.clone())),
        tokio::spawn(discovery::run(shared.clone(), seeds)),
        tokio::spawn(shared.directory.store(shared.config.clone(), dir.path().to_owned())),
        tokio::spawn(controller::run(shared.clone())),
        tokio::spawn(secret::fetch(shared.clone())),
        tokio::spawn(upgrade::follow(shared.clone())),
        tokio::spawn(idle_keys::run(shared.clone())),
        tokio::spawn(placement::follow(shared.clone())),
        tokio::spawn(reclaim::run(shared.clone())),
    ];
    Ok((shared, Arc::new(dir), background))
}

/// Loads the directory's identity, or creates it.
fn identity(
    dir: &mut DataDir,
    config: &NodeConfig,
    start: ClusterStart,
) -> std::result::Result<Identity, ClusterError> {
    let wanted = match (dir.identity(), start) {
        (Some(identity), ClusterStart::Again) => return Ok(identity),
        (None, ClusterStart::Again) => {
            return Err(ClusterError::Start(format!("`{}` holds no node yet", dir.path().display())));
        }
        (_, ClusterStart::Bootstrap { cluster }) => Identity::new(cluster, config.uuid, FIRST_NODE),
        (_, ClusterStart::Enrolled { cluster, node }) => Identity::new(cluster, config.uuid, node),
    };
    config.save(dir.path())?;
    if dir.identity().is_none() {
        Watermark::create(dir.floor(), wanted.node_id)?;
    }
    dir.set_identity(wanted)?;
    Ok(wanted)
}

/// Writes the cluster's initial state if it is missing, and records this node's address before it serves requests. Only
/// a sole voter does this: the first node, new or restored.
async fn bootstrap(shared: &Arc<Shared>) -> std::result::Result<(), ClusterError> {
    let Some(meta) = shared.meta() else { return Ok(()) };
    let metrics = meta.metrics();
    let alone = metrics.voters.len() == 1 && metrics.leads;
    if !alone {
        return Ok(());
    }
    let NodeConfig { groups, uuid, .. } = shared.config;
    let first = FirstNode {
        node: shared.number,
        uuid,
        address: shared.config.advertise.clone(),
        version: shared.options.version.clone(),
    };
    let access = shared.options.first_access;
    let bootstrap = Command::Bootstrap { cluster: shared.cluster, groups, first, access };
    match meta.submit(bootstrap).await {
        Ok(Reply::Bootstrapped(Bootstrapped { created: true, .. })) => Ok(()),
        Ok(Reply::Bootstrapped(_)) => heartbeat::register_self(shared).await.map_err(ClusterError::Start),
        Ok(other) => Err(ClusterError::Start(format!("cannot bootstrap the cluster: {other:?}"))),
        Err(error @ SubmitError::NotLeader { .. }) => {
            tracing::debug!(%error, "another node is the leader");
            Ok(())
        }
        Err(error) => Err(ClusterError::Start(format!("cannot bootstrap the cluster: {error}"))),
    }
}
