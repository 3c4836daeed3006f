//! What the rounds of a crawl have found at each URL.

use std::{
    collections::{BTreeMap, HashSet},
    fs::File,
    io::{BufRead as _, BufReader, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use dolomedes_document::url::{CanonicalRules, canonicalize};
use serde::Deserialize;
use url::Url;

const RECORDS: &str = "pages.jsonl";
const MAX_HOPS: usize = 32;

#[derive(Deserialize)]
struct Record {
    url: String,
    requested_url: Option<String>,
    status: Option<u16>,
    error: Option<String>,
    outcome: String,
    hops: u32,
    title: Option<String>,
    charset: Option<String>,
    digest: Option<String>,
    redirect_to: Option<String>,
    referrer: Option<String>,
    file: Option<String>,
    file_name: Option<String>,
    render: Option<serde::de::IgnoredAny>,
    #[serde(default)]
    external: bool,
    #[serde(default)]
    shortfalls: Vec<Shortfall>,
    content: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Shortfall {
    pub kind: String,
    pub cause: String,
}

/// The last good response for a URL.
pub(crate) struct Body {
    /// The base of its links.
    pub url: Url,
    /// Below the output directory. `None` if the record has the content instead.
    pub file: Option<String>,
    pub file_name: Option<String>,
    pub charset: Option<String>,
    pub title: Option<String>,
    pub digest: Option<String>,
    /// The offset of its record.
    offset: u64,
}

impl Body {
    pub(crate) fn extension(&self) -> &str {
        self.file.as_deref().and_then(|file| file.rsplit_once('.')).map_or("", |(_, it)| it)
    }
}

/// A URL, as of its latest record.
pub(crate) struct Entry {
    pub url: String,
    pub status: Option<u16>,
    pub error: Option<String>,
    pub shortfall: Option<Shortfall>,
    pub redirect_to: Option<String>,
    pub referrer: Option<String>,
    pub is_seed: bool,
    pub is_hop: bool,
    /// Whether it is HTML.
    pub is_page: bool,
    pub is_external: bool,
    /// It outlasts later failures.
    pub body: Option<Body>,
}

impl Entry {
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.status, Some(404 | 410))
    }

    pub(crate) fn is_live(&self) -> bool {
        self.error.is_none() && self.redirect_to.is_none()
    }
}

/// The URLs in an output directory.
pub struct Index {
    pub(crate) out: PathBuf,
    pub(crate) entries: BTreeMap<String, Entry>,
    /// The first page that a seed has led to.
    pub(crate) start: Option<Url>,
    rules: CanonicalRules,
}

fn each_record(out: &Path, mut visit: impl FnMut(u64, Record)) -> anyhow::Result<()> {
    let path = out.join(RECORDS);
    let unreadable = || format!("cannot read `{}`", path.display());
    let mut offset = 0;
    for line in BufReader::new(File::open(&path).with_context(unreadable)?).split(b'\n') {
        let line = line.with_context(unreadable)?;
        visit(offset, serde_json::from_slice(&line).with_context(unreadable)?);
        offset += line.len() as u64 + 1;
    }
    Ok(())
}

impl Index {
    /// `rules` are those of the crawl.
    pub fn read(out: &Path, rules: CanonicalRules) -> anyhow::Result<Self> {
        // The first copies of a ban notice were taken for pages.
        let mut notices = HashSet::new();
        each_record(out, |_, record| {
            if record.error.as_deref() == Some("host_blocked") {
                notices.extend(record.digest);
            }
        })?;

        let mut index = Self { out: out.to_owned(), entries: BTreeMap::new(), start: None, rules };
        each_record(out, |offset, record| {
            if record.error.is_some() || record.digest.as_ref().is_none_or(|it| !notices.contains(it)) {
                index.add(offset, record);
            }
        })?;
        Ok(index)
    }

    fn add(&mut self, offset: u64, record: Record) {
        let Ok(url) = Url::parse(record.requested_url.as_ref().unwrap_or(&record.url)) else { return };
        let is_seed = record.referrer.is_none() && record.outcome != "sitemap";
        if is_seed && record.error.is_none() && record.redirect_to.is_none() {
            self.start.get_or_insert_with(|| url.clone());
        }

        let is_page = record.charset.is_some() && record.outcome == "fetched";
        let mut body = self.entries.remove(&record.url).and_then(|entry| entry.body);
        if record.error.is_none() && (record.file.is_some() || record.content.is_some()) {
            let charset = if record.render.is_some() { Some("utf-8".to_owned()) } else { record.charset };
            body = Some(Body {
                url,
                file: record.file,
                file_name: record.file_name,
                charset,
                title: record.title,
                digest: record.digest,
                offset,
            });
        }
        let entry = Entry {
            url: record.url.clone(),
            status: record.status,
            error: record.error,
            shortfall: record.shortfalls.into_iter().next(),
            // A page with a refresh is still a page.
            redirect_to: record.redirect_to.filter(|_| record.outcome == "redirected"),
            referrer: record.referrer,
            is_seed,
            is_page,
            is_hop: record.hops > 0,
            is_external: record.external,
            body,
        };
        self.entries.insert(record.url, entry);
    }

    fn get(&self, url: &Url) -> Option<&Entry> {
        if let Some(entry) = self.entries.get(&url[..url::Position::AfterQuery]) {
            return Some(entry);
        }
        let mut url = canonicalize(url.clone(), &self.rules).ok()?;
        // A host with HSTS is requested over TLS.
        self.entries.get(url.as_str()).or_else(|| {
            url.set_scheme("https").ok()?;
            self.entries.get(url.as_str())
        })
    }

    /// The entry of a link, and those of its redirects.
    pub(crate) fn chain<'a>(&'a self, link: &Url) -> impl Iterator<Item = &'a Entry> + use<'a> {
        std::iter::successors(self.get(link), |entry| {
            self.get(&Url::parse(entry.redirect_to.as_ref()?).ok()?)
        })
        .take(MAX_HOPS)
    }

    /// The `content` of a body's record.
    pub(crate) fn content(&self, body: &Body) -> anyhow::Result<String> {
        let mut file = BufReader::new(File::open(self.out.join(RECORDS))?);
        let mut line = String::new();
        file.seek(SeekFrom::Start(body.offset))?;
        file.read_line(&mut line)?;
        Ok(serde_json::from_str::<Record>(&line)?.content.unwrap_or_default())
    }
}
