//! Runs and deletes jobs, fills and drains a queue, and waits for the nodes to give the disk space back.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use dolomedes_netproto::wire::{Client, ClientError, v1};

use crate::cluster::{Cluster, TIMEOUT};
use crate::say;
use crate::site::{Site, Web, WebShape};
use crate::wait::{eventually, pause};

const QUEUE: &str = "keyless";
const BATCH: u32 = 2_000;
/// How much a node may keep: it does not compact a database below this size.
const SLACK_BYTES: u64 = 8 << 20;

/// The size of the scenario.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of nodes
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// Jobs to run and delete
    #[arg(long, default_value_t = 50)]
    pub jobs: u32,
    /// Messages without a key to put and drain
    #[arg(long, default_value_t = 5_000_000)]
    pub messages: u32,
}

/// Bytes in the largest data directory.
#[derive(Debug)]
pub struct Usage {
    /// Before any work.
    pub start: u64,
    /// With all jobs and messages stored.
    pub peak: u64,
    /// After the cleanup.
    pub end: u64,
}

/// Runs the scenario.
///
/// # Panics
/// If the space does not come back.
pub fn run(options: &Options) -> Usage {
    let (mut cluster, site) = (Cluster::start(options.nodes), Site::start());
    let start = bytes(&cluster);
    let web = Arc::new(Web::generate(1, &WebShape { pages_per_host: 100, ..WebShape::default() }));
    let seed = site.web(&web).url(&web.hosts()[0], "/");
    say(format!("running {} jobs", options.jobs));
    for job in 0..options.jobs {
        let line =
            format!("job submit --name {job} --seed {seed} --warc --wait --delay 0 {}", super::LOOPBACK);
        cluster.command(&line.split(' ').collect::<Vec<_>>()).expect_code(0);
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    say(format!("putting {} messages", options.messages));
    runtime.block_on(async { fill(&cluster.client(TIMEOUT), options.messages).await });
    let peak = bytes(&cluster);
    say("deleting the jobs and draining the queue");
    for job in 0..options.jobs {
        cluster.command(&["job", "delete", "--yes", &job.to_string()]).expect_code(0);
    }
    runtime.block_on(async { drain(&cluster.client(TIMEOUT), options.messages).await });
    say("waiting for the disk space");
    let deadline = 3 * TIMEOUT + Duration::from_micros(200) * options.messages;
    let end = eventually("disk use is back near its start", deadline, || {
        pause(Duration::from_millis(500));
        let now = bytes(&cluster);
        if now <= start + SLACK_BYTES { Ok(now) } else { Err(now) }
    });
    cluster.kill(0);
    cluster.restart(0);
    let queue = runtime.block_on(async { cluster.client(TIMEOUT).describe_queue(QUEUE).await }).unwrap();
    assert_eq!(queue.counts.unwrap().done, u64::from(options.messages));
    Usage { start, peak, end }
}

async fn fill(client: &Client, mut left: u32) {
    client.create_queue(QUEUE, v1::QueueRules::default()).await.unwrap();
    // Random bytes keep their size on disk.
    let mut random = fastrand::Rng::with_seed(1);
    let mut message = |_| {
        let mut payload = vec![0; 100];
        random.fill(&mut payload);
        v1::NewMessage { payload: payload.into(), ..Default::default() }
    };
    while left > 0 {
        let count = left.min(BATCH);
        client.put(QUEUE, (0..count).map(&mut message).collect()).await.unwrap();
        left -= count;
    }
}

async fn drain(client: &Client, messages: u32) {
    let consumer = client.attach(QUEUE, 1).await.unwrap();
    let claim = v1::ClaimRequest {
        queue: QUEUE.to_owned(),
        consumer: Some(consumer),
        keys: BATCH,
        wait_ms: 1_000,
        ..Default::default()
    };
    let done = |message: &v1::Message| v1::Result {
        id: message.id,
        attempt: message.attempt,
        outcome: Some(v1::result::Outcome::Done(Default::default())),
    };
    while client.describe_queue(QUEUE).await.unwrap().counts.unwrap().done < messages.into() {
        let grants = match client.claim(claim.clone()).await {
            // The leader changed. Any leases from this claim expire and are granted again.
            Err(ClientError::Unknown(_)) => continue,
            reply => reply.unwrap().grants.into_iter(),
        };
        let completions = grants.map(|grant| v1::Completion {
            results: grant.messages.iter().map(done).collect(),
            lease: grant.lease,
            release: true,
            hold_ms: None,
        });
        client.complete(QUEUE, consumer, completions.collect()).await.unwrap();
    }
}

/// `du` counts the hard links of Raft snapshots once.
fn bytes(cluster: &Cluster) -> u64 {
    let sizes = cluster.nodes.iter().map(|node| {
        let output = Command::new("du").arg("-sb").arg(node.dir()).output().unwrap().stdout;
        String::from_utf8_lossy(&output).split_whitespace().next().unwrap().parse().unwrap()
    });
    sizes.max().unwrap()
}
