//! `expect`: what a rule says about its pages, and about the items of a round.

use dolomedes_page::{document::Format, typed::Extract};

use super::{RuleSet, rule::Source};

#[derive(Debug, Default)]
pub struct Expect {
    /// Every valid page has a match.
    pub page: Vec<Source>,
    /// Where a listing states its number of entries.
    pub total: Vec<Source>,
    pub bounds: Bounds,
}

/// Bounds on the items of one rule in a round. Each replaces the automatic check of its kind.
#[derive(Clone, Debug, Default)]
pub struct Bounds {
    /// The fewest items.
    pub min_items: Option<u64>,
    /// The most.
    pub max_items: Option<u64>,
    /// By field, the lowest share of items that have a value, from 0 to 1.
    pub filled: Vec<(String, f64)>,
    /// The fields that may never have a value. Only their loss is reported.
    pub optional: Vec<&'static str>,
}

/// What a crawl needs to know to judge the results of a rule.
#[derive(Clone, Debug, Default)]
pub struct Profile {
    /// The rule's name.
    pub name: String,
    /// The fields of its items. Empty if it writes none.
    pub fields: Vec<String>,
    /// Those of its `key`.
    pub key: Vec<String>,
    /// Whether a page may have many of its items.
    pub has_each: bool,
    /// Whether its items come from a function, so that `fields` may be empty.
    pub calls: bool,
    /// Its `extract`. Such a rule runs on pages of every kind, so many are empty.
    pub extract: Option<Extract>,
    /// Whether it runs only on JSON.
    pub needs_json: bool,
    /// Whether it has `expect.page`.
    pub checks_pages: bool,
    /// Those of its `expect`.
    pub bounds: Bounds,
}

impl RuleSet {
    /// One for each rule, in file order.
    pub fn profiles(&self) -> Vec<Profile> {
        let mut profiles = Vec::new();
        for rule in &self.rules {
            let written = rule.written_fields().filter(|_| rule.emits);
            profiles.push(Profile {
                name: rule.name.clone(),
                fields: written.map(|field| field.name.to_string()).collect(),
                key: rule.key.clone(),
                has_each: !rule.each.is_empty() || rule.call.is_some(),
                calls: rule.call.is_some(),
                extract: rule.extract,
                needs_json: rule.reading.is_none() && rule.reads(Format::Json) && !rule.reads(Format::Html),
                checks_pages: !rule.expect.page.is_empty(),
                bounds: rule.expect.bounds.clone(),
            });
        }
        profiles
    }
}
