//! In-memory models of `dolomedes_storage::spool` and `dolomedes_sink::sink`. Unlike the real files, they can lose unsynced writes
//! in a simulated power cut.

use bytes::Bytes;
use dolomedes_crawl::stages::s7_commit::recovery;
use dolomedes_raft::command::{Command, Outcome};
use dolomedes_sink::{record::Envelope, totals::Class};

use super::{Expected, Stop, broken};

/// A record in the sink's file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Delivered {
    /// Its number in the spool.
    sequence: u64,
    /// The spool record.
    body: Bytes,
}

/// The spool and sink of one crawler.
#[derive(Debug, Default)]
pub(crate) struct Files {
    spool: Vec<Bytes>,
    spool_synced: usize,
    sink: Vec<Delivered>,
    sink_synced: usize,
    /// The committed offset: all records up to it were delivered or rejected. Advances when the sink is synced.
    committed_offset: u64,
    /// Durable steps until the power is cut.
    pub(crate) power: Option<u64>,
}

impl Files {
    /// Takes a durable step, between any two of which the power may be cut.
    pub(crate) fn step(&mut self) -> Result<(), Stop> {
        match &mut self.power {
            Some(0) => Err(Stop::Cut),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Appends a record to the spool, unsynced, and returns its number.
    pub(super) fn append(&mut self, record: Vec<u8>) -> Result<u64, Stop> {
        self.step()?;
        self.spool.push(record.into());
        Ok(self.last_sequence())
    }

    /// Syncs the spool.
    pub(super) fn sync_spool(&mut self) -> Result<(), Stop> {
        self.step()?;
        self.spool_synced = self.spool.len();
        Ok(())
    }

    /// The number of spooled records that a power cut can lose.
    pub(crate) fn unsynced_records(&self) -> usize {
        self.spool.len() - self.spool_synced
    }

    /// The number of the spool's last record; 0: there is none.
    pub(crate) fn last_sequence(&self) -> u64 {
        self.spool.len() as u64
    }

    /// A record of the spool.
    pub(super) fn spooled(&self, sequence: u64) -> Option<Bytes> {
        self.spool.get(usize::try_from(sequence.checked_sub(1)?).ok()?).cloned()
    }

    /// The commands that resubmit the completions of the records after `decided_upto`, and the number of those records.
    pub(crate) fn resubmissions(&self, decided_upto: u64) -> Result<(Vec<Command>, u64), Stop> {
        let undecided = recovery::undecided(decided_upto, self.last_sequence())
            .map_err(|error| broken("11: damage", error.to_string()))?;
        let records = undecided.filter_map(|sequence| Some((sequence, self.spooled(sequence)?)));
        Ok((recovery::resubmissions(records)?, self.last_sequence() - decided_upto))
    }

    /// Writes a record into the sink, unsynced.
    pub(super) fn deliver(&mut self, sequence: u64, body: Bytes) -> Result<(), Stop> {
        self.step()?;
        self.sink.push(Delivered { sequence, body });
        Ok(())
    }

    /// Advances the committed offset without syncing the sink. Only a planted bug does this.
    pub(super) fn commit_without_sync(&mut self, upto: u64) -> Result<(), Stop> {
        self.step()?;
        self.committed_offset = upto;
        Ok(())
    }

    /// Syncs the sink, then advances its committed offset.
    pub(super) fn sync_sink(&mut self, upto: u64) -> Result<(), Stop> {
        self.step()?;
        // A crash between the two steps truncates the file to the old offset.
        self.step()?;
        (self.sink_synced, self.committed_offset) = (self.sink.len(), upto);
        Ok(())
    }

    /// The last record that needs no further delivery.
    pub(super) fn committed_offset(&self) -> u64 {
        self.committed_offset
    }

    /// The URL and outcome of each durable record in the sink.
    pub(crate) fn records(&self) -> Result<Vec<(String, Expected)>, Stop> {
        let read = |record: &Delivered| {
            let (envelope, _) = Envelope::decode(&record.body)?;
            let url = String::from_utf8_lossy(&envelope.line).into_owned();
            let outcome = match (envelope.class, envelope.outcome) {
                (Class::Ok | Class::ErrorStatus, Outcome::Done { bytes, .. }) => Expected::Fetched(bytes),
                (Class::Refused, _) => Expected::Refused,
                _ => Expected::Failed,
            };
            Ok((url, outcome))
        };
        self.sink[..self.sink_synced].iter().map(read).collect()
    }

    /// Simulates a crash. `keep` receives the number of unsynced spool records and returns how many survive. Returns the
    /// numbers of spooled and delivered records lost.
    pub(crate) fn crash(&mut self, keep: impl FnOnce(usize) -> usize) -> (u64, u64) {
        let unsynced = self.unsynced_records();
        let lost = unsynced - keep(unsynced).min(unsynced);
        self.spool.truncate(self.spool.len() - lost);
        self.spool_synced = self.spool.len();
        let undelivered = self.sink.len() - self.sink_synced;
        self.sink.truncate(self.sink_synced);
        (lost as u64, undelivered as u64)
    }
}
