//! The simulated disk of one node. Power can fail between any two durable steps, which loses a random suffix of the unsynced
//! writes.

use dolomedes_storage::{
    engine::{Batch, Durability, Engine},
    memory::MemoryEngine,
};
use fastrand::Rng;

use super::Stop;
use crate::crawler::Files;

/// The data lost in a power cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// Writes of the engine.
    pub writes: u64,
    /// Records of the spool.
    pub spooled: u64,
    /// Records of the sink.
    pub delivered: u64,
}

/// The in-memory engine and the crawler's files.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub(super) engine: MemoryEngine,
    pub(super) files: Files,
}

impl Disk {
    /// Writes rows, unsynced.
    pub(super) fn write(&mut self, batch: Batch) -> Result<(), Stop> {
        self.files.step()?;
        Ok(self.engine.write(batch, Durability::Buffered)?)
    }

    /// Syncs the engine.
    pub(super) fn sync(&mut self) -> Result<(), Stop> {
        self.files.step()?;
        Ok(self.engine.sync()?)
    }

    /// Cuts the power. Each file keeps its synced writes and a prefix of the rest.
    pub(super) fn crash(&mut self, rng: &mut Rng) -> Lost {
        let mut writes = 0;
        self.engine = self.engine.crash(|unsynced| {
            let kept = rng.usize(..=unsynced);
            writes = (unsynced - kept) as u64;
            kept
        });
        let (spooled, delivered) = self.files.crash(|unsynced| rng.usize(..=unsynced));
        Lost { writes, spooled, delivered }
    }
}
