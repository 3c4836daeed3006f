//! The latest response to each request of a crawl, from its WARC files.

use std::{
    collections::HashMap, fs::File, io::Write as _, ops::Range, os::unix::fs::FileExt as _, path::Path,
};

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_results::{Lines, PAGES_FILE};
use dolomedes_rules::RequestRecord;
use http::{HeaderMap, HeaderName, HeaderValue};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    archive::{Capture, MAX_BODY, Reader},
    sink::files_below,
};

/// What the archive has for a request.
pub enum Archived {
    /// A whole response.
    Response {
        /// Its status.
        status: u16,
        /// Its headers.
        headers: HeaderMap,
        /// With its content codings.
        body: Bytes,
        /// When it was fetched.
        date: String,
    },
    /// robots.txt disallowed it.
    Disallowed,
    /// `--purpose` has withheld it.
    Reserved,
    /// It was never made, or its last attempt failed.
    Missing,
}

enum Entry {
    Stored { status: u16, head: Range<u64>, body: Range<u64> },
    Disallowed,
    Failed,
    Reserved,
}

/// The responses, unpacked into a temporary file.
pub struct Replay {
    file: File,
    length: u64,
    entries: HashMap<u128, Entry>,
    /// By URL, its only request, if that is a GET. An edit of the rules may give such a request another id.
    sole_requests: HashMap<u128, Option<u128>>,
}

fn key(url: &str, request: Option<&RequestRecord>) -> u128 {
    key_by_id(url, request.map_or("", |it| &it.id))
}

fn key_by_id(url: &str, request_id: &str) -> u128 {
    xxh3_128(format!("{url} {request_id}").as_bytes())
}

impl Replay {
    /// Reads the output directory of a crawl. `progress` gets each WARC file.
    pub fn open(out: &Path, progress: &dyn Fn(&Path)) -> anyhow::Result<Self> {
        let mut paths = files_below(&out.join("warc"))?;
        paths.retain(|path| path.to_string_lossy().ends_with(".warc.gz"));
        paths.sort();
        anyhow::ensure!(
            !paths.is_empty(),
            "`{}` has no WARC files; use --refresh, which downloads the pages again",
            out.display()
        );

        let mut replay = Self {
            file: tempfile::tempfile_in(out)?,
            length: 0,
            entries: HashMap::new(),
            sole_requests: HashMap::new(),
        };
        let mut bodies = HashMap::new();
        for path in paths {
            progress(&path);
            let unreadable = || format!("cannot unpack `{}`", path.display());
            let mut reader = Reader::open(&path).with_context(unreadable)?;
            while let Some(capture) = reader.next_capture().with_context(unreadable)? {
                replay.add(capture, &mut bodies).with_context(unreadable)?;
            }
        }
        replay.add_failures(&out.join(PAGES_FILE))?;
        Ok(replay)
    }

    fn append(&mut self, bytes: &[u8]) -> std::io::Result<Range<u64>> {
        self.file.write_all(bytes)?;
        let start = self.length;
        self.length += bytes.len() as u64;
        Ok(start..self.length)
    }

    fn add(&mut self, capture: Capture, bodies: &mut HashMap<u128, Range<u64>>) -> anyhow::Result<()> {
        let digest = xxh3_128(capture.digest.as_bytes());
        if let Some(body) = &capture.body {
            bodies.insert(digest, self.append(body)?);
        }
        if capture.is_rendering_input || capture.status == 304 {
            return Ok(());
        }

        let mut head = capture.date.into_bytes();
        for (name, value) in &capture.headers {
            head.extend([b"\n", name.as_str().as_bytes(), b"\n", value.as_bytes()].concat());
        }
        let entry = match bodies
            .get(&digest)
            .filter(|body| !capture.truncated && body.end - body.start <= MAX_BODY)
        {
            Some(body) => {
                Entry::Stored { status: capture.status, head: self.append(&head)?, body: body.clone() }
            }
            None => Entry::Failed,
        };
        let own = key(capture.url.as_str(), capture.request.as_ref());
        self.entries.insert(own, entry);
        let is_get = capture.request.is_none_or(|request| request.body().is_none());
        self.sole_requests
            .entry(key(capture.url.as_str(), None))
            .or_insert(Some(own))
            .take_if(|known| *known != own || !is_get);
        Ok(())
    }

    /// Only the records know that a response was a ban notice, or that a later request got none.
    fn add_failures(&mut self, path: &Path) -> anyhow::Result<()> {
        let mut failures = HashMap::new();
        Lines::open(path)?.each_record(|_, record| {
            let own = key_by_id(&record.url, record.request_id());
            match record.error.as_deref() {
                Some("not_archived" | "unlinked") => return,
                None
                | Some(
                    "status_400" | "status_401" | "status_403" | "status_404" | "status_410"
                    | "redirect_scheme" | "callback_failed",
                ) => failures.remove(&own),
                Some("reserved") => failures.insert(own, Entry::Reserved),
                Some("robots") => failures.insert(own, Entry::Disallowed),
                Some(_) => failures.insert(own, Entry::Failed),
            };
        })?;
        self.entries.extend(failures);
        Ok(())
    }

    fn read(&self, place: &Range<u64>) -> std::io::Result<Vec<u8>> {
        let mut bytes = vec![0; (place.end - place.start) as usize];
        self.file.read_exact_at(&mut bytes, place.start)?;
        Ok(bytes)
    }

    /// `is_plain`: the request is a GET whose response depends only on its URL.
    pub fn get(
        &self,
        url: &str,
        request: Option<&RequestRecord>,
        is_plain: bool,
    ) -> anyhow::Result<Archived> {
        let sole = self.sole_requests.get(&key(url, None)).copied().flatten().filter(|_| is_plain);
        let (status, head, body) =
            match self.entries.get(&key(url, request)).or_else(|| self.entries.get(&sole?)) {
                Some(Entry::Stored { status, head, body }) => {
                    (*status, self.read(head)?, self.read(body)?.into())
                }
                Some(Entry::Reserved) => return Ok(Archived::Reserved),
                Some(Entry::Disallowed) => return Ok(Archived::Disallowed),
                Some(Entry::Failed) | None => return Ok(Archived::Missing),
            };

        let mut lines = head.split(|byte| *byte == b'\n');
        let date = String::from_utf8_lossy(lines.next().unwrap_or_default()).into_owned();
        let mut headers = HeaderMap::new();
        while let (Some(name), Some(value)) = (lines.next(), lines.next()) {
            headers.append(HeaderName::from_bytes(name)?, HeaderValue::from_bytes(value)?);
        }
        Ok(Archived::Response { status, headers, body, date })
    }
}
