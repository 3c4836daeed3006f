//! Sends a snapshot chunk by chunk, resuming at the receiver's cursor. A snapshot that cannot be read is rebuilt.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::peer::Lane;
use dolomedes_storage::{Error, engine::Reader};
use openraft::{
    StorageError,
    errors::{NetworkError, RPCError, StreamingError},
    raft::SnapshotResponse,
    type_config::TypeConfigExt as _,
};

use super::{
    super::{
        chunks::{self, ChunkCursor},
        runtime::blocking,
        settings::INSTALL_MS,
        snapshot::read_position,
        state::Shared,
        types::{Snapshot, Types, Vote},
    },
    peer::{Peers, failed},
    wire::{self, Chunk, Install, Offer, Received, Request},
};

/// Timeout per chunk, after which the transfer restarts from the receiver's cursor.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after an attempt to rebuild a snapshot.
const REBUILD_PAUSE: Duration = Duration::from_secs(2);

/// One transfer.
pub(super) struct SnapshotSender<'a> {
    pub(super) peers: &'a Peers,
    pub(super) target: u64,
    pub(super) vote: Vote,
}

enum Failure {
    Transfer(RPCError<Types>),
    Unreadable(Error),
}

fn broken(detail: impl ToString) -> Failure {
    Failure::Transfer(NetworkError::from_string(detail).into())
}

/// The rows of a group in its snapshot. All calls block.
struct Source {
    reader: Box<dyn Reader>,
    prefix: Vec<u8>,
}

impl Source {
    fn open(shared: &Shared, snapshot: &Snapshot) -> Result<Self, Error> {
        let rows = snapshot.snapshot.rows();
        let reader = shared.engine.open_checkpoint(&rows)?;
        let position = read_position(&*reader, shared.group)?;
        if position.applied != snapshot.meta.last_log_id {
            return Err(Error::corrupt(format!("`{}`", rows.display()), "it has lost its last entries"));
        }
        Ok(Self { reader, prefix: chunks::prefix(shared.group, position.generation) })
    }

    fn chunk_after(&self, after: Option<&ChunkCursor>) -> Result<Option<(Bytes, ChunkCursor)>, Error> {
        chunks::next_chunk(&*self.reader, &self.prefix, after)
    }
}

/// Replaces a snapshot and reads the new one through. It shares its tables with the database, so they may be what is damaged.
fn rebuild(shared: &Shared, unreadable: &Snapshot) -> Result<(), Error> {
    unreadable.snapshot.mark_unreadable();
    let rebuilt = shared.snapshots.build(&*shared.engine)?;
    if shared.discarded.get() {
        return Ok(());
    }
    let source = Source::open(shared, &rebuilt)?;
    let mut after = None;
    while let Some((_, cursor)) = source.chunk_after(after.as_ref())? {
        after = Some(cursor);
    }
    Ok(())
}

impl SnapshotSender<'_> {
    /// Sends `snapshot` and has it installed. openraft tries again with the current snapshot, except that a storage error
    /// stops the group.
    pub(super) async fn run(
        &self,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let error = match self.send(&snapshot).await {
            Ok(response) => return Ok(response),
            Err(Failure::Transfer(error)) => return Err(error.into()),
            Err(Failure::Unreadable(error)) => error,
        };
        // The remedies for damage do not apply to a snapshot.
        let cause = match error {
            Error::Corrupt { place, detail } => format!("{place}: {detail}"),
            other => other.to_string(),
        };
        let group = self.peers.group;
        tracing::warn!(group, cause, "cannot read the snapshot; building a new one");
        let shared = self.peers.shared.clone();
        match blocking(move || rebuild(&shared, &snapshot)).await {
            Ok(Err(damage @ Error::Corrupt { .. })) => {
                return Err(
                    StorageError::read_snapshot(None, Types::err_from_string(damage.to_string())).into()
                );
            }
            Ok(Err(error)) => tracing::warn!(group, %error, "cannot rebuild the snapshot; retrying"),
            Ok(Ok(())) | Err(_) => {}
        }
        tokio::time::sleep(REBUILD_PAUSE).await;
        Err(NetworkError::from_string(cause).into())
    }

    async fn ask(&self, request: Request, deadline: Duration) -> Result<Received, Failure> {
        let request = wire::encode_request(self.peers.group, &request);
        let answer = self.peers.transport.call(self.target, Lane::Snapshot, request, deadline).await;
        wire::decode_received(&answer.map_err(failed).map_err(Failure::Transfer)?).map_err(broken)
    }

    async fn send(&self, snapshot: &Snapshot) -> Result<SnapshotResponse<Types>, Failure> {
        let vote = self.vote;
        let last = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let offer = Offer { vote, meta: snapshot.meta.clone() };
        let mut received = self.ask(Request::Offer(offer), CHUNK_TIMEOUT).await?;
        let shared = self.peers.shared.clone();
        let snapshot = snapshot.clone();
        let opened = blocking(move || Source::open(&shared, &snapshot));
        let source = Arc::new(opened.await.map_err(broken)?.map_err(Failure::Unreadable)?);
        loop {
            if received.vote > vote || received.done {
                return Ok(SnapshotResponse::new(received.vote));
            }
            let number = received.next;
            self.peers.progress.on_chunks(self.target, number);
            let after = received.after.take();
            let source = source.clone();
            let read = blocking(move || source.chunk_after(after.as_ref()));
            let Some((rows, _)) = read.await.map_err(broken)?.map_err(Failure::Unreadable)? else {
                let install = Install { vote, last, pieces: number };
                let deadline = Duration::from_millis(INSTALL_MS);
                received = self.ask(Request::Install(install), deadline).await?;
                if received.vote > vote || received.done {
                    continue;
                }
                return Err(broken("the receiver's snapshot progress does not match the chunks sent"));
            };
            let checksum = crc32fast::hash(&rows);
            let chunk = Chunk { vote, last, number, checksum, rows };
            received = self.ask(Request::Piece(chunk), CHUNK_TIMEOUT).await?;
            if received.next <= number && received.vote <= vote && !received.done {
                return Err(broken("the receiver did not accept a snapshot chunk"));
            }
        }
    }
}
