//! Runs the loads on one Redis that syncs each write. Messages are stream entries read by a consumer group. A lock is a key
//! that is set if absent and deleted by its owner.

use std::collections::VecDeque;
use std::process::Command;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_tests::{process::Process, wait::eventually};
use tempfile::TempDir;
use tokio::{runtime::Runtime, task::JoinSet};

use crate::{
    System,
    load::{
        CONSUMERS, Clients, LOCKERS, Load, Measured, PRODUCERS, QUEUES, SIZE, START, Samples, WINDOW,
        WRITERS, free_ports, sum,
    },
    resp::{Answer, Connection, command},
};

/// Messages that a consumer takes at once.
const TAKEN: &[u8] = b"1024";
/// The consumer group.
const GROUP: &[u8] = b"group";
/// Deletes a lock if the caller still holds it.
const UNLOCK: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// One server.
pub(crate) struct Redis {
    version: String,
    port: u16,
    runtime: Runtime,
    // Field order matters: processes must stop before their files are deleted.
    _server: Process,
    _dir: TempDir,
}

impl Redis {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let dir = tempfile::tempdir().context("cannot make a directory")?;
        let [port] = free_ports()?;
        let mut server = Command::new("redis-server");
        server
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "", "--dir"])
            .arg(dir.path());
        server.args(["--appendonly", "yes", "--appendfsync", "always"]);
        let server = Process::start(server);
        let runtime = Runtime::new()?;
        let told = eventually("Redis is up", START, || {
            let info = async { Connection::open(port).await?.call(&command(&[b"INFO", b"server"])).await };
            match runtime.block_on(info) {
                Ok(Answer::Text(told)) => Ok(String::from_utf8_lossy(&told).into_owned()),
                _ => Err(server.stdout()),
            }
        });
        let version = told.lines().find_map(|line| line.strip_prefix("redis_version:"));
        let version = version.context("Redis did not report its version")?.to_owned();
        Ok(Self { version, port, runtime, _server: server, _dir: dir })
    }
}

impl System for Redis {
    fn name(&self) -> String {
        format!("Redis {}, 1 node", self.version)
    }

    fn measure(&mut self, load: Load, during: Duration) -> anyhow::Result<Option<Measured>> {
        let port = self.port;
        self.runtime.block_on(async move {
            Ok(Some(match load {
                Load::Publish => add(port, PRODUCERS, WINDOW, during).await?,
                Load::Writes => add(port, WRITERS, 1, during).await?,
                Load::Cycles => cycle(port, during).await?,
                Load::Lock => lock(port, 1, during).await?,
                Load::Locks => lock(port, LOCKERS, during).await?,
                // Redis locks have no wait queue, key notifications are not durable, and one node cannot fail over.
                Load::Contention | Load::Watches | Load::Failover => return Ok(None),
            }))
        })
    }
}

fn stream(number: usize) -> String {
    format!("stream-{}", number % QUEUES)
}

/// `clients` add messages, `window` of which may be unanswered.
async fn add(port: u16, clients: usize, window: usize, during: Duration) -> anyhow::Result<Measured> {
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push(Connection::open(port).await?);
    }
    let begun = Instant::now();
    let mut running = Clients::new();
    for (number, connection) in connections.into_iter().enumerate() {
        running.spawn(produce(connection, stream(number), window, begun, during));
    }
    sum(running, begun).await
}

async fn produce(
    mut connection: Connection,
    stream: String,
    window: usize,
    begun: Instant,
    during: Duration,
) -> anyhow::Result<Samples> {
    let message = command(&[b"XADD", stream.as_bytes(), b"*", b"m", &[b'x'; SIZE]]);
    let (mut seen, mut unanswered) = (Samples::new()?, VecDeque::new());
    loop {
        if begun.elapsed() < during {
            while unanswered.len() < window {
                connection.push(&message);
                unanswered.push_back(Instant::now());
            }
        }
        if unanswered.is_empty() {
            return Ok(seen);
        }
        connection.flush().await?;
        connection.answer().await?;
        loop {
            seen.note(unanswered.pop_front().context("unexpected reply from Redis")?);
            if connection.received()?.is_none() {
                break;
            }
        }
    }
}

/// Messages are added, read by a group's consumers and acknowledged.
async fn cycle(port: u16, during: Duration) -> anyhow::Result<Measured> {
    let mut first = Connection::open(port).await?;
    for queue in 0..QUEUES {
        let stream = stream(queue);
        // Start at the end, to skip the messages of earlier loads.
        let group: [&[u8]; 6] = [b"XGROUP", b"CREATE", stream.as_bytes(), GROUP, b"$", b"MKSTREAM"];
        first.call(&command(&group)).await?;
    }
    let (begun, all_there) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let mut consuming = JoinSet::new();
    for number in 0..CONSUMERS {
        consuming.spawn(consume(Connection::open(port).await?, number, begun, all_there.clone()));
    }
    add(port, PRODUCERS, WINDOW, during).await?;
    all_there.store(true, Relaxed);
    let (mut count, mut until) = (0, Duration::ZERO);
    while let Some(done) = consuming.join_next().await {
        let (messages, last) = done.context("a consumer failed")??;
        (count, until) = (count + messages, until.max(last));
    }
    Ok(Measured { rate: Some(count as f64 / until.as_secs_f64()), latency: None })
}

/// Consumes all messages. Returns their number and the time of the last acknowledgement.
async fn consume(
    mut connection: Connection,
    number: usize,
    begun: Instant,
    all_there: Arc<AtomicBool>,
) -> anyhow::Result<(usize, Duration)> {
    let (stream, consumer) = (stream(number), format!("consumer-{number}"));
    let read: [&[u8]; 11] = [
        b"XREADGROUP",
        b"GROUP",
        GROUP,
        consumer.as_bytes(),
        b"COUNT",
        TAKEN,
        b"BLOCK",
        b"100",
        b"STREAMS",
        stream.as_bytes(),
        b">",
    ];
    let read = command(&read);
    let (mut count, mut last) = (0, Duration::ZERO);
    loop {
        let last_look = all_there.load(Relaxed);
        let ids = ids(&connection.call(&read).await?)?;
        if ids.is_empty() {
            if last_look {
                return Ok((count, last));
            }
            continue;
        }
        let mut acknowledge: Vec<&[u8]> = vec![b"XACK", stream.as_bytes(), GROUP];
        acknowledge.extend(ids.iter().map(|id| &id[..]));
        connection.call(&command(&acknowledge)).await?;
        (count, last) = (count + ids.len(), begun.elapsed());
    }
}

/// The ids of the messages that were read from one stream.
fn ids(answer: &Answer) -> anyhow::Result<Vec<Bytes>> {
    let found = match answer {
        Answer::None => Some(Vec::new()),
        answer => (|| {
            let messages = answer.list()?.first()?.list()?.get(1)?.list()?;
            messages.iter().map(|message| message.list()?.first()?.text()).collect()
        })(),
    };
    found.context("expected messages in the reply from Redis")
}

/// `clients` acquire and release a lock each.
async fn lock(port: u16, clients: usize, during: Duration) -> anyhow::Result<Measured> {
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push(Connection::open(port).await?);
    }
    let begun = Instant::now();
    let mut running = Clients::new();
    for (number, mut connection) in connections.into_iter().enumerate() {
        let name = format!("lock-{number}");
        let (name, own) = (name.as_bytes(), b"token");
        let set = command(&[b"SET", name, own, b"NX", b"PX", b"10000"]);
        let unlock = command(&[b"EVAL", UNLOCK.as_bytes(), b"1", name, own]);
        running.spawn(async move {
            let mut seen = Samples::new()?;
            while begun.elapsed() < during {
                let since = Instant::now();
                let held = connection.call(&set).await?;
                anyhow::ensure!(
                    held == Answer::Text(Bytes::from_static(b"OK")),
                    "a lock was not free: {held:?}"
                );
                connection.call(&unlock).await?;
                seen.note(since);
            }
            Ok(seen)
        });
    }
    sum(running, begun).await
}
