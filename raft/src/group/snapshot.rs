//! Raft snapshots on disk: a checkpoint of the whole engine, plus this group's applied position. A handle is a path
//! with a guard, never a buffer. A superseded snapshot is removed when its last handle is dropped.
//!
//! Layout: `<snapshots>/g<group>-<number>/rows` is the checkpoint, and `…/meta` is the position with a checksum. `meta`
//! is written atomically, so a directory without it is left over from a crash.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use dolomedes_storage::{
    Error, Result,
    engine::{Engine, Family, Reader},
    file::{replace_via, sync_dir},
};
use parking_lot::Mutex;

use super::{
    discard::is_discarded,
    format::Position,
    state::position_key,
    types::{Snapshot, SnapshotMeta},
};

/// Maximum snapshots per group: the newest, and older ones still being sent. Each pins files that the engine could
/// otherwise delete, so no more are built at this limit.
pub const MAX_KEPT: usize = 3;

const ROWS: &str = "rows";
const META: &str = "meta";

/// A snapshot's directory. The files stay as long as a handle does.
#[derive(Clone, Debug)]
pub struct SnapshotData {
    guard: Arc<Guard>,
    /// The number of chunks, for a received snapshot.
    pieces: Option<u64>,
}

#[derive(Debug)]
struct Guard {
    dir: PathBuf,
    superseded: AtomicBool,
    unreadable: AtomicBool,
    /// Counted by [`Snapshots::room`].
    _alive: Arc<()>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.superseded.load(Ordering::Acquire)
            && let Err(error) = fs::remove_dir_all(&self.dir)
            && error.kind() != io::ErrorKind::NotFound
        {
            // Not fatal: the next start removes the leftovers.
            tracing::warn!(dir = %self.dir.display(), %error, "cannot remove a superseded snapshot");
        }
    }
}

impl SnapshotData {
    /// A snapshot received into `dir`, which is removed with the last handle.
    pub(super) fn received(dir: PathBuf, pieces: u64) -> Self {
        let guard = Guard {
            dir,
            superseded: AtomicBool::new(true),
            unreadable: AtomicBool::new(false),
            _alive: Arc::default(),
        };
        Self { guard: Arc::new(guard), pieces: Some(pieces) }
    }

    /// The directory and number of chunks, for a received snapshot.
    pub(super) fn pieces(&self) -> Option<(PathBuf, u64)> {
        self.pieces.map(|pieces| (self.guard.dir.clone(), pieces))
    }

    /// Lets the next build replace this snapshot, even at the same position.
    pub(super) fn mark_unreadable(&self) {
        self.guard.unreadable.store(true, Ordering::Release);
    }

    /// Where the checkpoint is; for [`Engine::open_checkpoint`].
    pub fn rows(&self) -> PathBuf {
        self.guard.dir.join(ROWS)
    }
}

struct Current {
    position: Position,
    data: SnapshotData,
}

/// The snapshots of one group.
pub struct Snapshots {
    root: PathBuf,
    group: u32,
    next: AtomicU64,
    /// One reference per snapshot on disk, and this one.
    alive: Arc<()>,
    /// Held while publishing, so that a build that ends late cannot replace a newer snapshot.
    current: Mutex<Option<Current>>,
    /// Held while building: one at a time.
    building: Mutex<()>,
}

impl Snapshots {
    /// Finds the newest snapshot of `group` in `root`, creating the directory if necessary, and removes incomplete and
    /// older ones.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for a snapshot whose description is damaged; nothing is removed then.
    pub fn open(root: &Path, group: u32) -> Result<Self> {
        fs::create_dir_all(root).map_err(|error| Error::io("create directory", root, error))?;
        let alive = Arc::new(());
        let prefix = format!("g{group}-");
        let mut found = Vec::new();
        let mut leftovers = Vec::new();
        let mut next = 0;
        for entry in fs::read_dir(root).map_err(|error| Error::io("list", root, error))? {
            let dir = entry.map_err(|error| Error::io("list", root, error))?.path();
            let number =
                dir.file_name().and_then(|name| name.to_str()?.strip_prefix(&prefix)?.parse::<u64>().ok());
            let Some(number) = number else { continue };
            next = next.max(number + 1);
            match read_meta(&dir.join(META), group)? {
                Some(position) => found.push((position, dir)),
                None => leftovers.push(dir),
            }
        }
        found.sort_by_key(|(position, _)| position.applied);
        let newest = found.pop();
        leftovers.extend(found.into_iter().map(|(_, dir)| dir));
        for dir in leftovers {
            fs::remove_dir_all(&dir).map_err(|error| Error::io("remove", &dir, error))?;
        }
        let current = newest.map(|(position, dir)| Current { position, data: handle(dir, &alive) });
        Ok(Self {
            root: root.to_owned(),
            group,
            next: AtomicU64::new(next),
            alive,
            current: Mutex::new(current),
            building: Mutex::new(()),
        })
    }

    /// The newest snapshot.
    pub fn current(&self) -> Option<Snapshot> {
        self.current.lock().as_ref().map(described)
    }

    /// Whether the newest snapshot has rows that an installation has since replaced with `generation`.
    pub(super) fn predates(&self, generation: u64) -> bool {
        self.current.lock().as_ref().is_some_and(|current| current.position.generation < generation)
    }

    /// Whether [`MAX_KEPT`] allows another one.
    pub fn room(&self) -> bool {
        Arc::strong_count(&self.alive) - 1 < MAX_KEPT
    }

    /// Builds a snapshot and publishes it, unless a newer one was published meanwhile. Returns the newest. Blocks on
    /// the disk.
    ///
    /// # Errors
    /// If the engine or a file fails; the group has to stop then.
    pub fn build(&self, engine: &dyn Engine) -> Result<Snapshot> {
        let _one_at_a_time = self.building.lock();
        let dir = self.root.join(format!("g{}-{}", self.group, self.next.fetch_add(1, Ordering::Relaxed)));
        let position = read_position(engine, self.group)?;
        if is_discarded(engine, self.group, position.generation)? {
            // It is never sent, so it needs no files. A checkpoint would pin those of the other groups.
            engine.sync()?;
            return Ok(publish(
                &mut self.current.lock(),
                Current { position, data: handle(dir, &self.alive) },
            ));
        }
        fs::create_dir(&dir).map_err(|error| Error::io("create directory", &dir, error))?;
        let data = handle(dir.clone(), &self.alive);
        // An unpublished snapshot is removed with its handle.
        data.guard.superseded.store(true, Ordering::Release);
        engine.checkpoint(&data.rows())?;
        // The checkpoint must not be ahead of the engine's durable state.
        engine.sync()?;
        let position = read_position(&*engine.open_checkpoint(&data.rows())?, self.group)?;
        write_meta(&dir, self.group, &position)?;
        sync_dir(&self.root)?;

        let mut current = self.current.lock();
        if let Some(newer) = current.as_ref().filter(|newer| newer.position.applied >= position.applied)
            && !newer.data.guard.unreadable.load(Ordering::Acquire)
        {
            return Ok(described(newer));
        }
        Ok(publish(&mut current, Current { position, data }))
    }
}

/// Makes `newest` the current snapshot. The previous one is removed with its last handle.
fn publish(current: &mut Option<Current>, newest: Current) -> Snapshot {
    newest.data.guard.superseded.store(false, Ordering::Release);
    let snapshot = described(&newest);
    if let Some(before) = current.replace(newest) {
        before.data.guard.superseded.store(true, Ordering::Release);
    }
    snapshot
}

fn handle(dir: PathBuf, alive: &Arc<()>) -> SnapshotData {
    let guard = Guard {
        dir,
        superseded: AtomicBool::new(false),
        unreadable: AtomicBool::new(false),
        _alive: alive.clone(),
    };
    SnapshotData { guard: Arc::new(guard), pieces: None }
}

fn described(current: &Current) -> Snapshot {
    let Position { applied, membership, .. } = current.position.clone();
    let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
    Snapshot { meta, snapshot: current.data.clone() }
}

/// The applied position of `group` in `reader`.
pub(crate) fn read_position(reader: &dyn Reader, group: u32) -> Result<Position> {
    match reader.get(Family::Meta, &position_key(group))? {
        Some(row) => Ok(Position::decode(&row)?),
        None => Ok(Position::default()),
    }
}

fn read_meta(path: &Path, group: u32) -> Result<Option<Position>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io("read", path, error)),
    };
    let damaged = |fault: &str| {
        let detail = format!("{fault} (to repair it, delete that file; the node then builds a new snapshot)");
        Error::corrupt(format!("`{}`", path.display()), detail)
    };
    let (sum, body) = bytes.split_first_chunk::<4>().ok_or_else(|| damaged("it is too short"))?;
    if u32::from_le_bytes(*sum) != checksum(group, body) {
        return Err(damaged("the checksum does not match"));
    }
    Ok(Some(Position::decode(body)?))
}

fn write_meta(dir: &Path, group: u32, position: &Position) -> Result<()> {
    let body = position.encode();
    let mut bytes = checksum(group, &body).to_le_bytes().to_vec();
    bytes.extend_from_slice(&body);
    let write = |file: &mut fs::File| io::Write::write_all(file, &bytes);
    replace_via(&dir.join(META), &dir.join("meta.new"), write).map(drop)
}

fn checksum(group: u32, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&group.to_be_bytes());
    hasher.update(body);
    hasher.finalize()
}
