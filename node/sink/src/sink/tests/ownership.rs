//! One owner and one writer per output directory.

use dolomedes_storage::spool::SpoolEntry;

use super::*;
use crate::sink::ownership::owner::{ID_FILE, OWNER_FILE};

/// Runs the crawl of `dirs` into `out` and commits these records.
fn crawl(dirs: &TestDirs, out: &Path, numbers: &[u64]) -> Result<()> {
    let spool = dirs.spool();
    let mut sink = JsonLines::open(out, &dirs.offsets())?;
    for &number in numbers {
        let entry = SpoolEntry { seq: number, body: envelope(number, b"").encode(Default::default()).into() };
        sink.write(&Record::decode(&entry, &spool.reader(), &INTAKE)?)?;
        sink.sync(number)?;
    }
    Ok(())
}

/// Removes the files that 0.1.0 did not write.
fn make_legacy(dirs: &TestDirs, out: &Path) {
    fs::remove_file(dirs.offsets_dir().join(ID_FILE)).unwrap();
    fs::remove_file(out.join(OWNER_FILE)).unwrap();
}

#[track_caller]
fn assert_refused(dirs: &TestDirs, out: &Path) {
    let before = fs::read(out.join("pages.jsonl")).unwrap();
    for result in [crawl(dirs, out, &[]), CommittedOffsets::discard(&dirs.offsets_dir(), out, || Ok(()))] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(out.to_str().unwrap()) && error.contains("--out"), "{error}");
    }
    assert_eq!(fs::read(out.join("pages.jsonl")).unwrap(), before);
}

#[test]
fn a_directory_is_owned_before_the_first_record_and_until_it_is_emptied() {
    let (a, b) = (TestDirs::new(), TestDirs::new());
    crawl(&a, &a.out(), &[]).unwrap();
    assert_refused(&b, &a.out());
    assert!(OutDir::lock(&a.out()).unwrap().claim_for_export("docs").is_err());
    fs::remove_file(a.pages()).unwrap();
    crawl(&b, &a.out(), &[1]).unwrap();
    assert_refused(&a, &a.out());
}

#[test]
fn a_legacy_crawl_without_records_cannot_erase_another() {
    for both_legacy in [false, true] {
        let (a, b) = (TestDirs::new(), TestDirs::new());
        crawl(&a, &a.out(), &[]).unwrap();
        append(&mut a.spool(), [9]);
        make_legacy(&a, &a.out());
        crawl(&b, &a.out(), &[1]).unwrap();
        if both_legacy {
            make_legacy(&b, &a.out());
        }
        assert_refused(&a, &a.out());
        crawl(&b, &a.out(), &[2]).unwrap();
        assert_eq!(a.lines(), [line(1), line(2)]);
    }
}

#[test]
fn a_crawl_recognizes_its_uncommitted_records_after_a_move() {
    for legacy in [false, true] {
        let a = TestDirs::new();
        crawl(&a, &a.out(), &[]).unwrap();
        append(&mut a.spool(), [1, 2]);
        fs::write(a.pages(), line(2) + "\n").unwrap();
        if legacy {
            make_legacy(&a, &a.out());
        }
        let moved = a.dir.path().join("moved");
        fs::rename(a.out(), &moved).unwrap();
        crawl(&a, &moved, &[]).unwrap();
        assert_eq!(size(&moved.join("pages.jsonl")), 0);
    }
}

#[test]
fn a_copied_data_directory_works_but_not_at_the_same_time() {
    let (a, copy) = (TestDirs::new(), TestDirs::new());
    let writing = JsonLines::open(&a.out(), &a.offsets()).unwrap();
    for name in [ID_FILE, "jsonl.mark"] {
        fs::copy(a.offsets_dir().join(name), copy.offsets().dir().join(name)).unwrap();
    }
    assert_refused(&copy, &a.out());
    drop(writing);
    crawl(&copy, &a.out(), &[1]).unwrap();
    assert_eq!(a.lines(), [line(1)]);
}
