//! Runs the loads over etcd's API, on three etcd nodes or on the etcd port of Dolomedes. Clients connect to the leader, so that
//! neither need forward.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_tests::{cluster::Cluster, port::reserve, process::Process, wait::eventually};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_stream::StreamExt as _;
use tonic::transport::{Channel, Endpoint};

use self::api::{
    dolomedes::kv::{Empty, LeaseGrantRequest, PutRequest},
    etcdserverpb::{
        StatusResponse, WatchCreateRequest, WatchRequest, kv_client::KvClient, lease_client::LeaseClient,
        maintenance_client::MaintenanceClient, watch_client::WatchClient, watch_request,
    },
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use crate::{
    System,
    load::{
        Clients, KILLS, LOCKERS, Load, Measured, PRODUCERS, SIZE, START, Samples, WATCHERS, WINDOW, WRITERS,
        free_ports, sum,
    },
};

#[allow(missing_docs, unreachable_pub, dead_code, clippy::all, reason = "generated")]
mod api {
    tonic::include_proto!("etcd");
}

/// Connections that the clients share.
const CONNECTIONS: usize = 8;
/// How long a write may take before another node is asked.
const TRY: Duration = Duration::from_millis(100);
/// Lease TTL in seconds. It exceeds any load's duration, so no keepalives are needed.
const TERM: i64 = 600;

/// Three nodes.
pub(crate) struct Etcd {
    version: String,
    leader: String,
    runtime: Runtime,
    // Field order matters: processes must stop before their files are deleted.
    nodes: Vec<Node>,
    _dir: TempDir,
}

/// An etcd node.
struct Node {
    args: Vec<String>,
    /// Its client address.
    url: String,
    process: Process,
}

fn start(args: &[String]) -> Process {
    let mut node = Command::new("etcd");
    node.args(args);
    Process::start(node)
}

impl Etcd {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let dir = tempfile::tempdir().context("cannot make a directory")?;
        let ports = free_ports::<6>()?;
        let (clients, peers) = ports.split_at(3);
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let members: Vec<String> =
            peers.iter().enumerate().map(|(n, port)| format!("n{n}={}", url(port))).collect();
        let nodes: Vec<Node> = (0..3)
            .map(|n| {
                let (client, peer) = (url(&clients[n]), url(&peers[n]));
                let (data, name) = (dir.path().join(format!("n{n}")).display().to_string(), format!("n{n}"));
                let args = [
                    ["--data-dir", &data],
                    ["--name", &name],
                    ["--log-level", "error"],
                    ["--listen-client-urls", &client],
                    ["--advertise-client-urls", &client],
                    ["--listen-peer-urls", &peer],
                    ["--initial-advertise-peer-urls", &peer],
                    ["--initial-cluster", &members.join(",")],
                    ["--initial-cluster-state", "new"],
                    // The default of 2 GiB may be reached.
                    ["--quota-backend-bytes", "8589934592"],
                ];
                let args: Vec<String> = args.concat().into_iter().map(str::to_owned).collect();
                Node { process: start(&args), args, url: client }
            })
            .collect();
        let runtime = Runtime::new()?;
        let (leader, status) = leader(&runtime, &nodes);
        Ok(Self { version: status.version, leader: nodes[leader].url.clone(), runtime, nodes, _dir: dir })
    }

    /// From the death of each leader to the next acknowledged write.
    fn failover(&mut self) -> anyhow::Result<Measured> {
        let mut seen = Samples::new()?;
        for _ in 0..KILLS {
            let (victim, _) = leader(&self.runtime, &self.nodes);
            let survivors = self.nodes.iter().enumerate().filter(|(n, _)| *n != victim);
            let mut clients = Vec::new();
            for (_, node) in survivors {
                let channel = Endpoint::from_shared(node.url.clone())?.timeout(TRY);
                let mut client = KvClient::new(self.runtime.block_on(channel.connect())?);
                // All nodes must be serving before the leader is killed.
                self.runtime.block_on(client.put(put_of("failover", "x")))?;
                clients.push(client);
            }
            let died = Instant::now();
            self.nodes[victim].process.signal("KILL");
            self.runtime.block_on(async {
                for turn in 0.. {
                    let put = put_of("failover", "x");
                    if clients[turn % 2].put(put).await.is_ok() {
                        return;
                    }
                }
            });
            seen.note(died);
            let node = &mut self.nodes[victim];
            node.process = start(&node.args);
            eventually("the node has restarted", START, || {
                let back = self.runtime.block_on(status(&self.nodes[victim].url)).ok();
                back.filter(|status| status.leader != 0).ok_or("it is not a follower yet")
            });
        }
        self.leader = self.nodes[leader(&self.runtime, &self.nodes).0].url.clone();
        Ok(seen.measured())
    }
}

/// The current leader.
fn leader(runtime: &Runtime, nodes: &[Node]) -> (usize, StatusResponse) {
    eventually("etcd has a leader", START, || {
        let leader = nodes.iter().enumerate().find_map(|(n, node)| {
            let status = runtime.block_on(status(&node.url)).ok()?;
            let member = status.header.as_ref()?.member_id;
            (status.leader != 0 && status.leader == member).then_some((n, status))
        });
        leader.ok_or_else(|| nodes.iter().map(|node| node.process.stderr()).collect::<String>())
    })
}

async fn status(url: &str) -> anyhow::Result<StatusResponse> {
    let channel = Endpoint::from_shared(url.to_owned())?.timeout(Duration::from_secs(1)).connect().await?;
    Ok(MaintenanceClient::new(channel).status(Empty {}).await?.into_inner())
}

impl System for Etcd {
    fn name(&self) -> String {
        format!("etcd {}, 3 nodes", self.version)
    }

    fn measure(&mut self, load: Load, during: Duration) -> anyhow::Result<Option<Measured>> {
        if load == Load::Failover {
            return self.failover().map(Some);
        }
        self.runtime.block_on(measure(&self.leader, load, during))
    }
}

/// A Dolomedes cluster with etcd ports.
pub(crate) struct EtcdPort {
    cluster: Cluster,
    urls: Vec<String>,
}

impl EtcdPort {
    pub(crate) fn start(nodes: usize) -> Self {
        let (mut cluster, mut urls) = (Cluster::empty(true), Vec::new());
        for _ in 0..nodes {
            let address = reserve().to_string();
            cluster.join_at(&["--listen", "127.0.0.1:0", "--etcd-listen", &address]);
            urls.push(format!("http://{address}"));
        }
        cluster.wait_for_voters(nodes);
        Self { cluster, urls }
    }
}

impl System for EtcdPort {
    fn name(&self) -> String {
        "Dolomedes, etcd port".to_owned()
    }

    fn measure(&mut self, load: Load, during: Duration) -> anyhow::Result<Option<Measured>> {
        Runtime::new()?.block_on(measure(&self.urls[self.cluster.leader(0)], load, during))
    }
}

async fn measure(leader: &str, load: Load, during: Duration) -> anyhow::Result<Option<Measured>> {
    let channels = connect(leader).await?;
    Ok(Some(match load {
        // The API cannot batch single messages, so each message in flight is a call.
        Load::Publish => put(&channels, PRODUCERS * WINDOW, during).await?,
        Load::Writes => put(&channels, WRITERS, during).await?,
        Load::Cycles | Load::Failover => return Ok(None),
        Load::Lock => lock(&channels, 1, false, during).await?,
        Load::Locks => lock(&channels, LOCKERS, false, during).await?,
        Load::Contention => lock(&channels, LOCKERS, true, during).await?,
        Load::Watches => watch(&channels, during).await?,
    }))
}

fn put_of(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

async fn connect(url: &str) -> anyhow::Result<Vec<Channel>> {
    let mut channels = Vec::new();
    for _ in 0..CONNECTIONS {
        channels.push(Endpoint::from_shared(url.to_owned())?.connect().await.context("etcd is unreachable")?);
    }
    Ok(channels)
}

/// `clients` put one value after the other.
async fn put(channels: &[Channel], clients: usize, during: Duration) -> anyhow::Result<Measured> {
    let begun = Instant::now();
    let mut running = Clients::new();
    for (number, channel) in (0..clients).zip(channels.iter().cycle()) {
        let mut client = KvClient::new(channel.clone());
        running.spawn(async move {
            let (mut seen, mut value) = (Samples::new()?, vec![0; SIZE]);
            for sent in 0_u64.. {
                if begun.elapsed() >= during {
                    break;
                }
                fastrand::fill(&mut value);
                let since = Instant::now();
                // Each put uses a new key, as a queued message would.
                client.put(put_of(format!("message/{number}/{sent}"), value.clone())).await?;
                seen.note(since);
            }
            Ok(seen)
        });
    }
    sum(running, begun).await
}

/// `clients` acquire and release locks, each its own or all the same.
async fn lock(
    channels: &[Channel],
    clients: usize,
    shared: bool,
    during: Duration,
) -> anyhow::Result<Measured> {
    let mut leases = Vec::new();
    for _ in 0..clients {
        let grant = LeaseGrantRequest { ttl: TERM, id: 0 };
        leases.push(LeaseClient::new(channels[0].clone()).lease_grant(grant).await?.into_inner().id);
    }
    let begun = Instant::now();
    let mut running = Clients::new();
    for ((number, lease), channel) in (0..).zip(leases).zip(channels.iter().cycle()) {
        let mut client = LockClient::new(channel.clone());
        let name = Bytes::from(format!("lock/{}", if shared { 0 } else { number }));
        running.spawn(async move {
            let mut seen = Samples::new()?;
            while begun.elapsed() < during {
                let since = Instant::now();
                let held = client.lock(LockRequest { name: name.clone(), lease }).await?.into_inner();
                client.unlock(UnlockRequest { key: held.key }).await?;
                seen.note(since);
            }
            Ok(seen)
        });
    }
    sum(running, begun).await
}

/// Writes timestamped values, with as many watchers as writers.
async fn watch(channels: &[Channel], during: Duration) -> anyhow::Result<Measured> {
    let begun = Instant::now();
    let mut watching = Clients::new();
    for channel in channels.iter().cycle().take(WATCHERS) {
        let range = WatchCreateRequest {
            key: "watched/".into(),
            range_end: "watched0".into(),
            ..WatchCreateRequest::default()
        };
        let create = WatchRequest { request: Some(watch_request::Request::Create(range)) };
        // Ending the request stream would end the watch.
        let requests = tokio_stream::once(create).chain(tokio_stream::pending());
        let mut stream = WatchClient::new(channel.clone()).watch(requests).await?.into_inner();
        let created = stream.message().await?.is_some_and(|answer| answer.created);
        anyhow::ensure!(created, "etcd did not create the watch");
        watching.spawn(async move {
            let (mut seen, mut open) = (Samples::new()?, WATCHERS);
            while open > 0 {
                let answer = stream.message().await?.context("a watch stream failed")?;
                anyhow::ensure!(!answer.canceled, "a watch was ended");
                for event in answer.events {
                    let value = event.kv.context("a change without a key")?.value;
                    let (at, last) =
                        value.split_first_chunk::<8>().context("received a value that was never written")?;
                    seen.note(begun + Duration::from_micros(u64::from_be_bytes(*at)));
                    open -= usize::from(last.first() == Some(&b'!'));
                }
            }
            Ok(seen)
        });
    }
    let started = Instant::now();
    let mut writing = Clients::new();
    for (writer, channel) in channels.iter().cycle().take(WATCHERS).enumerate() {
        let mut client = KvClient::new(channel.clone());
        writing.spawn(async move {
            let mut seen = Samples::new()?;
            for number in 0_u64.. {
                let (since, last) = (Instant::now(), started.elapsed() >= during);
                let at = u64::try_from((since - begun).as_micros())?;
                let mut value = at.to_be_bytes().to_vec();
                value.resize(SIZE, if last { b'!' } else { b'x' });
                // 64 keys in all, as `dolomedes bench watch` has.
                client.put(put_of(format!("watched/{writer}/{}", number % 8), value)).await?;
                seen.note(since);
                if last {
                    break;
                }
            }
            Ok(seen)
        });
    }
    let written = sum(writing, started).await?;
    Ok(Measured { rate: written.rate, latency: sum(watching, started).await?.latency })
}
