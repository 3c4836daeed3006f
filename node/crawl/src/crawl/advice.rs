//! Watches the responses of a crawl for signs that its result is not what the user wants, and says so.

use dolomedes_netproto::fetch::Fetched;
use dolomedes_sink::record::PageRecord;

use crate::{
    credentials::Credentials,
    model::{
        preferences::{self, Preferences},
        twins::Twins,
    },
    stages::{s1_plan::Plan, s5_extract::page::is_secondary},
    status::reporter::Reporter,
};

pub(crate) struct Advice {
    reporter: Reporter,
    preferences: Preferences,
    twins: Twins,
}

impl Advice {
    pub(crate) fn new(reporter: Reporter, folds_twins: bool) -> Self {
        Self { reporter, preferences: Preferences::new(), twins: Twins::new(folds_twins) }
    }

    /// Takes any response, with the crawl's credentials if it has changed a cookie.
    pub(crate) fn on_response(&self, plan: &Plan<'_>, response: &Fetched, credentials: Option<&Credentials>) {
        let url = plan.requested();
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

    /// Takes a page that was fetched successfully and read.
    pub(crate) fn on_page(&self, plan: &Plan<'_>, record: &PageRecord) {
        let url = &plan.work.url;
        self.reporter.stats().usage().add(url, record.referrer.as_deref(), is_secondary(url, record));
        // Seeds are never folded.
        if !plan.work.task.is_seed()
            && let Some(text) = self.twins.observe(url, record, plan.round())
        {
            self.reporter.warn("duplicate sites", text);
        }
    }
}
