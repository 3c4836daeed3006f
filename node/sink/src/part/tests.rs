use std::sync::Arc;

use bytes::Bytes;
use dolomedes_netproto::wire::v1::PartHead;

use super::{log::State, *};

const FILE: &str = "out/pages.jsonl";

/// Two copies of a part with one line in each entry, and the text of those lines.
fn copies(root: &tempfile::TempDir, count: u64) -> ([Disk; 2], Reader, Vec<u8>) {
    let (mut head, mut entries, mut data, mut at) = (PartHead::default(), Vec::new(), Vec::new(), 0);
    for number in 1..=count {
        let line = Bytes::from(format!("{number:09}\n"));
        let block = Block::of(FILE, at, &line);
        at += block.bytes;
        let state = State { lengths: [(FILE.to_owned(), at)].into(), ..State::default() };
        entries.push(Entry::new(head, number, vec![block], state).unwrap());
        head = entries.last().unwrap().head;
        data.push(line);
    }
    let blocks: Vec<Block> = entries.iter().flat_map(|entry| entry.blocks.clone()).collect();
    let disks = ["a", "b"].map(|name| Disk(root.path().join(name)));
    disks.iter().for_each(|disk| disk.store(&blocks, &data, &entries).unwrap());
    let sources = disks.iter().map(|disk| Arc::new(disk.clone()) as _).collect();
    (disks, Reader::new(sources, head), data.concat())
}

fn flip(disk: &Disk, file: &str, at: usize) {
    let mut bytes = std::fs::read(disk.0.join(file)).unwrap();
    bytes[at] ^= 1 << (at % 8);
    std::fs::write(disk.0.join(file), bytes).unwrap();
}

#[tokio::test]
async fn a_flipped_bit_is_read_from_the_other_copy_or_not_at_all() {
    let root = tempfile::tempdir().unwrap();
    let ([a, b], reader, text) = copies(&root, 2);
    for (file, length) in [(FILE, text.len()), (LOG, a.log_bytes() as usize)] {
        for at in 0..length {
            flip(&a, file, at);
            assert_eq!(
                reader.clone().lines(FILE, 0, 99).await.unwrap(),
                (text.clone(), false),
                "{file} {at}"
            );
            flip(&b, file, at);
            assert!(reader.clone().lines(FILE, 0, 99).await.is_err(), "{file} {at}");
            flip(&a, file, at);
            flip(&b, file, at);
        }
    }
}

#[tokio::test]
async fn lines_are_found_anywhere_in_a_long_log_up_to_the_limit() {
    let root = tempfile::tempdir().unwrap();
    let ([disk, _], mut reader, text) = copies(&root, 3_000);
    assert_eq!(disk.head().unwrap(), reader.head);
    reader.limit = 2_990;
    for (from, to, has_more) in
        [(0, 30, true), (9_999, 10_030, true), (29_880, 29_900, false), (29_950, 29_950, false)]
    {
        assert_eq!(reader.lines(FILE, from as u64, 25).await.unwrap(), (text[from..to].to_vec(), has_more));
    }
    let earlier = disk.last_entry(100_000).unwrap().head;
    assert!(reader.continues(earlier).await.unwrap());
    assert!(!reader.continues(PartHead { hash: 1, ..earlier }).await.unwrap());
}

#[test]
fn only_results_are_shared() {
    for file in ["ca.pem", "out/../ca.pem", "/etc/hostname", "spool/1.spool"] {
        assert!(Disk("part".into()).read_range(file, 0, 1).is_err(), "{file}");
    }
}

#[test]
fn joined_blocks_have_the_checksum_of_their_content() {
    let mut block = Block::of(FILE, 5, b"one");
    block.extend(&Block::of(FILE, 8, b"two"));
    assert_eq!(block, Block::of(FILE, 5, b"onetwo"));
}
