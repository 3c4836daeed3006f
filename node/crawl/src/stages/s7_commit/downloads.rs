//! `download: true`. An item travels in the requests for its files, one after the other, and is committed with the record of
//! the last. So it waits in the frontier, and is written once whatever crashes.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_document::url::AsWritten as _;
use dolomedes_fetch::Fetched;
use dolomedes_items::Held;
use dolomedes_options::redact;
use dolomedes_raft::command::NewMessage;
use dolomedes_rules::{Download, Planned, Request};
use dolomedes_sink::record::{SkipReason, StoredFile};
use lru::LruCache;
use parking_lot::Mutex;
use url::Url;

use crate::{
    links::rules::{LinkRules, LinkVerdict, Source},
    model::{known::entry, shortfall::Kind},
    stages::{Draft, Links, s1_plan::Plan},
    status::reporter::Reporter,
};

const MAX_REMEMBERED: usize = 256;
const MAX_REMEMBERED_BYTES: usize = 128 << 10;

pub(crate) struct Downloads {
    links: Arc<LinkRules>,
    reporter: Reporter,
    /// The latest small downloads by URL and round, so that a file that many items share is not fetched for each. It only saves
    /// the HTTP request: the messages of an item must be the same at every attempt, or a crash could make two chains of them.
    recent: Mutex<LruCache<u128, StoredFile>>,
}

impl Downloads {
    pub(crate) fn new(links: Arc<LinkRules>, reporter: Reporter) -> Self {
        Self { links, reporter, recent: Mutex::new(LruCache::unbounded()) }
    }

    fn key(&self, plan: &Plan<'_>) -> u128 {
        entry(self.links.fingerprint(&plan.work.task.url), plan.round() as u32)
    }

    /// The file of a download, if this node has just fetched its URL for another item.
    pub(crate) fn recent(&self, plan: &Plan<'_>) -> Option<StoredFile> {
        plan.request().download.as_ref()?;
        self.recent.lock().get(&self.key(plan)).cloned()
    }

    fn remember(&self, plan: &Plan<'_>, file: &StoredFile) {
        let mut files = self.recent.lock();
        if file.bytes.len() <= MAX_REMEMBERED_BYTES {
            // A body may share a larger buffer.
            files.put(
                self.key(plan),
                StoredFile { path: file.path.clone(), bytes: file.bytes.to_vec().into() },
            );
        }
        if files.len() > MAX_REMEMBERED {
            files.pop_lru();
        }
    }

    /// Returns the request for the next file of each item, and adds the items that need none to the draft.
    pub(crate) fn request_files(
        &self,
        source: &Source<'_>,
        items: Vec<Held>,
        draft: &mut Draft,
    ) -> Vec<NewMessage> {
        if items.is_empty() {
            return Vec::new();
        }
        let mut lines = draft.items.to_vec();
        let mut messages = Vec::new();
        for mut item in items {
            match self.next_request(source, &mut item, draft) {
                Some(message) => messages.push(message),
                None => item.append_to(&mut lines),
            }
        }
        draft.items = lines.into();
        messages
    }

    fn next_request(&self, source: &Source<'_>, item: &mut Held, draft: &mut Draft) -> Option<NewMessage> {
        let mut is_too_large = false;
        loop {
            let (link, id) = item.next_file()?;
            let Ok(url) = Url::parse_as_written(link) else {
                draft.diagnostics.lose(Kind::Download, "the link to the file is not a URL");
                self.fail_file(item, "it is not a URL".into());
                continue;
            };
            let verdict = |item| {
                let request =
                    Request { download: Some(Download { id: id.clone(), item }), ..Request::default() };
                source.built(&Planned { url: url.clone(), priority: None, request, is_link: false }, false)
            };
            let mut is_wanted = true;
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
                    draft.skips.add(source, link, reason, None);
                    is_wanted = reason != SkipReason::Exclude;
                    match (reason, url.host_str()) {
                        (SkipReason::AssetsHost, Some(host)) => {
                            format!("pass --assets-host {host} to allow its host")
                        }
                        _ => reason.cause().to_owned(),
                    }
                }
                LinkVerdict::Known(_) | LinkVerdict::Unusable => "it is not an http or https URL".to_owned(),
            };
            if is_wanted {
                draft
                    .diagnostics
                    .lose(Kind::Download, format!("{} is not fetched: {cause}", redact::url_and_query(link)));
            }
            self.fail_file(item, cause);
        }
    }

    fn fail_file(&self, item: &mut Held, cause: String) {
        self.reporter.stats().error("download");
        let text = format!("an item of rule `{}` lacks a file: {cause}; see the items' `errors`", item.rule);
        self.reporter.warn("downloads", text);
        item.settle_file(Err(cause));
    }

    /// If the visit ends a download, passes its item on and returns the file to store. `recent` stands in for a response.
    pub(crate) fn settle(
        &self,
        plan: &Plan<'_>,
        response: Option<&Fetched>,
        recent: Option<StoredFile>,
        links: &mut Links,
        draft: &mut Draft,
    ) -> Option<StoredFile> {
        let download = plan.request().download.as_ref()?;
        if links.leads_to.is_some() || plan.is_last() {
            return None;
        }
        let Some(mut item) = Held::decode(&download.item) else {
            const CAUSE: &str = "the item that waited for this file is unreadable";
            draft.diagnostics.lose(Kind::Download, CAUSE);
            return None;
        };
        let link = item.next_file().and_then(|(link, _)| Url::parse_as_written(link).ok());
        let file = recent.map_or_else(|| file_of(plan, link.as_ref(), response, draft), Ok);
        match &file {
            Ok(file) => {
                if draft.streamed.is_none() {
                    self.remember(plan, file);
                }
                if file.path.ends_with(".html") && !plan.work.url.path().contains(".htm") {
                    let text = format!(
                        "the file {} is an HTML page; check that it is no error or login",
                        redact::url_and_query(plan.work.url.as_str())
                    );
                    self.reporter.warn("downloads", text);
                }
                draft.optional.file = Some(file.path.clone());
                item.settle_file(Ok(file.path.clone()));
            }
            Err(cause) => self.fail_file(&mut item, cause.clone()),
        }
        let source = Source::new(&self.links, plan.work, self.reporter.now_ms()).visited(
            plan.round(),
            None,
            plan.request(),
        );
        links.messages.extend(self.request_files(&source, vec![item], draft));
        file.ok()
    }
}

/// Whether the body is HTML, an error in JSON or empty, although its name promises another kind of file.
fn is_page_instead(extension: Option<&str>, body: &[u8]) -> bool {
    const FILES: &str =
        "pdf doc docx xls xlsx ppt pptx odt ods csv json zip gz tar jpg jpeg png gif webp avif mp3 mp4 epub";
    let start = body.trim_ascii_start().get(..14).unwrap_or_default().to_ascii_lowercase();
    if extension == Some("pdf") && matches!(body.trim_ascii_start().first(), None | Some(b'{')) {
        return true;
    }
    // Many servers label an HTML table as a spreadsheet.
    let is_table = extension == Some("xls");
    (start.starts_with(b"<!doctype html") || start.starts_with(b"<html"))
        && !is_table
        && FILES.split(' ').any(|it| Some(it) == extension)
}

/// `link` is the URL before its redirects.
fn file_of(
    plan: &Plan<'_>,
    link: Option<&Url>,
    response: Option<&Fetched>,
    draft: &mut Draft,
) -> Result<StoredFile, String> {
    // Whether that is a shortfall is decided as for a page.
    if let Some(error) = &draft.page.error {
        return Err(error.to_string());
    }
    let cause = match response {
        _ if draft.page.truncated => "it is incomplete or larger than --max-body",
        Some(response) if response.status.is_success() => {
            let media_type = draft.page.content_type.as_deref();
            let disposition = super::disposition::of(&response.headers);
            let named = StoredFile::extension_named(&plan.work.url, disposition.as_deref());
            let named = named.or_else(|| StoredFile::extension_named(link?, None));
            if !is_page_instead(named.as_deref(), &response.body) {
                let extension = StoredFile::extension(media_type, named);
                return Ok(match &draft.streamed {
                    Some(body) => StoredFile {
                        path: StoredFile::path_for(extension, body.digest()),
                        bytes: Bytes::new(),
                    },
                    None => StoredFile::new(extension, response.body.clone()),
                });
            }
            "the server has sent an HTML page or an error in its place"
        }
        _ => "it redirects out of scope; allow the target with --assets-host",
    };
    draft.diagnostics.lose(Kind::Download, cause);
    Err(cause.to_owned())
}
