//! Watches the responses of a crawl for signs that its result is not what the user wants, and says so.

use std::num::NonZeroUsize;

use dolomedes_document::url::host_key;
use dolomedes_fetch::Fetched;
use dolomedes_sink::record::PageRecord;
use lru::LruCache;
use parking_lot::Mutex;

use crate::{
    credentials::Credentials,
    model::{
        preferences::{self, Preferences},
        twins::Twins,
    },
    stages::{s1_plan::Plan, s5_extract::page::is_secondary},
    status::reporter::Reporter,
};

const MAX_HELD_WARNINGS: NonZeroUsize = NonZeroUsize::new(16_384).unwrap();

pub(crate) struct Advice {
    reporter: Reporter,
    preferences: Preferences,
    twins: Twins,
    /// Warnings about the sitemaps of hosts that have not responded yet.
    held: Mutex<LruCache<String, String>>,
}

impl Advice {
    pub(crate) fn new(reporter: Reporter, folds_twins: bool) -> Self {
        Self {
            reporter,
            preferences: Preferences::new(),
            twins: Twins::new(folds_twins),
            held: Mutex::new(LruCache::sparse(MAX_HELD_WARNINGS)),
        }
    }

    /// Warns when `host` responds. The sitemaps of a dead host are no further loss.
    pub(crate) fn warn_of_sitemaps_if_alive(&self, host: &str, text: String) {
        self.held.lock().put(host.to_owned(), text);
    }

    /// Takes any response, with the crawl's credentials if it has changed a cookie.
    pub(crate) fn on_response(&self, plan: &Plan<'_>, response: &Fetched, credentials: Option<&Credentials>) {
        let url = plan.requested();
        let held = self.held.lock().pop(host_key(url).as_ref());
        if let Some(text) = held {
            self.reporter.warn("sitemaps", text);
        }
        // A seed's preference is the user's choice.
        if !plan.work.task.is_seed()
            && let Some(text) = self.preferences.observe(url, &response.headers)
        {
            self.reporter.warn("cookies", text);
        }
        if let Some(credentials) = credentials
            && let Some(name) = preferences::replaced(&credentials.headers(url), &response.headers)
        {
            let host = url.host_str().unwrap_or_default();
            let text = format!(
                "{host} has replaced your cookie `{name}`, and later pages get its value; --middleware \
                 '{{pin-cookies: {name}}}' --fresh keeps yours"
            );
            self.reporter.warn("cookies", text);
        }
    }

    /// Takes a page that was fetched successfully and read. Returns whether a twin has served it too.
    pub(crate) fn on_page(&self, plan: &Plan<'_>, record: &PageRecord) -> bool {
        let url = &plan.work.url;
        self.reporter.stats().usage.lock().add(url, record.referrer.as_deref(), is_secondary(url, record));
        // Seeds are never folded.
        let repeat =
            (!plan.work.task.is_seed()).then(|| self.twins.observe(url, record, plan.round())).flatten();
        if repeat == Some(true) {
            self.reporter.warn("duplicate sites", self.twins.warning(url));
        }
        repeat.is_some()
    }
}
