//! Parquet, CSV, S3 and standard output.

use std::{fs, path::Path, process::Command};

use dolomedes_tests::{
    cluster::TIMEOUT,
    process::{Job, Process, python_with},
    shop::{RULES, Shop},
    site::{Random, Reply, Request, Site},
    warc,
};
use serde_json::{Value, json};

use super::{bytes_in, crawl, size, until};
use crate::jobs::DEADLINE;

fn script(command: &str) -> Command {
    let mut python = Command::new(python_with("csv"));
    python.args(["python/sink_files.py", command]);
    python.envs([
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_SECRET_ACCESS_KEY", "b"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    python
}

#[track_caller]
pub(super) fn assert_each_once(formats: &[&str], dir: &Path, shop: Shop) {
    for format in formats {
        let mut check = script(format);
        check.arg(dir).args([shop.pages, shop.pages * shop.items].map(|count| count.to_string()));
        Process::start(check).wait(DEADLINE).expect_code(0);
    }
}

#[test]
fn downloads_reach_a_bucket_under_the_paths_in_its_items_needs_python() {
    let moto = Process::start(script("serve"));
    until("the bucket exists", || moto.stdout().ends_with('\n'));
    let (endpoint, site) = (format!("AWS_ENDPOINT_URL={}", moto.stdout().trim()), Site::start());
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/" => Reply::html("<img src=/one.png><img src=/two.png>"),
        path => Reply::with("image/png", path.to_owned()),
    });
    let mut job = Job::new(&site);
    job.through(["env", &endpoint, "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"])
        .seed(site.url("a.test", "/"));
    job.set(
        "--rules-text",
        "rules: [{name: r, each: {css: img}, key: image, fields: {image: {css: img, download: true}}}]",
    );
    job.set("--sink", "s3://results/x").complete(DEADLINE);

    let mut download = script("download");
    download.arg(job.dir()).env("AWS_ENDPOINT_URL", moto.stdout().trim());
    Process::start(download).wait(DEADLINE).expect_code(0);
    let bucket = job.dir().join("x");
    let objects = fs::read_dir(bucket.join("jsonl/items")).unwrap();
    let items: String = objects.map(|object| fs::read_to_string(object.unwrap().path()).unwrap()).collect();
    let path =
        |line| bucket.join(serde_json::from_str::<Value>(line).unwrap()["data"]["image"].as_str().unwrap());
    let mut files: Vec<String> = items.lines().map(|line| fs::read_to_string(path(line)).unwrap()).collect();
    files.sort();
    assert_eq!(files, ["/one.png", "/two.png"]);
}

#[test]
fn files_and_a_bucket_hold_each_record_once_after_20_kills_needs_python() {
    const KILLS: usize = 20;
    let moto = Process::start(script("serve"));
    until("the bucket exists", || moto.stdout().ends_with('\n'));
    let endpoint = moto.stdout().trim().to_owned();
    let (site, shop) = (Site::start(), Shop { pages: size(6_000) / 3, items: 2 });
    let mut job = crawl(&site, shop, &["s3://absent/x"]);
    job.through([
        "env",
        &format!("AWS_ENDPOINT_URL={endpoint}"),
        "AWS_ACCESS_KEY_ID=a",
        "AWS_SECRET_ACCESS_KEY=b",
    ]);
    job.run(TIMEOUT).expect_code(1).says(&["absent", "does not exist"]);
    job.set("--sink", "s3://results/a b/c?interval=20ms").flag("--warc").set("--delay", shop.delay_for(8));
    job.add("--sink", "parquet?interval=20ms").add("--sink", "csv?interval=20ms");

    let (mut random, stride) = (Random::new(19), shop.pages / KILLS / 2);
    for _ in 0..KILLS {
        let target = site.log().len() + stride / 2 + random.below(stride);
        let mut process = job.start();
        until("more pages are fetched", || site.log().len() >= target || !process.is_running());
        let killed = process.kill();
        assert_eq!(killed.signal, Some(9), "{}", killed.diagnostics());
    }
    job.set("--delay", "0").complete(DEADLINE);

    assert_each_once(&["parquet", "csv"], &job.out(), shop);
    let mut download = script("download");
    download.arg(job.dir()).env("AWS_ENDPOINT_URL", endpoint);
    Process::start(download).wait(DEADLINE).expect_code(0);
    let bucket = job.dir().join("a b/c");
    assert_each_once(&["parquet", "jsonl"], &bucket, shop);
    assert_eq!(warc::violations(&warc::read(&bucket.join("warc")).unwrap(), &job.records()), [""; 0]);
    assert!(bytes_in(&job.data().join("spool")) < 100);
}

#[test]
fn standard_output_has_only_records() {
    let site = Site::start();
    let mut job = crawl(&site, Shop { pages: 5, items: 2 }, &["-"]);
    let finished = job.run(TIMEOUT).expect_code(0);
    let lines: Vec<Value> = finished.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let is_item: Vec<bool> = lines.iter().map(|line| line["rule"] == "product").collect();
    assert_eq!(is_item, [false, true, true].repeat(5));
    assert_eq!(job.run(TIMEOUT).expect_code(0).stdout, "");
    let items = job.flag("--fresh").set("--sink", "stdout?only=items").run(TIMEOUT).expect_code(0).stdout;
    assert_eq!(items, fs::read_to_string(job.out().join("items.jsonl")).unwrap());
}

#[test]
fn a_closed_pipe_stops_the_crawl_and_it_can_resume() {
    let site = Site::start();
    let mut job = crawl(&site, Shop { pages: 200, items: 1 }, &["-"]);
    job.through(["bash", "-o", "pipefail", "-c", r#""$@" | head -n 1"#, "bash"]);
    job.run(TIMEOUT).expect_code(1).says(&["standard output", "resume"]);
    job.through(["env"]).unset("--sink").complete(TIMEOUT);
    assert_eq!(job.records().checked().len(), 200);
}

#[test]
fn new_columns_start_new_files_and_fresh_removes_only_the_crawls_own() {
    let site = Site::start();
    let mut job = crawl(&site, Shop { pages: 9, items: 1 }, &["csv", "parquet"]);
    job.set("--max-pages", "3").run(TIMEOUT).expect_code(0);
    job.unset("--max-pages").set("--rules-text", format!("{RULES}      '=x': {{css: b}}\n"));
    job.set("--sink", "csv").run(TIMEOUT).expect_code(1).says(&["delivers to parquet", "--apply"]);
    job.add("--sink", "parquet").complete(TIMEOUT);
    let out = job.out();
    let csv = |name: &str| fs::read_to_string(out.join("csv").join(name)).unwrap_or_default();
    let lines = || {
        ["pages.csv", "items/product.csv", "items/product.2.csv"]
            .map(|name| csv(name).matches("\r\n").count())
    };
    assert_eq!(lines(), [10, 4, 7]);
    assert!(
        csv("items/product.2.csv")
            .starts_with("\u{feff}\"number\",\"name\",\"tags\",\"added\",\"'=x\",\"_id\"")
    );

    fs::write(out.join("parquet/pages/mine.parquet"), "").unwrap();
    job.flag("--fresh").complete(TIMEOUT);
    assert_eq!(lines(), [10, 10, 0]);
    let files =
        ["pages", "items/product"].map(|dir| out.join("parquet").join(dir).read_dir().unwrap().count());
    assert_eq!(files, [2, 1]);
}

/// Rules that have the field `extra` with these further keys.
pub(super) fn with_extra(keys: &str) -> String {
    format!("{RULES}      extra: {{{keys}}}\n")
}

/// The number of values in each of the Parquet columns of `extra`, as DuckDB reads the whole folder.
pub(super) fn extra_values(out: &Path) -> Value {
    let mut count = script("count");
    count.arg(out.join("parquet/items/product")).arg("extra");
    Process::start(count).wait(DEADLINE).expect_code(0).summary()
}

#[test]
fn files_stay_readable_together_after_a_field_is_retyped_needs_python() {
    let (site, shop) = (Site::start(), Shop { pages: 10, items: 1 });
    let mut job = crawl(&site, shop, &["parquet", "csv", "s3://results?format=parquet"]);
    let bucket = super::slow_s3::store(&mut job, u32::MAX, 0, &[]).join("results");
    let number = "css: b, type: number";
    let versions = [number, "css: time, type: date", "css: b, type: number, all: true", "css: q", number];
    for (keys, pages) in versions.into_iter().zip((2..).step_by(2)) {
        job.set("--rules-text", with_extra(keys)).set("--max-pages", pages.to_string());
        job.run(TIMEOUT).expect_code(0);
        if pages == 2 {
            // As in the data directory of an earlier release.
            fs::remove_file(job.data().join("sinks/columns")).unwrap();
        }
    }
    let wanted = json!({"extra": 4, "extra__date": 2, "extra__number_list": 2, "extra__string": 2});
    assert_eq!([extra_values(&job.out()), extra_values(&bucket)], [wanted.clone(), wanted]);
    assert_each_once(&["csv"], &job.out(), shop);
}

#[test]
fn a_malformed_sink_is_refused_without_showing_its_password() {
    let site = Site::start();
    for (sinks, says) in [
        (&["parqet"][..], "expected parquet"),
        (&["csv", "csv"], "twice"),
        (&["csv?batch-size=9GiB"], "batch-size"),
        (&["csv?interval=soon"], "interval"),
        (&["csv?only=links"], "pages or items"),
        (&["clickhouse://u:hunter2@/db"], "expected clickhouse://"),
        (&["clickhouse://u:hunter2?x@127.0.0.1/db"], "percent-encoded"),
        (&["clickhouse://u:1/hunter2@127.0.0.1"], "percent-encoded"),
        (&["clickhouse://127.0.0.1/db?password=hunter2"], "unknown parameter `password`"),
    ] {
        let job = crawl(&site, Shop { pages: 1, items: 0 }, sinks);
        let refused = job.run(TIMEOUT).expect_code(2).says(&[says]);
        assert!(!refused.stderr.contains("hunter2") && !job.data().exists(), "{}", refused.diagnostics());
    }
}
