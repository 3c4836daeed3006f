//! The engine on disk: RocksDB, one column family for each [`Family`], one write-ahead log for all.
//!
//! The caller decides when to sync, compact or checkpoint, and interprets the rows.

mod compact;
mod cpu;
mod host_memory;
mod marks;
mod options;
mod recovery;
mod write_stats;

use std::{
    fs::{self, File, TryLockError},
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    thread,
    time::Instant,
};

use rocksdb::{
    Cache, ColumnFamily, DBRecoveryMode, DBWithThreadMode, Env, ErrorKind, IngestExternalFileOptions,
    ReadOptions, SingleThreaded, SnapshotWithThreadMode, SstFileWriter, WriteBatch, WriteBufferManager,
    WriteOptions, checkpoint::Checkpoint,
};

use self::marks::{Mark, Marks};
use crate::{
    engine::{Batch, Change, Durability, Engine, Family, Reader, SyncObserver, Visit},
    error::{Error, Result},
    file,
};

pub use self::host_memory::memory_limit;
pub use options::RocksOptions;
pub use write_stats::WriteStats;

/// The families are fixed when it is opened, so that looking one up takes no lock.
type DB = DBWithThreadMode<SingleThreaded>;

/// The subdirectory of the database for files to ingest. Files left there by a crash are removed.
const INGEST_DIR: &str = "ingest";
/// The file that is locked while the database is open.
const LOCK_FILE: &str = "IN_USE";
/// A file to be ingested ends after this many bytes.
const INGEST_FILE_BYTES: u64 = 128 << 20;

/// An open database.
pub struct RocksEngine {
    db: DB,
    dir: PathBuf,
    bounds: RocksOptions,
    cache: Cache,
    buffered: WriteOptions,
    synced: WriteOptions,
    /// `None` if every write is logged.
    unlogged: Option<WriteOptions>,
    marks: Marks,
    work: Arc<WriteStats>,
    on_sync: OnceLock<SyncObserver>,
    /// Last, so that it is released after the database has closed.
    _lock: File,
}

impl RocksEngine {
    /// Opens the database in `dir`, or creates it if `dir` holds none of its files. Removes what a crash has torn.
    ///
    /// # Errors
    /// [`Error::InUse`] if it is open elsewhere, [`Error::Corrupt`] if the write-ahead log is damaged before its end or
    /// a file is missing. Damage inside a table file shows only when the block is read.
    pub fn open(dir: impl Into<PathBuf>, bounds: RocksOptions) -> Result<Self> {
        Self::open_as(dir.into(), bounds, false)
    }

    /// As [`Self::open`]. With `allows_unlogged`, [`Engine::write_unlogged`] bypasses the write-ahead log, and [`Self::inspect`] does
    /// not see those writes until they are flushed.
    pub fn open_as(dir: PathBuf, bounds: RocksOptions, allows_unlogged: bool) -> Result<Self> {
        cpu::check()?;
        file::create_dirs(&dir).map_err(|error| Error::io("create", &dir, error))?;
        let lock = lock(&dir)?;
        let ingest = dir.join(INGEST_DIR);
        if ingest.exists() {
            fs::remove_dir_all(&ingest).map_err(|error| Error::io("clear", &ingest, error))?;
        }
        let cache = Cache::new_lru_cache(bounds.cache_bytes);
        let memtables = WriteBufferManager::new_write_buffer_manager(bounds.memtable_bytes, false);
        let open = || {
            if bounds.niceness != 0 {
                lower_priority(&bounds)?;
            }
            let mut database = options::database(&bounds, Some(&memtables));
            // Without the log, a batch stays whole only if all families are flushed together.
            database.set_atomic_flush(allows_unlogged);
            DB::open_cf_descriptors(&database, &dir, options::families(&bounds, &cache))
        };
        let db = recovery::open_repaired(&dir, || {
            let opened =
                thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, open).map(|it| it.join()));
            let opened = opened.map_err(|error| Error::io("start a thread to open", &dir, error))?;
            opened
                .map_err(|_| Error::Engine(format!("opening `{}` panicked", dir.display())))?
                .map_err(|error| translate(&dir, error))
        })?;
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        // `memtable_insert_hint_per_batch` would suit sorted rows, but it loses rows of a batch that also deletes a range:
        // RocksDB 11.8 uses one hint for the two skip lists that hold them.
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        let engine = Self {
            db,
            dir,
            bounds,
            cache,
            buffered: WriteOptions::default(),
            synced,
            unlogged: allows_unlogged.then_some(unlogged),
            marks: Marks::new(),
            work: Arc::default(),
            on_sync: OnceLock::new(),
            _lock: lock,
        };
        engine.merge_small_log_files()?;
        Ok(engine)
    }

    /// Reads the database in `dir` as it is now, without locking or changing it.
    ///
    /// # Errors
    /// Opening and reading can also fail because a process that has it open deletes a file. Trying again helps then.
    pub fn inspect(dir: &Path) -> Result<Box<dyn Reader>> {
        cpu::check()?;
        let bounds = RocksOptions::default();
        let cache = Cache::new_lru_cache(bounds.cache_bytes);
        match open_read_only(dir, &bounds, &cache, None) {
            Err(Error::Corrupt { .. }) if !recovery::torn_tails(dir)?.is_empty() => {
                open_read_only(dir, &bounds, &cache, Some(DBRecoveryMode::PointInTime))
            }
            opened => opened,
        }
    }

    /// The counters of writes and syncs.
    pub fn work(&self) -> Arc<WriteStats> {
        self.work.clone()
    }

    fn view(&self) -> View<'_> {
        View { db: &self.db, dir: &self.dir, snapshot: None }
    }

    fn translate(&self, error: rocksdb::Error) -> Error {
        translate(&self.dir, error)
    }

    fn write_with(&self, batch: &Batch, mark: Option<Mark>, options: &WriteOptions) -> Result<()> {
        let view = self.view();
        let size: usize = batch.changes().iter().map(|change| 32 + payload_bytes(change)).sum();
        let mut native = WriteBatch::with_capacity_bytes(64 + size);
        if let Some(mark) = mark {
            native.put_log_data(mark.encode());
        }
        for change in batch.changes() {
            match change {
                Change::Put(family, key, value) => native.put_cf(view.handle(*family)?, key, value),
                Change::Delete(family, key) => native.delete_cf(view.handle(*family)?, key),
                // RocksDB calls an inverted range an error.
                Change::DeleteRange(family, from, to) if from < to => {
                    native.delete_range_cf(view.handle(*family)?, from, to);
                }
                Change::DeleteRange(..) => {}
            }
        }
        let written = self.work.during(|| self.db.write_opt(native, options));
        written.map_err(|error| self.translate(error))
    }

    /// Writes `rows` into files of bounded size, and returns them.
    fn write_tables(
        &self,
        family: Family,
        rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>,
        dir: &Path,
    ) -> Result<Vec<PathBuf>> {
        let options = options::family(family, &self.bounds, None);
        let mut files = Vec::new();
        let mut rows = rows.peekable();
        while rows.peek().is_some() {
            let path = dir.join(format!("{}.sst", files.len()));
            let mut writer = SstFileWriter::create(&options);
            writer.open(&path).map_err(|error| self.translate(error))?;
            let mut bytes = 0;
            while bytes < INGEST_FILE_BYTES
                && let Some((key, value)) = rows.next()
            {
                bytes += (key.len() + value.len()) as u64;
                writer.put(key, value).map_err(|error| self.translate(error))?;
            }
            writer.finish().map_err(|error| self.translate(error))?;
            files.push(path);
        }
        Ok(files)
    }

    /// Moves table files into the database.
    fn adopt(&self, family: Family, files: Vec<PathBuf>) -> Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        self.db
            .ingest_external_file_cf_opts(self.view().handle(family)?, &options, files)
            .map_err(|error| self.translate(error))
    }
}

/// Lowers the priority of this thread, which RocksDB's threads inherit. Those for flushes start halfway, because late flushes
/// stop all writes, including Raft's.
fn lower_priority(bounds: &RocksOptions) -> Result<(), rocksdb::Error> {
    let _ = rustix::process::setpriority_process(None, bounds.niceness / 2);
    Env::new()?.set_high_priority_background_threads(bounds.flush_threads());
    let _ = rustix::process::setpriority_process(None, bounds.niceness);
    Ok(())
}

/// Locks `dir` for the repair of its files. RocksDB's own lock comes too late for that.
fn lock(dir: &Path) -> Result<File> {
    let path = dir.join(LOCK_FILE);
    let file = File::create(&path).map_err(|error| Error::io("open", &path, error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::InUse { path: dir.to_owned(), pid: None }),
        Err(TryLockError::Error(error)) => Err(Error::io("lock", path, error)),
    }
}

fn open_read_only(
    dir: &Path,
    bounds: &RocksOptions,
    cache: &Cache,
    mode: Option<DBRecoveryMode>,
) -> Result<Box<dyn Reader>> {
    // RocksDB would create the directory for its info log, which would block a later checkpoint there.
    fs::metadata(dir).map_err(|error| Error::io("open", dir, error))?;
    let mut database = options::database(bounds, None);
    if let Some(mode) = mode {
        database.set_wal_recovery_mode(mode);
    }
    let families = options::families(bounds, cache);
    let db = DB::open_cf_descriptors_read_only(&database, dir, families, false);
    Ok(Box::new(Frozen { db: db.map_err(|error| translate(dir, error))?, dir: dir.to_owned() }))
}

/// Implements `Reader` for databases that have a `view()`.
macro_rules! read_through_view {
    ($($database:ty),*) => {$(
        impl Reader for $database {
            fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
                self.view().get(family, key)
            }

            fn get_many(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>> {
                self.view().get_many(family, keys)
            }

            fn scan(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
                self.view().scan(family, from, to, visit)
            }

            fn scan_back(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
                self.view().scan_back(family, from, to, visit)
            }
        }
    )*};
}
read_through_view!(RocksEngine, Frozen);

impl Engine for RocksEngine {
    fn write(&self, batch: Batch, durability: Durability) -> Result<()> {
        let options = match durability {
            Durability::Buffered => &self.buffered,
            Durability::Synced => &self.synced,
        };
        let number = self.marks.write(|mark| self.write_with(&batch, Some(mark), options))?;
        if durability == Durability::Synced {
            self.marks.on_synced(number);
        }
        Ok(())
    }

    fn write_unlogged(&self, batch: Batch) -> Result<()> {
        match &self.unlogged {
            Some(options) => self.write_with(&batch, None, options),
            None => self.write(batch, Durability::Buffered),
        }
    }

    fn sync(&self) -> Result<()> {
        let started = Instant::now();
        let written = self.marks.written();
        self.work.during(|| self.db.flush_wal(true)).map_err(|error| self.translate(error))?;
        self.marks.on_synced(written);
        if let Some(observer) = self.on_sync.get() {
            observer(started.elapsed());
        }
        Ok(())
    }

    fn property(&self, family: Family, name: &str) -> Option<u64> {
        self.db.property_int_value_cf(self.view().handle(family).ok()?, name).ok()?
    }

    fn observe_syncs(&self, observer: SyncObserver) {
        let _ = self.on_sync.set(observer);
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        Box::new(View { db: &self.db, dir: &self.dir, snapshot: Some(self.db.snapshot()) })
    }

    fn checkpoint(&self, dir: &Path) -> Result<()> {
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(dir))
            .map_err(|error| translate(dir, error))?;
        file::sync_parent(dir)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Box<dyn Reader>> {
        open_read_only(dir, &self.bounds, &self.cache, None)
    }

    fn ingest(&self, family: Family, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<()> {
        // Ingested rows are durable at once, so everything that was written before them has to be.
        self.sync()?;
        let dir = self.dir.join(INGEST_DIR);
        fs::create_dir_all(&dir).map_err(|error| Error::io("create", &dir, error))?;
        // Each call has its own directory, because calls may run concurrently.
        let dir = dir.join(format!("{:?}-{}", std::thread::current().id(), self.db.latest_sequence_number()));
        fs::create_dir_all(&dir).map_err(|error| Error::io("create", &dir, error))?;
        let ingested = self.write_tables(family, rows, &dir).and_then(|files| self.adopt(family, files));
        let removed = fs::remove_dir_all(&dir).map_err(|error| Error::io("remove", &dir, error));
        ingested.and(removed)
    }

    fn approximate_size(&self, family: Family, from: &[u8], to: &[u8]) -> Result<u64> {
        if from >= to {
            return Ok(0);
        }
        let range = rocksdb::Range::new(from, to);
        let sizes = self.db.get_approximate_sizes_cf(self.view().handle(family)?, &[range]);
        Ok(sizes.into_iter().sum())
    }
}

/// A checkpoint, opened for reading.
struct Frozen {
    db: DB,
    dir: PathBuf,
}

impl Frozen {
    fn view(&self) -> View<'_> {
        View { db: &self.db, dir: &self.dir, snapshot: None }
    }
}

/// Reads of one database, of its newest state or of a snapshot.
struct View<'a> {
    db: &'a DB,
    dir: &'a Path,
    snapshot: Option<SnapshotWithThreadMode<'a, DB>>,
}

impl View<'_> {
    fn handle(&self, family: Family) -> Result<&ColumnFamily> {
        self.db.cf_handle(family.name()).ok_or_else(|| {
            Error::Engine(format!("`{}` has no family `{}`", self.dir.display(), family.name()))
        })
    }

    fn options(&self, family: Family) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_verify_checksums(true);
        // A block of random fingerprints is rarely read twice, and would only evict others.
        options.fill_cache(family != Family::Seen);
        if let Some(snapshot) = &self.snapshot {
            options.set_snapshot(snapshot);
        }
        options
    }

    fn walk(&self, family: Family, from: &[u8], to: &[u8], ascending: bool, visit: Visit<'_>) -> Result<()> {
        if from >= to {
            return Ok(());
        }
        let mut options = self.options(family);
        options.set_iterate_range(from..to);
        let mut rows = self.db.raw_iterator_cf_opt(self.handle(family)?, options);
        if ascending {
            rows.seek(from)
        } else {
            rows.seek_to_last()
        }
        while let Some((key, value)) = rows.item() {
            if let ControlFlow::Break(()) = visit(key, value) {
                return Ok(());
            }
            if ascending { rows.next() } else { rows.prev() }
        }
        rows.status().map_err(|error| translate(self.dir, error))
    }
}

impl Reader for View<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.db
            .get_cf_opt(self.handle(family)?, key, &self.options(family))
            .map_err(|error| translate(self.dir, error))
    }

    fn get_many(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>> {
        let sorted = keys.is_sorted();
        self.db
            .batched_multi_get_cf_opt(
                self.handle(family)?,
                keys.iter().copied(),
                sorted,
                &self.options(family),
            )
            .into_iter()
            .map(|value| match value {
                Ok(value) => Ok(value.map(|bytes| bytes.to_vec())),
                Err(error) => Err(translate(self.dir, error)),
            })
            .collect()
    }

    fn scan(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        self.walk(family, from, to, true, visit)
    }

    fn scan_back(&self, family: Family, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<()> {
        self.walk(family, from, to, false, visit)
    }
}

fn payload_bytes(change: &Change) -> usize {
    match change {
        Change::Put(_, key, value) => key.len() + value.len(),
        Change::Delete(_, key) => key.len(),
        Change::DeleteRange(_, from, to) => from.len() + to.len(),
    }
}

/// RocksDB tells causes apart only in its messages.
fn translate(dir: &Path, error: rocksdb::Error) -> Error {
    let text = error.as_ref();
    let says = |phrase: &str| text.contains(phrase);
    if says("No space left on device") || says("Disk quota exceeded") {
        Error::Full { path: dir.to_owned() }
    } else if says("While lock file") || says("lock hold by current process") {
        Error::InUse { path: dir.to_owned(), pid: None }
    } else if error.kind() == ErrorKind::Corruption || says("No such file or directory") {
        Error::corrupt(format!("`{}`", dir.display()), text)
    } else {
        Error::Engine(text.to_owned())
    }
}
