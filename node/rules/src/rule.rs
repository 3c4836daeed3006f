//! Compiled rules, and which pages they apply to.

#![expect(missing_docs, reason = "some names say it all")]

use std::{collections::BTreeSet, sync::Arc};

use chrono::NaiveDate;
use dolomedes_document::url::{AsWritten as _, pattern::any_spelling};
use dolomedes_page::{
    convert::{Conversion, Replacement},
    document::{Format, Page},
    json::Projection,
    pattern::Regex,
    select::Selector,
    typed::Extract,
};
use serde_json::Value;
use url::Url;

use super::{
    Call, Item, Planned, Request, RuleError,
    body::Reading,
    compile,
    expect::Expect,
    render::Rendering,
    request::{
        paginate::Paginate,
        plan::{Parameter, Plan, UrlTemplate},
        start::{ANY_DAY, Start, globals},
    },
    template::Template,
};

/// A validated rule file.
#[derive(Debug)]
pub struct RuleSet {
    pub rules: Vec<Rule>,
    pub(super) start: Vec<Start>,
    /// The top-level `requests`, which follow those of `start`.
    pub(super) requests: Vec<Planned>,
    pub(super) follow_only: bool,
    /// The top-level `exclude`.
    pub(super) excluded: Filter,
    pub(super) sitemaps: Option<bool>,
    /// Likely mistakes, each with its position.
    pub(super) warnings: Vec<String>,
    /// The response headers that any rule reads, in lower case.
    pub(super) headers: BTreeSet<String>,
    /// The parts of a JSON page that any rule can read.
    pub(super) projection: Projection,
    /// An object.
    pub(super) args: Value,
    pub(super) start_uses_today: bool,
    /// Whether the results of a page depend on the day.
    pub(super) uses_today: bool,
}

/// The name of the threads that run extraction. A panic on one of them is caught and need not end the process.
pub const EXTRACTION_THREAD: &str = "extract";
/// The stack of such a thread. The limits on nesting assume at least half of it.
pub const STACK_BYTES: usize = 16 << 20;

impl RuleSet {
    /// Compiles the YAML text of a rule file.
    pub fn parse(text: &str) -> Result<RuleSet, RuleError> {
        // Callers have stacks of any size, and a file that makes a library panic must fail alone.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name(EXTRACTION_THREAD.into()).stack_size(STACK_BYTES);
            let compiling = thread.spawn_scoped(scope, || compile::rule_set(text)).map_err(|error| {
                RuleError::of_file(format!("cannot start a thread to read the rules: {error}"))
            })?;
            compiling.join().unwrap_or_else(|_| {
                Err(RuleError::of_file(
                    "reading the rules failed with an internal error; please report this file",
                ))
            })
        })
    }

    /// The rule names in file order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|rule| rule.name.as_str())
    }

    /// Likely mistakes, each with its line and column.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The names of the response headers that its rules read.
    pub fn headers(&self) -> &BTreeSet<String> {
        &self.headers
    }

    /// Whether the crawl follows only the links that the rules select.
    pub fn follow_only(&self) -> bool {
        self.follow_only
    }

    /// Whether typed products are all that it reads.
    pub fn reads_only_products(&self) -> bool {
        self.rules.iter().all(|rule| rule.extract.is_some_and(|extract| extract.noun() == "product"))
    }

    /// Whether `exclude` keeps the crawl from following a link.
    pub fn excludes(&self, link: &str) -> bool {
        !self.excluded.urls.is_empty()
            && Url::parse_as_written(link).is_ok_and(|url| self.excluded.accepts_url(&url))
    }

    /// The same for the response to a request.
    pub fn applies_to(&self, page: &Page<'_>, request: &Request) -> bool {
        let format = page.format();
        self.rules.iter().any(|rule| rule.applies(page, format, request))
            || self.reading(page, request).is_some()
    }

    /// The rule that says how to read the body, or that may find JSON in a script.
    pub(super) fn reading(&self, page: &Page<'_>, request: &Request) -> Option<&Rule> {
        let meant = || self.rules.iter().filter(|rule| rule.is_meant(request) && rule.filter.accepts(page));
        if self.rules.iter().all(|rule| rule.reading.is_none()) && !page.is_script() {
            return None;
        }
        let may_read_script =
            |rule: &&Rule| page.is_script() && page.format() != Format::Json && rule.reads(Format::Json);
        meant().find(|rule| rule.reading.is_some()).or_else(|| meant().find(may_read_script))
    }

    /// Whether a rule may read the body of a response, whatever its type.
    pub fn reads_any_body(&self, url: &Url, request: &Request) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.reading.is_some() && rule.is_meant(request) && rule.filter.accepts_url(url))
    }

    /// Whether a request gives an item even if it fails.
    pub fn keeps_failed(&self, url: &Url, request: &Request) -> bool {
        self.rules.iter().any(|rule| rule.keeps_failed_request(url, request))
    }

    /// Whether anything in it depends on the day.
    pub fn uses_today(&self) -> bool {
        self.uses_today || self.start_uses_today
    }

    /// Whether a request names this rule, so that it runs only on such pages.
    pub fn is_named(&self, name: &str) -> bool {
        self.rules.iter().any(|rule| rule.is_named && rule.name == name)
    }

    /// Whether a rule could run on the page that a plain link to `url` leads to.
    pub fn wants(&self, url: &Url) -> bool {
        self.rules.iter().any(|rule| !rule.is_named && rule.filter.accepts_url(url))
    }

    /// Whether a rule with fields has singled out this request, by its name or by the URL.
    pub fn expects_item(&self, url: &Url, request: &Request) -> bool {
        let is_specific =
            |rule: &&Rule| !rule.fields.is_empty() && (rule.is_named || !rule.filter.urls.is_empty());
        self.rules
            .iter()
            .filter(is_specific)
            .any(|rule| rule.is_meant(request) && rule.filter.accepts_url(url))
    }

    /// The rules that may run on the response to a request, each with whether it makes requests itself.
    pub fn meant_for(&self, url: &Url, request: &Request) -> Vec<(&str, bool)> {
        let meant = self.rules.iter().filter(|rule| rule.is_meant(request) && rule.filter.accepts_url(url));
        meant.map(|rule| (rule.name.as_str(), rule.makes_requests())).collect()
    }

    /// Whether the sitemaps in robots.txt are read. Under `follow-only`, rules with links of their own must ask for them.
    pub fn reads_sitemaps(&self, seed_is_front_page: bool) -> bool {
        let has_links = self.rules.iter().any(Rule::makes_requests);
        self.sitemaps.unwrap_or(!self.follow_only || seed_is_front_page && !has_links)
    }

    /// Whether `follow-only` may leave out those sitemaps although the file does not say so.
    pub fn omits_sitemaps(&self) -> bool {
        self.follow_only && self.sitemaps.is_none()
    }

    /// Whether it has `start`.
    pub fn has_start(&self) -> bool {
        !self.start.is_empty() || !self.requests.is_empty()
    }

    /// The requests of `start` on some day.
    pub fn start(&self) -> impl Iterator<Item = Planned> {
        // Each was built once when the file was compiled.
        self.start_on(ANY_DAY).flatten()
    }

    /// The same on a given day.
    pub fn start_on(&self, today: Option<NaiveDate>) -> impl Iterator<Item = Result<Planned, String>> {
        let built = self.start.iter().flat_map(move |start| {
            let (requests, error) = match start.requests(globals(today, &self.args), Start::budget()) {
                Ok(requests) => (Some(requests), None),
                Err(error) => (None, Some(Err(error))),
            };
            requests.into_iter().flatten().chain(error)
        });
        built.chain(self.requests.iter().cloned().map(Ok))
    }

    /// The values of the item's key, if its rule has one and none is missing.
    pub fn key_of(&self, item: &Item) -> Option<Vec<String>> {
        let key = &self.rules.iter().find(|rule| rule.name == item.rule && !rule.key.is_empty())?.key;
        key.iter().map(|name| item.data.key_part(name)).collect()
    }

    /// The rule and the position of each field with `download`.
    pub fn downloads(&self) -> impl Iterator<Item = (&str, usize)> {
        self.rules.iter().flat_map(|rule| {
            let fields = rule.written_fields().enumerate().filter(|(_, field)| field.download);
            fields.map(|(position, _)| (rule.name.as_str(), position))
        })
    }
}

#[derive(Debug)]
pub struct Rule {
    pub name: String,
    pub filter: Filter,
    /// The function that finds its items and requests. Its `fields` then select from each of those items.
    pub call: Option<Call>,
    /// The kind of item that a page must be.
    pub extract: Option<Extract>,
    pub reading: Option<Reading>,
    /// Whether a request that fails gives an item of what it carries.
    pub keeps_failed: bool,
    /// Whether a request names it. It then runs only on the responses to such requests.
    pub is_named: bool,
    /// What `each` selects from; empty for the page.
    pub within: Vec<Source>,
    pub parent_fields: Vec<Field>,
    /// Empty for one item per page.
    pub each: Vec<Source>,
    pub fields: Vec<Field>,
    pub when: Option<Template>,
    pub emits: bool,
    pub key: Vec<String>,
    pub follow: Vec<Link>,
    pub paginate: Option<Paginate>,
    pub rendering: Rendering,
    pub expect: Expect,
    /// Selects a listing's entries, including those that a condition in its own selector leaves out.
    pub unfiltered: Option<Box<dyn Selector>>,
}

/// A rule's `match`. An empty list accepts every page.
#[derive(Debug, Default)]
pub struct Filter {
    pub urls: Vec<Regex>,
    pub hosts: Vec<String>,
    pub content_types: Vec<String>,
}

#[derive(Debug)]
pub struct Field {
    pub name: Arc<str>,
    /// The dotted name for error messages.
    pub path: String,
    /// Fallbacks in order. Empty for a field that only groups others or has a constant default.
    pub sources: Vec<Source>,
    pub fields: Vec<Field>,
    pub template: Option<Template>,
    pub conversion: Conversion,
    pub then: Option<Template>,
    /// Whether its value may be computed from the page's URL.
    pub reads_page_url: bool,
    pub download: bool,
    /// Otherwise only templates see it.
    pub emits: bool,
    /// The name of the carried value that it is, and whose type it has.
    pub carried: Option<String>,
    pub replacements: Vec<Replacement>,
    pub all: bool,
    pub required: bool,
    pub trim: Option<bool>,
    pub default: Option<Value>,
}

/// One way to find a value.
#[derive(Debug)]
pub struct Source {
    pub selector: Box<dyn Selector>,
    pub regex: Option<Regex>,
    /// Whether its numbers have a decimal point, whatever the locale.
    pub is_json_ld: bool,
}

/// An entry of `follow`.
#[derive(Debug)]
pub struct Link {
    pub target: Target,
    pub plan: Plan,
    pub when: Option<Template>,
    /// Whether it runs for each item instead of once for the page.
    pub per_item: bool,
    /// Whether it uses a field of the item, so that the item holds its link too.
    pub starts_at_item: bool,
}

#[derive(Debug)]
pub enum Target {
    Links(Vec<Source>),
    /// The page's own request, with the selected value in a parameter.
    Cursor(Vec<Source>, Parameter),
    Url(UrlTemplate),
    Submit(Vec<Source>),
}

impl Link {
    pub(super) fn is_cursor(&self) -> bool {
        matches!(self.target, Target::Cursor(..))
    }

    pub(super) fn sources(&self) -> &[Source] {
        match &self.target {
            Target::Links(sources) | Target::Cursor(sources, _) | Target::Submit(sources) => sources,
            Target::Url(_) => &[],
        }
    }
}

impl Rule {
    fn is_meant(&self, request: &Request) -> bool {
        if request.rules.is_empty() { !self.is_named } else { request.rules.contains(&self.name) }
    }

    /// Whether it requests the further pages of its listing in a chain.
    pub(super) fn has_pages(&self) -> bool {
        self.paginate.is_some() || self.follow.iter().any(Link::is_cursor)
    }

    fn makes_requests(&self) -> bool {
        !self.follow.is_empty() || self.paginate.is_some() || self.call.is_some()
    }

    pub(super) fn is_listing(&self) -> bool {
        !self.each.is_empty() || !self.follow.is_empty() || self.paginate.is_some()
    }

    pub(super) fn applies(&self, page: &Page<'_>, format: Format, request: &Request) -> bool {
        self.is_meant(request) && (self.reads(format) || self.reads_nothing()) && self.filter.accepts(page)
    }

    pub(super) fn keeps_failed_request(&self, url: &Url, request: &Request) -> bool {
        self.keeps_failed && self.is_meant(request) && self.filter.accepts_url(url)
    }

    pub fn written_fields(&self) -> impl Iterator<Item = &Field> {
        self.fields.iter().filter(|field| field.emits)
    }

    pub(super) fn reads(&self, format: Format) -> bool {
        if self.call.is_some() {
            return false;
        }
        let has_items = match [&self.within, &self.each].into_iter().find(|sources| !sources.is_empty()) {
            Some(sources) => reads(sources, format),
            None => self.fields.iter().chain(&self.parent_fields).any(|field| field.reads(format)),
        };
        let runs_alone = |link: &&Link| !link.per_item || self.each.is_empty();
        has_items || self.follow.iter().filter(runs_alone).any(|link| reads(link.sources(), format))
    }

    /// Whether it has only templates and headers, which work on any page.
    pub(super) fn reads_nothing(&self) -> bool {
        !self.reads(Format::Html) && !self.reads(Format::Json)
    }

    /// Adds the parts of a JSON page that this rule reads.
    pub(super) fn project(&self, root: &mut Projection) {
        let selects_in_item =
            self.follow.iter().any(|link| link.starts_at_item && !link.sources().is_empty());
        // Without fields, all of each match is kept.
        let fields: &[Field] = if selects_in_item && !self.each.is_empty() { &[] } else { &self.fields };
        if self.within.is_empty() {
            project(&self.each, fields, root);
            project(&[], &self.parent_fields, root);
        } else {
            project(&self.within, &[], root);
        }
        for link in &self.follow {
            project(link.sources(), &[], root);
        }
        project(&self.expect.page, &[], root);
        project(&self.expect.total, &[], root);
        if let Some(paginate) = &self.paginate {
            project(&paginate.pages, &[], root);
        }
    }
}

impl Field {
    pub(super) fn reads(&self, format: Format) -> bool {
        reads(&self.sources, format)
            || (self.sources.is_empty() && self.fields.iter().any(|field| field.reads(format)))
    }

    pub fn reads_headers(&self) -> bool {
        self.sources.iter().any(|source| source.selector.reads_headers())
            || self.fields.iter().any(Self::reads_headers)
    }

    /// `then` may turn a list into anything.
    pub(super) fn is_list(&self) -> bool {
        self.all && self.then.is_none()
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

fn allows<T>(list: &[T], test: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(test)
}

impl Filter {
    fn accepts(&self, page: &Page<'_>) -> bool {
        allows(&self.content_types, |wanted| page.essence().contains(wanted.as_str()))
            && self.accepts_url(page.url)
    }

    fn accepts_url(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default();
        allows(&self.hosts, |wanted| {
            host.strip_suffix(wanted.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        }) && allows(&self.urls, |pattern| any_spelling(url, |text| pattern.is_match(text)))
    }
}
