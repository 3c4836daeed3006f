//! Data written by e831a08, the release of cluster version 3. Its rules have keys, and its job has two shards.

use std::{fs, path::Path};

use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT},
    outcome::Records,
    process::Job,
    site::{Reply, Request, Site},
    wait::eventually,
    warc,
};
use serde_json::{Value, json};

use super::{
    FETCHED, HOST, PAGES, assert_replicated_state, json, start_node, stdout, unpack,
    version_2::{assert_fencing_token_grows, columns, sorted},
};

/// The items of a rule, in the order in which they were written.
fn items(out: &Path, rule: &str) -> Vec<Value> {
    let mut items = Vec::new();
    for line in fs::read_to_string(out.join("items.jsonl")).unwrap().lines() {
        let item: Value = serde_json::from_str(line).unwrap();
        if item["rule"] == rule {
            items.push(item);
        }
    }
    items
}

/// The URLs of the job that are done, and those that are queued.
fn job_counts(cluster: &Cluster) -> Value {
    let job = json(cluster, "job show site");
    assert_eq!(job["options"]["shards"], 2);
    json!([job["done"], job["ready"]])
}

#[test]
fn a_killed_recrawl_keeps_the_keys_of_its_round() {
    let site = Site::start();
    site.host(HOST, |request: &Request| match request.path[1..].parse::<usize>() {
        Err(_) => Reply::not_found(),
        Ok(page) if page % 2 == 0 => Reply::page(&format!("old {page}"), [""; 0]),
        Ok(page) => Reply::page(&format!("new {page}"), [""; 0]),
    });
    let mut job = Job::new(&site);
    unpack(3, "crawl.tar.gz", job.dir());
    let delivered = Records::read(&job.out()).unwrap().len();
    assert!((PAGES + 1..PAGES + FETCHED).contains(&delivered), "some records must be in the spool only");
    job.seed(format!("http://{HOST}/0")).set("--proxy", site.url("127.0.0.1", ""));
    job.flag("--warc").flag("--refresh").set("--rules", "rules.yaml");
    job.add("--sink", "csv").add("--sink", "parquet?interval=1s");
    job.complete(TIMEOUT);

    let out = job.out();
    assert_eq!(Records::read(&out).unwrap().len(), 2 * PAGES);
    let headings = items(&out, "heading");
    let mut texts = Vec::new();
    for page in 0..PAGES {
        let url = format!("http://{HOST}/{page}");
        let is_changed = page >= FETCHED && page % 2 == 1;
        let rounds: Vec<&Value> = headings.iter().filter(|item| item["url"] == url).collect();
        let [first, second] = rounds[..] else { panic!("page {page} has the items {rounds:?}") };
        assert_eq!((&first["change"], &first["id"]), (&json!("new"), &second["id"]), "page {page}");
        assert_eq!(second["change"], if is_changed { "changed" } else { "unchanged" }, "page {page}");
        assert_eq!(second["changed_fields"], if is_changed { json!(["text"]) } else { Value::Null });
        assert_eq!(site.log().hits(HOST, &format!("/{page}")), usize::from(page >= FETCHED), "page {page}");
        texts.push((url.clone(), format!("old {page}")));
        texts.push((url, format!("{} {page}", if is_changed { "new" } else { "old" })));
    }
    // Page 0 claimed the shared key of this round before the kill, so no later page gets it.
    let footers = items(&out, "footer");
    assert_eq!(footers.iter().map(|item| &item["change"]).collect::<Vec<_>>(), ["new", "unchanged"]);

    let texts = sorted(texts);
    assert_eq!(columns(&out.join("csv"), "csv", ["url", "title"]), texts);
    assert_eq!(columns(&out.join("parquet/items/heading"), "parquet", ["_url", "text"]), texts);
}

#[test]
fn a_node_finishes_its_sharded_job_beside_one_whose_rules_are_now_refused() {
    let (cluster, root) = start_node(3);
    assert_replicated_state(&cluster);
    assert_fencing_token_grows(&cluster);
    assert_eq!(job_counts(&cluster), json!([FETCHED, PAGES - FETCHED]));
    // An export would wait for the absent worker.
    stdout(&cluster, &format!("cluster remove {}", cluster.status().unwrap()["nodes"][1]["id"]));

    stdout(&cluster, "job resume sum");
    eventually("the job with a huge template fails", TIMEOUT, || {
        let job = json(&cluster, "job show sum");
        if job["state"] == "failed" && job.to_string().contains("over 4,000") { Ok(()) } else { Err(job) }
    });

    let site = Site::start();
    site.host(HOST, |_: &Request| Reply::page("new 99", [""; 0]));
    let added = site.url(HOST, "/added");
    stdout(&cluster, &format!("job add-seeds site {added}"));
    stdout(&cluster, "job resume site");
    stdout(&cluster, "job wait site");
    let out = root.join("out");
    cluster.command(&["job", "export", "site", "--out", out.to_str().unwrap()]).expect_code(0);

    // A stored URL cannot hold the port of a test site, so the queued ones have port 0, and each ends in a failure record.
    let records = Records::read(&out).unwrap().checked();
    assert_eq!(records.len(), PAGES + 1);
    assert_eq!(records.at(&added).title(), "new 99");
    let seeds = json(&cluster, "job show site")["seeds"].clone();
    for page in 0..FETCHED {
        assert_eq!(records.at(seeds[page].as_str().unwrap()).title(), format!("old {page}"));
    }
    for page in FETCHED..PAGES {
        assert_eq!(records.at(&format!("http://h{page}.test:0/{page}")).status(), None);
    }
    assert_eq!(warc::violations(&warc::read(&out).unwrap(), &records), [""; 0]);
    assert_eq!(items(&out, "heading").len(), FETCHED + 1);
    assert_eq!(items(&out, "footer").len(), 1, "the shards share the key");
}

#[test]
fn a_snapshot_restores_its_shards_and_requeues_the_fetched_pages() {
    let dir = tempfile::tempdir().unwrap();
    unpack(3, "snapshot.tar.gz", dir.path());
    let cluster = Cluster::restored("latest", &dir.path().join("snapshot"));
    assert_replicated_state(&cluster);
    assert_fencing_token_grows(&cluster);
    assert_eq!(job_counts(&cluster), json!([0, PAGES]));
}
