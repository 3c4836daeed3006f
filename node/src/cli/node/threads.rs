//! The runtimes of a node and their priorities. On a saturated machine, all other work waits for consensus.
//!
//! On Linux a thread inherits the priority of its creator, and cannot raise it again. So the main thread keeps its own, and
//! creates the threads that serve peers and, when it opens the node, those of Raft.

use std::time::Duration;

use anyhow::Context as _;
use tokio::runtime::{Builder, Handle, Runtime};

/// The `nice` value of the threads outside consensus, apart from RocksDB's flushes.
pub(super) const NICENESS: i32 = 10;
/// The threads for peers only decrypt and frame what they pass on to Raft's threads.
const CORES_PER_PEER_THREAD: usize = 4;
const MAX_PEER_THREADS: usize = 8;
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// tokio wakes its idle blocking threads in turn, so a pool shrinks only to the number of tasks that arrive within this time.
/// With the default of 10 seconds, a node with little work keeps every thread of its largest burst.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs `node` on the main thread. The tasks that it spawns have low priority, unless it spawns them on the handle that it gets.
pub(super) fn run<T>(node: impl AsyncFnOnce(Handle) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut peers = Builder::new_multi_thread();
    peers.thread_name("peer").worker_threads(cores.div_ceil(CORES_PER_PEER_THREAD).min(MAX_PEER_THREADS));
    let peers = build(&mut peers)?;

    let mut others = Builder::new_multi_thread();
    others.thread_name("node").on_thread_start(|| _ = rustix::process::setpriority_process(None, NICENESS));
    let others = build(&mut others)?;

    let ending = others.block_on(node(peers.handle().clone()));
    // This one first, because its tasks may still use timers of the other.
    others.shutdown_timeout(SHUTDOWN_TIMEOUT);
    peers.shutdown_timeout(SHUTDOWN_TIMEOUT);
    ending
}

fn build(builder: &mut Builder) -> anyhow::Result<Runtime> {
    builder.thread_keep_alive(IDLE_THREAD_TIMEOUT).enable_all().build().context("cannot start the runtime")
}
