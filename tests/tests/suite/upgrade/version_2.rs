//! Data written by f7e7dee, the release of cluster version 2. Its crawl and its job have rules and sinks.

use std::{
    fs::{self, File},
    path::Path,
};

use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT},
    outcome::{Record, Records},
    process::{Job, run},
    site::{Reply, Request, Site},
    warc,
};
use parquet::{file::reader::SerializedFileReader, record::Field};
use serde_json::Value;

use super::{FETCHED, HOST, PAGES, assert_replicated_state, job_counts, json, start_node, stdout, unpack};

/// The pages that the recrawl had visited when it was killed.
const REVISITED: [usize; FETCHED] = [0, 11, 10, 9, 8, 7];

/// A URL and the title found there, which is empty if the visit brought no content.
pub(super) type Visit = (String, String);

pub(super) fn sorted<T: Ord>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut values: Vec<T> = values.into_iter().collect();
    values.sort();
    values
}

/// Two columns of all files in `dir` with this extension.
pub(super) fn columns(dir: &Path, extension: &str, names: [&str; 2]) -> Vec<Visit> {
    let mut rows = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.extension().is_none_or(|found| found != extension) {
            continue;
        }
        if extension == "csv" {
            let mut reader = csv::Reader::from_path(path).unwrap();
            let header = reader.headers().unwrap();
            let positions = names.map(|name| header.iter().position(|found| found == name).unwrap());
            for row in reader.records().map(Result::unwrap) {
                rows.push(positions.map(|position| row[position].to_owned()).into());
            }
        } else {
            for row in
                SerializedFileReader::new(File::open(path).unwrap()).unwrap().into_iter().map(Result::unwrap)
            {
                let cell = |name| match row.get_column_iter().find(|(found, _)| *found == name).unwrap().1 {
                    Field::Str(text) => text.clone(),
                    _ => String::new(),
                };
                rows.push(names.map(cell).into());
            }
        }
    }
    sorted(rows)
}

/// Checks that every output holds each visit exactly once, and one item for each visit with a title.
fn assert_output(out: &Path, visits: impl IntoIterator<Item = Visit>) -> Records {
    let visits = sorted(visits);
    let items = sorted(visits.iter().filter(|(_, title)| !title.is_empty()).cloned());

    let records = Records::read(out).unwrap();
    assert_eq!(sorted(records.all.iter().map(|it| (it.url().to_owned(), it.title().to_owned()))), visits);
    let lines = fs::read_to_string(out.join("items.jsonl")).unwrap();
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    assert_eq!(sorted(lines.map(|item| (text(&item["url"]), text(&item["data"]["text"])))), items);

    assert_eq!(columns(&out.join("csv"), "csv", ["url", "title"]), visits);
    assert_eq!(columns(&out.join("csv/items"), "csv", ["_url", "text"]), items);
    assert_eq!(columns(&out.join("parquet/pages"), "parquet", ["url", "title"]), visits);
    assert_eq!(columns(&out.join("parquet/items/heading"), "parquet", ["_url", "text"]), items);

    let archive = warc::read(out).unwrap();
    let answered = sorted(records.all.iter().filter(|record| record.status().is_some()).map(Record::url));
    for kinds in [&["request"][..], &["response", "revisit"]] {
        let targets = archive.iter().filter(|it| kinds.contains(&it.kind())).map(warc::WarcRecord::target);
        assert_eq!(sorted(targets.filter(|url| !url.ends_with("/robots.txt"))), answered, "{kinds:?}");
    }
    records
}

/// Resumes the paused job with one more seed, waits for its end and exports it to `out`. Returns the visits made.
///
/// A stored URL cannot hold the port of a test site, so the queued ones have port 0, and each ends in a failure record.
fn finish_job(cluster: &Cluster, out: &Path) -> Vec<Visit> {
    let site = Site::start();
    site.host(HOST, |_: &Request| Reply::page("new", [""; 0]));
    let seed = site.url(HOST, "/added");
    stdout(cluster, &format!("job add-seeds site {seed}"));
    stdout(cluster, "job update site --delay 0");
    stdout(cluster, "job resume site");
    stdout(cluster, "job wait site");
    cluster.command(&["job", "export", "site", "--out", out.to_str().unwrap()]).expect_code(0);

    // The stored --middleware and --content still apply.
    assert_eq!(sorted(site.log().all().into_iter().map(|seen| seen.user_agent)), ["fixture"]);
    assert!(Records::read(out).unwrap().checked().at(&seed).0["content"].is_string());
    let queued = (FETCHED..PAGES).map(|page| (format!("http://{HOST}:0/{page}"), String::new()));
    queued.chain([(seed, "new".to_owned())]).collect()
}

pub(super) fn assert_fencing_token_grows(cluster: &Cluster) {
    let old: u64 = stdout(cluster, "registry get import/fence").parse().unwrap();
    let new: u64 = stdout(cluster, "lock run import -- printenv DOLOMEDES_FENCE").parse().unwrap();
    assert!(new > old, "{new} after {old}");
}

#[test]
fn a_killed_recrawl_finishes_its_round_in_every_sink() {
    let site = Site::start();
    site.host(HOST, |request: &Request| match request.path[1..].parse::<usize>() {
        Err(_) => Reply::not_found(),
        Ok(page) if request.header("if-none-match") != Some(&format!("\"{page}\"")) => {
            Reply::page("no ETag", [""; 0])
        }
        Ok(page) if page % 2 == 0 => Reply::status(304),
        Ok(_) => Reply::page("new", (0..PAGES).map(|page| format!("/{page}"))),
    });
    let mut job = Job::new(&site);
    unpack(2, "crawl.tar.gz", job.dir());
    let delivered = Records::read(&job.out()).unwrap().len();
    assert!((PAGES + 1..PAGES + FETCHED).contains(&delivered), "some records must be in the spool only");
    job.seed(format!("http://{HOST}/0"))
        .set("--proxy", site.url("127.0.0.1", ""))
        .flag("--warc")
        .flag("--refresh");
    job.set("--rules", "rules.yaml").add("--sink", "csv").add("--sink", "parquet?interval=1s");
    job.complete(TIMEOUT);

    let url = |page: usize| format!("http://{HOST}/{page}");
    let second_title = |page: usize| match (page % 2, REVISITED.contains(&page)) {
        (0, _) => String::new(),
        (_, true) => format!("changed {page}"),
        (_, false) => "new".to_owned(),
    };
    let visits =
        (0..PAGES).flat_map(|page| [(url(page), format!("old {page}")), (url(page), second_title(page))]);
    let records = assert_output(&job.out(), visits);
    for page in 0..PAGES {
        let history = records.all.iter().filter(|record| record.url() == url(page));
        let changes: Vec<&str> = history.map(|record| record.text("change")).collect();
        assert_eq!(changes, ["new", if page % 2 == 0 { "unchanged" } else { "changed" }], "page {page}");
        let hits = site.log().hits(HOST, &format!("/{page}"));
        assert_eq!(hits, usize::from(!REVISITED.contains(&page)), "page {page}");
    }
}

#[test]
fn a_node_opens_and_finishes_its_job() {
    let (cluster, root) = start_node(2);
    assert_replicated_state(&cluster);
    assert_fencing_token_grows(&cluster);
    assert_eq!(job_counts(&cluster), (FETCHED, PAGES - FETCHED));

    // An export would wait for the absent worker.
    let status = cluster.status().unwrap();
    stdout(&cluster, &format!("cluster remove {}", status["nodes"][1]["id"]));

    let job = json(&cluster, "job show site");
    let site = job["seeds"][0].as_str().unwrap().strip_suffix("/0").unwrap();
    let fetched = (0..FETCHED).map(|page| (format!("{site}/{page}"), format!("old {page}")));
    let out = root.join("out");
    let visits = finish_job(&cluster, &out);
    assert_output(&out, fetched.chain(visits));
}

#[test]
fn a_snapshot_restores_and_requeues_the_fetched_pages() {
    let dir = tempfile::tempdir().unwrap();
    unpack(2, "snapshot.tar.gz", dir.path());
    let cluster = Cluster::restored("latest", &dir.path().join("snapshot"));
    assert_replicated_state(&cluster);
    assert_fencing_token_grows(&cluster);
    assert_eq!(job_counts(&cluster), (0, PAGES));
}

#[test]
fn a_snapshot_restores_and_finishes_its_job() {
    let mut cluster = Cluster::empty(true);
    let root = cluster.next_dir().parent().unwrap().to_owned();
    unpack(2, "snapshot.tar.gz", &root);
    let [from, into] = [root.join("snapshot"), cluster.next_dir()].map(|path| path.display().to_string());
    // With --exported, the fetched pages are not requested again: their port may belong to something else by now.
    run(["snapshot", "restore", "latest", "--insecure", "--exported", "--from", &from, "--data-dir", &into])
        .expect_code(0);
    cluster.join();
    cluster.wait_for_voters(1);
    assert_eq!(job_counts(&cluster), (FETCHED, PAGES - FETCHED));

    let out = root.join("out");
    let visits = finish_job(&cluster, &out);
    assert_output(&out, visits);
}
