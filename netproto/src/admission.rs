//! Which connections a node keeps. Every listener uses these rules, so that no client can keep out a member or an operator.
//!
//! A new connection waits in its listener's *lobby* until a request shows whose it is. A member then gets one of the seats for
//! members, and any other caller one of the seats that all listeners have for clients. Without a free seat, a client is refused,
//! and an operator is served in the lobby. A full lobby closes its oldest connection that has no request in progress.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// The connections of clients that a process holds, if its limit on open files allows it.
pub const MAX_CLIENTS: usize = 10_000;
/// A reader that takes nothing for this long is dropped.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Each member has up to eight.
const MAX_MEMBERS: usize = 8_192;
const MAX_WAITING: usize = 256;
/// Time for a handshake and a request, even while the lobby is full.
const GRACE: Duration = Duration::from_secs(1);
/// After a failed accept, which usually means that descriptors have run out, and while nobody in the lobby may be closed.
const PAUSE: Duration = Duration::from_millis(20);

static SEATS: LazyLock<Arc<Seats>> = LazyLock::new(|| {
    let files = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
    Arc::new(Seats::new(share_of(files.unwrap_or(usize::MAX))))
});

/// The seats for clients under a limit on open files.
fn share_of(files: usize) -> usize {
    (files.saturating_sub(1_024) / 16 * 9).max(files / 8).clamp(1, MAX_CLIENTS)
}

/// The seats of all listeners of a process.
pub struct Seats {
    limit: usize,
    clients: Arc<Semaphore>,
    members: Arc<Semaphore>,
    /// Their number, and the time of the last.
    refusals: Mutex<(u64, Option<Instant>)>,
}

/// How full a process is.
pub struct Occupancy {
    /// The connections of clients.
    pub clients: usize,
    /// The most that it holds.
    pub limit: usize,
    /// The clients that it has ever refused.
    pub refused: u64,
    /// The time since the last of them.
    pub since_refusal: Option<Duration>,
}

impl Seats {
    fn new(limit: usize) -> Self {
        let [clients, members] = [limit, MAX_MEMBERS].map(|count| Arc::new(Semaphore::new(count)));
        Self { limit, clients, members, refusals: Mutex::default() }
    }

    /// Their number is fixed at the first call, so raise the limit on open files before.
    pub fn of_process() -> Arc<Self> {
        SEATS.clone()
    }

    /// As it is now.
    pub fn occupancy(&self) -> Occupancy {
        let (refused, last) = *self.refusals.lock();
        let clients = self.limit - self.clients.available_permits();
        Occupancy { clients, limit: self.limit, refused, since_refusal: last.map(|time| time.elapsed()) }
    }
}

/// Who makes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Another node of the cluster.
    Member,
    /// Anybody who checks or manages the node.
    Operator,
    /// Anybody else.
    Client,
}

/// The refusal of a client.
#[derive(Debug, thiserror::Error)]
#[error("this node has reached its limit of {0} client connections; use another node, or try again later")]
pub struct Full(usize);

struct Waiting {
    since: Instant,
    closed: CancellationToken,
    requests: usize,
}

/// By the order of their arrival.
type Lobby = Mutex<BTreeMap<u64, Waiting>>;

/// A listening socket with its lobby.
pub struct Listener {
    socket: TcpListener,
    seats: Arc<Seats>,
    lobby: Arc<Lobby>,
    accepted: u64,
}

impl Listener {
    /// It shares the `seats` with others.
    pub fn new(socket: TcpListener, seats: Arc<Seats>) -> Self {
        Self { socket, seats, lobby: Arc::default(), accepted: 0 }
    }

    /// The next connection. Close it when its pass is [revoked](Pass::revoked). Cancelling this call may close one.
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr, Arc<Pass>) {
        let (stream, peer) = loop {
            match self.socket.accept().await {
                Ok(accepted) => break accepted,
                Err(_) => sleep(PAUSE).await,
            }
        };
        tune(&stream);
        while !self.make_room() {
            sleep(PAUSE).await;
        }

        self.accepted += 1;
        let closed = CancellationToken::new();
        self.lobby
            .lock()
            .insert(self.accepted, Waiting { since: Instant::now(), closed: closed.clone(), requests: 0 });
        let (seats, lobby) = (self.seats.clone(), self.lobby.clone());
        (stream, peer, Arc::new(Pass { number: self.accepted, seats, lobby, closed, seat: Mutex::new(None) }))
    }

    fn make_room(&self) -> bool {
        let mut lobby = self.lobby.lock();
        if lobby.len() < MAX_WAITING.min(self.seats.limit.div_ceil(2)) {
            return true;
        }
        let mut idle =
            lobby.extract_if(.., |_, waiting| waiting.requests == 0 && waiting.since.elapsed() >= GRACE);
        idle.next().inspect(|(_, oldest)| oldest.closed.cancel()).is_some()
    }
}

/// Makes small messages leave at once. The connection also works without these options.
pub(crate) fn tune(tcp: &TcpStream) {
    let _ = tcp.set_nodelay(true);
    // Data that waits in HTTP/2's queues can be overtaken by other calls, unlike data in the kernel's. And a slow reader's
    // progress shows at once.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(tcp).set_tcp_notsent_lowat(32 << 10);
}

/// The place of one connection, for as long as it is held.
pub struct Pass {
    number: u64,
    seats: Arc<Seats>,
    lobby: Arc<Lobby>,
    closed: CancellationToken,
    seat: Mutex<Option<OwnedSemaphorePermit>>,
}

/// Keeps a connection in the lobby from being closed, until it is dropped at the end of a reply.
pub struct Serving(Option<Arc<Pass>>);

impl Pass {
    /// Call it for each request. After a refusal, send the error and close the connection.
    pub fn admit(self: &Arc<Self>, caller: Caller) -> Result<Serving, Full> {
        let mut seat = self.seat.lock();
        if seat.is_none() {
            let seats = if caller == Caller::Member { &self.seats.members } else { &self.seats.clients };
            *seat = seats.clone().try_acquire_owned().ok();
            if seat.is_some() {
                self.lobby.lock().remove(&self.number);
            }
        }
        if seat.is_some() {
            return Ok(Serving(None));
        }

        if caller == Caller::Client {
            let mut refusals = self.seats.refusals.lock();
            *refusals = (refusals.0 + 1, Some(Instant::now()));
            return Err(Full(self.seats.limit));
        }
        self.lobby.lock().entry(self.number).and_modify(|waiting| waiting.requests += 1);
        Ok(Serving(Some(self.clone())))
    }

    /// Completes when the connection has to make room for another.
    pub async fn revoked(&self) {
        self.closed.cancelled().await;
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.lobby.lock().remove(&self.number);
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        if let Some(pass) = &self.0 {
            pass.lobby.lock().entry(pass.number).and_modify(|waiting| waiting.requests -= 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    async fn connect(listener: &mut Listener) -> Arc<Pass> {
        let _client = std::net::TcpStream::connect(listener.socket.local_addr().unwrap()).unwrap();
        listener.accept().await.2
    }

    async fn listen(seats: &Arc<Seats>) -> Listener {
        Listener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), seats.clone())
    }

    #[test]
    fn clients_leave_descriptors_for_everything_else() {
        for (files, clients) in
            [(0, 1), (256, 32), (1_024, 128), (4_096, 1_728), (20_000, 10_000), (usize::MAX, 10_000)]
        {
            assert_eq!(share_of(files), clients, "{files}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_process_refuses_only_clients() {
        let seats = Arc::new(Seats::new(4));
        let (mut one, mut other) = (listen(&seats).await, listen(&seats).await);
        let mut seated = Vec::new();
        for _ in 0..4 {
            seated.push(connect(&mut one).await);
            seated.last().unwrap().admit(Caller::Client).unwrap();
        }

        let late = connect(&mut other).await;
        assert!(late.admit(Caller::Client).is_err() && late.admit(Caller::Operator).is_ok());
        assert!(
            connect(&mut one).await.admit(Caller::Member).is_ok() && seated[0].admit(Caller::Client).is_ok()
        );
        assert_eq!((seats.occupancy().clients, seats.occupancy().refused), (4, 1));
        seated.pop();
        assert!(late.admit(Caller::Client).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_lobby_closes_its_oldest_idle_connection() {
        let seats = Arc::new(Seats::new(6));
        let mut listener = listen(&seats).await;
        let client = connect(&mut listener).await;
        client.admit(Caller::Client).unwrap();
        let _others = seats.clients.try_acquire_many(5).unwrap();

        let mut waiting = Vec::new();
        for _ in 0..3 {
            waiting.push(connect(&mut listener).await);
        }
        let _serving = waiting[0].admit(Caller::Operator).unwrap();
        waiting.push(connect(&mut listener).await);
        let revoked = waiting.iter().chain([&client]).map(|pass| pass.revoked().now_or_never().is_some());
        assert_eq!(Vec::from_iter(revoked), [false, true, false, false, false]);
    }
}
