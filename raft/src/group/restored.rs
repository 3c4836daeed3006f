//! Restores a group offline: installs its rows, applies commands as if they ended the log, and makes one node the sole
//! voter. Nothing is durable before that last step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use dolomedes_storage::{
    Result,
    engine::{Batch, Durability, Engine, Family},
    log::{LogOptions, LogStore, LogSync},
};
use openraft::EmptyNode;

use super::{
    format::{self, Position},
    generation,
    snapshot::read_position,
    state::position_key,
    types::{LeaderTerm, LogId, Membership, StoredMembership, Vote},
};
use crate::{
    command::{Command, Entry, Reply},
    machine::{Machine, Overlay, read::State},
};

const GENERATION: u64 = 1;

/// A group that is being restored.
pub(crate) struct RestoredGroup {
    engine: Arc<dyn Engine>,
    group: u32,
    machine: Machine,
    term: u64,
    applied: u64,
}

impl RestoredGroup {
    /// Installs chunks into an engine that has no data for the group. They are its state after entry `applied` of
    /// `term`.
    pub(crate) fn install(
        engine: Arc<dyn Engine>,
        group: u32,
        (term, applied): (u64, u64),
        pieces: &mut dyn Iterator<Item = Result<Bytes>>,
    ) -> Result<Self> {
        generation::fill(&*engine, group, GENERATION, pieces)?;
        Ok(Self { engine, group, machine: Machine::new(group, GENERATION), term, applied })
    }

    /// Applies commands without advancing log time.
    pub(crate) fn apply(&mut self, commands: Vec<Command>) -> Result<Vec<Reply>> {
        self.step(|machine, rows, index| machine.apply(rows, index, &Entry { stamp: 0, commands }))
    }

    /// Runs `work` as one more entry.
    pub(crate) fn step<T>(
        &mut self,
        work: impl FnOnce(&mut Machine, &mut Overlay<'_>, u64) -> Result<T>,
    ) -> Result<T> {
        let index = self.applied + 1;
        let mut rows = Overlay::new(&*self.engine);
        let done = work(&mut self.machine, &mut rows, index)?;
        self.engine.write(rows.into_batch(), Durability::Buffered)?;
        self.applied = index;
        Ok(done)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&State<'_>) -> Result<T>) -> Result<T> {
        read(&State::new(&*self.engine, self.group, GENERATION))
    }

    /// Records the applied position, which leaves the group without members until [`assign`].
    pub(crate) fn finish(self) -> Result<()> {
        let applied = Some(LogId::new(LeaderTerm::new(self.term), self.applied));
        write_position(
            &*self.engine,
            self.group,
            &Position { generation: GENERATION, applied, ..Position::default() },
        )
    }
}

/// Makes `node` the sole voter of a restored group, with a log that continues after the applied index. Does nothing if
/// the engine lacks the group. Durable on return, and idempotent until the group is opened.
pub(crate) fn assign(engine: &dyn Engine, sync: &Arc<LogSync>, group: u32, node: u64) -> Result<()> {
    let position = read_position(engine, group)?;
    let Some(last) = position.applied else { return Ok(()) };
    let members = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, EmptyNode::new())]))
        .map_err(|error| dolomedes_storage::Error::Engine(error.to_string()))?;
    write_position(
        engine,
        group,
        &Position { membership: StoredMembership::new(Some(last), members), ..position },
    )?;
    let log = LogStore::open(sync, group, LogOptions::default())?;
    log.purge(last.index, &format::encode_log_id(&last))?;
    // Terms of the log never fall, so the first election has to be for a later one.
    log.save_vote(&format::encode_vote(&Vote::new(last.leader_id.term + 1, node)))
}

fn write_position(engine: &dyn Engine, group: u32, position: &Position) -> Result<()> {
    let mut batch = Batch::new();
    batch.put(Family::Meta, position_key(group), position.encode());
    engine.write(batch, Durability::Buffered)
}
