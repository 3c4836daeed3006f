//! Makes a whole spider of the rules for one page: where they apply, what identifies an item, and which links are followed.

use std::fmt;

use dolomedes_page::document::{Format, Page};
use dolomedes_rules::{RuleSet, extract};
use serde::Serialize;
use serde_json::{Value, json};
use url::Url;

use super::{
    candidates::names_former,
    key::{self, are_identifiers},
    learn::{self, STRUCK_OUT},
    outline::{self, Field, Rule, mentions, quote, split_css},
    own, rows, sampling,
    trial::{Trial, is_missing, items},
    views,
};

/// The link from an entry of a listing to its own page.
const OWN_LINKS: [&str; 3] = [":is(h1, h2, h3, h4) a", "a:has(h1, h2, h3, h4)", "a:has(img)"];
/// Directories that hold all pages of a kind. Any other may be one category of many.
const KINDS: &str = "p product products item items dp produkt produit producto job jobs event events";
const BELOW_FRONT_PAGE: &str = "^https?://[^/]+/.";
const MAX_SHOWN: usize = 160;

/// A rule file, and what it gives.
pub struct Draft {
    /// Its YAML.
    pub text: String,
    /// The pages on which it should be tried.
    pub samples: Vec<Url>,
    /// What it has found on each page.
    pub tried: Vec<Tried>,
    /// What the user should check.
    pub warnings: Vec<String>,
    is_listing: bool,
}

/// The result of a draft on one page.
#[derive(Serialize)]
pub struct Tried {
    url: String,
    items: usize,
    first: Option<Value>,
}

impl fmt::Display for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(first) = self.first.as_ref().map(Value::to_string) else {
            return write!(f, "{}: no item", self.url);
        };
        let rest = if first.len() > MAX_SHOWN { "..." } else { "" };
        let noun = if self.items == 1 { "item:" } else { "items, such as" };
        write!(
            f,
            "{}: {} {noun} {}{rest}",
            self.url,
            self.items,
            &first[..first.floor_char_boundary(MAX_SHOWN)]
        )
    }
}

impl Draft {
    /// Drafts rules for `page`, whose fields have the values of `examples` if there are any. Call it again with the
    /// [`samples`](Self::samples) and the [`more_samples`](Self::more_samples) as `others`. Needs the same stack as [`extract`].
    pub fn new(page: &Page<'_>, examples: &[(String, String)], others: &[Page<'_>]) -> Result<Self, String> {
        let mut rules = match examples {
            [] => super::from_structure(page)?,
            _ => vec![learn::from_examples(page, examples, others, None)?],
        };
        // A list beside the page's own subject, such as related products, is no listing.
        let is_listing = rules.iter().all(|rule| rule.each.is_some());
        let pages = &[&[*page], others].concat();
        let mut warnings = Vec::new();
        for rule in &mut rules {
            rule.is_listing = is_listing;
            // A typed item has a key, and other pages give none.
            if rule.extract.is_none() {
                complete(rule, pages, !examples.is_empty());
            } else {
                rule.views = views::of(rule, pages);
            }
            warnings.append(&mut rule.doubts);
        }
        if is_listing && rules.iter().all(|rule| rule.follow.is_none()) {
            warnings.push(
                "no link to a next page was found; if the listing has more pages, add `paginate` or `follow`"
                    .to_owned(),
            );
        }

        let text = outline::write(&rules);
        let set = RuleSet::parse(&text).map_err(|error| format!("the page gives no valid rule: {error}"))?;
        let mut tried = Vec::new();
        for page in std::iter::once(page).chain(others) {
            let items = extract(page, Some(&set), None).items;
            if let Some(error) = items.iter().flat_map(|item| &item.errors).next() {
                warnings
                    .push(format!("the field `{}` fails on {}: {}", error.field, page.url, error.message));
            }
            tried.push(Tried {
                url: page.url.to_string(),
                items: items.len(),
                first: items.first().map(|item| json!(item.data)),
            });
        }

        let samples = if is_listing {
            let next = extract(page, Some(&set), None).follow.into_iter().map(|link| link.url);
            next.filter(|url| url.origin() == page.url.origin()).take(1).collect()
        } else {
            sampling::first(page)
        };
        Ok(Self { text, samples, tried, warnings, is_listing })
    }

    /// The pages that should be tried too, once the samples have been fetched as `others`.
    pub fn more_samples(&self, page: &Page<'_>, others: &[Page<'_>]) -> Vec<Url> {
        if self.is_listing { Vec::new() } else { sampling::second(page, others) }
    }
}

/// Makes a rule for one page work on the whole site. `pages` begin with that one.
fn complete(rule: &mut Rule, pages: &[Page<'_>], has_examples: bool) {
    let (page, others) = (&pages[0], &pages[1..]);
    if has_examples {
        rows::follow_spans(rule, page);
    }
    avoid_struck_out(rule, pages);

    let mut element = None;
    match &rule.each {
        Some(each) => rule.each = sampling::with_variants(each, page).or(rule.each.take()),
        None => element = bind(rule, page, others),
    }
    if rule.is_listing {
        use_own_link(rule, page, has_examples);
        // The front page shows a few of a category's entries in the same blocks, which would pass for all of them.
        if page.url.path() != "/" && page.format() == Format::Html {
            rule.url = Some(BELOW_FRONT_PAGE.to_owned());
        }
    } else {
        if rule.each.is_none() {
            tell_pages_apart(rule, page, others);
        }
        rule.url = kind_pattern(page.url).or_else(|| url_pattern(rule, page, others));
        rule.views = views::of(rule, pages);
    }

    key::add(rule, pages, element.as_deref());
    if rule.key.is_empty() {
        rule.doubts.push(format!(
            "no field tells the items of rule `{}` apart, so a recrawl cannot guard their deletion; add one, and name it in `key`",
            rule.name
        ));
    }
}

/// Returns the item's own element, if that is enough to tell its pages from others.
fn bind(rule: &mut Rule, page: &Page<'_>, others: &[Page<'_>]) -> Option<String> {
    let selectors = Vec::from_iter(rule.fields.iter().map(|field| Some(split_css(&field.selector)?.0)));
    let binding = own::bind(&selectors, page, others)?;
    for (field, css) in rule.fields.iter_mut().zip(binding.selectors) {
        if let (Some(css), Some((_, options))) = (css, split_css(&field.selector)) {
            field.selector = format!("css: {}{options}", quote(&css));
        }
    }

    let heading = binding.element.as_ref().map(|element| format!("css: '{element} h1'"));
    if heading.is_some_and(|start| rule.fields.iter().any(|field| field.selector.starts_with(&start))) {
        rule.when = None;
    }
    binding.element.filter(|_| rule.when.is_none())
}

/// Tries a rule for one item on the pages that are none. Replaces its `when`, which loses the items that lack a value, if the
/// addresses are enough to tell them apart.
fn tell_pages_apart(rule: &mut Rule, page: &Page<'_>, others: &[Page<'_>]) {
    let when = rule.when.take();
    let mut common = Vec::new();
    for other in others.iter().filter(|other| !sampling::are_siblings(page.url, other.url)) {
        let Some(item) = items(rule, &[*other]).pop() else { continue };
        let values = rule.fields.iter().filter(|field| !field.selector.contains("h1"));
        let (found, missing): (Vec<&Field>, Vec<_>) =
            values.partition(|field| !is_missing(&item[&field.name]));
        // A page with all values is an item in another place.
        for Field { name, .. } in found.into_iter().filter(|_| !missing.is_empty()) {
            if !common.contains(name) {
                common.push(name.clone());
                rule.doubts.push(format!(
                    "the selector of `{name}` also finds a value on {}, so an item that lacks one may get a wrong one; narrow it",
                    other.url
                ));
            }
        }
    }
    let Some(when) = when else { return };

    rule.url = kind_pattern(page.url);
    let (siblings, rest): (Vec<_>, Vec<_>) =
        others.iter().partition(|other| sampling::are_siblings(page.url, other.url));
    rule.marks = rule.url.as_ref().and_then(|_| own::marks(&[vec![*page], siblings].concat(), &rest));
    if rule.marks.is_none() {
        let condition = learn::beyond_heading(&rule.fields, &common).unwrap_or(when);
        rule.doubts.push(format!(
            "a page gives a row only if `{condition}`, because nothing else was found to tell the items' pages from others; an item that loses that value keeps its old row, and the round is incomplete"
        ));
        rule.when = Some(condition);
    }
}

/// A pattern for the addresses in the directory of `url` that is named for a kind of item.
fn kind_pattern(url: &Url) -> Option<String> {
    let (parents, _) = url.path().trim_end_matches('/').rsplit_once('/')?;
    let directory =
        parents.split('/').find(|name| url.has_host() && KINDS.split(' ').any(|kind| kind == *name))?;
    Some(format!("/{directory}/."))
}

/// Any page may show a former price first, in the same markup. `pages` begin with the one that the rule was made from.
fn avoid_struck_out(rule: &mut Rule, pages: &[Page<'_>]) {
    let mut former_classes = None;
    for at in 0..rule.fields.len() {
        let Field { name, selector, is_amount, .. } = &rule.fields[at];
        if !*is_amount && !learn::names_amount(name) || names_former(name) || selector.contains("json: ") {
            continue;
        }
        let plain = selector.clone();
        let Some((css, options)) = split_css(&plain) else { continue };
        let css = css.trim_end_matches(&format!(":not({STRUCK_OUT})"));
        // A reduced price is often wrapped in a further element.
        let css = match css.rsplit_once(" > ") {
            Some((outer, inner)) if inner.contains('.') => format!("{outer} {inner}"),
            _ => css.to_owned(),
        };
        let mut values_without = |excluded: &str| {
            rule.fields[at].selector = format!("css: '{css}:not({excluded})'{options}");
            let all = items(rule, pages).into_iter();
            Vec::from_iter(
                all.map(|item| item[&rule.fields[at].name].clone()).filter(|value| !is_missing(value)),
            )
        };

        let mut excluded = STRUCK_OUT.to_owned();
        let mut values = values_without(&excluded);
        for class in former_classes.get_or_insert_with(|| sampling::former_classes(pages)) {
            let wider = format!("{excluded}, .{class}, .{class} *");
            let others = values_without(&wider);
            if others.len() == values.len() && others != values {
                (excluded, values) = (wider, others);
            }
        }
        // Without any value left, the field is meant to be the former price.
        if values_without(&excluded).is_empty() {
            rule.fields[at].selector = plain;
        }
    }
}

/// Limits a rule to the page's directory, unless a page elsewhere has all its fields too.
fn url_pattern(rule: &Rule, page: &Page<'_>, others: &[Page<'_>]) -> Option<String> {
    let directory = sampling::directory(page.url)?;
    let mut has_strays = false;
    for other in others.iter().filter(|other| sampling::directory(other.url) != Some(directory)) {
        for item in items(rule, &[*other]) {
            let is_whole = rule.fields.iter().all(|field| !is_missing(&item[&field.name]));
            if is_whole && sampling::directory(other.url).is_some() && !mentions(directory, KINDS) {
                return None;
            }
            has_strays = true;
        }
    }
    if mentions(directory, KINDS) {
        return Some(format!("/{directory}/."));
    }
    // All that is known is that the pages are in some directory.
    has_strays.then(|| "^https?://[^/]+/[^/?]+/[^?]".to_owned())
}

/// Takes the address of each entry's own page from its heading or image, and not from its first link, which may be a badge.
fn use_own_link(rule: &mut Rule, page: &Page<'_>, may_add: bool) {
    let selectors = OWN_LINKS.map(|css| format!("css: {}, type: url", quote(css)));
    let Some(trial) = Trial::new("", rule.each.as_deref(), &selectors) else { return };
    let rows = trial.rows(page);
    let Some(at) = (0..selectors.len()).find(|at| are_identifiers(rows.iter().map(|row| &row[*at]))) else {
        return;
    };
    let own = Field {
        name: "link".into(),
        selector: selectors[at].clone(),
        sample: rows[0][at].to_string(),
        ..Field::default()
    };
    match rule.fields.iter_mut().find(|field| field.name == "link" || field.name == "url") {
        Some(field) if field.sample == own.sample => *field = Field { name: field.name.clone(), ..own },
        None if may_add => rule.fields.push(own),
        _ => {}
    }
}
