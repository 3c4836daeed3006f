//! Tries selectors on a page with the real engine.

use dolomedes_page::{
    content::tag,
    document::{Document, Node, Page, Storage},
    json::Projection,
    select::{Flow, Selector},
};
use dolomedes_rules::{RuleSet, extract};
use serde_json::{Value, json};

use super::{
    candidates::{Candidate, is_former},
    css,
    outline::{self, Rule},
};

/// Selectors that are tried for one field.
pub(super) const MAX_CANDIDATES: usize = 200;

/// The blocks of a list in which former prices are looked for.
const MAX_SCOPES: usize = 64;

/// A rule whose fields are alternatives.
pub(super) struct Trial(RuleSet);

impl Trial {
    /// `settings` are further keys of the rule, each followed by a comma. `each` and `fields` are keys of mappings.
    pub(super) fn new(settings: &str, each: Option<&str>, fields: &[String]) -> Option<Self> {
        let mut text = format!("rules: [{{name: trial, {settings}");
        text.extend(each.map(|each| format!("each: {{{each}}}, ")));
        text += "fields: {";
        for (number, field) in fields.iter().enumerate() {
            text += &format!("f{number}: {{{field}}}, ");
        }
        RuleSet::parse(&(text + "}}]")).ok().map(Self)
    }

    /// For each item, the value of each field.
    pub(super) fn rows(&self, page: &Page<'_>) -> Vec<Vec<Value>> {
        let mut rows = Vec::new();
        for item in extract(page, Some(&self.0), None).items {
            let dolomedes_rules::Data::Object(members) = item.data else { continue };
            rows.push(members.iter().map(|(_, value)| json!(value)).collect());
        }
        rows
    }

    /// The matches of `each`, or the page.
    pub(super) fn scopes<'a>(&self, document: &'a Document<'a>, root: Node<'a>) -> Vec<Node<'a>> {
        let mut scopes = Vec::new();
        let Some(source) = self.0.rules.first().and_then(|rule| rule.each.first()) else { return vec![root] };
        // A search that fails has given the matches so far.
        let _ = Selector::select(&*source.selector, document, &root, &mut |node| {
            scopes.extend((!node.is_empty()).then_some(node));
            Ok(Flow::Continue)
        });
        scopes
    }

    /// For each candidate, whether it selects a struck-out value anywhere on the page.
    pub(super) fn selects_former(&self, page: &Page<'_>, candidates: &[Candidate]) -> Vec<bool> {
        let found = with_root(page, |document, root| {
            let scopes: Vec<_> = self
                .scopes(document, root)
                .iter()
                .take(MAX_SCOPES)
                .filter_map(|it| document.as_html(it))
                .collect();
            let selects = |candidate: &Candidate| {
                let firsts = scopes.iter().filter_map(|scope| {
                    css::select(document, *scope, candidate.css.as_ref()?).first().copied()
                });
                firsts.into_iter().any(gives_former)
            };
            candidates.iter().map(selects).collect()
        });
        found.unwrap_or_else(|| vec![false; candidates.len()])
    }
}

/// Whether an element's number is a former price. A struck-out one beside another is not read.
fn gives_former(element: css::Element<'_>) -> bool {
    let is_struck = |it: css::Element<'_>| matches!(tag(it.value()), "del" | "s" | "strike");
    let parts = || element.descendants().take(8);
    let has_digit =
        |it: &css::Element<'_>| it.value().as_text().is_some_and(|text| text.contains(char::is_numeric));
    let mut read =
        Vec::from_iter(parts().filter(|it| !is_struck(*it) && !it.ancestors().take(3).any(is_struck)));
    if !read.iter().any(has_digit) {
        read = parts().collect();
    }
    read.into_iter().any(|part| part.value().is_element() && is_former(part))
}

/// The data of the rule's items on these pages.
pub(super) fn items(rule: &Rule, pages: &[Page<'_>]) -> Vec<Value> {
    let Ok(set) = RuleSet::parse(&outline::write([rule])) else { return Vec::new() };
    pages.iter().flat_map(|page| extract(page, Some(&set), None).items).map(|item| json!(item.data)).collect()
}

/// `None` if the page cannot be parsed.
pub(super) fn with_root<T>(
    page: &Page<'_>,
    visit: impl for<'a> FnOnce(&'a Document<'a>, Node<'a>) -> T,
) -> Option<T> {
    let storage = Storage::default();
    let document = Document::new(*page, &storage);
    let mut everything = Projection::default();
    everything.keep_all();
    let root = document.root(&everything).ok()?;
    Some(visit(&document, root))
}

pub(super) fn is_missing(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}
