//! Implements openraft's network traits with [`super::wire`] and the peer transport.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::peer::{Lane, PeerError, Transport};
use dolomedes_storage::codec::DecodeError;
use futures_util::Stream;
use openraft::{
    EmptyNode, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::sync::watch;

use super::{
    super::{
        contact::Contact,
        discard::NEEDS_SNAPSHOT,
        election::{Election, IN_PROGRESS, VOTE_TIMEOUT},
        progress::Progress,
        snapshot::SnapshotData,
        stamper::Stamper,
        state::Shared,
        types::{Snapshot, Types, Vote},
    },
    appends::{Appends, Outdated},
    send::SnapshotSender,
    wire::{self, Candidacy, Request},
};

/// Creates a [`Peer`] per node and purpose.
#[derive(Clone)]
pub(in crate::group) struct Peers {
    pub(in crate::group) group: u32,
    pub(in crate::group) transport: Arc<dyn Transport>,
    pub(in crate::group) shared: Arc<Shared>,
    /// Reports followers that have lost acknowledged entries.
    pub(in crate::group) outdated: watch::Sender<Outdated>,
    pub(in crate::group) stamper: Arc<Stamper>,
    pub(in crate::group) contact: Arc<Contact>,
    /// Reports that a discarded replica has refused entries.
    pub(in crate::group) refusals: watch::Sender<()>,
    pub(in crate::group) election: Election,
    pub(in crate::group) progress: Progress,
}

impl Peers {
    fn peer(&self, target: u64, heartbeats: bool) -> Peer {
        let appends = Appends::new(
            self.group,
            target,
            self.transport.clone(),
            self.outdated.clone(),
            self.refusals.clone(),
            self.stamper.clone(),
        );
        Peer { appends, peers: self.clone(), heartbeats }
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        self.peer(target, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        self.peer(target, true)
    }
}

/// Another node of the group.
pub(in crate::group) struct Peer {
    appends: Appends,
    peers: Peers,
    /// Whether this connection carries only heartbeats, which must not wait behind entries.
    heartbeats: bool,
}

impl Peer {
    async fn ask<T>(
        &self,
        request: &Request,
        deadline: Duration,
        read: impl FnOnce(&[u8]) -> Result<T, DecodeError>,
    ) -> Result<T, RPCError<Types>> {
        // Its requests for votes go nowhere, so it cannot become the leader.
        if self.peers.shared.discarded.get() {
            return Err(Unreachable::from_string(NEEDS_SNAPSHOT).into());
        }
        let Appends { group, target, transport, .. } = &self.appends;
        let request = wire::encode_request(*group, request);
        let call = if self.heartbeats && self.peers.contact.is_periodic_heartbeat() {
            transport.call_batched(*target, request, deadline)
        } else {
            transport.call(*target, Lane::Control, request, deadline)
        };
        let answer: Bytes = call.await.map_err(failed)?;
        read(&answer).map_err(|error| NetworkError::from_string(format!("node {target}: {error}")).into())
    }
}

/// Maps a transport error. openraft backs off from an unreachable peer, but retries a lost request at once.
pub(super) fn failed(error: PeerError) -> RPCError<Types> {
    match error {
        PeerError::Unreachable { .. } | PeerError::Refused { .. } => {
            Unreachable::from_string(error.to_string()).into()
        }
        PeerError::Lost { .. } => NetworkError::from_string(error.to_string()).into(),
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let beginning = request.prev_log_id.is_none();
        let request = Request::Append(request, self.appends.stamper.tell());
        let answer = self.ask(&request, self.peers.contact.heartbeat_timeout, wire::decode_appended).await?;
        if beginning && matches!(answer, Err(AppendError::Conflict { .. })) {
            // Nothing can conflict with the beginning of the log, and openraft relies on it.
            return Err(
                NetworkError::from_string("a follower reported a conflict at the start of the log").into()
            );
        }
        Ok(answer)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.heartbeats { stream_append_sequential(self, input, option) } else { self.appends.run(input) }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let candidacy = Candidacy::from(request);
        self.peers.election.on_vote_request(candidacy.is_transfer);
        self.ask(&Request::Vote(candidacy), VOTE_TIMEOUT, wire::decode_voted).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.peers.election.is_in_progress() {
            return Err(Unreachable::from_string(IN_PROGRESS).into());
        }
        self.ask(&Request::PreVote(request.into()), option.hard_ttl(), wire::decode_voted).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.ask(&Request::Transfer(request), option.hard_ttl(), wire::decode_transferred).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sending = SnapshotSender { peers: &self.peers, target: self.appends.target, vote };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = sending.run(snapshot) => sent,
        }
    }
}
