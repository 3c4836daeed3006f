//! Repeatedly kills, stops or freezes the leader of a queue's group, and measures how long writes are unavailable.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::{Client, v1};
use tokio::runtime::Runtime;

use crate::cluster::Cluster;

const QUEUE: &str = "failover";
/// How long leadership must be unchanged to count as stable.
const STEADY: Duration = Duration::from_secs(2);
/// How long a write may take before it counts as lost.
const DEADLINE: Duration = Duration::from_secs(60);

/// How the leader is terminated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// By SIGKILL.
    Killed,
    /// Gracefully, by SIGTERM.
    Stopped,
}

/// The measurements.
#[derive(Debug)]
pub struct Failover {
    /// Time from each kill to the next acknowledged write, or the slowest write during each graceful stop. Sorted
    /// ascending.
    pub gaps: Vec<Duration>,
    /// Messages that were acknowledged.
    pub put: u64,
    /// Messages that the queue stored.
    pub accepted: u64,
}

/// What happens to the leader.
#[derive(Clone, Copy)]
pub enum Fault {
    /// It is terminated, and restarted.
    Ended(End),
    /// It is suspended with SIGSTOP until a write succeeds.
    Frozen {
        /// Whether the client is connected to the leader. Otherwise it knows only the followers at first.
        at_leader: bool,
    },
}

/// Makes the leader of a queue's group fail `times` times while putting messages sequentially. Each time, waits for all nodes
/// to catch up, and panics if they do not.
pub fn measure(cluster: &mut Cluster, times: u32, fault: Fault) -> anyhow::Result<Failover> {
    let runtime = Runtime::new()?;
    // The client spawns its connection tasks on this runtime.
    let _inside = runtime.enter();
    let client = cluster.client(DEADLINE);
    runtime.block_on(client.create_queue(QUEUE, v1::QueueRules::default()))?;
    let group = group_of_queue(&runtime, &client, cluster)?;
    let (mut gaps, mut put) = (Vec::new(), 0);
    for time in 1..=times {
        let mut victim = steady_leader(cluster, group);
        loop {
            for _ in 0..20 {
                put += runtime.block_on(put_one(&client, put));
            }
            let leader = cluster.leader(group);
            if leader == victim {
                break;
            }
            victim = leader;
        }
        let gap = match fault {
            Fault::Frozen { at_leader } => {
                let client = if at_leader { client.clone() } else { without(cluster, &client, victim)? };
                put += runtime.block_on(put_one(&client, put));
                cluster.process(victim).halt();
                let frozen = Instant::now();
                put += runtime.block_on(put_one(&client, put));
                let gap = frozen.elapsed();
                cluster.kill(victim);
                gap
            }
            Fault::Ended(End::Killed) => {
                let died = Instant::now();
                cluster.kill(victim);
                put += runtime.block_on(put_one(&client, put));
                died.elapsed()
            }
            Fault::Ended(End::Stopped) => {
                let over = Arc::new(AtomicBool::new(false));
                let writing = runtime.spawn(write_until(client.clone(), over.clone(), put));
                cluster.stop(victim);
                over.store(true, Relaxed);
                let (written, longest) = runtime.block_on(writing)?;
                put += written;
                longest
            }
        };
        eprintln!("{time}: {} ms", gap.as_millis());
        gaps.push(gap);
        cluster.restart(victim);
        cluster.wait_for_voters(3);
    }
    let counts = runtime.block_on(client.describe_queue(QUEUE))?.counts.unwrap_or_default();
    gaps.sort();
    Ok(Failover { gaps, put, accepted: counts.accepted })
}

/// A client whose configured members are all but the node at `place`.
fn without(cluster: &Cluster, client: &Client, place: usize) -> anyhow::Result<Client> {
    let others = cluster.nodes.iter().enumerate().filter(|(at, _)| *at != place);
    Ok(client.with_other_members(&others.map(|(_, node)| node.address.clone()).collect::<Vec<_>>())?)
}

/// Waits for a stable leader. Leadership is rebalanced after each kill, and killing a node that has just transferred it
/// would not cause a failover.
fn steady_leader(cluster: &Cluster, group: u64) -> usize {
    let mut leader = cluster.leader(group);
    let mut since = Instant::now();
    while since.elapsed() < STEADY {
        std::thread::sleep(Duration::from_millis(100));
        let now = cluster.leader(group);
        if now != leader {
            (leader, since) = (now, Instant::now());
        }
    }
    leader
}

/// Puts messages one after the other; returns how many were acknowledged, and the longest time that one took.
async fn write_until(client: Client, over: Arc<AtomicBool>, first: u64) -> (u64, Duration) {
    let (mut put, mut longest) = (0, Duration::ZERO);
    while !over.load(Relaxed) {
        let asked = Instant::now();
        put += put_one(&client, first + put).await;
        longest = longest.max(asked.elapsed());
    }
    (put, longest)
}

/// Puts a message and waits for its acknowledgement; returns how many were acknowledged.
async fn put_one(client: &Client, number: u64) -> u64 {
    let message = v1::NewMessage { payload: number.to_string().into(), ..v1::NewMessage::default() };
    match client.put(QUEUE, vec![message]).await {
        Ok(statuses) => statuses.iter().filter(|status| **status == v1::PutStatus::Accepted).count() as u64,
        Err(error) => {
            eprintln!("a message was not acknowledged: {error}");
            0
        }
    }
}

/// Finds the queue's group by watching whose log grows with puts.
fn group_of_queue(runtime: &Runtime, client: &Client, cluster: &Cluster) -> anyhow::Result<u64> {
    let ends = || -> anyhow::Result<Vec<(u64, u64)>> {
        let status = cluster.status().map_err(anyhow::Error::msg)?;
        let groups = status["groups"].as_array().cloned().unwrap_or_default();
        let end = |group: &serde_json::Value| Some((group["group"].as_u64()?, group["last_index"].as_u64()?));
        Ok(groups.iter().filter_map(end).collect())
    };
    let before = ends()?;
    runtime.block_on(async {
        let message = v1::NewMessage { delay_ms: 86_400_000, ..v1::NewMessage::default() };
        for _ in 0..200 {
            client.put(QUEUE, vec![message.clone()]).await?;
        }
        client.drop_queue(QUEUE).await?;
        client.create_queue(QUEUE, v1::QueueRules::default()).await
    })?;
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let grown = ends()?.into_iter().zip(&before).find(|(now, before)| now.1 >= before.1 + 200);
        if let Some(((group, _), _)) = grown {
            return Ok(group);
        }
        anyhow::ensure!(Instant::now() < deadline, "cannot determine the queue's Raft group");
        std::thread::sleep(Duration::from_millis(50));
    }
}
