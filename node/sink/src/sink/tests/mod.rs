//! Sinks and delivery together with a real spool, on real files.

mod columns;
mod crash;
mod files;
mod ownership;
mod read;
mod warc;

use std::{
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use dolomedes_machine::command::{Consumer, LeaseRef, MessageId, Outcome};
use dolomedes_storage::spool::{Spool, SpoolOptions};
use http::{HeaderMap, HeaderValue};
use tempfile::TempDir;
use url::Url;

use super::*;
use crate::{
    record::{Envelope, Exchange},
    sink::{
        files::destination::{Files, INTAKE},
        pipeline::destination::Destination as _,
    },
};

/// A data directory and an OUT.
struct TestDirs {
    dir: TempDir,
}

impl TestDirs {
    fn new() -> Self {
        // Prefer tmpfs: many small syncs are slow on a disk, and crashes are simulated anyway.
        Self { dir: TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap() }
    }

    fn out(&self) -> PathBuf {
        self.dir.path().join("out")
    }

    fn pages(&self) -> PathBuf {
        self.out().join("pages.jsonl")
    }

    fn offsets_dir(&self) -> PathBuf {
        self.dir.path().join("data/sinks")
    }

    fn spool_dir(&self) -> PathBuf {
        self.dir.path().join("data/spool")
    }

    fn offsets(&self) -> CommittedOffsets {
        CommittedOffsets::open(&self.offsets_dir()).unwrap()
    }

    fn spool(&self) -> Spool {
        let options = SpoolOptions { segment_bytes: 4_000, max_bytes: 1 << 20, buffer_bytes: 500 };
        Spool::open(&self.spool_dir(), options).unwrap().0
    }

    fn sinks(&self, offsets: &CommittedOffsets, with_warc: bool) -> Result<Vec<Box<dyn Sink>>> {
        let mut sinks: Vec<Box<dyn Sink>> = vec![Box::new(JsonLines::open(&self.out(), offsets)?)];
        if with_warc {
            let options = WarcOptions { rotate_bytes: 6_000, ..WarcOptions::default() };
            sinks.push(Box::new(Warc::open(&self.out(), offsets, options)?));
        }
        Ok(sinks)
    }

    fn files(&self, spool: &Spool, with_warc: bool) -> Result<Files> {
        let offsets = CommittedOffsets::open(&self.offsets_dir())?;
        Files::new(&spool.reader(), self.sinks(&offsets, with_warc)?, &offsets)
    }

    /// The running pipeline of the default files.
    fn outputs(&self) -> (Outputs, Spool) {
        let (offsets, out, sinks) = (self.offsets(), self.out(), SinkConfig::default());
        let settings = SinkSettings { sinks: &sinks, out: &out, rules: None, ca_file: None };
        let origin = Origin {
            keeps_earlier: false,
            job: "test".into(),
            id: 1,
            node: None,
            spool: self.spool_dir(),
            checksums: None,
        };
        Outputs::open(settings, origin, &offsets, self.sinks(&offsets, true).unwrap()).unwrap()
    }

    fn lines(&self) -> Vec<String> {
        fs::read_to_string(self.pages()).unwrap().lines().map(str::to_owned).collect()
    }

    fn warcs(&self) -> Vec<PathBuf> {
        let mut files: Vec<_> = fs::read_dir(self.out().join("warc"))
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.to_str().unwrap().ends_with(".warc.gz"))
            .collect();
        files.sort();
        files
    }
}

fn line(number: u64) -> String {
    format!("{{\"n\":{number}}}")
}

/// The record of page `number`, whose body is `body`.
fn envelope(number: u64, body: &[u8]) -> Envelope {
    let mut headers = HeaderMap::new();
    headers.insert("content-type", HeaderValue::from_static("text/html; charset=utf-8"));
    let url = format!("http://www.example.com/page/{number}?b=2&a=1");
    Envelope {
        queue: 3,
        consumer: Consumer { node: 1, epoch: 7 },
        lease: LeaseRef { key: Bytes::from_static(b"http://www.example.com"), fence: 11 },
        message: MessageId { index: number, ordinal: 0 },
        attempt: 1,
        class: crate::totals::Class::Ok,
        outcome: Outcome::Done { units: 1, bytes: body.len() as u64 },
        pace: None,
        line: line(number).into(),
        exchange: Some(exchange(&url, number, 200, &headers, body)),
    }
}

fn exchange(url: &str, number: u64, status: u16, headers: &HeaderMap, body: &[u8]) -> Exchange {
    let parsed = Url::parse(url).unwrap();
    Exchange {
        url: url.to_owned(),
        fetched_at_ms: 1_796_083_200_000 + number,
        took_ms: 12,
        remote_ip: Some([192, 0, 2, 1].into()),
        protocols: vec!["http/1.1".into()],
        request_head: format!(
            "GET {} HTTP/1.1\r\nhost: example.com\r\n\r\n",
            &parsed[url::Position::BeforePath..url::Position::AfterQuery]
        )
        .into(),
        response_head: response_head(status, headers),
        body: Bytes::copy_from_slice(body),
        truncated: None,
        decoded_digest: Some(crate::record::blake3_digest(body)),
        via: Some("http://www.example.com/".into()),
        depth: 2,
    }
}

fn response_head(status: u16, headers: &HeaderMap) -> Bytes {
    let mut head = format!("HTTP/1.1 {status} Reason\r\n").into_bytes();
    for (name, value) in headers {
        head.extend([format!("{name}: ").as_bytes(), value.as_bytes(), b"\r\n"].concat());
    }
    [&head[..], b"\r\n"].concat().into()
}

fn append(spool: &mut Spool, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        spool
            .append(&envelope(number, format!("body of {number}").as_bytes()).encode(Default::default()))
            .unwrap();
    }
    spool.sync().unwrap();
}

fn record(spool: &Spool, seq: u64) -> Record {
    let entries = spool.reader().read(seq, seq, 1).unwrap();
    Record::decode(&entries[0], &spool.reader(), &INTAKE).unwrap()
}

/// Writes and syncs all records that `files` lack.
fn deliver_all(files: &mut Files, spool: &Spool) {
    for seq in files.committed() + 1..=spool.last_seq() {
        files.append(&record(spool, seq)).unwrap();
    }
    files.sync(spool.last_seq()).unwrap();
}

fn size(path: &Path) -> u64 {
    fs::metadata(path).unwrap().len()
}
