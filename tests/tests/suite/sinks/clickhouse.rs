//! Standalone crawls into ClickHouse.

use std::fs;

use dolomedes_tests::{
    clickhouse::{ClickHouse, PASSWORD, PROFILES},
    cluster::TIMEOUT,
    process::run,
    shop::{RULES, Shop},
    site::Site,
};
use serde_json::Value;

use super::{bytes_in, crawl, until};

const SMALL: Shop = Shop { pages: 12, items: 2 };

#[test]
fn mistakes_are_reported_before_fetching_and_tls_works_needs_servers() {
    let (mut server, site) = (ClickHouse::start(), Site::start());
    server.query("CREATE TABLE a_pages (x Int8) ENGINE = Log");
    server.query("CREATE TABLE b_pages (_stream Int64, _sequence Int64, status String) ENGINE = Log");
    let secure = format!("clickhouses://crawler@127.0.0.1:{}/shop", server.tls_port);
    let refuses = |sink: &str, says: &str| {
        let job = crawl(&site, SMALL, &[sink]);
        let refused = job.run(TIMEOUT).expect_code(1).says(&[says]);
        assert!(!refused.stderr.contains("hunter") && !job.data().exists(), "{}", refused.diagnostics());
    };
    refuses(&format!("clickhouse://crawler:hunter3@127.0.0.1:{}", server.port), "login failed");
    refuses(&format!("clickhouse://127.0.0.1:{}", server.http_port), "another protocol; use the native port");
    refuses(&server.sink("default?prefix=a_"), "no column `_stream`");
    refuses(&server.sink("default?prefix=b_"), "has type String, not Nullable(Int64)");
    refuses(&secure, "--ca-file");

    let mut job = crawl(&site, SMALL, &[&secure]);
    let file = job.dir().join("password");
    fs::write(&file, format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    job.set("--ca-file", server.dir().join("cert.pem").display().to_string());
    job.through(["env", &format!("CLICKHOUSE_PASSWORD_FILE={}", file.display())]).complete(TIMEOUT);
    job.through(["env", &format!("CLICKHOUSE_PASSWORD={PASSWORD}")]).complete(TIMEOUT);
    job.through(["env"]).run(TIMEOUT).expect_code(1).says(&["login failed"]);
    assert_eq!(SMALL.differences(&server, "shop"), [""; 0]);
    let row = server.query("SELECT name, tags, added, _job FROM shop.items_product WHERE number = 5");
    assert_eq!(row, "=Größe, \"L\"\t['new','new']\t2025-12-24 00:00:00\tcrawl");

    server.kill();
    refuses(&server.sink("shop"), "cannot reach");
}

#[test]
fn every_codec_of_the_server_works_needs_servers() {
    let (server, site) = (ClickHouse::start(), Site::start());
    let sinks = PROFILES.map(|(user, ..)| format!("clickhouse://{user}@127.0.0.1:{}/{user}", server.port));
    crawl(&site, SMALL, &sinks.each_ref().map(String::as_str)).complete(TIMEOUT);
    for (user, ..) in PROFILES {
        assert_eq!(SMALL.differences(&server, user), [""; 0], "{user}");
    }
}

#[test]
fn a_crash_between_insert_and_offset_repeats_nothing_needs_servers() {
    let (server, site) = (ClickHouse::start(), Site::start());
    let mut job = crawl(&site, SMALL, &[&server.sink("shop?interval=1h")]);
    job.set("--max-pages", "1").run(TIMEOUT).expect_code(0);
    // The pages are stored, and the insert of the items is still running when the next run starts.
    server.query("ALTER TABLE shop.items_product ADD COLUMN slow UInt8 MATERIALIZED sleepEachRow(0.13)");
    let process = job.unset("--max-pages").start();
    let inserts = "SELECT count() FROM system.processes WHERE match(query, '^INSERT.*dolomedes [0-9].*items') AND elapsed > 0.2";
    until("the items are being inserted", || server.query(inserts) == "1");
    process.kill();
    job.complete(TIMEOUT);
    assert_eq!(SMALL.differences(&server, "shop"), [""; 0]);
}

#[test]
fn a_rejected_row_is_set_aside_with_its_reason_needs_servers() {
    let (server, site) = (ClickHouse::start(), Site::start());
    let columns =
        "_stream Int64, _sequence Int64, url String, valid UInt8 MATERIALIZED throwIf(url LIKE '%/7')";
    server.query(&format!("CREATE TABLE pages ({columns}) ENGINE = MergeTree() ORDER BY _sequence"));
    let job = crawl(&site, SMALL, &[&server.sink("default")]);
    job.complete(TIMEOUT).says(&["rejected/"]);
    assert_eq!(
        SMALL.differences(&server, "default"),
        ["pages has 11 rows, 11 of them distinct; expected 12"]
    );
    let file = job.out().join("rejected").read_dir().unwrap().next().unwrap().unwrap();
    let line: Value = serde_json::from_slice(&fs::read(file.path()).unwrap()).unwrap();
    assert!(line["record"]["title"] == "7" && line["reason"].to_string().contains("throwIf"), "{line}");
}

#[test]
fn a_full_spool_pauses_the_crawl_and_outlives_a_rule_reload_needs_servers() {
    let (mut server, site, shop) = (ClickHouse::start(), Site::start(), Shop { pages: 600, items: 1 });
    let mut job = crawl(&site, shop, &[&server.sink("shop"), "parquet"]);
    let rules = job.dir().join("rules.yaml");
    fs::write(&rules, RULES).unwrap();
    job.unset("--rules-text").set("--rules", rules.display().to_string());
    job.set("--max-pages", "1").run(TIMEOUT).expect_code(0);

    server.kill();
    job.unset("--max-pages").unset("--quiet").set("--spool-size", "64KiB").set("--concurrency", "4");
    let process = job.start();
    until("the progress line shows the lag", || process.stderr().contains("/shop lag "));
    process.signal("TERM");
    process.wait(TIMEOUT).expect_code(1).says(&["retrying", "parquet lag 0", "stay in the spool"]);
    assert!(job.records().len() < 300 && bytes_in(&job.data().join("spool")) >= 64 << 10);

    let process = job.start();
    until("the outage is reported", || process.stderr().contains("retrying"));
    let changed = RULES.replace("{css: q}", "{css: b, type: number}") + "      'a`b\\ $1); --': {css: b}\n";
    fs::write(&rules, changed).unwrap();
    until("the rules are reloaded", || process.stderr().contains("rules reloaded"));
    server.restart();
    process.wait(TIMEOUT).expect_code(0).says(&["has recovered"]);
    assert_eq!(shop.differences(&server, "shop"), [""; 0]);
    let filled = r"isNotNull(name) AS old, isNotNull(name__number), isNotNull(`a\`b\\ $1); --`)";
    assert_eq!(
        server.query(&format!("SELECT DISTINCT {filled} FROM shop.items_product ORDER BY old")),
        "0\t1\t1\n1\t0\t0"
    );
}

#[test]
fn a_second_server_does_not_inherit_the_offset_of_the_first_needs_servers() {
    let (mut first, second, site) = (ClickHouse::start(), ClickHouse::start(), Site::start());
    let mut job = crawl(&site, SMALL, &[&first.sink("shop")]);
    job.set("--max-pages", "1").run(TIMEOUT).expect_code(0);

    // The first server falls behind. It would miss these pages if it lost its offset.
    first.kill();
    let process = job.set("--max-pages", "5").start();
    let lines = || fs::read_to_string(job.out().join("pages.jsonl")).unwrap().lines().count();
    until("the files have five pages", || lines() == 5);
    process.kill();
    first.restart();

    // Both have the same database, and the new one is listed first.
    job.unset("--max-pages")
        .unset("--quiet")
        .set("--sink", second.sink("shop"))
        .add("--sink", first.sink("shop"));
    job.complete(TIMEOUT).says(&[&format!("{}/shop gets only", second.port)]);
    job.set("--sink", first.sink("shop")).add("--sink", second.sink("shop")).complete(TIMEOUT);
    assert_eq!(SMALL.differences(&first, "shop"), [""; 0]);
    let later = "SELECT count(), uniqExact(url) FROM shop.pages WHERE _sequence > 5";
    assert_eq!(second.query(later), "7\t7");
}

#[test]
fn rejected_rows_in_large_batches_are_the_only_ones_missing_needs_servers() {
    let server = ClickHouse::start();
    // A batch has about 3,000 rows, in blocks of 512.
    let valid = "throwIf(_sequence IN (7, 8000))";
    let columns = format!("_stream Int64, _sequence Int64, valid UInt8 MATERIALIZED {valid}");
    server.query(&format!("CREATE TABLE bench_pages ({columns}) ENGINE = MergeTree() ORDER BY _sequence"));
    let bench = run(["bench", "sink", &server.sink("default?batch-size=3MiB"), "--json", "--rows", "9000"]);
    assert!(bench.expect_code(0).number("rows_per_second") > 0);
    assert_eq!(server.query("SELECT count(), uniqExact(_sequence) FROM bench_pages"), "8998\t8998");
}
