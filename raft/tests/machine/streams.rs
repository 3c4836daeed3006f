//! Streams in the language of transcripts. `tests/python/streams` compares their behaviour with Redis.

use dolomedes_raft::{
    command::{
        Command,
        streams::{
            Action, Add, AutoClaim, Batch, Claim, Deliver, Id, Ids, ListPending, Mark, Op, Position, Range,
            Scan, Trim, encode_fields,
        },
    },
    machine::{Machine, Overlay},
};
use dolomedes_storage::{
    engine::{Durability, Engine as _, Family},
    memory::MemoryEngine,
};

use super::{
    harness::{GENERATION, GROUP, dump},
    transcripts::{Scenario, Words, number, owned},
};

fn id(ms: &str) -> Id {
    Id { ms: number(ms), sequence: 0 }
}

fn ids(words: &mut Words<'_>) -> Vec<Id> {
    words.rest().into_iter().map(id).collect()
}

pub(super) fn command(words: &mut Words<'_>) -> Command {
    let wall_ms = words.option("wall").map_or(0, number);
    let [group, consumer] = ["group", "consumer"].map(|name| words.option(name).map(owned));
    let all = Range { is_reverse: words.flag("reverse"), ..Range::first(9) };
    let (key, verb) = (owned(words.next()), words.next());
    let actions = match verb {
        "add" => Vec::from_iter(words.rest().into_iter().zip(wall_ms..).map(|(value, ms)| {
            let fields = encode_fields(&[owned("v"), owned(value)]);
            Action::Add(Add { fields, ms: (ms > wall_ms).then_some(ms), ..Add::default() })
        })),
        _ => vec![match verb {
            "pipeline" => {
                let mut entries = words.rest().into_iter().map(|it| encode_fields(&[owned("v"), owned(it)]));
                Action::Add(Add {
                    fields: entries.next().unwrap(),
                    more: entries.collect(),
                    ..Add::default()
                })
            }
            "trim" => Action::Trim(Trim { max_length: words.number(), ..Trim::default() }),
            "remove" => Action::Remove(Ids { ids: ids(words) }),
            "delete" => Action::Delete(()),
            "length" => Action::Length(()),
            "range" => Action::Range(all),
            "deliver" => Action::Deliver(Deliver { count: words.number(), no_ack: false }),
            "redeliver" => Action::Redeliver(all),
            "acknowledge" => Action::Acknowledge(Ids { ids: ids(words) }),
            "claim" => Action::Claim(Box::new(Claim { ids: ids(words), ..Claim::default() })),
            "autoclaim" => {
                Action::AutoClaim(AutoClaim { count: 1, min_idle_ms: words.number(), ..AutoClaim::default() })
            }
            "create-group" => Action::CreateGroup(Position { after: Some(Id::MIN), ..Position::default() }),
            "move-group" => Action::MoveGroup(Position::default()),
            "delete-group" => Action::DeleteGroup(()),
            "check-group" => Action::CheckGroup(()),
            "create-consumer" => Action::CreateConsumer(()),
            "delete-consumer" => Action::DeleteConsumer(()),
            "pending" => Action::ListPending(ListPending { range: all, ..ListPending::default() }),
            "describe-group" => Action::DescribeGroup(()),
            "groups" => Action::ListGroups(()),
            "describe" => Action::Describe(()),
            "describe-fully" => Action::DescribeFully(9),
            "scan" => Action::Scan(Scan { cursor: 0, count: 9 }),
            "mark" => {
                let expect = words.option("expect").map_or_default(owned);
                Action::Mark(Mark { expect, set: Some(owned(words.next())) })
            }
            other => panic!("unknown operation {other}"),
        }],
    };
    let op = |action| Op { group: group.clone(), consumer: consumer.clone(), ..Op::new(key.clone(), action) };
    Command::Streams(Batch { wall_ms, ops: actions.into_iter().map(op).collect() })
}

#[test]
fn replies_and_rows_do_not_depend_on_the_chunks_of_the_log() {
    let lines =
        include_str!("../pinned/version-7-streams.txt").lines().filter(|line| !line.starts_with([' ', '#']));
    let mut story = Scenario::new();
    let log = Vec::from_iter(lines.filter_map(|line| story.apply(line)));

    for size in 2..=log.len() {
        let (engine, mut machine) = (MemoryEngine::new(), Machine::new(GROUP, GENERATION));
        let mut indexes = 1..;
        for chunk in log.chunks(size) {
            let mut overlay = Overlay::new(&engine);
            for ((entry, replies), index) in chunk.iter().zip(&mut indexes) {
                assert_eq!(&machine.apply(&mut overlay, index, entry).unwrap(), replies, "{size}: {entry:?}");
            }
            engine.write(overlay.into_batch(), Durability::Buffered).unwrap();
        }
        assert_eq!(dump(&engine, Family::State), dump(&story.node.engine, Family::State), "{size}");
    }

    // Only the clock, the last number and the mark outlast the stream.
    let tables = dump(&story.node.engine, Family::State).into_iter().map(|(row, _)| row[12]);
    assert_eq!(Vec::from_iter(tables), [1, 47, 53]);
}
