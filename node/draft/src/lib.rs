//! Drafts a rule file from one page. The other modules propose rules, and this one keeps what works on the page.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod amend;
mod blocks;
mod candidates;
mod confine;
mod css;
mod fallback;
mod json;
mod key;
mod learn;
mod next;
mod outline;
mod own;
mod parts;
mod repair;
mod rewrite;
mod rows;
mod sampling;
mod spider;
#[cfg(test)]
mod tests;
mod trial;
mod typed;
mod views;

pub use self::{
    amend::amend,
    fallback::keep_old_selectors,
    repair::{Repair, Sample, repair},
    sampling::overviews,
    spider::{Draft, Tried},
};

use dolomedes_page::{
    document::{Document, Format, Node, Page, Storage},
    json::Projection,
};
use dolomedes_rules::{Data, Item, RuleSet, extract};

use self::outline::{Field, Rule};

/// Blocks or objects from which the fields of a rule are chosen.
const SAMPLES: usize = 32;
/// Extractions of the page. A field that fails loses its locale, then its type, and is then dropped.
const MAX_TRIALS: usize = 6;

/// Rules that give items on `page`, or why there are none.
fn from_structure(page: &Page<'_>) -> Result<Vec<Rule>, String> {
    let (mut rules, advice) = propose(page)?;
    rules.iter_mut().for_each(|rule| rows::follow_spans(rule, page));
    for _ in 0..MAX_TRIALS {
        rules.retain(|rule| {
            (!rule.fields.is_empty() || rule.extract.is_some())
                && RuleSet::parse(&outline::write([rule])).is_ok()
        });
        let Ok(set) = RuleSet::parse(&outline::write(&rules)) else { break };
        let mut extraction = extract(page, Some(&set), None);
        // The item that reaches a limit of the page fails through no fault of its fields.
        extraction.items.pop_if(|item| item.index > 0 && !extraction.notes.is_empty());
        let mut is_settled = true;
        for rule in &mut rules {
            let items: Vec<_> = extraction.items.iter().filter(|item| item.rule == rule.name).collect();
            rule.fields.retain_mut(|field| {
                let works = check(field, &items);
                is_settled &= works;
                works || field.locale.take().is_some() || field.kind.take().is_some()
            });
        }
        if is_settled {
            return Ok(rules);
        }
    }
    Err(advice.into())
}

/// Whether the field has a value in some item and fails in none. Records the value or the failure.
fn check(field: &mut Field, items: &[&Item]) -> bool {
    if let Some(error) = items.iter().flat_map(|item| &item.errors).find(|error| error.field == field.name) {
        field.failure = field.kind.map(|kind| format!("Not a {kind}: {}", error.message));
        return false;
    }
    let sample = items.iter().find_map(|item| {
        let Data::Object(members) = &item.data else { return None };
        let (_, value) = members.iter().find(|(name, _)| **name == field.name)?;
        let is_value =
            |text: &String| text != "null" && !text.trim_matches(['"', '[', ']']).trim().is_empty();
        serde_json::to_string(value).ok().filter(is_value)
    });
    let Some(sample) = sample else { return false };
    field.sample = sample;
    field.failure.take_if(|_| field.kind.is_some());
    true
}

/// Untested rules, and the message for the case that none of them works.
fn propose(page: &Page<'_>) -> Result<(Vec<Rule>, &'static str), String> {
    if page.body.trim_ascii().is_empty() {
        return Err("the page is empty; check the URL".into());
    }
    let storage = Storage::default();
    let document = Document::new(*page, &storage);
    let mut everything = Projection::default();
    everything.keep_all();
    let root = matches!(document.format, Format::Html | Format::Json).then(|| document.root(&everything));
    let (mut rules, advice) = match root.transpose()? {
        Some(Node::Json(value)) => (
            vec![json::of_page(&value.to_value())],
            "the JSON has no object with values; try a URL that returns some results",
        ),
        Some(Node::Html(root)) => {
            let typed = typed::rule(&document);
            // The list beside a product shows other products, but that in an article may be its data.
            let wants_list =
                typed.as_ref().is_none_or(|rule| rule.name == dolomedes_page::typed::article::KIND.name);
            let mut rules = typed.map_or_else(|| json::of_json_ld(&document), |rule| vec![rule]);
            rules.extend(wants_list.then(|| blocks::rule(&document)).flatten());
            if let Some(rule) = rules.last_mut().filter(|rule| rule.extract.is_none()) {
                rule.follow = next::link(&document);
            }
            let advice = if blocks::is_shell(root) {
                "the page has scripts but almost no text, so a browser fills it in; if it was not rendered, pass --render always, or use the URL \
                 of the JSON that it loads"
            } else {
                "the page has no JSON-LD about its subject and no block that repeats three times; try a page with a \
                 list, or write the fields by hand (see docs/rules.md)"
            };
            (rules, advice)
        }
        _ => (
            Vec::new(),
            "the page is neither HTML nor JSON; for XML, write `xpath` rules (see docs/rules.md)",
        ),
    };
    outline::make_names_unique(&mut rules);
    Ok((rules, advice))
}
