//! Handles incoming Raft RPCs. A node's groups share one transport, and each request names its group.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use bytes::Bytes;
use dolomedes_netproto::peer::{Handler, Lane, NodeNumber, PeerStream, Pending};
use futures_util::{StreamExt, future::join_all, stream};
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{OwnedMutexGuard, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, mpsc},
    task::AbortHandle,
    time::Instant,
};

use super::{
    super::{
        Consensus, Group,
        contact::Contact,
        discard::{Discarded, NEEDS_SNAPSHOT},
        election::{Election, IN_PROGRESS},
        runtime::blocking,
        stamper::Stamper,
        types::{Snapshot, SnapshotMeta, Types, Vote},
    },
    failover::Failover,
    peer::Peers,
    receive::{Transfer, remove_chunks},
    wire::{self, Chunk, Install, Received, Request},
};
use crate::command::LogTime;

/// Requests in flight per stream. This exceeds openraft's own limit.
const PIPELINED: usize = 128;

const UNKNOWN: &str = "this snapshot was not offered";

/// Dispatches RPCs to a node's groups.
#[derive(Default)]
pub struct GroupHandler {
    groups: Mutex<BTreeMap<u32, Arc<Endpoint>>>,
}

impl GroupHandler {
    /// A handler without groups.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts handling RPCs for `group`.
    pub fn add(&self, group: &Group) {
        self.groups.lock().insert(group.number(), group.endpoint());
    }

    fn find(&self, group: u32) -> Result<Arc<Endpoint>, String> {
        self.groups.lock().get(&group).cloned().ok_or_else(|| format!("group {group} is not on this node"))
    }

    fn answer(&self, from: NodeNumber, request: &Bytes) -> Pending<Result<Bytes, String>> {
        let found = wire::decode_request(request)
            .map_err(|error| error.to_string())
            .and_then(|(group, request)| Ok((self.find(group)?, request)));
        Box::pin(async move {
            let (endpoint, request) = found?;
            endpoint.answer(from, request).await
        })
    }
}

impl Handler for GroupHandler {
    fn call(&self, from: NodeNumber, _lane: Lane, request: Bytes) -> Pending<Result<Bytes, String>> {
        let answer: Pending<_> = match wire::decode_batch(&request) {
            None => self.answer(from, &request),
            Some(Ok(requests)) => {
                let answers = join_all(requests.iter().map(|request| self.answer(from, request)));
                Box::pin(async { Ok(wire::encode_answers(&answers.await)) })
            }
            Some(Err(error)) => return Box::pin(std::future::ready(Err(error.to_string()))),
        };
        // The transport may run on another runtime than consensus, which all groups of a node share.
        let Some(runtime) = self.groups.lock().values().next().map(|endpoint| endpoint.runtime.clone())
        else {
            return answer;
        };
        Box::pin(async move {
            let answering = runtime.spawn(answer);
            answering.await.unwrap_or_else(|error| Err(format!("the request handler failed: {error}")))
        })
    }

    fn accept(&self, from: NodeNumber, opening: Bytes, stream: PeerStream) -> Result<(), String> {
        let group = wire::decode_opening(&opening).map_err(|error| error.to_string())?;
        self.find(group)?.accept(from, stream)
    }
}

enum Step {
    Offer(SnapshotMeta),
    Chunk(Chunk),
    Install(Install),
}

fn progress(vote: Vote, transfer: Option<&Transfer>) -> Bytes {
    wire::encode_received(&Received {
        vote,
        next: transfer.map_or(0, |transfer| transfer.next),
        after: transfer.and_then(|transfer| transfer.after.clone()),
        done: false,
    })
}

fn finished(vote: Vote) -> Bytes {
    wire::encode_received(&Received { vote, next: 0, after: None, done: true })
}

/// The RPC handler of one group.
pub(in crate::group) struct Endpoint {
    group: u32,
    raft: Consensus,
    /// Where snapshots are received.
    snapshots: PathBuf,
    /// The snapshot that is being received; held while it is worked on.
    incoming: Arc<tokio::sync::Mutex<Option<Transfer>>>,
    runtime: Handle,
    failover: Failover,
    pub(in crate::group) contact: Arc<Contact>,
    stamper: Arc<Stamper>,
    /// Held for reading by every request with entries until it is answered, and for writing while the replica is discarded.
    gate: Arc<RwLock<()>>,
    discarded: Discarded,
    pub(in crate::group) election: Election,
    /// One stream per peer: a new one replaces the one before.
    streams: Mutex<BTreeMap<NodeNumber, AbortHandle>>,
}

/// Keeps entries and snapshots from reaching a replica while it lives.
pub(in crate::group) struct Paused {
    endpoint: Arc<Endpoint>,
    incoming: OwnedMutexGuard<Option<Transfer>>,
    _gate: OwnedRwLockWriteGuard<()>,
}

impl Paused {
    /// Removes any partly received snapshot. Blocks.
    pub(in crate::group) fn cancel_transfer(&mut self) -> dolomedes_storage::Result<()> {
        *self.incoming = None;
        remove_chunks(&self.endpoint.snapshots, self.endpoint.group, None)
    }
}

impl Endpoint {
    pub(in crate::group) fn new(peers: Peers, raft: Consensus, snapshots: PathBuf) -> Self {
        let Peers { group, transport, stamper, contact, shared, election, .. } = peers;
        Self {
            group,
            failover: Failover { group, raft: raft.clone(), transport, contact: contact.clone() },
            raft,
            snapshots,
            stamper,
            contact,
            discarded: shared.discarded.clone(),
            election,
            incoming: Arc::default(),
            runtime: Handle::current(),
            gate: Arc::new(RwLock::new(())),
            streams: Mutex::new(BTreeMap::new()),
        }
    }

    pub(in crate::group) fn close(&self) {
        for (_, stream) in std::mem::take(&mut *self.streams.lock()) {
            stream.abort();
        }
    }

    /// Returns once the requests in flight are answered.
    pub(in crate::group) async fn pause(self: &Arc<Self>) -> Paused {
        let incoming = self.incoming.clone().lock_owned().await;
        Paused { endpoint: self.clone(), incoming, _gate: self.gate.clone().write_owned().await }
    }

    async fn answer(&self, from: NodeNumber, request: Request) -> Result<Bytes, String> {
        let sender = match &request {
            Request::Append(request, _) => &request.vote,
            Request::Vote(request) | Request::PreVote(request) => &request.vote,
            Request::Transfer(request) => request.from_leader(),
            Request::Offer(offer) => &offer.vote,
            Request::Piece(chunk) => &chunk.vote,
            Request::Install(install) => &install.vote,
        };
        own(from, sender)?;
        match request {
            Request::Append(request, log_time) => {
                let committed = request.leader_commit.map(|id| id.index);
                let arrived = Instant::now();
                let pass = if request.entries.is_empty() { None } else { Some(self.gate.read().await) };
                if pass.is_some() && self.discarded.get() {
                    return Err(NEEDS_SNAPSHOT.to_owned());
                }
                let answer = self.raft.append_entries(request).await.map_err(stopped)?;
                if answer.is_ok() {
                    self.stamper.hear(log_time);
                    self.contact.on_append(from, arrived, committed);
                }
                Ok(wire::encode_appended(&answer))
            }
            Request::Vote(request) => {
                self.election.on_vote_request(request.is_transfer);
                Self::voted(self.raft.vote(request.for_voter(self.own_vote().await?)).await)
            }
            Request::PreVote(_) if self.election.is_in_progress() => Err(IN_PROGRESS.to_owned()),
            Request::PreVote(request) => {
                Self::voted(self.raft.pre_vote(VoteRequest::new(request.vote, request.last_log_id)).await)
            }
            Request::Transfer(request) => {
                self.contact.on_lease_ended();
                let response = self.raft.handle_transfer_leader(request).await;
                response.map(|response| wire::encode_transferred(&response)).map_err(stopped)
            }
            Request::Offer(offer) => self.receive(offer.vote, Step::Offer(offer.meta)).await,
            Request::Piece(chunk) => self.receive(chunk.vote, Step::Chunk(chunk)).await,
            Request::Install(install) => self.receive(install.vote, Step::Install(install)).await,
        }
    }

    async fn own_vote(&self) -> Result<Vote, String> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)
    }

    fn voted(answer: Result<VoteResponse<Types>, impl ToString>) -> Result<Bytes, String> {
        answer.map(|answer| wire::encode_voted(&answer)).map_err(stopped)
    }

    /// One step of receiving a snapshot.
    async fn receive(&self, vote: Vote, step: Step) -> Result<Bytes, String> {
        let mut incoming = self.incoming.lock().await;
        let own = self.own_vote().await?;
        if own > vote {
            return Ok(progress(own, None));
        }
        match step {
            Step::Offer(meta) => {
                if self.raft.watch_apply_progress().get() >= meta.last_log_id {
                    *incoming = None;
                    return Ok(finished(own));
                }
                if incoming.as_ref().is_none_or(|transfer| transfer.meta != meta) {
                    *incoming = None;
                    let (root, group) = (self.snapshots.clone(), self.group);
                    let begun = blocking(move || Transfer::begin(&root, group, meta));
                    *incoming = Some(begun.await.map_err(stopped)?.map_err(stopped)?);
                }
            }
            Step::Chunk(chunk) => {
                let transfer = incoming.take().filter(|transfer| transfer.covers(chunk.last));
                let Some(mut transfer) = transfer else { return Err(UNKNOWN.to_owned()) };
                let taken = blocking(move || {
                    let taken = transfer.take(&chunk);
                    (transfer, taken)
                });
                let (transfer, taken) = taken.await.map_err(stopped)?;
                *incoming = Some(transfer);
                taken?;
            }
            Step::Install(install) => {
                let whole = |transfer: &Transfer| transfer.covers(install.last);
                let Some(transfer) = incoming.take_if(|transfer| whole(transfer)) else {
                    return Err(UNKNOWN.to_owned());
                };
                if transfer.next != install.pieces {
                    *incoming = Some(transfer);
                    return Ok(progress(own, incoming.as_ref()));
                }
                let (meta, snapshot) = transfer.finished();
                let snapshot = Snapshot { meta, snapshot };
                let installed = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
                return Ok(finished(installed.vote));
            }
        }
        Ok(progress(own, incoming.as_ref()))
    }

    fn accept(&self, from: NodeNumber, stream: PeerStream) -> Result<(), String> {
        if self.discarded.get() {
            return Err(NEEDS_SNAPSHOT.to_owned());
        }
        let (raft, gate) =
            (self.raft.clone(), Gate { lock: self.gate.clone(), discarded: self.discarded.clone() });
        let (failover, stamper, contact) =
            (self.failover.clone(), self.stamper.clone(), self.contact.clone());
        let serving = self.runtime.spawn(async move {
            take_appends(raft, gate, &stamper, &contact, from, stream).await;
            failover.on_stream_closed(from).await;
        });
        if let Some(before) = self.streams.lock().insert(from, serving.abort_handle()) {
            before.abort();
        }
        Ok(())
    }
}

fn stopped(error: impl ToString) -> String {
    error.to_string()
}

/// Checks that a vote was sent by the node that it names.
fn own(from: NodeNumber, vote: &Vote) -> Result<(), String> {
    if vote.leader_id.voted_for == from {
        Ok(())
    } else {
        Err(format!("node {from} sent the vote of node {}", vote.leader_id.voted_for))
    }
}

/// What the requests of a stream must pass.
struct Gate {
    lock: Arc<RwLock<()>>,
    /// The stream ends once this is set.
    discarded: Discarded,
}

/// A request that has passed it.
struct Passed {
    _guard: Option<OwnedRwLockReadGuard<()>>,
    log_time: Option<LogTime>,
    arrived: Instant,
    committed: Option<u64>,
}

/// Feeds a stream of appends to openraft and concurrently sends the responses.
async fn take_appends(
    raft: Consensus,
    gate: Gate,
    stamper: &Stamper,
    contact: &Contact,
    from: NodeNumber,
    stream: PeerStream,
) {
    let PeerStream { sender, frames } = stream;
    let (passing, mut passed) = mpsc::channel::<Passed>(PIPELINED);
    let requests = stream::unfold((frames, gate, passing), move |(mut frames, gate, passing)| async move {
        let request = match frames.recv().await? {
            Ok(frame) => wire::decode_append(&frame).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let request =
            request.and_then(|(request, log_time)| own(from, &request.vote).map(|()| (request, log_time)));
        let (request, log_time) = match request {
            Ok(request) => request,
            Err(reason) => {
                tracing::warn!(from, reason, "a stream of appends has ended");
                return None;
            }
        };
        let arrived = Instant::now();
        let committed = request.leader_commit.map(|id| id.index);
        // A request without entries cannot conflict with discarding.
        let _guard =
            if request.entries.is_empty() { None } else { Some(gate.lock.clone().read_owned().await) };
        if gate.discarded.get() {
            return None;
        }
        passing.send(Passed { _guard, log_time, arrived, committed }).await.ok()?;
        Some((request, (frames, gate, passing)))
    });
    let mut answers = std::pin::pin!(raft.stream_append(requests));
    while let Some(Ok(answer)) = answers.next().await {
        let pass = passed.recv().await;
        if let (Ok(_), Some(request)) = (&answer, &pass) {
            stamper.hear(request.log_time);
            contact.on_append(from, request.arrived, request.committed);
        }
        let sent = sender.send(wire::encode_appended(&answer)).await;
        drop(pass);
        if sent.is_err() || answer.is_err() {
            return;
        }
    }
}
