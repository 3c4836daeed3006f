//! Makes a whole spider of the rules for one page: where they apply, what identifies an item, and which links are followed.

use std::{collections::HashSet, fmt};

use serde::Serialize;
use serde_json::{Value, json};
use url::Url;

use super::{
    candidates::names_former,
    learn,
    learn::STRUCK_OUT,
    outline::{self, Field, Rule, mentions, quote},
    sampling,
    trial::{Trial, is_missing},
};
use crate::{Page, RuleSet, extract};

/// The names of fields that identify an item.
const IDENTIFIERS: [&str; 6] = ["id", "url", "link", "sku", "gtin", "isbn"];
/// The link from an entry of a listing to its own page.
const OWN_LINKS: [&str; 3] = [":is(h1, h2, h3, h4) a", "a:has(h1, h2, h3, h4)", "a:has(img)"];
/// Directories that hold all pages of a kind. Any other may be one category of many.
const KINDS: &str = "p product products item items dp produkt produit producto job jobs event events";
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
    /// [`samples`](Self::samples) as `others`. Needs the same stack as [`extract`].
    pub fn new(page: &Page<'_>, examples: &[(String, String)], others: &[Page<'_>]) -> Result<Self, String> {
        let mut rules = match examples {
            [] => super::from_structure(page)?,
            _ => vec![learn::from_examples(page, examples, others)?],
        };
        // A list beside the page's own subject, such as related products, is no listing.
        let is_listing = rules.iter().all(|rule| rule.each.is_some());
        let mut warnings = Vec::new();
        // A typed item has a key, and other pages give none.
        for rule in rules.iter_mut().filter(|rule| rule.extract.is_none()) {
            avoid_struck_out(rule, &[&[*page], others].concat());
            if let Some(each) = &rule.each
                && let Some(wider) = sampling::with_variants(each, page)
            {
                rule.each = Some(wider);
            }
            rule.is_listing = is_listing;
            if !is_listing {
                rule.url = url_pattern(rule, page, others);
            }
            if is_listing {
                use_own_link(rule, page, !examples.is_empty());
            }
            rule.key = key(rule, page, others);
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
            sampling::links(page)
        };
        Ok(Self { text, samples, tried, warnings })
    }
}

/// The data of the rule's items on a page.
fn items(rule: &Rule, page: &Page<'_>) -> Vec<Value> {
    let Ok(set) = RuleSet::parse(&outline::write([rule])) else { return Vec::new() };
    extract(page, Some(&set), None).items.iter().map(|item| json!(item.data)).collect()
}

fn are_identifiers<'v>(values: impl IntoIterator<Item = &'v Value>) -> bool {
    let mut seen = HashSet::new();
    values.into_iter().all(|value| !is_missing(value) && !value.is_array() && seen.insert(value.to_string()))
        && seen.len() > 1
}

/// Any page may show a former price first, in the same markup. `pages` begin with the one that the rule was made from.
fn avoid_struck_out(rule: &mut Rule, pages: &[Page<'_>]) {
    for at in 0..rule.fields.len() {
        let Field { name, selector, is_amount, .. } = &rule.fields[at];
        if !*is_amount && !learn::names_amount(name) || names_former(name) || selector.contains("json: ") {
            continue;
        }
        let plain = selector.clone();
        let Some((css, options)) = plain.strip_prefix("css: '").and_then(|rest| rest.split_once('\'')) else {
            continue;
        };
        let css = css.trim_end_matches(&format!(":not({STRUCK_OUT})"));
        // A reduced price is often wrapped in a further element.
        let css = match css.rsplit_once(" > ") {
            Some((outer, inner)) if inner.contains('.') => format!("{outer} {inner}"),
            _ => css.to_owned(),
        };
        let mut values_without = |excluded: &str| {
            rule.fields[at].selector = format!("css: '{css}:not({excluded})'{options}");
            let all = pages.iter().flat_map(|page| items(rule, page));
            Vec::from_iter(
                all.map(|item| item[&rule.fields[at].name].clone()).filter(|value| !is_missing(value)),
            )
        };

        let mut excluded = STRUCK_OUT.to_owned();
        let mut values = values_without(&excluded);
        for class in sampling::former_classes(pages) {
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
        for item in items(rule, other) {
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

/// A field that every item on these pages has, and that no two different ones share.
fn key(rule: &Rule, page: &Page<'_>, others: &[Page<'_>]) -> Option<String> {
    let mut seen = HashSet::new();
    let mut all = Vec::from_iter(std::iter::once(page).chain(others).flat_map(|page| items(rule, page)));
    all.retain(|item| seen.insert(item.to_string()));
    IDENTIFIERS
        .into_iter()
        .find(|name| are_identifiers(all.iter().map(|item| &item[name])))
        .map(str::to_owned)
}
