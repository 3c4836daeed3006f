//! Implements openraft's log storage. It adds terms and votes to [`dolomedes_storage::log`], which stores and syncs the
//! bytes.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
};

use dolomedes_storage::{Error, log};
use futures_util::{Stream, TryStreamExt, stream};
use openraft::{
    EntryPayload, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::sync::oneshot;

use super::{
    election::Election,
    format,
    types::{LogEntry, LogId, Proposal, Types, Vote},
};

/// A read for replication or apply stops at this size, so that it never loads the whole log.
const READ_BYTES: usize = 1 << 20;

/// The log of one group. Clones are handles to the same log.
#[derive(Clone)]
pub struct GroupLog {
    store: log::LogStore,
    election: Election,
    /// The term of the last vote that this handle has synced.
    synced_term: Option<u64>,
}

impl GroupLog {
    /// The log over `store`, which must be the only one opened for its group.
    pub fn new(store: log::LogStore) -> Self {
        Self { store, election: Election::default(), synced_term: None }
    }

    pub(super) fn election(&self) -> Election {
        self.election.clone()
    }

    /// Waits for a sync without blocking the thread, which other groups need.
    async fn sync(&self) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        self.store.sync().submit(Box::new(move |synced| _ = sender.send(synced)));
        receiver.await.map_err(io::Error::other)?.map_err(fatal)
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        let stored = self.store.read_limited(range, max_bytes).map_err(fatal)?;
        stored.into_iter().map(|(index, value)| format::decode_entry(index, value).map_err(damaged)).collect()
    }

    /// Purges a log that ends before the `applied` entry, as after a crash while a snapshot is installed. openraft does that only
    /// if the log's last term is not the higher one, and would otherwise append behind a gap.
    pub(super) fn continue_after(&self, applied: LogId) -> Result<(), Error> {
        if self.store.last_index().is_some_and(|last| last < applied.index) {
            self.store.purge(applied.index, &format::encode_log_id(&applied))?;
        }
        Ok(())
    }

    /// Reads the commands of an entry from [`Self::entries_stream`]. Any other entry is returned unchanged.
    pub(super) fn with_commands(&self, entry: LogEntry) -> io::Result<LogEntry> {
        if entry.payload != EntryPayload::Normal(Proposal::IN_LOG) {
            return Ok(entry);
        }
        let id = entry.log_id;
        match self.read(id.index..id.index + 1, READ_BYTES)?.pop() {
            Some(stored) if stored.log_id == id => Ok(stored),
            _ => Err(damaged(Error::corrupt("the log", format!("the committed entry {id} is missing")))),
        }
    }

    fn purged(&self) -> io::Result<Option<LogId>> {
        self.store.purged().map(|(_, mark)| format::decode_log_id(&mark).map_err(damaged)).transpose()
    }
}

/// An error that ends the group: openraft stops it, and the process after it.
pub(super) fn fatal(error: Error) -> io::Error {
    io::Error::other(error)
}

/// An error for corrupt data.
pub(super) fn damaged(error: impl Into<Error>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.into())
}

fn without_commands(mut entry: LogEntry) -> LogEntry {
    if let EntryPayload::Normal(proposal) = &mut entry.payload {
        *proposal = Proposal::IN_LOG;
    }
    entry
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&index) => index,
        Bound::Excluded(&index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&index) => index.saturating_add(1),
        Bound::Excluded(&index) => index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<Types> for GroupLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        self.read(indexes(&range), usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        self.read(start..end, READ_BYTES)
    }

    /// The entries to apply, without their commands. openraft collects the whole range, and reads up to 1,024 entries
    /// ahead whatever their size, so the state machine reads the commands itself when it gets to them.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<LogEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (log, range) = (self.clone(), indexes(&range));
        stream::try_unfold(range.start, move |next| {
            let (log, range) = (log.clone(), range.clone());
            async move {
                if next >= range.end {
                    return Ok(None);
                }
                if next > range.start {
                    // Raft's core runs on the same few threads and has heartbeats to send.
                    tokio::task::yield_now().await;
                }
                let entries = log.read(next..range.end, READ_BYTES)?;
                let Some(last) = entries.last() else { return io::Result::Ok(None) };
                let next = last.log_id.index + 1;
                Ok(Some((stream::iter(entries.into_iter().map(without_commands).map(Ok)), next)))
            }
        })
        .try_flatten()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.store.read_vote().map_err(fatal)?;
        vote.map(|vote| format::decode_vote(&vote).map_err(damaged)).transpose()
    }
}

impl RaftLogStorage<Types> for GroupLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last_purged_log_id = self.purged()?;
        let last = self.store.last().map_err(fatal)?;
        let last =
            last.map(|(index, value)| format::decode_entry(index, value).map_err(damaged)).transpose()?;
        let last_log_id = last.map(|entry| entry.log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.store.write_vote(&format::encode_vote(vote)).map_err(fatal)?;
        let term = Some(vote.leader_id.term);
        // Raft needs only the term and the ballot on disk. openraft also saves who won, which the next sync may cover.
        if !vote.committed || self.synced_term != term {
            self.election.while_voting(self.sync()).await?;
            self.synced_term = term;
        }
        if vote.committed {
            self.election.on_decided();
        }
        Ok(())
    }

    /// With this, openraft applies again at startup what the state machine has lost in a crash, even if there is no leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        committed.map_or(Ok(()), |id| self.store.save_committed(&format::encode_log_id(&id)).map_err(fatal))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let Some(mark) = self.store.read_committed().map_err(fatal)? else { return Ok(None) };
        let committed = format::decode_log_id(&mark).map_err(damaged)?;
        // The mark may be that of a snapshot whose installation was interrupted.
        let held = self.read(committed.index..committed.index.saturating_add(1), READ_BYTES)?;
        Ok(held.first().map(|entry| entry.log_id).filter(|id| *id == committed))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries =
            entries.into_iter().map(|entry| (entry.log_id.index, format::encode_entry(&entry).into()));
        let done = Box::new(move |result: Result<(), Error>| callback.io_completed(result.map_err(fatal)));
        self.store.append(entries, done).map_err(fatal)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.store.truncate_after(last.map(|id| id.index)).map_err(fatal)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.store.purge(upto.index, &format::encode_log_id(&upto)).map_err(fatal)
    }
}
