//! Pins the bytes of every command, reply and row. Replicas of different releases must produce the same bytes from the same
//! log, so a difference here breaks rolling upgrades. `PIN_NEW_BYTES=1` fills in a file that has no bytes yet.

use std::{collections::BTreeSet, fmt::Write as _, fs, ops::RangeInclusive};

use dolomedes_raft::codec::{decode_entry, decode_reply, encode_entry, encode_reply};
use dolomedes_raft::command::Entry;
use dolomedes_storage::engine::Family;

use super::{harness::dump, transcripts::Scenario};

/// Bytes of group and generation, with which every key starts.
const KEY_PREFIX: usize = 12;
/// The tags of the tables that the scenarios fill.
const TABLES: [RangeInclusive<u8>; 2] = [1..=41, 46..=53];
/// The tag that all extension commands share. The extension's number follows it.
const EXTENSION: u8 = 44;

/// The tags that the scenarios have produced.
#[derive(Default)]
struct Covered {
    commands: BTreeSet<u8>,
    extensions: BTreeSet<u8>,
    replies: BTreeSet<u8>,
    tables: BTreeSet<u8>,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Runs a scenario and writes each entry's bytes, replies and changed rows below its line.
fn render(scenario: &str, covered: &mut Covered) -> String {
    let (mut story, mut text, mut rows) = (Scenario::new(), String::new(), BTreeSet::new());
    for line in scenario.lines().filter(|line| !line.starts_with(' ')) {
        writeln!(text, "{line}").unwrap();
        if line.starts_with('#') {
            continue;
        }
        let Some((entry, replies)) = story.apply(line) else { continue };
        let bytes = encode_entry(&entry);
        writeln!(text, "  entry {}", hex(&bytes)).unwrap();
        assert_eq!(decode_entry(bytes.into()).unwrap(), entry);
        match encode_entry(&Entry { stamp: 0, ..entry })[3..] {
            [EXTENSION, number, ..] => covered.extensions.insert(number),
            ref command => covered.commands.insert(command[0]),
        };
        for reply in replies {
            let bytes = encode_reply(&reply);
            writeln!(text, "  reply {}", hex(&bytes)).unwrap();
            covered.replies.insert(bytes[1]);
            assert_eq!(decode_reply(bytes.into()).unwrap(), reply);
        }
        for (name, family) in [("state", Family::State), ("seen", Family::Seen)] {
            for (key, value) in dump(&story.node.engine, family) {
                if family == Family::State {
                    covered.tables.insert(key[KEY_PREFIX]);
                }
                let row = format!("  {name} {}={}\n", hex(&key[KEY_PREFIX..]), hex(&value));
                if rows.insert(row.clone()) {
                    text.push_str(&row);
                }
            }
        }
    }
    text
}

/// The tags for which `decode` does not fail as it does for the unused tag 0.
fn known_tags<T: PartialEq>(decode: impl Fn(u8) -> T) -> BTreeSet<u8> {
    (1..=u8::MAX).filter(|tag| decode(*tag) != decode(0)).collect()
}

#[test]
fn every_command_reply_and_row_keeps_its_bytes() {
    let mut covered = Covered::default();
    for file in fs::read_dir("tests/pinned").unwrap() {
        let path = file.unwrap().path();
        let pinned = fs::read_to_string(&path).unwrap();
        let actual = render(&pinned, &mut covered);
        if std::env::var_os("PIN_NEW_BYTES").is_some() && !pinned.contains("\n  entry ") {
            fs::write(&path, actual).unwrap();
            continue;
        }
        for (index, (actual, pinned)) in actual.lines().zip(pinned.lines()).enumerate() {
            assert_eq!(actual, pinned, "{}:{}", path.display(), index + 1);
        }
        assert_eq!(actual.lines().count(), pinned.lines().count(), "{}", path.display());
    }
    let hint = "a new tag needs a new cluster version and a new file in tests/pinned; see CONTRIBUTING.md";
    let mut commands = known_tags(|tag| decode_entry(vec![1, 0, 1, tag].into()));
    assert!(commands.remove(&EXTENSION));
    assert_eq!(covered.commands, commands, "{hint}");
    // An empty body is a prost message with default values, so only a known extension decodes.
    let extensions =
        (0..128).filter(|number| decode_entry(vec![1, 0, 1, EXTENSION, *number, 0].into()).is_ok());
    assert_eq!(covered.extensions, extensions.collect(), "{hint}");
    assert_eq!(covered.replies, known_tags(|tag| decode_reply(vec![1, tag].into())), "{hint}");
    assert_eq!(covered.tables, TABLES.into_iter().flatten().collect(), "{hint}");
}
