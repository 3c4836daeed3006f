//! What the rounds of a crawl have found at each URL.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    path::Path,
};

use dolomedes_document::url::{AsWritten as _, CanonicalRules, canonicalize};
use dolomedes_recrawl::copy::Notices;
use dolomedes_results::{
    Lines, Observation, PAGES_FILE, Record, fault::shortfall::Shortfall, record::UrlOutcome,
};
use url::Url;

use crate::bodies::Bodies;

const MAX_HOPS: usize = 32;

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
    /// Whether it is HTML.
    pub is_page: bool,
    is_empty: bool,
    /// That of its record.
    place: u64,
}

impl Body {
    pub(crate) fn extension(&self) -> &str {
        self.file.as_deref().and_then(|file| file.rsplit_once('.')).map_or("", |(_, it)| it)
    }
}

/// A URL, as of its latest record.
pub(crate) struct Entry {
    pub url: String,
    pub observation: Observation,
    pub status: Option<u16>,
    pub error: Option<String>,
    pub shortfall: Option<Shortfall>,
    pub redirect_to: Option<String>,
    /// Where the page's refresh leads.
    pub refresh_to: Option<String>,
    pub referrer: Option<String>,
    pub is_seed: bool,
    pub is_hop: bool,
    /// Whether it is HTML.
    pub is_page: bool,
    pub is_external: bool,
    /// Whether its latest response only pretends to be a success, so that `body` is an earlier one.
    pub is_doubtful: bool,
    /// It outlasts later failures.
    pub body: Option<Body>,
    history: History,
}

/// The places of a URL's earlier records that decide how a later one is read.
#[derive(Clone, Copy, Default)]
struct History {
    first_success: Option<u64>,
    last_success: Option<u64>,
    last_reservation: Option<u64>,
    /// A 404 or a redirect.
    last_absence: Option<u64>,
}

impl Entry {
    pub(crate) fn is_gone(&self) -> bool {
        self.observation == Observation::Gone && self.status.is_some() && !self.is_reserved()
    }

    /// Whether it has been gone or redirected since its body was stored, and nothing shows that it is back.
    pub(crate) fn is_absent(&self) -> bool {
        let is_back = self.is_live() && !self.is_doubtful;
        !is_back && self.history.last_absence > self.body.as_ref().map(|body| body.place)
    }

    pub(crate) fn is_reserved(&self) -> bool {
        self.error.as_deref() == Some("reserved")
    }

    pub(crate) fn is_live(&self) -> bool {
        self.error.is_none() && self.redirect_to.is_none()
    }
}

/// The URLs in an output directory.
pub struct Index {
    pub(crate) bodies: Bodies,
    pub(crate) entries: BTreeMap<String, Entry>,
    /// The first page that a seed has led to.
    pub(crate) start: Option<Url>,
    rules: CanonicalRules,
    records: Lines,
    /// The place of the first record with each URL, digest and error, among those whose bodies are notices.
    notices: HashMap<(String, Option<String>, Option<String>), u64>,
}

impl Index {
    /// `rules` are those of the crawl.
    pub fn read(out: &Path, rules: CanonicalRules) -> anyhow::Result<Self> {
        let records = Lines::open(&out.join(PAGES_FILE))?;
        let mut notices = Notices::default();
        let mut reader = records.from(0);
        while let Some(line) = reader.next_line()? {
            notices.add(line.record()?);
        }

        let mut index = Self {
            bodies: Bodies::open(out)?,
            entries: BTreeMap::new(),
            start: None,
            rules,
            records: Lines::default(),
            notices: HashMap::new(),
        };
        records.each_record(|place, record| index.add(place, notices.include(&record), record))?;
        index.records = records;
        Ok(index)
    }

    /// The pages at which the redirects of seeds end.
    pub fn landings(&self) -> impl Iterator<Item = Url> {
        let redirects = self.entries.values().filter(|entry| entry.is_seed && !entry.is_hop);
        // A page that only gains a slash or TLS is still the one that the user has named.
        let path = |url: &str| Some(Url::parse_as_written(url).ok()?.path().trim_end_matches('/').to_owned());
        redirects.filter_map(move |entry| {
            Url::parse_as_written(
                &self.chain(&Url::parse_as_written(entry.redirect_to.as_ref()?).ok()?).last()?.url,
            )
            .ok()
            .filter(|url| path(url.as_str()) != path(&entry.url))
        })
    }

    /// The places of the records that it needs besides the latest of each URL.
    pub fn needed_records(&self) -> HashSet<u64> {
        let mut needed = HashSet::from_iter(self.notices.values().copied());
        for Entry { body, history, .. } in self.entries.values() {
            let body = body.as_ref().map(|body| body.place);
            let History { first_success, last_success, last_reservation, last_absence } = *history;
            needed.extend(
                [body, first_success, last_success, last_reservation, last_absence].into_iter().flatten(),
            );
        }
        needed
    }

    fn add(&mut self, place: u64, is_notice: bool, record: Record) {
        let observation = record.observation();
        let Ok(url) = Url::parse_as_written(record.requested_url.as_ref().unwrap_or(&record.url)) else {
            return;
        };
        let is_seed = record.referrer.is_none() && record.outcome != UrlOutcome::Sitemap;
        if is_seed && record.error.is_none() && record.redirect_to.is_none() {
            self.start.get_or_insert_with(|| url.clone());
        }

        let is_page = record.charset.is_some() && record.outcome == UrlOutcome::Fetched;
        let before = self.entries.remove(&record.url);
        let was_doubtful = before.as_ref().is_some_and(|entry| entry.is_doubtful);
        let (mut body, mut history) = before.map(|entry| (entry.body, entry.history)).unwrap_or_default();
        if record.error.as_deref() == Some("reserved") {
            body = None;
            history.last_reservation = Some(place);
        }
        if matches!(record.status, Some(200..300)) {
            history.first_success.get_or_insert(place);
            history.last_success = Some(place);
        }
        if is_notice {
            self.notices
                .entry((record.url.clone(), record.digest.clone(), record.error.clone()))
                .or_insert(place);
        }

        let is_empty = record.bytes_decoded == 0;
        let is_degraded =
            body.as_ref().is_some_and(|old| is_empty && !old.is_empty || is_page && old.charset.is_none());
        let is_doubtful = match record.status {
            Some(200..300) => is_notice || is_degraded,
            Some(304) => was_doubtful,
            _ => false,
        };
        if record.error.is_none() && !is_doubtful && (record.file.is_some() || record.content.is_some()) {
            let charset = if record.render.is_some() { Some("utf-8".to_owned()) } else { record.charset };
            body = Some(Body {
                url,
                file: record.file,
                file_name: record.file_name,
                charset,
                title: record.title,
                digest: record.digest,
                is_page,
                is_empty,
                place,
            });
        }
        let mut entry = Entry {
            url: record.url.clone(),
            observation,
            status: record.status,
            error: record.error,
            shortfall: record.shortfalls.into_iter().next(),
            // A page with a refresh is still a page.
            refresh_to: record.redirect_to.clone().filter(|_| record.outcome != UrlOutcome::Redirected),
            redirect_to: record.redirect_to.filter(|_| record.outcome == UrlOutcome::Redirected),
            referrer: record.referrer,
            is_seed,
            is_page,
            is_doubtful,
            is_hop: record.hops > 0,
            is_external: record.external,
            body,
            history,
        };
        if entry.is_gone() || entry.redirect_to.is_some() {
            entry.history.last_absence = Some(place);
        }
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
            self.get(&Url::parse_as_written(entry.redirect_to.as_ref()?).ok()?)
        })
        .take(MAX_HOPS)
    }

    /// The `content` of a body's record.
    pub(crate) fn content(&self, body: &Body) -> anyhow::Result<String> {
        Ok(self.records.record_at(body.place)?.content.unwrap_or_default())
    }
}
