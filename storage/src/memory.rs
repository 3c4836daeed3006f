//! An in-memory engine for simulators and tests. It tracks written and synced state separately. As with a single
//! write-ahead log, a crash loses any suffix of the unsynced writes, never one from the middle. Unlogged writes
//! survive only through a flush, which happens at each checkpoint and when enough of them have accumulated.
//!
//! Not modelled: time, torn bytes inside a record (a checksum turns those into a lost suffix), and files.

use std::{
    collections::{BTreeMap, HashMap},
    ops::{Bound, ControlFlow},
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};

use crate::{
    engine::{Batch, Change, Durability, Engine, Family, Reader, Visit},
    error::{Error, Result},
};

/// The unlogged writes that cause a flush, as a full memtable would.
const FLUSH_AFTER: usize = 200;

type Table = BTreeMap<Vec<u8>, Vec<u8>>;
type KeyRange<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The rows of all families. Cloning shares them until one side changes.
#[derive(Clone, Debug, Default)]
struct Rows {
    tables: [Arc<Table>; Family::ALL.len()],
}

impl Rows {
    fn apply(&mut self, batch: &Batch) {
        for change in batch.changes() {
            match change {
                Change::Put(family, key, value) => {
                    self.table_mut(*family).insert(key.clone(), value.clone());
                }
                Change::Delete(family, key) => {
                    self.table_mut(*family).remove(key);
                }
                Change::DeleteRange(family, from, to) => {
                    if let Some(bounds) = bounds(from, to) {
                        let table = self.table_mut(*family);
                        let gone: Vec<_> =
                            table.range::<[u8], _>(bounds).map(|(key, _)| key.clone()).collect();
                        for key in gone {
                            table.remove(&key);
                        }
                    }
                }
            }
        }
    }

    fn table(&self, family: Family) -> &Arc<Table> {
        &self.tables[family as usize]
    }

    fn table_mut(&mut self, family: Family) -> &mut Table {
        Arc::make_mut(&mut self.tables[family as usize])
    }
}

impl Reader for Rows {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.table(family).get(key).cloned())
    }

    fn get_many(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>> {
        keys.iter().map(|key| self.get(family, key)).collect()
    }

    fn scan(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        if let Some(bounds) = bounds(from, to) {
            walk(self.table(family).range::<[u8], _>(bounds), visit);
        }
        Ok(())
    }

    fn scan_back(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        if let Some(bounds) = bounds(from, to) {
            walk(self.table(family).range::<[u8], _>(bounds).rev(), visit);
        }
        Ok(())
    }
}

fn walk<'a>(rows: impl Iterator<Item = (&'a Vec<u8>, &'a Vec<u8>)>, visit: Visit<'_>) {
    for (key, value) in rows {
        if let ControlFlow::Break(()) = visit(key, value) {
            return;
        }
    }
}

fn bounds<'a>(from: &'a [u8], to: &'a [u8]) -> Option<KeyRange<'a>> {
    (from < to).then_some((Bound::Included(from), Bound::Excluded(to)))
}

/// Checkpoints by the directory they would be in.
type Checkpoints = Arc<Mutex<HashMap<PathBuf, Rows>>>;

/// A fault to inject.
#[derive(Clone, Debug)]
pub enum Fault {
    /// All writes fail after a number of successful ones.
    Write {
        /// Writes that still succeed.
        after: u64,
        /// What it fails with.
        error: Error,
    },
    /// A sync fails after a number of successful ones, as does everything later. A [`Durability::Synced`] write counts as a
    /// sync.
    Sync {
        /// Syncs that still succeed.
        after: u64,
        /// What it fails with.
        error: Error,
    },
    /// The device has limited free space. The write that exceeds it fails with [`Error::Full`].
    Capacity {
        /// Keys and values together.
        bytes: u64,
    },
    /// Syncs succeed from now on and make nothing durable, as some disks do.
    Lie,
}

#[derive(Debug, Default)]
struct Store {
    /// The state that readers see.
    written: Rows,
    /// The state that is certain to survive a crash.
    synced: Rows,
    /// The writes that lie between the two, in order; the last may be one that was reported as failed.
    unsynced: Vec<Batch>,
    /// The number of unlogged writes since the last flush.
    unflushed: usize,
    checkpoints: Checkpoints,
    faults: Vec<Fault>,
    /// The error after which nothing is written any more.
    failed: Option<Error>,
}

impl Store {
    fn image(&self, keep: usize) -> Self {
        let mut rows = self.synced.clone();
        for batch in self.unsynced.iter().take(keep) {
            rows.apply(batch);
        }
        Self {
            written: rows.clone(),
            synced: rows,
            unsynced: Vec::new(),
            unflushed: 0,
            checkpoints: self.checkpoints.clone(),
            faults: Vec::new(),
            failed: None,
        }
    }

    fn write(&mut self, batch: Batch) -> Result<()> {
        let size = batch.changes().iter().map(payload_bytes).sum();
        if let Some(error) = self.failure_of_write(size) {
            // The crash decides whether a failed write reached the disk.
            self.unsynced.push(batch);
            return Err(self.failed.insert(error).clone());
        }
        self.written.apply(&batch);
        self.unsynced.push(batch);
        Ok(())
    }

    fn write_unlogged(&mut self, batch: &Batch) -> Result<()> {
        if let Some(error) = self.failure_of_write(batch.changes().iter().map(payload_bytes).sum()) {
            return Err(self.failed.insert(error).clone());
        }
        self.written.apply(batch);
        self.unflushed += 1;
        if self.unflushed >= FLUSH_AFTER {
            self.flush();
        }
        Ok(())
    }

    /// Makes the unlogged writes durable, and with them all others.
    fn flush(&mut self) {
        if self.unflushed > 0 && !self.faults.iter().any(|fault| matches!(fault, Fault::Lie)) {
            (self.synced, self.unflushed) = (self.written.clone(), 0);
            self.unsynced.clear();
        }
    }

    fn failure_of_write(&mut self, size: u64) -> Option<Error> {
        for fault in &mut self.faults {
            match fault {
                Fault::Write { after: 0, error } => return Some(error.clone()),
                Fault::Write { after, .. } => *after -= 1,
                Fault::Capacity { bytes } if *bytes < size => {
                    return Some(Error::Full { path: PathBuf::from("memory") });
                }
                Fault::Capacity { bytes } => *bytes -= size,
                Fault::Sync { .. } | Fault::Lie => {}
            }
        }
        None
    }

    fn sync(&mut self) -> Result<()> {
        for fault in &mut self.faults {
            match fault {
                Fault::Sync { after: 0, error } => return Err(self.failed.insert(error.clone()).clone()),
                Fault::Sync { after, .. } => *after -= 1,
                Fault::Lie => return Ok(()),
                Fault::Write { .. } | Fault::Capacity { .. } => {}
            }
        }
        for batch in self.unsynced.drain(..) {
            self.synced.apply(&batch);
        }
        Ok(())
    }
}

/// An engine in memory. Clones are handles to the same store.
#[derive(Clone, Debug, Default)]
pub struct MemoryEngine {
    store: Arc<Mutex<Store>>,
}

impl MemoryEngine {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty store that simulates another process. The two stores can open each other's checkpoints.
    pub fn neighbour(&self) -> Self {
        let store = Store { checkpoints: self.store.lock().checkpoints.clone(), ..Store::default() };
        Self { store: Arc::new(Mutex::new(store)) }
    }

    /// Simulates a crash and returns the recovered store. `keep` receives the number of unsynced writes, and returns how
    /// many of the oldest survive. Handles to the old store fail from then on.
    pub fn crash(&self, keep: impl FnOnce(usize) -> usize) -> Self {
        let mut store = self.store.lock();
        let next = store.image(keep(store.unsynced.len()));
        *store = Store { failed: Some(crashed()), ..Store::default() };
        Self { store: Arc::new(Mutex::new(next)) }
    }

    /// All stores that a crash at this moment can leave, from losing every unsynced write to losing none. Each is
    /// independent of this store, which stays usable.
    pub fn crash_images(&self) -> impl Iterator<Item = Self> + use<'_> {
        (0..=self.store.lock().unsynced.len())
            .map(|keep| Self { store: Arc::new(Mutex::new(self.store.lock().image(keep))) })
    }

    /// How many writes a crash could lose.
    pub fn unsynced(&self) -> usize {
        self.store.lock().unsynced.len()
    }

    /// Schedules a fault. Faults count down independently, and a crash clears them.
    pub fn inject(&self, fault: Fault) {
        self.store.lock().faults.push(fault);
    }

    /// The store, unless an earlier write or sync failed.
    fn usable(&self) -> Result<MutexGuard<'_, Store>> {
        let store = self.store.lock();
        match &store.failed {
            Some(error) => Err(error.clone()),
            None => Ok(store),
        }
    }

    fn rows(&self) -> Rows {
        self.store.lock().written.clone()
    }
}

impl Reader for MemoryEngine {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.store.lock().written.get(family, key)
    }

    fn get_many(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>> {
        self.store.lock().written.get_many(family, keys)
    }

    // Visitors may use the engine themselves, so scans do not hold the lock.
    fn scan(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        self.rows().scan(family, from, to, visit)
    }

    fn scan_back(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        self.rows().scan_back(family, from, to, visit)
    }
}

impl Engine for MemoryEngine {
    fn write(&self, batch: Batch, durability: Durability) -> Result<()> {
        let mut store = self.usable()?;
        store.write(batch)?;
        match durability {
            Durability::Buffered => Ok(()),
            Durability::Synced => store.sync(),
        }
    }

    fn write_unlogged(&self, batch: Batch) -> Result<()> {
        self.usable()?.write_unlogged(&batch)
    }

    fn sync(&self) -> Result<()> {
        self.usable()?.sync()
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        Box::new(self.rows())
    }

    fn checkpoint(&self, dir: &Path) -> Result<()> {
        let mut store = self.usable()?;
        store.flush();
        // The directory represents the checkpoint, whose rows are dropped with it.
        std::fs::create_dir(dir).map_err(|error| Error::io("create directory", dir, error))?;
        let mut checkpoints = store.checkpoints.lock();
        checkpoints.retain(|dir, _| dir.is_dir());
        checkpoints.insert(dir.to_owned(), store.written.clone());
        Ok(())
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Box<dyn Reader>> {
        match self.store.lock().checkpoints.lock().get(dir).filter(|_| dir.is_dir()) {
            Some(rows) => Ok(Box::new(rows.clone())),
            None => Err(Error::corrupt(format!("`{}`", dir.display()), "there is no checkpoint")),
        }
    }

    fn ingest(&self, family: Family, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<()> {
        let mut batch = Batch::new();
        let mut last: Option<Vec<u8>> = None;
        for (key, value) in rows {
            if last.as_ref().is_some_and(|last| *last >= key) {
                return Err(Error::Engine("the rows to be ingested do not ascend strictly".into()));
            }
            last = Some(key.clone());
            batch.put(family, key, value);
        }
        self.write(batch, Durability::Synced)
    }

    fn approximate_size(&self, family: Family, from: &[u8], to: &[u8]) -> Result<u64> {
        let mut bytes = 0;
        self.scan(family, from, to, &mut |key, value| {
            bytes += (key.len() + value.len()) as u64;
            ControlFlow::Continue(())
        })?;
        Ok(bytes)
    }
}

fn payload_bytes(change: &Change) -> u64 {
    match change {
        Change::Put(_, key, value) => (key.len() + value.len()) as u64,
        Change::Delete(_, key) => key.len() as u64,
        Change::DeleteRange(_, from, to) => (from.len() + to.len()) as u64,
    }
}

fn crashed() -> Error {
    Error::Engine("this store has crashed; use the one that the crash returned".into())
}
