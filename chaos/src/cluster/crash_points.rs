//! Crashes a node at a chosen step of truncating its log, purging it or installing a snapshot. These take no simulated time,
//! so a crash at a random moment never falls inside one.

use std::path::Path;

use dolomedes_storage::{
    Error, Result,
    engine::{Batch, Change, Durability, Engine, Family, Reader, Visit},
    memory::MemoryEngine,
};
use parking_lot::Mutex;

/// An operation of several durable steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Truncation,
    Purge,
    Installation,
}

impl Operation {
    /// The coverage counter of a crash in it.
    pub(super) fn counter(self) -> &'static str {
        match self {
            Self::Truncation => "crashes in a truncation",
            Self::Purge => "crashes in a purge",
            Self::Installation => "crashes in an installation",
        }
    }

    fn begun_by(batch: &Batch) -> Option<Self> {
        match batch.changes() {
            [Change::DeleteRange(Family::Log, ..)] => Some(Self::Truncation),
            [_, Change::DeleteRange(Family::Log, ..)] => Some(Self::Purge),
            _ => None,
        }
    }
}

#[derive(Default)]
enum State {
    #[default]
    Unarmed,
    /// The operations to wait for, each with the steps that then succeed.
    Armed(Vec<(Operation, u8)>),
    Counting(Operation, u8),
    Crashed(Operation),
}

/// An engine that refuses all changes from its crash point on.
pub(super) struct CrashPoints {
    engine: MemoryEngine,
    state: Mutex<State>,
}

impl CrashPoints {
    pub(super) fn new(engine: MemoryEngine) -> Self {
        Self { engine, state: Mutex::default() }
    }

    /// Crashes in the first of these operations to begin, after its number of steps.
    pub(super) fn arm(&self, points: Vec<(Operation, u8)>) {
        *self.state.lock() = State::Armed(points);
    }

    /// Cancels a crash that has not happened yet.
    pub(super) fn disarm(&self) {
        if self.crashed_in().is_none() {
            *self.state.lock() = State::Unarmed;
        }
    }

    pub(super) fn crashed_in(&self) -> Option<Operation> {
        match *self.state.lock() {
            State::Crashed(operation) => Some(operation),
            _ => None,
        }
    }

    fn step(&self, begins: Option<Operation>) -> Result<()> {
        let mut state = self.state.lock();
        if let State::Armed(points) = &*state
            && let Some(&(operation, steps)) = points.iter().find(|(operation, _)| Some(*operation) == begins)
        {
            *state = State::Counting(operation, steps);
        }
        match *state {
            State::Counting(operation, 0) | State::Crashed(operation) => {
                *state = State::Crashed(operation);
                return Err(Error::Engine(format!("the simulated power has failed ({operation:?})")));
            }
            State::Counting(operation, steps) => *state = State::Counting(operation, steps - 1),
            State::Unarmed | State::Armed(_) => {}
        }
        Ok(())
    }
}

impl Reader for CrashPoints {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.engine.get(family, key)
    }

    fn get_many(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>> {
        self.engine.get_many(family, keys)
    }

    fn scan(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        self.engine.scan(family, from, to, visit)
    }

    fn scan_back(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        self.engine.scan_back(family, from, to, visit)
    }
}

impl Engine for CrashPoints {
    fn write(&self, batch: Batch, durability: Durability) -> Result<()> {
        self.step(Operation::begun_by(&batch))?;
        self.engine.write(batch, durability)
    }

    fn write_unlogged(&self, batch: Batch) -> Result<()> {
        self.step(None)?;
        self.engine.write_unlogged(batch)
    }

    fn sync(&self) -> Result<()> {
        self.step(None)?;
        self.engine.sync()
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        self.engine.snapshot()
    }

    fn checkpoint(&self, dir: &Path) -> Result<()> {
        self.step(None)?;
        self.engine.checkpoint(dir)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Box<dyn Reader>> {
        self.engine.open_checkpoint(dir)
    }

    fn ingest(&self, family: Family, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<()> {
        self.step(Some(Operation::Installation))?;
        self.engine.ingest(family, rows)
    }

    fn approximate_size(&self, family: Family, from: &[u8], to: &[u8]) -> Result<u64> {
        self.engine.approximate_size(family, from, to)
    }
}
