//! Adds up what the pages of a site, or of a whole job, have given for each rule.

use std::collections::BTreeMap;

use dolomedes_results::publication::{FieldCounts, RuleCounts};
use dolomedes_rules::{MAX_COUNTED_FIELDS, Profile};
use serde::{Deserialize, Serialize};

use crate::contents::RuleContents;

/// The currencies that are told apart.
const MAX_CURRENCIES: usize = 8;
/// The publication stores them for each site that is held.
pub(crate) const MAX_VANISHED_IDS: usize = 25;

/// The results of one rule.
#[derive(Clone, Default)]
pub(crate) struct Tally {
    pub rule: String,
    /// From the pages that were read with the current rules, including duplicates.
    pub items: u64,
    pub pages: u64,
    pub left_out: u64,
    /// The items without a key, under any rules.
    pub unkeyed: u64,
    /// The keys that the site has.
    pub keys: u64,
    /// The rows that no page shows, and that stay because of a doubt.
    pub kept: u64,
    /// Those that have vanished from the site, and the URL of one.
    pub vanished: (u64, String),
    /// The ids of the first [`MAX_VANISHED_IDS`] of them.
    pub vanished_ids: Vec<u128>,
    /// Those of them whose listing is still there.
    pub unlisted: u64,
    /// Those of them that stay, although their site passes.
    pub unconfirmed: u64,
    fields: Vec<Field>,
    /// The names for `fields`, if the rule does not declare them.
    names: Vec<String>,
    /// The page that has given the fewest values for each item, with their number.
    poorest: Option<(u64, String)>,
    sold_out: u64,
    prices: u64,
    price_logs: f64,
    currencies: Vec<(String, u64)>,
}

#[derive(Clone, Copy, Default)]
struct Field {
    filled: u64,
    /// See [`Sample::values`](dolomedes_items::Sample::values).
    values: u32,
}

/// What a round has counted for one rule, as charts show it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RuleRound {
    /// Including duplicates.
    pub items: u64,
    /// By field, those with a value.
    pub filled: BTreeMap<String, u64>,
}

/// One for each rule that has run. A job may have a million of these lists, and most have one entry.
#[derive(Default)]
pub(crate) struct Tallies(Vec<Tally>);

impl Tallies {
    pub(crate) fn of(&mut self, rule: &str) -> &mut Tally {
        let known = self.0.iter().position(|tally| tally.rule == rule);
        if known.is_none() {
            self.0.reserve_exact(1);
            self.0.push(Tally::named(rule));
        }
        let at = known.unwrap_or(self.0.len() - 1);
        &mut self.0[at]
    }

    pub(crate) fn get(&self, rule: &str) -> Option<&Tally> {
        self.0.iter().find(|tally| tally.rule == rule)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Tally> {
        self.0.iter()
    }
}

impl Tally {
    pub(crate) fn named(rule: &str) -> Self {
        Self { rule: rule.to_owned(), ..Self::default() }
    }

    /// Takes a page that was read with the current rules.
    pub(crate) fn add(&mut self, page: &RuleContents, url: &str) {
        self.pages += 1;
        self.items += page.items;
        self.left_out += u64::from(page.left_out);

        let values = page.filled.iter().map(|count| u64::from(*count)).sum::<u64>();
        // A page without items is an example only if all are so.
        let richness = (values * 100).checked_div(page.items).unwrap_or(u64::MAX);
        if self.poorest.as_ref().is_none_or(|(least, _)| richness < *least) {
            self.poorest = Some((richness, url.to_owned()));
        }

        let sample = page.sample.as_ref();
        for (position, filled) in page.filled.iter().enumerate() {
            let (at, values) = match page.names.get(position) {
                Some(name) => (self.position_of(name), None),
                None => (Some(position), sample.and_then(|sample| sample.values.get(position))),
            };
            let Some(at) = at else { continue };
            self.fields.resize(self.fields.len().max(at + 1), Field::default());
            self.fields[at].filled += u64::from(*filled);
            self.fields[at].values |= values.copied().unwrap_or(0);
        }

        let Some(sample) = sample else { return };
        self.sold_out += u64::from(sample.sold_out);
        self.prices += u64::from(sample.prices);
        self.price_logs += f64::from(sample.price_logs);
        if let Some((_, count)) = self.currencies.iter_mut().find(|(name, _)| *name == sample.currency) {
            *count += page.items;
        } else if !sample.currency.is_empty() && self.currencies.len() < MAX_CURRENCIES {
            self.currencies.push((sample.currency.clone(), page.items));
        }
    }

    fn position_of(&mut self, name: &str) -> Option<usize> {
        if self.names.len() < MAX_COUNTED_FIELDS && self.names.iter().all(|known| known != name) {
            self.names.push(name.to_owned());
        }
        self.names.iter().position(|known| known == name)
    }

    /// The URL of a page that shows what is wrong, if anything is.
    pub(crate) fn example(&self) -> &str {
        self.poorest.as_ref().map_or(&self.vanished.1, |(_, url)| url)
    }

    /// The rows that the site has now.
    pub(crate) fn present(&self) -> u64 {
        if self.keys > 0 { self.keys } else { self.unkeyed }
    }

    fn named_fields<'a>(&'a self, rule: &'a Profile) -> impl Iterator<Item = (&'a String, Field)> {
        let names = if rule.fields.is_empty() { &self.names } else { &rule.fields };
        names.iter().enumerate().map(|(at, name)| (name, self.fields.get(at).copied().unwrap_or_default()))
    }

    /// What an audit compares.
    pub(crate) fn counts(&self, rule: &Profile) -> RuleCounts {
        let mut fields = Vec::new();
        for (name, Field { mut filled, values }) in self.named_fields(rule).filter(|_| self.items > 0) {
            if matches!(name.as_str(), "price" | "currency") {
                filled = (filled + self.sold_out).min(self.items);
            }
            let share = filled as f32 / self.items as f32;
            fields.push(FieldCounts {
                name: name.clone(),
                filled,
                distinct: values.count_ones(),
                shares: (share, share),
            });
        }

        let most = self.currencies.iter().find(|(_, count)| *count > self.items / 2);
        RuleCounts {
            rule: self.rule.clone(),
            rows: self.present() + self.kept,
            items: self.items,
            fields,
            currency: most.map_or_default(|(name, _)| name.clone()),
            typical_price: (self.prices > 0)
                .then(|| 10_f64.powf(self.price_logs / self.prices as f64) as f32),
        }
    }

    /// `None` for a rule that only makes requests.
    pub(crate) fn for_history(&self, rule: &Profile) -> Option<RuleRound> {
        let filled = BTreeMap::from_iter(self.named_fields(rule).map(|(name, it)| (name.clone(), it.filled)));
        (!filled.is_empty()).then_some(RuleRound { items: self.items, filled })
    }
}
