//! S3 servers that are slow or stall.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use dolomedes_tests::{
    cluster::TIMEOUT,
    process::Job,
    say,
    shop::Shop,
    site::{Random, Reply, Request, Site},
    warc,
};

use super::{bytes_in, crawl};

/// Points `job` at a store that reads `rate` bytes per second from one connection at a time, and ignores the first
/// `unanswered` uploads of records. Returns the directory of its objects.
pub(super) fn store(job: &mut Job, rate: u32, mut unanswered: usize, variables: &[&str]) -> PathBuf {
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), job.dir().join("store"));
    let endpoint = format!("AWS_ENDPOINT_URL_S3=http://{}", listener.local_addr().unwrap());
    job.through(
        [&["env", &endpoint, "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"][..], variables].concat(),
    );
    let root = dir.clone();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            // The client repeats an upload that fails.
            let _ = answer(&socket, &root, rate, &mut unanswered);
        }
    });
    dir
}

fn answer(mut socket: &TcpStream, root: &Path, rate: u32, unanswered: &mut usize) -> io::Result<()> {
    let (mut reader, mut head, mut body) = (BufReader::new(socket), String::new(), Vec::new());
    while reader.read_line(&mut head)? > 2 {}
    let length =
        head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    while body.len() < length {
        let mut chunk = vec![0; (length - body.len()).min(rate as usize / 10)];
        reader.read_exact(&mut chunk)?;
        thread::sleep(Duration::from_secs(chunk.len() as u64) / rate);
        body.append(&mut chunk);
    }
    if let Some(name) = head.strip_prefix("PUT /").and_then(|rest| rest.split(' ').next()) {
        if name.ends_with(".jsonl") && *unanswered > 0 {
            *unanswered -= 1;
            return reader.read_to_end(&mut body).map(drop);
        }
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap())?;
        fs::write(path, body)?;
    }
    socket.write_all(b"HTTP/1.1 200 OK\r\netag: 1\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
}

fn pages_in(bucket: &Path) -> usize {
    let files = bucket.join("jsonl/pages").read_dir().unwrap();
    files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap().lines().count()).sum()
}

#[test]
fn a_stalled_upload_is_repeated() {
    let site = Site::start();
    let mut job = crawl(&site, Shop { pages: 5, items: 0 }, &["s3://results"]);
    let objects = store(&mut job, 500_000, 1, &["AWS_READ_TIMEOUT=2s"]);
    job.complete(TIMEOUT);
    assert_eq!(pages_in(&objects.join("results")), 5);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_crawl_of_100_mib_reaches_a_store_that_accepts_500_kb_per_second() {
    const FILES: usize = 400;
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path[1..].parse() {
        Ok(number) => {
            let mut random = Random::new(number);
            let noise: Vec<u8> = (0..256 << 10).map(|_| random.below(256) as u8).collect();
            Reply::with("application/octet-stream", noise)
        }
        Err(_) if request.path == "/" => Reply::page("Files", (1..=FILES).map(|number| format!("/{number}"))),
        Err(_) => Reply::not_found(),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--warc").set("--traps", "off").set("--sink", "s3://results");
    job.unset("--first-byte-timeout").unset("--idle-timeout").unset("--total-timeout");
    let bucket = store(&mut job, 500_000, 0, &[]).join("results");
    let took = job.complete(Duration::from_secs(600)).took;
    let bytes = bytes_in(&bucket.join("warc"));
    say(format_args!("{} MiB arrived in {took:.0?}", bytes >> 20));
    assert!(bytes >= 100 << 20 && pages_in(&bucket) == FILES + 1);
    assert_eq!(warc::violations(&warc::read(&bucket.join("warc")).unwrap(), &job.records()), [""; 0]);
}
