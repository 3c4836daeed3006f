//! Missing, modified and foreign output files, and their pipeline.

use std::fs::OpenOptions;

use super::*;

/// Directories in which records 1 to 3 were delivered.
fn delivered(with_warc: bool) -> TestDirs {
    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    append(&mut spool, 1..=3);
    deliver_all(&mut dirs.files(&spool, with_warc).unwrap(), &spool);
    dirs
}

/// Returns the committed offset.
fn reopen(dirs: &TestDirs) -> Result<u64> {
    dirs.files(&dirs.spool(), false).map(|files| files.committed())
}

#[test]
fn foreign_files_are_never_overwritten() {
    let dirs = TestDirs::new();
    fs::create_dir_all(dirs.out()).unwrap();
    fs::write(dirs.pages(), "precious\n").unwrap();
    let error = reopen(&dirs).unwrap_err();
    assert!(matches!(error, SinkError::Foreign { .. }) && error.to_string().contains("--out"), "{error}");
    assert_eq!(fs::read_to_string(dirs.pages()).unwrap(), "precious\n");

    let dirs = TestDirs::new();
    fs::create_dir_all(dirs.out().join("warc")).unwrap();
    let file = dirs.out().join("warc/dolomedes-00001.warc.gz");
    fs::write(&file, "precious").unwrap();
    let error = dirs.files(&dirs.spool(), true).err().unwrap();
    std::assert_matches!(error, SinkError::Foreign { .. }, "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "precious");
}

#[test]
fn another_out_with_a_file_of_the_same_name_is_foreign_even_before_the_first_record() {
    let dirs = TestDirs::new();
    reopen(&dirs).unwrap();
    let other = dirs.dir.path().join("other");
    fs::create_dir_all(&other).unwrap();
    fs::write(other.join("pages.jsonl"), "precious\n").unwrap();
    std::assert_matches!(JsonLines::open(&other, &dirs.offsets()), Err(SinkError::Foreign { .. }));
    assert_eq!(fs::read_to_string(other.join("pages.jsonl")).unwrap(), "precious\n");
}

#[test]
fn a_missing_shortened_or_changed_file_is_named_and_nothing_is_lost() {
    let dirs = delivered(false);
    let whole = fs::read(dirs.pages()).unwrap();

    fs::remove_file(dirs.pages()).unwrap();
    let error = reopen(&dirs).unwrap_err();
    std::assert_matches!(error, SinkError::Missing { delivered: 3, .. }, "{error}");
    assert!(!dirs.pages().exists());

    fs::write(dirs.pages(), &whole[..5]).unwrap();
    let error = reopen(&dirs).unwrap_err();
    std::assert_matches!(error, SinkError::Shortened { found: 5, .. }, "{error}");

    fs::write(dirs.pages(), vec![b'x'; whole.len() + 9]).unwrap();
    let error = reopen(&dirs).unwrap_err();
    std::assert_matches!(error, SinkError::Changed { .. }, "{error}");
    assert_eq!(size(&dirs.pages()), whole.len() as u64 + 9, "not cut");

    fs::write(dirs.pages(), &whole).unwrap();
    assert_eq!(reopen(&dirs).unwrap(), 3);
}

#[test]
fn out_can_be_moved() {
    let dirs = delivered(true);
    let moved = dirs.dir.path().join("moved");
    fs::rename(dirs.out(), &moved).unwrap();
    let offsets = dirs.offsets();
    assert_eq!(JsonLines::open(&moved, &offsets).unwrap().delivered_upto(), 3);
    assert_eq!(Warc::open(&moved, &offsets, WarcOptions::default()).unwrap().delivered_upto(), 3);
}

#[test]
fn uncommitted_bytes_are_truncated() {
    let dirs = delivered(false);
    let whole = fs::read(dirs.pages()).unwrap();
    let mut file = OpenOptions::new().append(true).open(dirs.pages()).unwrap();
    std::io::Write::write_all(&mut file, b"{\"half").unwrap();
    reopen(&dirs).unwrap();
    assert_eq!(fs::read(dirs.pages()).unwrap(), whole);
}

#[test]
fn an_unwritable_out_is_an_error_that_names_it() {
    let dirs = TestDirs::new();
    fs::write(dirs.out(), "a file").unwrap();
    let error = reopen(&dirs).unwrap_err().to_string();
    assert!(error.contains("/out`"), "{error}");
}

#[test]
fn a_damaged_or_newer_offset_is_refused() {
    let dirs = delivered(false);
    let path = dirs.offsets_dir().join("jsonl.mark");
    let mut bytes = fs::read(&path).unwrap();
    bytes[1] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert!(reopen(&dirs).unwrap_err().to_string().contains("damaged"));
    bytes[0] = 2;
    fs::write(&path, &bytes).unwrap();
    assert!(reopen(&dirs).unwrap_err().to_string().contains("newer release"));
}

#[test]
fn lost_offsets_and_a_lost_spool_are_detected() {
    let dirs = delivered(false);
    fs::remove_dir_all(dirs.spool_dir()).unwrap();
    let error = reopen(&dirs).unwrap_err().to_string();
    assert!(error.contains("delivered up to record 3"), "{error}");

    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    append(&mut spool, 1..=20);
    spool.release(15).unwrap();
    assert!(spool.reader().first_seq() > 1);
    let error = dirs.files(&spool, false).err().unwrap().to_string();
    assert!(error.contains("delivered up to record 0"), "{error}");
}

#[test]
fn a_sink_may_join_leave_and_join_again() {
    let dirs = delivered(false);
    let run = |upto: u64, with_warc: bool| {
        let mut spool = dirs.spool();
        let from = spool.last_seq() + 1;
        append(&mut spool, from..=upto);
        let mut files = dirs.files(&spool, with_warc).unwrap();
        assert_eq!(files.committed() + 1, from);
        deliver_all(&mut files, &spool);
    };
    run(5, true);
    run(7, false);
    run(9, true);
    assert_eq!(dirs.lines(), (1..=9).map(line).collect::<Vec<_>>());
    let pages: Vec<_> = dirs
        .warcs()
        .iter()
        .flat_map(|path| read::records(path))
        .filter(|record| record.kind() == "response")
        .map(|record| String::from_utf8(record.payload().to_vec()).unwrap())
        .collect();
    assert_eq!(pages, [4, 5, 8, 9].map(|number| format!("body of {number}")));
}

#[test]
fn a_fresh_start_removes_only_its_own_files() {
    let dirs = delivered(true);
    let notes = dirs.out().join("warc/notes.txt");
    fs::write(&notes, "mine").unwrap();
    CommittedOffsets::discard(&dirs.offsets_dir(), &dirs.out(), || Ok(())).unwrap();
    assert!(!dirs.pages().exists() && dirs.warcs().is_empty() && notes.exists());
    assert_eq!(fs::read_dir(dirs.offsets_dir()).unwrap().count(), 0);

    let dirs = delivered(false);
    fs::write(dirs.pages(), "{\"n\":1}\n{\"n\":2}\n{\"n\":9}\n").unwrap();
    CommittedOffsets::discard(&dirs.offsets_dir(), &dirs.out(), || Ok(())).unwrap();
    assert!(dirs.pages().exists(), "it was changed, so it stays");
}

fn accepted(numbers: impl IntoIterator<Item = u64>) -> Vec<(u64, bool)> {
    numbers.into_iter().map(|seq| (seq, true)).collect()
}

#[test]
fn the_pipeline_delivers_flushes_and_closes() {
    let dirs = TestDirs::new();
    let (outputs, mut spool) = dirs.outputs();
    append(&mut spool, 1..=50);
    outputs.decide(accepted(1..=30)).unwrap();
    outputs.flush().unwrap();
    assert_eq!(outputs.progress.released(), 30);
    outputs.decide(vec![(31, false), (32, true)]).unwrap();
    outputs.close_files(true).unwrap();
    assert_eq!((dirs.lines().len(), outputs.totals().all()), (31, 31));
    assert!(dirs.out().join("warc/index.cdxj").exists());
    drop((outputs, spool));

    // Dropped without closing: as after a crash, the rest is delivered by the next run.
    dirs.outputs().0.decide(accepted(33..=50)).unwrap();
    let (outputs, _spool) = dirs.outputs();
    outputs.decide(accepted(outputs.progress.released() + 1..=50)).unwrap();
    outputs.close_files(false).unwrap();
    assert_eq!(dirs.lines(), Vec::from_iter((1..=50).filter(|seq| *seq != 31).map(line)));
}

#[test]
fn a_batch_in_parts_is_synced_without_a_flush() {
    // With 4, the last part ends with the last record, so that nothing is left to write when the batch is due.
    for count in [1, 4, 5] {
        let dirs = TestDirs::new();
        let (outputs, mut spool) = dirs.outputs();
        for number in 1..=count {
            let body = vec![number as u8; INTAKE.part_bytes / 2];
            spool.append(&envelope(number, &body).encode(Default::default())).unwrap();
        }
        spool.sync().unwrap();
        outputs.decide(accepted(1..=count)).unwrap();
        outputs.progress.wait_for_files(count).unwrap();
        assert_eq!(dirs.lines(), Vec::from_iter((1..=count).map(line)));
    }
}

#[test]
fn a_failure_reaches_every_caller() {
    for (record, cause) in [(Some(b"\0 no envelope"), "damaged"), (None, "does not have it")] {
        let dirs = TestDirs::new();
        let (outputs, mut spool) = dirs.outputs();
        if let Some(record) = record {
            spool.append(record).unwrap();
            spool.sync().unwrap();
        }
        let error = outputs.decide(accepted([1])).and_then(|()| outputs.flush()).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert!(outputs.decide(accepted([2])).is_err() && outputs.close_files(true).is_err());
    }
}
