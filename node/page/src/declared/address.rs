//! Tells whether a URL in a page means that page.

use dolomedes_document::url::AsWritten as _;
use percent_encoding::percent_decode_str;
use url::Url;

use crate::document::Document;

/// The URLs of a page.
pub(crate) struct Address {
    pub fetched: Url,
    /// As the page states it.
    pub canonical: Option<Url>,
    base: Url,
}

/// Where a reference leads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    ThisPage,
    OtherPage,
    /// A fragment alone, a front page, or no URL of a page. Templates put these on every entity.
    Unclear,
}

impl Address {
    pub(crate) fn of(document: &Document<'_>) -> Self {
        let graph = document.graph();
        let stated = graph.canonical.or(graph.tags.get("og:url").map(String::as_str));
        let canonical = stated.and_then(|it| document.resolve(it).ok());
        Self { fetched: document.page.url.clone(), canonical, base: document.base().clone() }
    }

    /// An absolute HTTP or HTTPS URL.
    pub(crate) fn resolve(&self, reference: &str) -> Option<Url> {
        self.base.join_as_written(reference).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
    }

    /// Hosts are not compared, because a mirror or a staging site states the URLs of the original.
    pub(crate) fn target(&self, reference: &str) -> Target {
        let Some(url) = self.resolve(reference).filter(|_| !reference.starts_with('#')) else {
            return Target::Unclear;
        };
        let path = plain_path(&url);
        let is_same = |own: &Url| plain_path(own) == path && !contradict(own, &url);
        if path.is_empty() && url.query().is_none() {
            Target::Unclear
        } else if is_same(&self.fetched)
            || self.canonical.as_ref().is_some_and(is_same) && !contradict(&self.fetched, &url)
        {
            Target::ThisPage
        } else {
            Target::OtherPage
        }
    }

    /// Whether a reference is a directory that holds this page.
    pub(crate) fn is_above(&self, reference: &str) -> bool {
        let Some(url) = self.resolve(reference).filter(|url| url.query().is_none()) else { return false };
        let path = plain_path(&self.fetched);
        url.host() == self.fetched.host()
            && path.strip_prefix(&plain_path(&url)).is_some_and(|rest| rest.starts_with('/'))
    }

    /// Whether a reference has a query, and the page was requested with all of it.
    pub(crate) fn was_selected(&self, reference: &str) -> bool {
        let Some(url) = self.resolve(reference) else { return false };
        let is_requested = |pair| self.fetched.query_pairs().any(|own| own == pair);
        url.query_pairs().next().is_some() && url.query_pairs().take(MAX_PARAMETERS).all(is_requested)
    }
}

const MAX_PARAMETERS: usize = 16;

fn plain_path(url: &Url) -> String {
    percent_decode_str(url.path()).decode_utf8_lossy().trim_end_matches('/').to_lowercase()
}

/// Whether they give a parameter different values.
fn contradict(one: &Url, other: &Url) -> bool {
    let mut pairs = other.query_pairs().take(MAX_PARAMETERS);
    pairs.any(|(name, value)| one.query_pairs().any(|own| own.0 == name && own.1 != value))
}
