//! Compiled rules, and which pages they apply to.

use std::sync::Arc;

use regex::Regex;
use serde_json::Value;

use super::convert::Conversion;
use super::document::{Format, Page};
use super::json::Projection;
use super::select::Selector;
use super::{RuleError, compile};

/// A validated rule file.
#[derive(Debug)]
pub struct RuleSet {
    pub(super) rules: Vec<Rule>,
    pub(super) follow_only: bool,
    /// Likely mistakes, each with its position.
    pub(super) warnings: Vec<String>,
    /// Whether it uses syntax that only cluster version 3 knows.
    pub(super) is_extended: bool,
    /// The parts of a JSON page that any rule can read.
    pub(super) projection: Projection,
}

impl RuleSet {
    /// Compiles the YAML text of a rule file.
    pub fn parse(text: &str) -> Result<RuleSet, RuleError> {
        compile::rule_set(text)
    }

    /// The rule names in file order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|rule| rule.name.as_str())
    }

    /// Likely mistakes, each with its line and column.
    #[doc(hidden)]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The cluster version that it needs.
    #[doc(hidden)]
    pub fn cluster_version(&self) -> u32 {
        if self.is_extended { 3 } else { 2 }
    }

    /// Whether the crawl follows only the links that the rules select.
    pub fn follow_only(&self) -> bool {
        self.follow_only
    }

    /// Whether any rule matches the page. Does not parse the body.
    pub fn applies(&self, page: &Page<'_>) -> bool {
        let format = page.format();
        self.rules.iter().any(|rule| rule.applies(page, format))
    }
}

#[derive(Debug)]
pub(super) struct Rule {
    pub name: String,
    pub filter: Filter,
    /// Empty for one item per page.
    pub each: Vec<Source>,
    pub fields: Vec<Field>,
    pub follow: Vec<Link>,
}

/// A rule's `match`. An empty list accepts every page.
#[derive(Debug, Default)]
pub(super) struct Filter {
    pub urls: Vec<Regex>,
    pub hosts: Vec<String>,
    pub content_types: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub name: Arc<str>,
    /// The dotted name for error messages.
    pub path: String,
    /// Fallbacks in order. Empty for a field that only groups others or has a constant default.
    pub sources: Vec<Source>,
    pub fields: Vec<Field>,
    pub conversion: Conversion,
    pub all: bool,
    pub required: bool,
    pub trim: Option<bool>,
    pub default: Option<Value>,
}

/// One way to find a value.
#[derive(Debug)]
pub(super) struct Source {
    pub selector: Box<dyn Selector>,
    pub regex: Option<Regex>,
}

/// An entry of `follow`.
#[derive(Debug)]
pub(super) struct Link {
    pub sources: Vec<Source>,
    pub priority: Option<u8>,
    /// The query parameter of the page's URL that receives the value, for cursors.
    pub param: Option<String>,
}

impl Rule {
    pub(super) fn applies(&self, page: &Page<'_>, format: Format) -> bool {
        let has_items = if self.each.is_empty() {
            self.fields.iter().any(|field| field.reads(format))
        } else {
            reads(&self.each, format)
        };
        (has_items || self.follow.iter().any(|link| reads(&link.sources, format)))
            && self.filter.accepts(page)
    }

    /// Adds the parts of a JSON page that this rule reads.
    pub(super) fn project(&self, root: &mut Projection) {
        project(&self.each, &self.fields, root);
        for link in &self.follow {
            project(&link.sources, &[], root);
        }
    }
}

impl Field {
    pub(super) fn reads(&self, format: Format) -> bool {
        reads(&self.sources, format)
            || (self.sources.is_empty() && self.fields.iter().any(|field| field.reads(format)))
    }
}

fn reads(sources: &[Source], format: Format) -> bool {
    sources.iter().any(|source| source.selector.reads(format))
}

fn project(sources: &[Source], fields: &[Field], context: &mut Projection) {
    if sources.is_empty() {
        fields.iter().for_each(|field| project(&field.sources, &field.fields, context));
    }
    for source in sources {
        match source.selector.project(context) {
            // Descending into each fallback would take time exponential in the nesting.
            Some(selected) if fields.is_empty() || sources.len() > 1 => selected.keep_all(),
            Some(selected) => project(&[], fields, selected),
            None => {}
        }
    }
}

impl Filter {
    fn accepts(&self, page: &Page<'_>) -> bool {
        fn allows<T>(list: &[T], test: impl Fn(&T) -> bool) -> bool {
            list.is_empty() || list.iter().any(test)
        }
        let host = page.url.host_str().unwrap_or_default();
        allows(&self.hosts, |wanted| {
            host.strip_suffix(wanted.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        }) && allows(&self.content_types, |wanted| page.essence().contains(wanted.as_str()))
            && allows(&self.urls, |pattern| pattern.is_match(page.url.as_str()))
    }
}
