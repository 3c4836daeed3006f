//! Network faults: one-way and two-way partitions, latency, rate limits, closed ports, resets and corruption. Each node is reached through a relay in
//! this process, which finds a connection's source in the kernel's socket tables. This needs no privileges.
//!
//! Blocked data is delivered when the partition heals, as it would be by TCP retransmission.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use dolomedes_netproto::peer::memory::Uplink;
use dolomedes_tests::process::connections;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    runtime::Handle,
    sync::{Mutex, mpsc, watch},
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};

/// Bytes that a relay holds for one direction of a connection.
const BUFFER: usize = 64 << 10;
/// Chunks on their way through an uplink.
const IN_FLIGHT: usize = 256;
/// The pause after a failed `accept`.
const PAUSE: Duration = Duration::from_millis(20);

/// One end of a link: a node's relay, or any client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Relay(usize),
    Clients,
}

/// The active network faults.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkFaults {
    /// The blocked (source, destination) pairs.
    pub(super) cut: BTreeSet<(End, End)>,
    /// The processes of the nodes behind the relays.
    pub(super) processes: BTreeMap<u32, usize>,
    /// Latency per chunk of up to [`BUFFER`] bytes.
    pub(super) delay: Duration,
    pub(super) uplinks: BTreeMap<End, Uplink>,
    /// Incremented to reset all connections.
    pub(super) resets: u64,
}

/// A cache of which process owns each connection. Reading the socket tables takes milliseconds, so a lookup per connection
/// would also stall links that the drill has not partitioned.
#[derive(Default)]
struct Owners {
    asked: Option<Instant>,
    among: Vec<u32>,
    connections: HashMap<[u16; 2], u32>,
}

impl Owners {
    /// Which of the processes `among` owns the connection accepted at `since`.
    async fn of(&mut self, ports: [u16; 2], since: Instant, among: Vec<u32>) -> Option<u32> {
        if self.asked.is_none_or(|asked| asked < since) || self.among != among {
            let (now, asking) = (Instant::now(), among.clone());
            self.connections = spawn_blocking(move || connections(&asking)).await.unwrap_or_default();
            (self.asked, self.among) = (Some(now), among);
        }
        self.connections.get(&ports).copied()
    }
}

/// What the relays share.
#[derive(Clone)]
struct Shared {
    owners: Arc<Mutex<Owners>>,
    /// When each uplink has carried the earlier data: away from its node, or towards it.
    free_at: Arc<Mutex<BTreeMap<(End, bool), Instant>>>,
    link_faults: watch::Receiver<LinkFaults>,
    /// Chunks still to be corrupted.
    flips: Arc<AtomicU64>,
    /// How many times a fault has affected traffic.
    affected: Arc<AtomicU64>,
}

/// The relays of a cluster.
pub(super) struct Links {
    runtime: Handle,
    link_faults: watch::Sender<LinkFaults>,
    shared: Shared,
    /// The address of each relay.
    relays: Vec<SocketAddr>,
}

impl Links {
    pub(super) fn new(runtime: Handle) -> Self {
        let (link_faults, heard) = watch::channel(LinkFaults::default());
        let (owners, flips, affected) = (Arc::default(), Arc::default(), Arc::default());
        let shared = Shared { owners, free_at: Arc::default(), link_faults: heard, flips, affected };
        Self { runtime, link_faults, shared, relays: Vec::new() }
    }

    /// Adds a relay. Returns the node's listen address and advertised address.
    pub(super) fn add(&mut self) -> io::Result<(SocketAddr, SocketAddr)> {
        // A random loopback address, so that the port is still free when the node binds it.
        let own = Ipv4Addr::new(127, fastrand::u8(64..), fastrand::u8(..), fastrand::u8(1..));
        let listen = TcpListener::bind((own, 0))?.local_addr()?;
        let relay = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        relay.set_nonblocking(true)?;
        let reached = relay.local_addr()?;
        let _inside = self.runtime.enter();
        let relay = tokio::net::TcpListener::from_std(relay)?;
        let (place, shared) = (self.relays.len(), self.shared.clone());
        self.relays.push(reached);
        self.runtime.spawn(async move {
            loop {
                match relay.accept().await {
                    Ok((near, client)) => {
                        let (resets, since) = (shared.link_faults.borrow().resets, Instant::now());
                        let direction = |inward| Direction {
                            place,
                            ports: [client.port(), reached.port()],
                            since,
                            inward,
                            resets,
                            shared: shared.clone(),
                        };
                        tokio::spawn(carry(near, listen, direction(true), direction(false)));
                    }
                    Err(_) => sleep(PAUSE).await,
                }
            }
        });
        Ok((listen, reached))
    }

    /// Adds a relay that answers no connection, and returns its address.
    pub(super) fn add_closed(&mut self) -> io::Result<SocketAddr> {
        let closed = Uplink { only_dials_out: true, ..Uplink::default() };
        self.change(|faults| _ = faults.uplinks.insert(End::Relay(self.relays.len()), closed));
        Ok(self.add()?.1)
    }

    /// The index of the relay at `address`.
    pub(super) fn relay(&self, address: &str) -> Option<usize> {
        self.relays.iter().position(|relay| relay.to_string() == address)
    }

    /// Changes the active faults.
    pub(super) fn change(&self, change: impl FnOnce(&mut LinkFaults)) {
        self.link_faults.send_modify(change);
    }

    /// Corrupts one byte in each of the next `chunks` chunks.
    pub(super) fn flip(&self, chunks: u64) {
        self.shared.flips.store(chunks, Relaxed);
    }

    /// How many times a fault has affected traffic.
    pub(super) fn affected(&self) -> u64 {
        self.shared.affected.load(Relaxed)
    }
}

/// One direction of a connection to a node.
struct Direction {
    /// The node's relay.
    place: usize,
    /// The source port and the relay's port.
    ports: [u16; 2],
    /// When it was accepted.
    since: Instant,
    /// Towards the node.
    inward: bool,
    /// The reset counter when the connection was accepted.
    resets: u64,
    shared: Shared,
}

impl Direction {
    /// The source and the destination, if any fault depends on them.
    async fn ends(&self, link_faults: &LinkFaults) -> Option<(End, End)> {
        if link_faults.cut.is_empty() && link_faults.uplinks.is_empty() {
            return None;
        }
        let among = link_faults.processes.keys().copied().collect();
        let owner = self.shared.owners.lock().await.of(self.ports, self.since, among).await;
        let far = owner
            .and_then(|owner| link_faults.processes.get(&owner))
            .map_or(End::Clients, |relay| End::Relay(*relay));
        let near = End::Relay(self.place);
        Some(if self.inward { (far, near) } else { (near, far) })
    }

    /// Waits until the uplinks have room for `bytes`, and returns when those arrive.
    async fn depart(&self, link_faults: &LinkFaults, (from, to): (End, End), bytes: usize) -> Instant {
        let now = Instant::now();
        let (mut sent, mut arrival) = (now, now);
        for (end, is_inward) in [(from, false), (to, true)] {
            let Some(uplink) = link_faults.uplinks.get(&end) else { continue };
            let mut queues = self.shared.free_at.lock().await;
            let free_at = queues.entry((end, is_inward)).or_insert(now);
            arrival += uplink.arrival(free_at, now, bytes, fastrand::f64()) - now;
            sent = sent.max(*free_at);
            self.shared.affected.fetch_add(1, Relaxed);
        }
        if sent > now {
            sleep_until(sent).await;
        }
        arrival
    }

    /// Forwards data until either end closes.
    async fn forward(self, from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (resets, link_faults) = (self.resets, self.shared.link_faults.clone());
        let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(IN_FLIGHT);
        let deliver = async move {
            while let Some((arrival, chunk)) = in_flight.recv().await {
                if arrival > Instant::now() {
                    sleep_until(arrival).await;
                }
                if to.write_all(&chunk).await.is_err() {
                    return;
                }
            }
            if link_faults.borrow().resets != resets {
                let _ = to.as_ref().set_zero_linger();
            }
        };
        tokio::join!(self.read(from, sender), deliver);
    }

    async fn read(mut self, mut from: OwnedReadHalf, to: mpsc::Sender<(Instant, Vec<u8>)>) {
        let mut buffer = vec![0; BUFFER];
        loop {
            let link_faults = self.shared.link_faults.borrow_and_update().clone();
            if link_faults.resets != self.resets {
                self.shared.affected.fetch_add(1, Relaxed);
                // Send RST instead of FIN to both ends.
                let _ = from.as_ref().set_zero_linger();
                return;
            }
            let delay = link_faults.delay;
            let ends = self.ends(&link_faults).await;
            if ends.is_some_and(|ends| link_faults.cut.contains(&ends)) {
                self.shared.affected.fetch_add(1, Relaxed);
                if self.shared.link_faults.changed().await.is_err() {
                    return;
                }
                continue;
            }
            loop {
                let length = tokio::select! {
                    biased;
                    changed = self.shared.link_faults.changed() => match changed {
                        Ok(()) => break,
                        Err(_) => return,
                    },
                    read = from.read(&mut buffer) => match read {
                        Ok(length) if length > 0 => length,
                        // Dropping its half closes the other end's, too.
                        _ => return,
                    },
                };
                if self.shared.flips.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok() {
                    buffer[length / 2] ^= 1;
                    self.shared.affected.fetch_add(1, Relaxed);
                }
                if !delay.is_zero() {
                    sleep(delay).await;
                    self.shared.affected.fetch_add(1, Relaxed);
                }
                let arrival = match ends {
                    Some(ends) => self.depart(&link_faults, ends, length).await,
                    None => Instant::now(),
                };
                if to.send((arrival, buffer[..length].to_vec())).await.is_err() {
                    return;
                }
            }
        }
    }
}

async fn carry(mut near: TcpStream, node: SocketAddr, inward: Direction, outward: Direction) {
    if inward
        .shared
        .link_faults
        .borrow()
        .uplinks
        .get(&End::Relay(inward.place))
        .is_some_and(|uplink| uplink.only_dials_out)
    {
        let _ = tokio::io::copy(&mut near, &mut tokio::io::sink()).await;
        return;
    }
    let Ok(far) = TcpStream::connect(node).await else { return };
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    tokio::join!(inward.forward(near_in, far_out), outward.forward(far_in, near_out));
}
