//! Missing, modified and foreign output files, and the delivery thread.

use std::fs::OpenOptions;

use super::*;

/// Directories in which records 1 to 3 were delivered.
fn delivered(with_warc: bool) -> TestDirs {
    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    append(&mut spool, 1..=3);
    let mut delivery = dirs.delivery(&spool, with_warc).unwrap();
    (1..=3).for_each(|seq| delivery.decide(seq, true).unwrap());
    delivery.flush(Duration::ZERO).unwrap();
    dirs
}

fn reopen(dirs: &TestDirs) -> Result<Delivery> {
    dirs.delivery(&dirs.spool(), false)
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
    let error = dirs.delivery(&dirs.spool(), true).unwrap_err();
    std::assert_matches!(error, SinkError::Foreign { .. }, "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "precious");
}

#[test]
fn another_out_with_a_file_of_the_same_name_is_foreign_even_before_the_first_record() {
    let dirs = TestDirs::new();
    drop(reopen(&dirs).unwrap());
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
    assert_eq!(reopen(&dirs).unwrap().next_seq(), 4);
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
    let error = dirs.delivery(&spool, false).unwrap_err().to_string();
    assert!(error.contains("delivered up to record 0"), "{error}");
}

#[test]
fn a_sink_may_join_leave_and_join_again() {
    let dirs = delivered(false);
    let run = |upto: u64, with_warc: bool| {
        let mut spool = dirs.spool();
        let from = spool.last_seq() + 1;
        append(&mut spool, from..=upto);
        let mut delivery = dirs.delivery(&spool, with_warc).unwrap();
        assert_eq!(delivery.next_seq(), from);
        (from..=upto).for_each(|seq| delivery.decide(seq, true).unwrap());
        delivery.flush(Duration::ZERO).unwrap();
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
    CommittedOffsets::discard(&dirs.offsets_dir(), &dirs.out()).unwrap();
    assert!(!dirs.pages().exists() && dirs.warcs().is_empty() && notes.exists());
    assert_eq!(fs::read_dir(dirs.offsets_dir()).unwrap().count(), 0);

    let dirs = delivered(false);
    fs::write(dirs.pages(), "{\"n\":1}\n{\"n\":2}\n{\"n\":9}\n").unwrap();
    CommittedOffsets::discard(&dirs.offsets_dir(), &dirs.out()).unwrap();
    assert!(dirs.pages().exists(), "it was changed, so it stays");
}

#[test]
fn verdicts_may_be_reordered_but_need_a_record() {
    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    append(&mut spool, 1..=4);
    let mut delivery = dirs.delivery(&spool, false).unwrap();
    delivery.decide(3, true).unwrap();
    delivery.decide(2, false).unwrap();
    delivery.flush(Duration::ZERO).unwrap();
    assert_eq!(delivery.next_seq(), 1);
    delivery.decide(1, true).unwrap();
    delivery.decide(1, true).unwrap();
    delivery.flush(Duration::ZERO).unwrap();
    delivery.decide(1, false).unwrap();
    assert_eq!((delivery.next_seq(), delivery.released()), (4, 3));
    assert_eq!(dirs.lines(), [line(1), line(3)]);
    std::assert_matches!(delivery.decide(u64::MAX, true), Err(SinkError::Gap { waiting: 4, .. }));
    delivery.decide(5, true).unwrap();
    delivery.decide(4, true).unwrap();
    assert!(delivery.flush(Duration::ZERO).unwrap_err().to_string().contains("does not have it"));
}

#[test]
fn syncs_after_a_while_or_many_bytes() {
    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    append(&mut spool, 1..=40);
    let mut delivery = dirs.delivery(&spool, false).unwrap();
    let second = Duration::from_secs(1);
    assert_eq!(delivery.poll(second).unwrap(), None);
    delivery.decide(1, true).unwrap();
    assert_eq!(delivery.poll(second).unwrap(), Some(second));
    assert_eq!(delivery.poll(second * 3 / 2).unwrap(), Some(second / 2));
    assert_eq!(delivery.released(), 0);
    assert_eq!(delivery.poll(second * 2).unwrap(), None);
    assert_eq!(delivery.released(), 1);

    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    append(&mut spool, 1..=40);
    let mut delivery = dirs.delivery(&spool, true).unwrap();
    (1..=40).for_each(|seq| delivery.decide(seq, true).unwrap());
    delivery.poll(Duration::ZERO).unwrap();
    assert!(delivery.released() > 0, "3,000 bytes are many here");
}

#[test]
fn the_thread_delivers_flushes_and_closes() {
    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    append(&mut spool, 1..=50);
    let handle = DeliveryHandle::spawn(dirs.delivery(&spool, true).unwrap()).unwrap();
    handle.decide((1..=30).map(|seq| (seq, true))).unwrap();
    assert_eq!(handle.flush().unwrap(), 30);
    handle.refuse(31).unwrap();
    handle.accept(32).unwrap();
    assert_eq!(handle.close(true).unwrap(), 32);
    assert_eq!(dirs.lines().len(), 31);
    assert!(dirs.out().join("warc/index.cdxj").exists());

    // Dropped without closing: as after a crash, the rest is delivered by the next run.
    let handle = DeliveryHandle::spawn(dirs.delivery(&spool, true).unwrap()).unwrap();
    handle.decide((33..=50).map(|seq| (seq, true))).unwrap();
    drop(handle);
    let delivery = dirs.delivery(&spool, true).unwrap();
    let from = delivery.next_seq();
    let handle = DeliveryHandle::spawn(delivery).unwrap();
    handle.decide((from..=50).map(|seq| (seq, true))).unwrap();
    assert_eq!(handle.close(false).unwrap(), 50);
    assert_eq!(dirs.lines().len(), 49);
}

#[test]
fn a_failure_reaches_every_caller() {
    let dirs = TestDirs::new();
    let mut spool = dirs.spool();
    spool.append(b"\0 no envelope").unwrap();
    spool.sync().unwrap();
    let handle = DeliveryHandle::spawn(dirs.delivery(&spool, false).unwrap()).unwrap();
    handle.accept(1).unwrap();
    assert!(handle.flush().unwrap_err().to_string().contains("damaged"));
    assert!(handle.failure().is_some() && handle.accept(2).is_err() && handle.close(true).is_err());
}
