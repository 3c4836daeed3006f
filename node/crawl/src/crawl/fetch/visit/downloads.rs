//! `download: true`. An item travels in the requests for its files, one after the other, and is committed with the record of
//! the last. So it waits in the frontier, and is written once whatever crashes.

use std::sync::{Mutex, PoisonError};

use dolomedes_netproto::fetch::Fetched;
use dolomedes_raft::command::{NewMessage, Outcome};
use dolomedes_rules::{Download, Planned, Request};
use dolomedes_sink::{
    items::Held,
    record::{SkipReason, StoredFile, UrlOutcome},
};
use lru::LruCache;
use url::Url;

use super::{Visited, Visitor, record::Draft};
use crate::crawl::{
    LeasedTask, Stats,
    commit::known::entry,
    parse::link_rules::{LinkVerdict, Source},
};

const MAX_REMEMBERED: usize = 256;
const MAX_REMEMBERED_BYTES: usize = 128 << 10;

/// The latest small downloads by URL and round, so that a file that many items share is not fetched for each. It only saves
/// the HTTP request: the messages of an item must be the same at every attempt, or a crash could make two chains of them.
pub(crate) struct StoredFiles(Mutex<LruCache<u128, StoredFile>>);

impl Default for StoredFiles {
    fn default() -> Self {
        Self(Mutex::new(LruCache::unbounded()))
    }
}

impl StoredFiles {
    fn get(&self, entry: u128) -> Option<StoredFile> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&entry).cloned()
    }

    fn put(&self, entry: u128, file: &StoredFile) {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if file.bytes.len() <= MAX_REMEMBERED_BYTES {
            // A body may share a larger buffer.
            files.put(entry, StoredFile { path: file.path.clone(), bytes: file.bytes.to_vec().into() });
        }
        if files.len() > MAX_REMEMBERED {
            files.pop_lru();
        }
    }
}

impl Visitor {
    fn file_entry(&self, work: &LeasedTask, record: &Draft) -> u128 {
        entry(self.rules.fingerprint(&work.task.url), record.tracking.round() as u32)
    }

    /// The file of a download, if this node has just fetched its URL for another item.
    pub(super) fn known_file(&self, work: &LeasedTask, record: &Draft) -> Option<StoredFile> {
        record.tracking.request().download.as_ref()?;
        self.stored_files.get(self.file_entry(work, record))
    }

    /// Completes a download without a request.
    pub(super) fn reuse_file(&self, work: &LeasedTask, mut record: Draft, file: StoredFile) -> Visited {
        record.page.notes.push("not requested, because the file was just fetched for another item".into());
        record.file = Some(file.into());
        Stats::add(&self.watch.stats.pages, 1);
        Stats::add(&self.watch.stats.ok, 1);
        self.recorded(work, record, None, UrlOutcome::Fetched, None, Outcome::Done { units: 1, bytes: 0 })
    }

    /// Returns the request for the next file of each item, and adds the items that need none to the record.
    pub(super) fn request_files(
        &self,
        source: &Source<'_>,
        items: Vec<Held>,
        record: &mut Draft,
    ) -> Vec<NewMessage> {
        if items.is_empty() {
            return Vec::new();
        }
        let (mut lines, mut messages) = (record.items.to_vec(), Vec::new());
        for mut item in items {
            match self.next_request(source, &mut item, record) {
                Some(message) => messages.push(message),
                None => item.append_to(&mut lines),
            }
        }
        record.items = lines.into();
        messages
    }

    fn next_request(&self, source: &Source<'_>, item: &mut Held, record: &mut Draft) -> Option<NewMessage> {
        let mut is_too_large = false;
        loop {
            let (link, id) = item.next_file()?;
            let Ok(url) = Url::parse(link) else {
                self.fail_file(item, "it is not a URL".into());
                continue;
            };
            let verdict = |item| {
                let request =
                    Request { download: Some(Download { id: id.clone(), item }), ..Request::default() };
                source.built(&Planned { url: url.clone(), priority: None, request, is_link: false }, false)
            };
            // The item is encoded only for a request that can be made, and once at most.
            let cause = match verdict(Vec::new()) {
                LinkVerdict::New(_) => {
                    if !is_too_large && let LinkVerdict::New(message) = verdict(item.encode()) {
                        return Some(message);
                    }
                    is_too_large = true;
                    "the item is too large to wait for it; give the files a rule of their own".to_owned()
                }
                LinkVerdict::Skipped(reason) => {
                    record.skips.add(source, link, reason, None);
                    match (reason, url.host_str()) {
                        (SkipReason::AssetsHost, Some(host)) => {
                            format!("pass --assets-host {host} to allow its host")
                        }
                        _ => reason.cause().to_owned(),
                    }
                }
                LinkVerdict::Known | LinkVerdict::Unusable => "it is not an http or https URL".to_owned(),
            };
            self.fail_file(item, cause);
        }
    }

    fn fail_file(&self, item: &mut Held, cause: String) {
        self.watch.stats.error("download");
        let text = format!("an item of rule `{}` lacks a file: {cause}; see the items' `errors`", item.rule);
        self.watch.warn("downloads", &self.job, self.clock.now_ms(), text);
        item.settle_file(Err(cause));
    }

    /// If the record ends a download, returns the file to store and the request for the item's next file.
    pub(super) fn settle_download(
        &self,
        work: &LeasedTask,
        record: &mut Draft,
        response: Option<&Fetched>,
        result: &mut Outcome,
    ) -> (Option<StoredFile>, Vec<NewMessage>) {
        let is_end = record.tracking.leads_to.is_none() && !record.tracking.is_last();
        let Some(download) = record.tracking.request().download.as_ref().filter(|_| is_end) else {
            return (None, Vec::new());
        };
        let Some(mut item) = Held::decode(&download.item) else {
            record.page.notes.push("the item that waited for this file is unreadable".into());
            return (None, Vec::new());
        };
        // A redrive would write the item a second time.
        if let Outcome::Dead { units, bytes, .. } = *result {
            *result = Outcome::Done { units, bytes };
        }
        let known = record.file.take();
        let (page, round) = (&record.page, record.tracking.round());
        let fetched = || match (&page.error, response) {
            (Some(error), _) => Err(error.to_string()),
            _ if page.truncated => Err("it is incomplete or larger than --max-body".to_owned()),
            (None, Some(response)) if response.status.is_success() => {
                Ok(StoredFile::new(&work.url, page.content_type.as_deref(), response.body.clone()))
            }
            _ => Err("it redirects out of scope; allow the target with --assets-host".to_owned()),
        };
        let file = known.map_or_else(fetched, |file| Ok(*file));
        match &file {
            Ok(file) => {
                self.stored_files.put(self.file_entry(work, record), file);
                record.optional.file = Some(file.path.clone());
                item.settle_file(Ok(file.path.clone()));
            }
            Err(cause) => self.fail_file(&mut item, cause.clone()),
        }
        let request = record.tracking.request().clone();
        let source = Source::new(&self.rules, work, self.clock.now_ms()).visited(round, None, &request);
        (file.ok(), self.request_files(&source, vec![item], record))
    }
}
