//! `paginate`: requests numbered pages until one has nothing new.

use serde_json::Value;

use super::parameter::Parameter;
use super::plan::{Context, UrlTemplate};
use super::{Planned, Request};
use crate::Data;

/// Hashes that are kept of one page.
const MAX_HASHES: usize = 250;

#[derive(Debug)]
pub(crate) struct Paginate {
    pub counter: Counter,
    pub start: i64,
    pub step: i64,
    /// `None` for the default, whose end is reported.
    pub max: Option<u32>,
}

#[derive(Debug)]
pub(crate) enum Counter {
    Parameter(Parameter),
    /// It sees the number as `page`.
    Url(UrlTemplate),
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
}

impl Paging {
    /// The rule that has asked for this page.
    pub(crate) fn rule(&self) -> &str {
        &self.rule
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
    End,
    /// The page has only what earlier ones had.
    Repeats,
}

impl Paginate {
    const DEFAULT_MAX: u32 = 10_000;

    /// `hashes` are those of what the rule found on the page.
    pub(crate) fn next(&self, rule: &str, hashes: Vec<u64>, context: &Context<'_>) -> Result<Next, String> {
        let ((url, request), hashes) = (&context.request.original(context.url), summary(hashes));
        let state = request.paging.clone().filter(|state| state.rule == rule).unwrap_or_default();
        if hashes.is_empty() {
            return Ok(Next::End);
        }
        if state.has_ended || hashes.iter().all(|it| state.first.contains(it) || state.last.contains(it)) {
            return Ok(Next::Repeats);
        }
        let count = state.count.saturating_add(1);
        match self.max {
            Some(max) if count >= max => return Ok(Next::End),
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
        };
        let first = if state.count == 0 { hashes.clone() } else { state.first };
        next.request.paging =
            Some(Paging { rule: rule.to_owned(), count, first, last: hashes, has_ended: false });
        Ok(Next::Page(Box::new(next)))
    }
}
