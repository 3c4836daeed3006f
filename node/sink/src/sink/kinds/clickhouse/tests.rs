//! Runs the generated statements and blocks on a current ClickHouse engine, the Python package `chdb`.

use std::process::Command;

use dolomedes_rules::RuleSet;

use super::*;
use crate::{record::PageRecord, sink::table::Source};

/// Runs its arguments as statements and prints their results.
const CHDB: &str = "import sys, chdb.session
session = chdb.session.Session('db')
for statement in sys.argv[1:]:
    sys.stdout.buffer.write(session.query(statement, 'TSVRaw').bytes())
session.close()";

struct Engine(tempfile::TempDir);

impl Engine {
    fn run(&self, statements: &[String]) -> String {
        let mut python = Command::new(std::env::var("DOLOMEDES_PYTHON").unwrap_or_else(|_| "python3".into()));
        let settings = request::SETTINGS.map(|(name, value)| format!("SET {name} = '{value}'"));
        let output = python
            .current_dir(self.0.path())
            .args(["-c", CHDB])
            .args(settings)
            .args(statements)
            .output()
            .unwrap();
        assert!(output.status.success(), "{statements:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Delivers one line as a session would. Returns the keys that the table then has for it, and the `selected` values.
    fn deliver(&self, schema: Schema, sequence: i64, line: &[u8], selected: &str) -> String {
        let (host, user, prefix) = Default::default();
        let server =
            Server { host, port: 0, tls: false, user, password: None, database: "it's".into(), prefix };
        let mut table = Table::new(schema, "job");
        table.push(Source { key: [7, sequence, 3], line: line.to_vec().into() }).unwrap();
        let sql = TableSql::new(&server, &table.schema);
        let created = self.run(&[
            sql::VERSION.into(),
            sql.create_database(),
            sql.find_database(),
            sql.create(Dialect::Current),
            sql.columns(),
        ]);
        let (version, columns) = created.split_once("\nit's\n").unwrap();
        assert!(Dialect::of(version) == Dialect::Current);
        let existing = columns
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .map(|(name, kind)| (name.into(), kind.into()))
            .collect();
        let layout = sql.layout(&existing, Dialect::Current).unwrap();
        let native = block::block(&table, &[0], &layout);
        std::fs::write(self.0.path().join("block"), native).unwrap();
        let mut statements = Vec::from_iter(sql.add_columns(&layout, &existing));
        statements.extend([
            sql.insert(&layout, 7).replace("VALUES", "SELECT * FROM file('block', Native)"),
            sql::running_inserts(7),
            sql.keys(7, sequence, sequence),
            format!("SELECT {selected} FROM {} WHERE _sequence = {sequence}", sql.name()),
        ]);
        self.run(&statements)
    }
}

fn items(fields: &str) -> Schema {
    let rules = RuleSet::parse(&format!("rules: [{{name: a-b, fields: {{{fields}}}}}]")).unwrap();
    Schema::items("a-b", "", &rules.item_types()["a-b"])
}

#[test]
fn a_current_clickhouse_accepts_statements_and_blocks_needs_python() {
    let engine = Engine(tempfile::tempdir().unwrap());
    let page = PageRecord {
        fetched_at: "2026-01-02T03:04:05.678Z".into(),
        status: Some(200),
        ..PageRecord::default()
    };
    let found = engine.deliver(
        Schema::pages(),
        1,
        &page.to_line(&Default::default()).unwrap(),
        "fetched_at, status, isNull(change)",
    );
    assert_eq!(found, "1\t0\n2026-01-02 03:04:05.678\t200\t1\n");

    let first = items(r"'a`\ b': {css: a}, born: {css: a, type: date}");
    let line = br#"{"data": {"a`\\ b": "x", "born": "1950-06-01"}}"#;
    assert_eq!(engine.deliver(first, 1, line, r"`a\`\\ b`, born"), "1\t3\nx\t1950-06-01 00:00:00.000\n");

    let retyped = items("born: {css: a, type: number, all: true}");
    let found =
        engine.deliver(retyped, 2, br#"{"data": {"born": [1.5, 2]}}"#, "born__number_list, isNull(born)");
    assert_eq!(found, "2\t3\n[1.5,2]\t1\n");
}

/// The test server is too old for the later parts of a query, so klickhouse's client stands in for a current one.
#[tokio::test]
async fn queries_for_current_servers_match_those_of_another_client() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let (near, mut far) = tokio::io::duplex(1 << 16);
    let greeting = b"\0\x0aClickHouse\x1a\x09\xd5\xa9\x03\x03UTC\x01h\x01";
    far.write_all(greeting).await.unwrap();
    let mut replies = reply::Replies::new(&greeting[..]);
    assert!(replies.hello().await.unwrap() && replies.revision == request::REVISION);

    let settings = request::SETTINGS.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    let options = klickhouse::ClientOptions { settings, ..Default::default() };
    let (read, write) = tokio::io::split(near);
    tokio::spawn(klickhouse::Client::connect_stream(read, write, options));
    // Its empty block differs from ours, in a flag that servers ignore there.
    let (mut theirs, mut end) = (Vec::new(), vec![2, 0]);
    frame::compress(&[1, 2, 2, 0xff, 0xff, 0xff, 0xff, 0, 0, 0], &mut end).unwrap();
    while !theirs.ends_with(&end) {
        let read = tokio::time::timeout(Duration::from_secs(60), far.read_buf(&mut theirs)).await;
        assert!(read.unwrap().unwrap() > 0);
    }
    // It sends this statement by itself. Only the query id and the client's name and version differ.
    let ours = [request::query("SET date_time_input_format='best_effort'", replies.revision), end].concat();
    let name = memchr::memmem::find(&ours, request::CLIENT.as_bytes()).unwrap();
    let expected =
        [&ours[2..name - 1], b"\x10ClickHouseclient\x16\x09", &ours[name + request::CLIENT.len() + 2..]]
            .concat();
    assert!(theirs.ends_with(&expected), "{}\n{}", theirs.escape_ascii(), expected.escape_ascii());
}

#[tokio::test]
async fn a_malformed_reply_is_an_error_that_names_its_cause() {
    let data = |block: &[u8]| {
        let mut packet = vec![1, 0];
        frame::compress(block, &mut packet).unwrap();
        packet
    };
    for (packet, says) in [
        (data(b"\0\x01\xff\xff\xff\xff\xff\xff\xff\x7f"), "too large a result"),
        (data(b"\0\x01\x01\x01x\x06String\xff\xff\xff\xff\x7f"), "a string of"),
        (data(b"\0\x01\x01\x01x\x04UUID"), "unexpected type UUID"),
        (data(b"\0\x01\x01\x01x\x05Int64abc"), "the connection was lost: "),
        (b"\x03\x01\x02\x03\x04\x05\x63".to_vec(), "unexpected type 99"),
        (b"\x02\xf1\0\0\0\x01E\x09no memory".to_vec(), "no memory (code 241)"),
    ] {
        let error = format!("{:#}", reply::Replies::new(&packet[..]).block().await.unwrap_err());
        assert!(error.contains(says), "{error}");
    }
}
