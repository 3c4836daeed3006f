//! Writes that bypass the write-ahead log survive a crash whole and in order, and always behind a checkpoint.

use std::{fs, ops::ControlFlow, path::Path, thread};

use dolomedes_storage::{
    engine::{Batch, Durability, Engine, Family, Reader},
    memory::MemoryEngine,
    rocks::RocksEngine,
};

use crate::small;

const DERIVED: [Family; 3] = [Family::Meta, Family::State, Family::Seen];

/// Logs each number, then derives a row in every other family from it. One of those fills its memtable first.
fn write(engine: &dyn Engine, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let (mut entry, mut rows) = (Batch::new(), Batch::new());
        entry.put(Family::Log, number.to_be_bytes(), []);
        engine.write(entry, Durability::Buffered).unwrap();
        for (family, bytes) in DERIVED.into_iter().zip([1, 2_000, 0]) {
            rows.put(family, number.to_be_bytes(), vec![7; bytes]);
        }
        engine.write_unlogged(rows).unwrap();
    }
    engine.sync().unwrap();
}

/// How many rows a family has, which must be the first ones.
fn count(reader: &dyn Reader, family: Family) -> u64 {
    let mut count = 0u64;
    let mut visit = |key: &[u8], _: &[u8]| {
        assert_eq!(key, count.to_be_bytes());
        count += 1;
        ControlFlow::Continue(())
    };
    reader.scan(family, b"", &[0xff; 9], &mut visit).unwrap();
    count
}

fn check(engine: &dyn Engine, dir: &Path, crash: impl Fn(&Path) -> Box<dyn Reader>) {
    let derived = |name: &str, logged| {
        let recovered = crash(&dir.join(name));
        assert_eq!(count(&*recovered, Family::Log), logged);
        let [first, others @ ..] = DERIVED.map(|family| count(&*recovered, family));
        assert_eq!(others, [first; 2], "a batch was split");
        first
    };
    write(engine, 0..10);
    assert_eq!(derived("unflushed", 10), 0);
    write(engine, 10..1_010);
    assert!((1..=1_010).contains(&derived("flushed", 1_010)));
    engine.checkpoint(&dir.join("checkpoint")).unwrap();
    write(engine, 1_010..1_020);
    assert_eq!(derived("checkpointed", 1_020), 1_010);
}

#[test]
fn in_memory() {
    let (engine, dir) = (MemoryEngine::new(), tempfile::tempdir().unwrap());
    check(&engine, dir.path(), |_| Box::new(engine.crash_images().next().unwrap()));
}

#[test]
fn on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let db = dir.path().join("db");
    let engine = RocksEngine::open_as(db.clone(), small(), true).unwrap();
    // A copy of the files is what a kill would leave, unless a flush or compaction changes them meanwhile.
    check(&engine, dir.path(), |copy| {
        let listing = || {
            let files = fs::read_dir(&db).unwrap().flatten();
            let mut files: Vec<_> =
                files.map(|it| (it.file_name(), it.metadata().map(|it| it.len()).ok())).collect();
            files.sort();
            files
        };
        loop {
            fs::create_dir(copy).unwrap();
            let before = listing();
            if before.iter().all(|(name, _)| fs::copy(db.join(name), copy.join(name)).is_ok())
                && listing() == before
            {
                return Box::new(RocksEngine::open(copy, small()).unwrap());
            }
            fs::remove_dir_all(copy).unwrap();
        }
    });
    engine.stop_compacting();
    drop(engine);
    assert_eq!(count(&RocksEngine::open(db, small()).unwrap(), Family::State), 1_020, "closing flushes");
}

/// A node's groups apply their entries at the same time, and RocksDB inserts such batches into its memtable side by side.
#[test]
fn simultaneous_batches_with_range_deletions_keep_their_rows() {
    const WRITERS: u8 = 6;
    const BATCHES: u16 = 3_000;
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open_as(dir.path().to_owned(), small(), true).unwrap();
    let key = |writer: u8, batch: u16, row: u8| [&[writer][..], &batch.to_be_bytes(), &[row]].concat();

    let write = |writer| {
        for number in 0..BATCHES {
            let mut batch = Batch::new();
            batch.delete_range(Family::State, key(writer, number, 0), key(writer, number, 1));
            for row in 1..4 {
                batch.put(Family::State, key(writer, number, row), [row]);
            }
            engine.write_unlogged(batch).unwrap();
        }
    };
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || write(writer));
        }
    });

    let mut rows = 0;
    let mut visit = |_: &[u8], _: &[u8]| {
        rows += 1;
        ControlFlow::Continue(())
    };
    engine.scan(Family::State, b"", &[WRITERS], &mut visit).unwrap();
    assert_eq!(rows, 3 * usize::from(WRITERS) * usize::from(BATCHES));
}

#[test]
fn many_short_runs_leave_few_files() {
    let dir = tempfile::tempdir().unwrap();
    for run in 0..60 {
        let engine = RocksEngine::open(dir.path(), small()).unwrap();
        assert_eq!(count(&engine, Family::Log), run);
        let mut entry = Batch::new();
        entry.put(Family::Log, run.to_be_bytes(), []);
        engine.write(entry, Durability::Buffered).unwrap();
    }
    let files = fs::read_dir(dir.path()).unwrap().count();
    assert!(files < 30, "{files}");
}
