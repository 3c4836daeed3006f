//! A read view of one node's engine, from which a snapshot takes groups chunk by chunk. A view of another node is a peer
//! stream, so it ends when either side goes away.
//!
//! The first frame has the groups' positions. Each later one answers a request for the next chunk of a group.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::{
    deadline::sending_time,
    peer::{PeerStream, Transport as _},
};
use dolomedes_storage::engine::Engine;
use prost::Message as _;
use tokio::{sync::mpsc, time::timeout};

use super::{cut::GroupCut, node::Shared, wire};
use crate::group::{
    Group,
    chunks::{self, ChunkCursor},
    discard::is_discarded,
    snapshot::read_position,
};

/// The first frame of the stream.
pub(super) const OPENING: &[u8] = &[wire::TAG, b'V', 1];
/// Views that a node serves at once. Each has a thread, and keeps old rows on disk.
pub(super) const MAX_SERVED: usize = 8;
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, prost::Message)]
struct Frame {
    /// Only the groups that the node has data of.
    #[prost(btree_map = "uint32, message", tag = "1")]
    positions: BTreeMap<u32, Position>,
    /// Empty at the end of a group.
    #[prost(bytes = "bytes", tag = "2")]
    chunk: Bytes,
    #[prost(string, optional, tag = "3")]
    error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Position {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

/// The reader's end of a view.
struct Link {
    requests: mpsc::Sender<u32>,
    frames: mpsc::Receiver<Frame>,
}

/// An open view.
pub(super) struct View {
    node: u64,
    positions: BTreeMap<u32, Position>,
    link: Link,
}

impl View {
    pub(super) async fn open(shared: &Shared, node: u64) -> Result<Self, String> {
        let link = if node == shared.number { local(shared)? } else { remote(shared, node).await? };
        let mut view = Self { node, positions: BTreeMap::new(), link };
        view.positions = view.next_frame(shared.extend(OPEN_TIMEOUT)).await?.positions;
        Ok(view)
    }

    /// The last applied entry of a group, if the node has a replica.
    pub(super) fn position(&self, group: u32) -> Option<GroupCut> {
        self.positions.get(&group).map(|&Position { term, index }| GroupCut { group, term, index })
    }

    /// `None` at the end of the group. Read one group to its end before the next.
    pub(super) async fn next_chunk(&mut self, group: u32) -> Result<Option<Bytes>, String> {
        // If the view has ended, no frame follows.
        let _ = self.link.requests.send(group).await;
        Ok(Some(self.next_frame(CHUNK_TIMEOUT + sending_time(chunks::CHUNK_BYTES)).await?.chunk)
            .filter(|chunk| !chunk.is_empty()))
    }

    async fn next_frame(&mut self, patience: Duration) -> Result<Frame, String> {
        match timeout(patience, self.link.frames.recv()).await {
            Ok(Some(Frame { error: Some(error), .. })) => Err(format!("node {}: {error}", self.node)),
            Ok(Some(frame)) => Ok(frame),
            Ok(None) | Err(_) => Err(format!("node {} has stopped sending its rows", self.node)),
        }
    }
}

fn local(shared: &Shared) -> Result<Link, String> {
    let engine = shared.meta().ok_or("the node is stopping")?.engine().clone();
    let groups: Vec<u32> = shared.groups.values().map(Group::number).collect();
    let ((requests, requested), (sender, frames)) = (mpsc::channel(1), mpsc::channel(1));
    tokio::task::spawn_blocking(move || {
        if let Err(error) = read(&*engine, &groups, requested, &sender) {
            let _ = sender.blocking_send(Frame { error: Some(error.to_string()), ..Frame::default() });
        }
    });
    Ok(Link { requests, frames })
}

/// Opens the view and answers requests until they end. Blocks.
fn read(
    engine: &dyn Engine,
    groups: &[u32],
    mut requests: mpsc::Receiver<u32>,
    frames: &mpsc::Sender<Frame>,
) -> dolomedes_storage::Result<()> {
    let view = engine.snapshot();
    let (mut frame, mut prefixes) = (Frame::default(), BTreeMap::new());
    for &group in groups {
        let position = read_position(&*view, group)?;
        if let Some(applied) = position.applied
            && !is_discarded(&*view, group, position.generation)?
        {
            frame.positions.insert(group, Position { term: applied.leader_id.term, index: applied.index });
            prefixes.insert(group, chunks::prefix(group, position.generation));
        }
    }
    let mut after: Option<ChunkCursor> = None;
    while frames.blocking_send(frame).is_ok()
        && let Some(prefix) = requests.blocking_recv().and_then(|group| prefixes.get(&group))
    {
        let (chunk, cursor) = chunks::next_chunk(&*view, prefix, after.as_ref())?.unzip();
        (frame, after) = (Frame { chunk: chunk.unwrap_or_default(), ..Frame::default() }, cursor);
    }
    Ok(())
}

async fn remote(shared: &Shared, node: u64) -> Result<Link, String> {
    let opening = shared.peers.open(node, Bytes::from_static(OPENING));
    let mut stream = opening.await.map_err(|error| error.to_string())?;
    let ((requests, mut requested), (sender, frames)) = (mpsc::channel::<u32>(1), mpsc::channel(1));
    tokio::spawn(async move {
        loop {
            let received = tokio::select! {
                received = stream.frames.recv() => received,
                () = sender.closed() => return,
            };
            let Some(frame) = received.and_then(|bytes| Frame::decode(bytes.ok()?).ok()) else { return };
            let _ = sender.send(frame).await;
            let Some(group) = requested.recv().await else { return };
            let _ = stream.sender.send(group.encode_to_vec().into()).await;
        }
    });
    Ok(Link { requests, frames })
}

/// Serves a view of this node to a peer.
pub(super) fn serve(shared: &Shared, mut stream: PeerStream) -> Result<(), String> {
    let turn =
        shared.views.clone().try_acquire_owned().map_err(|_| "it is already sending other snapshots")?;
    let mut link = local(shared)?;
    let peers = shared.peers.clone();
    tokio::spawn(async move {
        let _turn = turn;
        while let Some(frame) = link.frames.recv().await {
            peers.pace(frame.chunk.len()).await;
            stream.sender.send(frame.encode_to_vec().into()).await.ok()?;
            let request = stream.frames.recv().await?.ok()?;
            link.requests.send(u32::decode(request).ok()?).await.ok()?;
        }
        Some(())
    });
    Ok(())
}
