//! The Bloom filter never changes a result: before, during or after its rebuild.

use bytes::Bytes;
use dolomedes_raft::{
    command::{Command, Entry, NewMessage, PutStatus, Reply},
    machine::{Machine, Overlay},
};
use dolomedes_storage::engine::{Durability, Engine};

use super::{
    harness::{GENERATION, GROUP, Node, config},
    transcripts::{Scenario, message},
};

fn put(queue: u64, fingerprints: impl Iterator<Item = u128>) -> Command {
    let messages = fingerprints.map(|fingerprint| NewMessage {
        key: Bytes::from_static(b"k"),
        priority: 5,
        delay_ms: 0,
        fingerprint: Some(fingerprint),
        payload: Bytes::new(),
    });
    Command::Put { queue, messages: messages.collect() }
}

#[test]
fn the_exact_set_decides_at_every_stage_of_the_filter() {
    let mut node = Node::new();
    let create =
        |name: &str| Command::CreateQueue { name: name.into(), config: config(), spec: Bytes::new() };
    node.apply(0, vec![create("one"), create("two")]);
    node.apply(0, vec![put(1, 0..1000), put(2, 500..600)]);

    let mut machine = Machine::new(GROUP, GENERATION);
    let filter = machine.seen_filter();
    let mut index = node.index;
    let mut statuses = |commands: Vec<Command>| {
        index += 1;
        let mut overlay = Overlay::new(&node.engine);
        let replies = machine.apply(&mut overlay, index, &Entry { stamp: 0, commands }).unwrap();
        node.engine.write(overlay.into_batch(), Durability::Buffered).unwrap();
        let statuses = replies.into_iter().flat_map(|reply| match reply {
            Reply::Put(statuses) => statuses,
            other => panic!("{other:?}"),
        });
        statuses.collect::<Vec<_>>()
    };

    // The filter is empty.
    assert!(!filter.is_complete());
    let known = [PutStatus::Duplicate; 2];
    assert_eq!(statuses(vec![put(1, 999..1001)]), [PutStatus::Duplicate, PutStatus::Accepted]);

    // The filter is half rebuilt, and the machine keeps applying entries.
    let mut cursor = filter.rebuild(&node.engine, &[], 300).unwrap().unwrap();
    assert!(!filter.is_complete());
    assert_eq!(statuses(vec![put(1, 0..2), put(1, 998..1000)]), [known, known].concat());
    let mut steps = 1;
    while let Some(next) = filter.rebuild(&node.engine, &cursor, 300).unwrap() {
        cursor = next;
        steps += 1;
    }
    assert_eq!(steps, 3, "1,101 rows in steps of 300");

    // The filter is complete: every stored fingerprint is found, in its own queue only.
    assert!(filter.is_complete());
    assert!(statuses(vec![put(1, 0..1001)]).iter().all(|status| *status == PutStatus::Duplicate));
    assert!(statuses(vec![put(2, 0..500)]).iter().all(|status| *status == PutStatus::Accepted));
    assert_eq!(
        statuses(vec![put(2, 600..601), put(2, 600..601)]),
        [PutStatus::Accepted, PutStatus::Duplicate]
    );
    assert_eq!(
        statuses(vec![put(2, [700, 700].into_iter())]),
        [PutStatus::Accepted, PutStatus::Duplicate],
        "twice in one command"
    );
}

/// The harness also checks that removing them changes nothing.
#[test]
fn only_puts_that_change_nothing_are_removed_as_duplicates() {
    let mut story = Scenario::new();
    for line in [
        "create q",
        "attach 1",
        "rounds q",
        "put q a/visited#1",
        "claim q w1 1x9",
        "complete q w1 release a@5 4.0=done~1?of:1,memory:m,rank:3,links:1",
        "put q a/plain#2 a/ranked#3?rank:3 a/dependent#4?round:0 a/dated#5?modified:7",
    ] {
        story.apply(line);
    }
    for (text, removed) in [
        ("a/again#2", true),
        ("a/new#9", false),
        ("/invalid#2", false),
        ("a/deeper#1?rank:4", true),
        ("a/seed#1", false),
        ("a/seed#1", true),
        ("a/same#3?rank:3", true),
        ("a/nearer#3?rank:2", false),
        ("a/redirected#4?round:0", false),
        ("a/linked#4", false),
        ("a/linked#4", true),
        ("a/dated#5?modified:7", true),
        ("a/newer#5?modified:8", false),
    ] {
        assert_eq!(story.node.duplicates(1, &[message(text)]), [removed], "{text}");
        story.apply(&format!("put q {text}"));
    }
}
