//! Selects response headers, and the targets of `Link` headers.

use dolomedes_document::url::AsWritten as _;

use super::{Flow, Selector, Visit, visit_all};
use crate::document::{Document, Format, Node};

/// The headers in which APIs commonly state the number of all entries.
const TOTALS: [&str; 3] = ["x-wp-total", "x-total-count", "x-total"];

/// The headers of a response.
#[derive(Clone, Debug, Default)]
pub struct Headers {
    /// All of them.
    pub fields: http::HeaderMap,
    /// The relation, in lower case, and the target of each link in `Link`.
    pub links: Vec<(String, String)>,
}

impl Headers {
    pub fn link(&self, relation: &str) -> Option<&str> {
        self.links.iter().find(|(own, _)| own == relation).map(|(_, target)| target.as_str())
    }

    /// Whether they say more about a listing than where it goes on, as those of all its pages then do.
    pub fn describe_listing(&self) -> bool {
        ["prev", "first", "last"].iter().any(|relation| self.link(relation).is_some())
            || self.total().is_some()
    }

    /// Whether they show the page to be the last of a listing, which has had `entries` so far.
    pub fn is_last_page(&self, entries: u64) -> Option<bool> {
        if self.link("next").is_some() {
            return Some(false);
        }
        if self.link("prev").or(self.link("first")).is_some() {
            return Some(true);
        }
        Some(entries >= self.total()?)
    }

    pub fn total(&self) -> Option<u64> {
        TOTALS.iter().find_map(|name| self.fields.get(*name)?.to_str().ok()?.trim().parse().ok())
    }
}

#[derive(Debug)]
pub enum Header {
    Named(http::HeaderName),
    /// With this relation.
    Link(String),
}

impl Header {
    pub fn name(&self) -> &str {
        match self {
            Self::Named(name) => name.as_str(),
            Self::Link(_) => "link",
        }
    }

    pub fn compile(name: &str, relation: Option<&str>) -> Result<Self, String> {
        let name =
            name.trim().parse().map_err(|_| "invalid header name; write one such as `X-Total-Count`")?;
        match (name, relation) {
            (http::header::SET_COOKIE, _) => {
                Err("cookies are secrets and cannot be selected; the crawl sends them back by itself".into())
            }
            (http::header::LINK, Some(relation)) => Ok(Self::Link(relation.trim().to_ascii_lowercase())),
            (_, Some(_)) => Err("`rel` applies only to `header: Link`; remove it".into()),
            (name, None) => Ok(Self::Named(name)),
        }
    }
}

impl Selector for Header {
    fn reads(&self, _: Format) -> bool {
        false
    }

    fn reads_headers(&self) -> bool {
        true
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        _: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        let Some(headers) = document.headers else { return Ok(Flow::Continue) };
        document.depends_on_headers.set(true);
        document.work.spend(1 + headers.links.len())?;
        match self {
            Self::Named(name) => visit_all(headers.fields.get_all(name), |value| {
                visit(Node::Text(String::from_utf8_lossy(value.as_bytes())))
            }),
            Self::Link(relation) => {
                let links = headers.links.iter().filter(|(own, _)| own == relation);
                // Unlike the page's own links, they ignore its `<base>`.
                let targets = links.filter_map(|(_, target)| document.page.url.join_as_written(target).ok());
                visit_all(targets, |url| visit(Node::Text(String::from(url).into())))
            }
        }
    }
}
