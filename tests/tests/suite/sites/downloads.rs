//! A download that breaks off is continued, but never with the bytes of another file.

use dolomedes_tests::{
    process::Job,
    site::{Answer, Reply, Request, Script, Site},
};

use crate::mini::DEADLINE;

const LENGTH: usize = 3 << 20;

fn file(version: u64) -> Vec<u8> {
    let mut bytes = vec![0; LENGTH];
    fastrand::Rng::with_seed(version).fill(&mut bytes);
    bytes
}

/// Sends at most `most` bytes of a version of the file, from where `Range` says. It ignores `If-Range`.
fn part(request: &Request, version: u64, most: usize) -> Answer {
    let range = request.header("range").and_then(|range| range.strip_circumfix("bytes=", '-'));
    let from: usize = range.map_or(0, |from| from.parse().unwrap());
    let status = match range {
        Some(_) => format!("206 Partial Content\r\nContent-Range: bytes {from}-{}/{LENGTH}", LENGTH - 1),
        None => "200 OK".to_owned(),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/zip\r\nETag: \"{version}\"\r\nContent-Length: {}\r\n\r\n",
        LENGTH - from
    );
    Script::new().send(head).send(file(version)[from..LENGTH.min(from + most)].to_vec()).into()
}

#[test]
fn a_broken_download_gives_the_same_record_as_a_whole_one() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/whole" => part(request, 1, LENGTH),
        "/broken" => part(request, 1, 1_200_000),
        "/replaced" if request.visit == 1 => part(request, 2, 1_200_000),
        "/replaced" => part(request, 1, LENGTH),
        _ => Reply::not_found().into(),
    });
    let mut job = Job::new(&site);
    for path in ["/whole", "/broken", "/replaced"] {
        job.seed(site.url("a.test", path));
    }
    let summary = job.flag("--warc").complete(DEADLINE).summary();
    assert_eq!(summary["complete"], true, "{summary}");
    let records = job.records();
    let digest = |path| records.at(&site.url("a.test", path)).text("digest");
    assert_eq!([digest("/broken"), digest("/replaced")], [digest("/whole"); 2]);
    assert_eq!(records.at(&site.url("a.test", "/broken")).0["attempt"], 1);
}
