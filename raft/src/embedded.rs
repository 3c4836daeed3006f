//! A standalone node: a data directory, its engine, and one group with a sole voter. It runs the cluster code without a
//! network.
//!
//! An embedded crawl writes its rows to RocksDB's write-ahead log too, because `why` reads them from another process.

use std::{
    fs::File,
    future::Future,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use dolomedes_storage::{
    Error, Result,
    directory::{DataDir, Identity},
    engine::Engine,
    log::LogSync,
    rocks::{RocksEngine, RocksOptions},
    watermark::Watermark,
};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use crate::{
    group::{Clock, Group, GroupError, GroupOptions, GroupStart, snapshot::read_position},
    machine::read::State,
};

/// The group of an embedded node. Group 0 is reserved for cluster metadata.
const GROUP: u32 = 1;
/// The node's number when it creates its own cluster.
const NODE: u64 = 1;
/// Consensus threads: one for the Raft core and one for the state machine.
const THREADS: usize = 2;
/// Threads for blocking work: checkpoints, snapshot installation, Bloom filter loading and the watermark.
const BLOCKING_THREADS: usize = 4;
/// How long closing waits for the runtime's threads.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Options of an embedded node.
#[derive(Clone)]
pub struct EmbeddedOptions {
    /// The clock that stamps entries.
    pub clock: Clock,
    /// Limits of the group.
    pub group: GroupOptions,
    /// Limits of the engine.
    pub engine: RocksOptions,
}

/// A running embedded node.
pub struct Embedded {
    group: Group,
    dir: Arc<DataDir>,
    /// Taken by `close`. Consensus has threads of its own, so that no amount of crawling can starve it.
    runtime: Option<Runtime>,
}

impl Embedded {
    /// Locks the data directory, creating it if necessary, and returns once commands are accepted.
    ///
    /// # Errors
    /// If the directory is in use, of a newer release, damaged, or has lost acknowledged state; see [`GroupError`].
    pub async fn open(dir: impl Into<PathBuf>, options: EmbeddedOptions) -> Result<Self, GroupError> {
        let dir = dir.into();
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name("raft")
            .enable_time()
            .build()
            .map_err(|error| Error::Engine(format!("cannot start the consensus threads: {error}")))?;
        let opening = runtime.spawn(async move {
            let EmbeddedOptions { clock, group: options, engine: bounds } = options;
            let (dir, floor, engine) = tokio::task::spawn_blocking(move || open_storage(dir, bounds))
                .await
                .map_err(|error| Error::Engine(format!("opening the data directory failed: {error}")))??;
            let start = GroupStart {
                group: GROUP,
                node: dir.identity().map_or(NODE, |identity| identity.node_id),
                sync: LogSync::start(engine.clone())?,
                engine,
                snapshots: dir.snapshots(),
                floor: Some(Arc::new(Mutex::new(floor))),
                clock,
                transport: None,
                bootstrap: true,
                options,
            };
            Ok::<_, GroupError>((dir, Group::open(start).await?))
        });
        let opened = opening.await.unwrap_or_else(|error| {
            Err(GroupError::Consensus { group: GROUP, detail: format!("startup failed: {error}") })
        });
        match opened {
            Ok((dir, group)) => Ok(Self { group, dir: Arc::new(dir), runtime: Some(runtime) }),
            Err(error) => {
                stop(runtime).await;
                Err(error)
            }
        }
    }

    /// Reads the state in a data directory, which another process may be using. See [`RocksEngine::inspect`].
    pub fn inspect<T>(dir: &Path, read: impl FnOnce(&State<'_>) -> T) -> Result<T> {
        let reader = RocksEngine::inspect(&dir.join("db"))?;
        Ok(read(&State::new(&*reader, GROUP, read_position(&*reader, GROUP)?.generation)))
    }

    /// The group.
    pub fn group(&self) -> Group {
        self.group.clone()
    }

    /// The data directory, which also holds the spool.
    pub fn dir(&self) -> &Arc<DataDir> {
        &self.dir
    }

    /// Resolves with the reason if the node fails. The process must then exit at once.
    pub fn failed(&self) -> impl Future<Output = String> + Send + use<> {
        self.group.failed()
    }

    /// Completes accepted commands, rejects new ones, syncs storage and releases the directory. The engine closes when
    /// the last group handle is dropped.
    ///
    /// # Errors
    /// If the last sync fails; acknowledged writes are still durable.
    pub async fn close(mut self) -> Result<()> {
        let closed = self.group.shutdown().await;
        if let Some(runtime) = self.runtime.take() {
            stop(runtime).await;
        }
        closed
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Must not block, because this may run on another runtime.
            runtime.shutdown_background();
        }
    }
}

/// Waits for the runtime's threads, so that no task still holds the engine.
async fn stop(runtime: Runtime) {
    let _ = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(CLOSE_TIMEOUT)).await;
}

fn open_storage(path: PathBuf, bounds: RocksOptions) -> Result<(DataDir, Watermark, Arc<dyn Engine>)> {
    let mut dir = DataDir::open(path)?;
    let identity = match dir.identity() {
        Some(identity) => identity,
        None => {
            let identity = Identity::new(random()?, random()?, NODE);
            Watermark::create(dir.floor(), identity.node_id)?;
            dir.set_identity(identity)?;
            identity
        }
    };
    let floor = Watermark::open(dir.floor(), identity.node_id)?;
    let engine = Arc::new(RocksEngine::open(dir.db(), bounds)?);
    Ok((dir, floor, engine))
}

fn random() -> Result<u128> {
    let path = Path::new("/dev/urandom");
    let mut bytes = [0; 16];
    File::open(path)
        .and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(|error| Error::io("read", path, error))?;
    Ok(u128::from_be_bytes(bytes))
}
