//! `paginate`: requests further pages until the site says that there are none, or one has nothing new.

use dolomedes_document::url::AsWritten as _;
use dolomedes_page::select::Headers;
use serde_json::Value;

use super::{
    Planned, Request,
    parameter::Parameter,
    plan::{Context, UrlTemplate, crawlable},
};
use crate::{Data, Ending, RuleSet, rule::Source, template::Variables};

/// Hashes that are kept of one page.
const MAX_HASHES: usize = 250;

#[derive(Debug)]
pub struct Paginate {
    pub counter: Counter,
    pub start: i64,
    pub step: i64,
    /// `None` for the default, whose end is reported.
    pub max: Option<u32>,
    /// Where the listing states its number of pages.
    pub pages: Vec<Source>,
    /// Whether no page is requested once the stated number of entries is reached.
    pub ends_at_total: bool,
}

#[derive(Debug)]
pub enum Counter {
    Parameter(Parameter),
    /// It sees the number as `page`.
    Url(UrlTemplate),
    /// The `Link` header with this relation names the next page.
    Link(String),
}

/// The state of one listing. Past their end, sites repeat their first or last page, or show only what every page has.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Paging {
    #[prost(string, tag = "1")]
    rule: String,
    /// The number of earlier pages.
    #[prost(uint32, tag = "2")]
    count: u32,
    #[prost(fixed64, repeated, tag = "3")]
    first: Vec<u64>,
    #[prost(fixed64, repeated, tag = "4")]
    last: Vec<u64>,
    /// Known from an archive.
    #[prost(bool, tag = "5")]
    has_ended: bool,
    /// The entries of all earlier pages.
    #[prost(uint64, tag = "6")]
    entries: u64,
    /// Those of the previous page.
    #[prost(uint64, tag = "7")]
    last_entries: u64,
    /// Whether that looked like the last: by its headers, or else because it had fewer than the page before it.
    #[prost(bool, tag = "8")]
    follows_last_page: bool,
    /// What the listing has stated.
    #[prost(uint64, optional, tag = "9")]
    total: Option<u64>,
    /// The previous page has lost its entries. This one shows whether the listing goes on behind it.
    #[prost(bool, tag = "10")]
    pub is_probe: bool,
    /// The number of pages that the listing has stated.
    #[prost(uint64, optional, tag = "11")]
    pages: Option<u64>,
    /// The site has named this page, or counted it among its `pages`.
    #[prost(bool, tag = "12")]
    is_promised: bool,
    /// Whether the headers of the previous page described the listing.
    #[prost(bool, tag = "13")]
    is_described: bool,
}

/// What a page says about its whole listing.
pub(crate) struct Stated<'a> {
    pub total: Option<u64>,
    pub pages: Option<u64>,
    pub headers: Option<&'a Headers>,
}

impl Paging {
    /// Lets the page have entries that the one before it had.
    pub fn forget_previous_page(&mut self) {
        self.last.clear();
    }

    /// The rule that has asked for this page.
    pub fn rule(&self) -> &str {
        &self.rule
    }

    /// What is missing if the listing ends before this page.
    pub fn deficit(&self) -> Option<String> {
        let Some(total) = self.total.filter(|total| self.entries < *total) else {
            return self
                .is_promised
                .then(|| "the listing ends early, although it has announced this page".to_owned());
        };
        Some(format!("the listing ends after {} of the {total} entries that it states", self.entries))
    }

    /// Whether the earlier pages show that this one does not exist, so that it may look like anything.
    pub fn is_past_end(&self) -> bool {
        self.deficit().is_none() && (self.follows_last_page || self.is_whole())
    }

    /// Whether the earlier pages have as many entries as the listing states. Under `expect.total` it is still read to its end,
    /// because sites round their totals and repeat promoted entries.
    fn is_whole(&self) -> bool {
        self.total.is_some_and(|total| self.entries >= total)
    }

    /// Whether entries were deleted since the previous page, so that others have moved to pages that are read already.
    pub(crate) fn has_shrunk_to(&self, total: Option<u64>) -> bool {
        total.is_some() && total < self.total
    }

    /// The state that `request` has for `rule`.
    pub(crate) fn of(request: &Request, rule: &str) -> Self {
        request
            .paging
            .clone()
            .filter(|state| state.rule == rule)
            .unwrap_or_else(|| Self { rule: rule.to_owned(), ..Self::default() })
    }

    /// Counts the entries of one more page.
    pub(crate) fn add(&mut self, entries: u64, stated: &Stated<'_>) {
        self.entries = self.entries.saturating_add(entries);
        let by_headers = stated.headers.and_then(|headers| headers.is_last_page(self.entries));
        self.follows_last_page = by_headers.unwrap_or(entries < self.last_entries);
        self.last_entries = entries;
        // An error page may well say "0 results".
        let is_credible = |count: &u64| entries > 0 || *count > 0;
        self.total = stated.total.filter(is_credible).or(self.total);
        self.pages = stated.pages.filter(is_credible).or(self.pages);
        // A link may lead to an empty last page, but that is not counted, and has the usual headers.
        let is_counted = self.pages.is_some_and(|pages| pages > u64::from(self.count.max(1)))
            || self.is_promised && stated.headers.and_then(Headers::total) > Some(self.entries);
        let was_described =
            std::mem::replace(&mut self.is_described, stated.headers.is_some_and(Headers::describe_listing));
        self.is_promised =
            entries == 0 && (is_counted || self.is_promised && was_described && !self.is_described);
        self.is_probe = false;
    }

    pub(super) fn ended(rule: String) -> Self {
        Self { rule, has_ended: true, ..Self::default() }
    }
}

/// The hashes of a page's items and links, or for a large page the hash of them all.
fn summary(mut hashes: Vec<u64>) -> Vec<u64> {
    hashes.sort_unstable();
    hashes.dedup();
    if hashes.len() <= MAX_HASHES {
        return hashes;
    }
    vec![xxhash_rust::xxh3::xxh3_64(&hashes.iter().flat_map(|it| it.to_le_bytes()).collect::<Vec<_>>())]
}

/// What follows a page of a listing.
pub(crate) enum Next {
    Page(Box<Planned>),
    End(Ending),
}

impl Paginate {
    const DEFAULT_MAX: u32 = 10_000;

    /// `hashes` are those of what the rule found on the page, which `state` has counted. `link` is the target of [`Counter::Link`].
    pub(crate) fn next(
        &self,
        mut state: Paging,
        hashes: Vec<u64>,
        link: Option<&str>,
        context: &Context<'_>,
    ) -> Result<Next, String> {
        let hashes = summary(hashes);
        if hashes.is_empty() {
            return if link.is_some() {
                self.advance(state, link, context)
            } else {
                Ok(Next::End(Ending::Empty))
            };
        }
        if state.has_ended || hashes.iter().all(|it| state.first.contains(it) || state.last.contains(it)) {
            let is_first = state.count == 1 && hashes == state.first && state.total.is_none();
            return Ok(Next::End(if is_first { Ending::RepeatsFirst } else { Ending::Repeats }));
        }
        if state.count == 0 {
            state.first.clone_from(&hashes);
        }
        state.last = hashes;
        self.advance(state, link, context)
    }

    fn advance(&self, state: Paging, link: Option<&str>, context: &Context<'_>) -> Result<Next, String> {
        let (url, request) = &context.request.original(context.url);
        let count = state.count.saturating_add(1);
        let is_last = match self.counter {
            Counter::Link(_) => link.is_none(),
            _ => {
                state.pages.map_or(self.ends_at_total && state.is_whole(), |pages| u64::from(count) >= pages)
            }
        };
        match self.max {
            _ if is_last => return Ok(Next::End(Ending::Stated)),
            Some(max) if count >= max => {
                return Ok(Next::End(if state.is_whole() { Ending::Stated } else { Ending::Max }));
            }
            None if count >= Self::DEFAULT_MAX => {
                return Err(format!("the listing has not ended after {count} pages; set `max` to go on"));
            }
            _ => {}
        }
        let mut next = match &self.counter {
            Counter::Parameter(parameter) => {
                let now = parameter.get(url, request).filter(|now| !now.is_null() && now != "");
                let number = match &now {
                    None => Some(self.start),
                    Some(Value::String(text)) => text.trim().parse().ok(),
                    Some(other) => other.as_i64(),
                };
                let number = number.ok_or_else(|| format!("`{}` is not a page number", parameter.name))?;
                let number = number.saturating_add(self.step);
                // The listing may have begun on a later page than its first.
                let before = u64::try_from(number.saturating_sub(self.start) / self.step).unwrap_or(0);
                if state.pages.is_some_and(|pages| before >= pages) {
                    return Ok(Next::End(Ending::Stated));
                }
                let is_text = now.is_some_and(|now| now.is_string());
                parameter.set(
                    url,
                    request,
                    if is_text { number.to_string().into() } else { number.into() },
                )?
            }
            Counter::Url(template) => {
                let number = self.start.saturating_add(self.step.saturating_mul(count.into()));
                let page = [("page".into(), Data::Value(number.into()))];
                let url =
                    template.render(&Context { variables: context.variables.with(&page), ..*context })?;
                let url = url.ok_or("the URL of the next page is missing")?;
                Planned { url, priority: None, request: Request::clone(request), is_link: false }
            }
            Counter::Link(_) => {
                let target = link.and_then(|link| crawlable(context.url.join_as_written(link).ok()?));
                let target = target.ok_or("the `Link` header names no http or https URL as the next page")?;
                let mut request = Request::clone(request);
                // They may hold a token.
                request.headers.retain(|name, _| target.origin() == url.origin() || name == "content-type");
                Planned { url: target, priority: None, request, is_link: false }
            }
        };
        let is_promised = link.is_some() || state.pages.is_some();
        next.request.paging = Some(Paging { count, is_promised, ..state });
        Ok(Next::Page(Box::new(next)))
    }
}

impl RuleSet {
    /// The request for the page behind a numbered page that has no entries; see [`Paging::is_probe`].
    pub fn probe_after(&self, url: &url::Url, request: &Request) -> Option<Planned> {
        let state = request.paging.clone().filter(|state| !state.is_probe && state.total.is_none())?;
        let paginate = self.rules.iter().find(|rule| rule.name == state.rule)?.paginate.as_ref()?;
        let own = request.page_variables(url);
        let variables = Variables { own: &own, outer: None };
        let context = Context { url, request, base: url, variables, work: &super::start::Start::budget() };
        match paginate.advance(Paging { is_probe: true, ..state }, None, &context) {
            Ok(Next::Page(next)) => Some(*next),
            _ => None,
        }
    }
}
