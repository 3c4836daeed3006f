//! Seed files, credentials and export directories of cluster jobs.

use std::{fs, io::Write as _, process::Stdio, time::Duration};

use dolomedes_tests::{
    process::Job,
    site::{Reply, Request},
};
use serde_json::{Value, json};

use crate::jobs::{DEADLINE, Lab};

const SUBMIT: [&str; 6] = [
    "submit",
    "--name=list",
    "--resolve=*.test=127.0.0.1",
    "--allow-net=127.0.0.0/8",
    "--delay=0s",
    "--json",
];

fn lab(nodes: usize) -> Lab {
    let lab = Lab::new(nodes);
    for host in ["a.test", "b.test"] {
        lab.site.host(host, |request: &Request| Reply::page(&request.path, ["/"]));
    }
    lab
}

#[test]
fn a_seed_file_can_be_repeated_and_extended() {
    let lab = lab(2);
    let (a, b) = (lab.site.url("a.test", "/"), lab.site.url("b.test", "/"));
    let file = lab.dir.path().join("seeds.csv");
    let submit = |text: &str, flag: &str| {
        fs::write(&file, text).unwrap();
        lab.job(&[&SUBMIT[..], &["--seeds", file.to_str().unwrap(), flag]].concat())
    };
    submit("# nothing\n", "--wait").expect_code(2).says(&["no URL"]);
    let text = format!("\u{feff}id;url\r\n1;{a}\r\n2;n/a\r\n3;{a}?utm_source=x\r\n");
    let first = submit(&text, "--wait").expect_code(0).says(&["seeds.csv line 3"]);
    assert_eq!(first.summary()["seed_file"], json!({"added": 1, "known": 1, "skipped": 1}));
    assert_eq!(submit(&text, "--wait").expect_code(0).summary()["seed_file"]["added"], 0);

    submit(&b, "--warc").expect_code(1).says(&["other options"]);
    let text = format!("{b}\n{}x", b.replace("://", "://user:hunter2@"));
    let joined = submit(&text, "--wait").expect_code(0).says(&["already exists", "credentials"]);
    assert!(!joined.stderr.contains("hunter2"));
    assert_eq!(lab.export("list").0.pages(), [a, b.clone()].into());
    lab.job(&["cancel", "list"]).expect_code(0);
    submit(&b, "--wait").expect_code(1).says(&["cancelled"]);
}

#[test]
fn wait_covers_seeds_that_arrive_after_the_job_drained() {
    let lab = lab(1);
    let mut command = lab.cluster.prepared(&[&["job"], &SUBMIT[..], &["--seeds=-", "--wait"]].concat());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(lab.site.url("a.test", "/\n").repeat(5_010).as_bytes()).unwrap();
    lab.wait_for_state("list", "finished");
    input.write_all(lab.site.url("b.test", "/").as_bytes()).unwrap();
    drop(input);
    let shown: Value = serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!((&shown["state"], &shown["pages"]), (&json!("finished"), &json!(2)));
    assert_eq!(shown["seed_file"], json!({"added": 2, "known": 5_009, "skipped": 0}));
}

#[test]
fn credentials_are_not_shown() {
    let lab = lab(1);
    let url = lab.site.url("127.0.0.1", "/").replace("://", "://user:hunter2@");
    let flags = ["--seed", &url, "--proxy", &url, "--header=Cookie: id=hunter2", "--traps=off"];
    lab.job(&[&SUBMIT[..], &flags].concat()).expect_code(0);
    for args in [&["show", "list", "--json"][..], &["list", "--json"], &["submit", &url]] {
        let finished = lab.job(args);
        let output = finished.stdout + &finished.stderr;
        assert!(output.contains("REDACTED") && !output.contains("hunter2"), "{output}");
    }
}

#[test]
fn exports_and_crawls_do_not_replace_each_other() {
    let lab = lab(1);
    let web = lab.web(107, 1, 3, Duration::ZERO);
    lab.submit("docs", &web, &[]);
    let exported = lab.assert_whole("docs", &web);
    let mut crawl = Job::new(&lab.site);
    crawl.seed(lab.site.url("a.test", "/")).complete(DEADLINE);
    let out = crawl.out().display().to_string();
    for legacy in [false, true] {
        if legacy {
            for dir in [&crawl.out(), &exported] {
                fs::remove_file(dir.join(".dolomedes-owner")).unwrap();
            }
        }
        lab.job(&["export", "docs", "--replace", "--out", &out]).expect_code(1).says(&[&out, "belongs to"]);
        assert_eq!(crawl.records().pages().len(), 1);
        lab.assert_whole("docs", &web);
    }
    let exported = exported.to_str().unwrap();
    crawl.set("--out", exported).flag("--fresh").run(DEADLINE).expect_code(1).says(&[exported, "an export"]);
    let resumed = crawl.set("--out", out).unset("--fresh").complete(DEADLINE);
    assert_eq!(resumed.summary()["already_finished"], true, "a refused --fresh deletes nothing");
}
