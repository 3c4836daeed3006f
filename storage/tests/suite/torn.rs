//! A database opens after any loss of unsynced sectors, and is left untouched if synced ones are lost.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use dolomedes_storage::{
    Error,
    engine::{Batch, Durability, Engine, Family, Reader},
    rocks::{RocksEngine, RocksOptions},
};
use proptest::{collection::vec, prelude::*};

use crate::{files, flip};

const SECTOR: usize = 512;

/// With memtables so large that nothing is flushed.
fn open(dir: &Path) -> dolomedes_storage::Result<RocksEngine> {
    RocksEngine::open(dir, RocksOptions::default())
}

fn write(engine: &RocksEngine, number: usize, bytes: usize, durability: Durability) {
    let mut batch = Batch::new();
    batch.put(Family::State, number.to_be_bytes(), vec![7; bytes]);
    engine.write(batch, durability).unwrap();
}

/// The number of rows, which must have no gap.
fn rows(engine: &dyn Reader) -> usize {
    let has = |number: &usize| engine.get(Family::State, &number.to_be_bytes()).unwrap().is_some();
    let count = (0..100).take_while(has).count();
    assert_eq!((0..100).filter(has).count(), count, "a row in the middle is lost");
    count
}

fn log(dir: &Path) -> PathBuf {
    files(dir, "log").pop().unwrap()
}

fn manifest(dir: &Path) -> PathBuf {
    dir.join(fs::read_to_string(dir.join("CURRENT")).unwrap().trim())
}

fn length(path: &Path) -> usize {
    fs::metadata(path).unwrap().len() as usize
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Appends a record of which only the first and the last bytes reached the disk.
fn tear(path: &Path) {
    edit(path, |bytes| bytes.extend([&[1, 2, 3, 4, 0, 5, 1][..], &[0; 1_200], &[9; 80]].concat()));
}

/// Two starts must fail, name `culprit` and change nothing.
#[track_caller]
fn assert_refused(dir: &Path, culprit: &Path) -> String {
    let contents = || -> BTreeMap<_, _> {
        let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        paths
            .filter(|path| path.is_file() && !path.file_name().unwrap().to_str().unwrap().starts_with("LOG"))
            .map(|path| (path.clone(), fs::read(path).ok()))
            .collect()
    };
    let before = contents();
    std::assert_matches!(open(dir).map(drop), Err(Error::Corrupt { .. }));
    let error = open(dir).err().unwrap().to_string();
    assert!(error.contains(culprit.to_str().unwrap()), "{error}");
    assert!(contents() == before, "the directory has changed");
    error
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 40,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn unsynced_sectors_may_be_lost_in_any_order(
        sizes in vec(prop_oneof![0..600usize, 0..70_000usize], 4..12),
        synced in 0..4usize,
        lost in vec(any::<prop::sample::Index>(), 1..4),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path()).unwrap();
        let log = log(dir.path());
        let mut ends = vec![0];
        for (number, bytes) in sizes.iter().enumerate() {
            write(&engine, number, *bytes, if number < synced { Durability::Synced } else { Durability::Buffered });
            ends.push(length(&log));
        }
        drop(engine);
        let written = fs::read(&log).unwrap();
        let mut left = written.clone();
        for index in lost {
            let sector = (ends[synced] + index.index(left.len() - ends[synced])) / SECTOR * SECTOR;
            left[sector.max(ends[synced])..written.len().min(sector + SECTOR)].fill(0);
        }
        fs::write(&log, &left).unwrap();

        let whole = ends.iter().rposition(|end| written[..*end] == left[..*end]).unwrap();
        prop_assert_eq!(rows(&open(dir.path()).unwrap()), whole);
        let kept = dir.path().join(format!("torn/{}.from-{}", log.file_name().unwrap().display(), ends[whole]));
        prop_assert!(fs::read(kept).unwrap_or_default() == left[ends[whole]..]);
    }
}

#[test]
fn an_invalid_first_fragment_is_torn_only_if_the_rest_of_its_record_is_missing() {
    const BLOCK: usize = 32 << 10;
    type Loss = fn(&mut Vec<u8>);
    let losses: [Option<Loss>; 3] =
        [Some(|bytes| bytes.truncate(BLOCK)), Some(|bytes| bytes[BLOCK..BLOCK + SECTOR].fill(0)), None];
    for loss in losses {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path()).unwrap();
        write(&engine, 0, BLOCK - 1_000, Durability::Synced);
        write(&engine, 1, 5_000, Durability::Buffered);
        drop(engine);
        let log = log(dir.path());
        flip(&log, BLOCK - 100);
        match loss {
            Some(loss) => {
                edit(&log, loss);
                assert_eq!(rows(&open(dir.path()).unwrap()), 1);
            }
            None => _ = assert_refused(dir.path(), &log),
        }
    }
}

#[test]
fn damage_to_acknowledged_writes_is_no_torn_tail() {
    let faults: [fn(&Path); 5] = [
        |log| edit(log, |bytes| bytes[4_096..8_192].fill(0)),
        |log| edit(log, |bytes| bytes[..SECTOR].fill(0)),
        // The first record now seems to run past the end of the file.
        |log| flip(log, 5),
        |log| flip(log, length(log) / 12 * 11 + 5),
        |log| flip(log, length(log) - 5),
    ];
    for fault in faults {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path()).unwrap();
        for number in 0..12 {
            write(&engine, number, 1_000, Durability::Buffered);
            engine.sync().unwrap();
        }
        drop(engine);
        fault(&log(dir.path()));
        assert_refused(dir.path(), &log(dir.path()));
    }
}

#[test]
fn a_log_that_overtook_the_end_of_the_previous_one_is_dropped() {
    for (whole, extra_bytes, last) in [
        (1, 0, Durability::Buffered),
        (1, 20, Durability::Buffered),
        (0, 0, Durability::Buffered),
        (1, 0, Durability::Synced),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path()).unwrap();
        for (number, durability) in [Durability::Buffered, last, Durability::Buffered].into_iter().enumerate()
        {
            write(&engine, number, 100, durability);
        }
        drop(engine);
        let first = log(dir.path());
        let next = dir.path().join("000020.log");
        let record = length(&first) / 3;
        edit(&first, |bytes| {
            fs::write(&next, &bytes[2 * record..]).unwrap();
            bytes.truncate(whole * record + extra_bytes);
        });
        match last {
            Durability::Buffered => assert_eq!(rows(&open(dir.path()).unwrap()), whole),
            Durability::Synced => _ = assert_refused(dir.path(), &next),
        }
    }
}

#[test]
fn a_torn_log_that_is_obsolete_costs_nothing() {
    let dir = tempfile::tempdir().unwrap();
    write(&open(dir.path()).unwrap(), 0, 100, Durability::Buffered);
    let obsolete = log(dir.path());
    write(&open(dir.path()).unwrap(), 1, 100, Durability::Synced);
    fs::write(obsolete, [0; 100]).unwrap();
    assert_eq!(rows(&open(dir.path()).unwrap()), 2);
}

#[test]
fn both_files_may_be_torn_at_every_start_and_few_tails_are_kept() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("db");
    for number in 0..10 {
        let engine = open(&dir).unwrap();
        assert_eq!(rows(&engine), number);
        write(&engine, number, 100, Durability::Synced);
        if number % 2 == 1 {
            engine.checkpoint(&root.path().join(number.to_string())).unwrap();
        }
        drop(engine);
        tear(&log(&dir));
        assert_eq!(rows(&*RocksEngine::inspect(&dir).unwrap()), number + 1);
        tear(&manifest(&dir));
    }
    assert_eq!(fs::read_dir(dir.join("torn")).unwrap().count(), 16);
}

#[test]
fn a_manifest_that_lost_edits_in_effect_is_refused() {
    for (starts, compacts) in [(1, false), (2, false), (2, true)] {
        let dir = tempfile::tempdir().unwrap();
        for number in 0..starts {
            let engine = open(dir.path()).unwrap();
            // Overlapping tables, which a compaction has to replace.
            write(&engine, 0, 100 + number, Durability::Synced);
            if compacts && number > 0 {
                engine.compact().unwrap();
            }
        }
        let manifest = manifest(dir.path());
        let intact = fs::read(&manifest).unwrap();
        for from in (3..intact.len() - 40).step_by(29) {
            let mut left = intact.clone();
            left[from..].fill(0);
            fs::write(&manifest, left).unwrap();
            assert_refused(dir.path(), &manifest);
        }
        fs::write(&manifest, intact).unwrap();
        assert_eq!(rows(&open(dir.path()).unwrap()), 1);
    }
}

#[test]
fn a_manifest_that_is_cut_between_records_loses_no_row() {
    for (starts, compacts) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut refusals = 0;
        for records in 1.. {
            let dir = tempfile::tempdir().unwrap();
            for number in 0..starts {
                let engine = open(dir.path()).unwrap();
                write(&engine, number, 100, Durability::Synced);
                if compacts {
                    engine.compact().unwrap();
                }
            }
            let manifest = manifest(dir.path());
            let intact = fs::read(&manifest).unwrap();
            let mut end = 0;
            for _ in 0..records {
                end += 7 + usize::from(u16::from_le_bytes([intact[end + 4], intact[end + 5]]));
            }
            fs::write(&manifest, &intact[..end]).unwrap();
            if open(dir.path()).is_err() {
                refusals += 1;
                fs::write(&manifest, &intact).unwrap();
            }
            assert_eq!(rows(&open(dir.path()).unwrap()), starts, "{starts} {compacts} {records}");
            if end == intact.len() {
                break;
            }
        }
        assert!(refusals > 0);
    }
}

#[test]
fn without_current_nothing_is_deleted_and_the_remedy_works() {
    let dir = tempfile::tempdir().unwrap();
    for number in 0..2 {
        write(&open(dir.path()).unwrap(), number, 100, Durability::Synced);
    }
    let current = dir.path().join("CURRENT");
    fs::remove_file(&current).unwrap();
    let error = assert_refused(dir.path(), &current);
    let line = error.split('`').find(|part| part.starts_with("MANIFEST-")).unwrap();
    fs::write(current, format!("{line}\n")).unwrap();
    assert_eq!(rows(&open(dir.path()).unwrap()), 2);
}
