//! Credentials reach only their recipients and appear in no output.

use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::{process, warc};

use crate::mini::crawl;

/// Hosts whose titles list the credential headers that they received.
fn site() -> Site {
    let site = Site::start();
    site.hosts_under(".test", |request: &Request| {
        let names = ["authorization", "cookie", "x-api-key"];
        let got: Vec<&str> = names.into_iter().filter(|name| request.header(name).is_some()).collect();
        match request.path.as_str() {
            "/away" => Reply::redirect(302, request.origin_of("other.test")),
            _ => Reply::page(&format!("got {got:?}"), ["/away".into(), request.origin_of("named.test")]),
        }
    });
    site
}

#[test]
fn a_crawl_sends_credentials_to_seeds_and_named_hosts_only() {
    let site = site();
    let done = crawl(&site, [site.url("me:hunter2@a.test", "/")], |job| {
        job.set("--scope", "any").set("--credentials-host", site.url("named.test", "/")).flag("--warc");
        job.add("--header", "Cookie: s=hunter2").add("--header", "X-Api-Key: hunter2");
    });
    let all = r#"got ["authorization", "cookie", "x-api-key"]"#;
    let titles =
        ["a.test", "named.test", "other.test"].map(|host| done.records.at(&site.url(host, "/")).title());
    assert_eq!(titles, [all, all, "got []"]);

    let archive = warc::read(&done.job.out().join("warc")).unwrap();
    let mut output: String = archive.iter().map(|record| String::from_utf8_lossy(&record.block)).collect();
    assert!(output.contains("x-api-key:"));
    output += &format!("{:?}{}", done.records.all, done.finished.diagnostics());
    assert!(!output.contains("hunter2") && !output.contains("bWU6aHVudGVyMg"), "{output}");
}

#[test]
fn fetch_keeps_credentials_from_a_redirect_target() {
    let site = site();
    let fetch = |path, output| {
        let url = site.url("me:hunter2@a.test", path);
        let network = ["--resolve", "*.test=127.0.0.1", "--allow-net", "127.0.0.0/8"];
        process::run(["fetch", &url, output, "--header", "Cookie: s=1"].into_iter().chain(network))
            .expect_code(0)
            .stdout
    };
    assert!(fetch("/", "--body").contains(r#"got ["authorization", "cookie"]"#));
    assert!(fetch("/away", "--body").contains("got []"));
    assert!(!fetch("/", "--json").contains("hunter2"));
}
