//! Compares the items and filled fields of each rule with its bounds, and with the last sound round.

use std::collections::BTreeMap;

use dolomedes_machine::command::shortfalls::Account;
use dolomedes_results::fault::shortfall::Kind;
use dolomedes_rules::{MAX_COUNTED_FIELDS, Profile};
use serde::{Deserialize, Serialize};

use crate::contents::RuleContents;

/// Among fewer items, half may go or lack a field by chance.
const MIN_ITEMS: u64 = 10;
/// The same for a field that all items had, and none has.
const MIN_EMPTIED: u64 = 3;

/// Whether so much has gone at once that an outage or a redesign is the likelier cause.
pub(crate) fn is_collapse(missing: u64, had: u64) -> bool {
    missing > had / 2
}

/// The results of one rule on all pages.
#[derive(Clone, Default)]
pub(crate) struct Counts {
    /// Including duplicates.
    items: u64,
    pages: u64,
    left_out: u64,
    filled: Vec<u64>,
    /// The same by name, for a rule that does not declare its fields.
    filled_by_name: BTreeMap<String, u64>,
    /// The keys that the site has, and the items that have vanished from it.
    pub keys: u64,
    pub vanished: u64,
    /// The URLs of one that has vanished, of a page with the fewest items, and of one where a field lacks a value.
    pub vanished_at: String,
    fewest_at: Option<(u64, String)>,
    unfilled_at: BTreeMap<usize, String>,
}

/// What a round has counted for one rule, as charts show it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RuleRound {
    /// Including duplicates.
    pub items: u64,
    /// By field, those with a value.
    pub filled: BTreeMap<String, u64>,
}

/// What the next reconciliation compares with.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Baseline {
    #[prost(btree_map = "string, message", tag = "1")]
    pub(crate) rules: BTreeMap<String, RuleBaseline>,
    /// The most entries that the listings have repeated in two sound rounds in a row, since the last without any.
    #[prost(uint64, optional, tag = "2")]
    pub(crate) repeated: Option<u64>,
    /// Those of the last sound round.
    #[prost(uint64, tag = "3")]
    pub(crate) last_repeated: u64,
    /// The last [`Pass::loss_round`](crate::Pass::loss_round).
    #[prost(uint64, tag = "4")]
    pub(crate) loss_round: u64,
}

impl Baseline {
    /// The job's `loss_round`, if it has begun and no pass has concluded since.
    pub fn unrepaired(&self, loss_round: u64, round: u64) -> Option<u64> {
        (self.loss_round < loss_round && loss_round <= round).then_some(loss_round)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RuleBaseline {
    #[prost(uint64, tag = "1")]
    items: u64,
    #[prost(btree_map = "string, message", tag = "2")]
    fields: BTreeMap<String, Share>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Share {
    #[prost(uint64, tag = "1")]
    filled: u64,
    #[prost(uint64, tag = "2")]
    items: u64,
    /// Whether a fall from it has been reported.
    #[prost(bool, tag = "3")]
    is_reported: bool,
}

impl Share {
    fn value(self) -> f64 {
        self.filled as f64 / self.items.max(1) as f64
    }
}

impl Counts {
    pub(crate) fn add(&mut self, page: &RuleContents, url: &str) {
        if self.fewest_at.as_ref().is_none_or(|(fewest, _)| page.items < *fewest) {
            self.fewest_at = Some((page.items, url.to_owned()));
        }
        for (field, filled) in page.filled.iter().enumerate() {
            if u64::from(*filled) < page.items {
                self.unfilled_at.entry(field).or_insert_with(|| url.to_owned());
            }
        }

        self.pages += 1;
        self.items += page.items;
        self.left_out += u64::from(page.left_out);
        for (name, &count) in page.names.iter().zip(&page.filled) {
            if self.filled_by_name.len() < MAX_COUNTED_FIELDS || self.filled_by_name.contains_key(name) {
                *self.filled_by_name.entry(name.clone()).or_default() += u64::from(count);
            }
        }
        self.filled.resize(self.filled.len().max(page.filled.len()), 0);
        for (sum, count) in self.filled.iter_mut().zip(&page.filled) {
            *sum += u64::from(*count);
        }
    }

    fn example(&self) -> &str {
        self.fewest_at.as_ref().map_or(&self.vanished_at, |(_, url)| url)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items == 0
    }

    /// Whether the rule is meant to have items. A function may only make requests.
    pub(crate) fn expects_items(&self, rule: &Profile, before: &RuleBaseline) -> bool {
        let has_bounds = rule.bounds.min_items.is_some() || rule.bounds.max_items.is_some();
        !rule.fields.is_empty() || rule.calls && (has_bounds || self.items > 0 || before.items > 0)
    }

    /// `None` for a rule that only makes requests.
    pub(crate) fn for_history(&self, rule: &Profile) -> Option<RuleRound> {
        let mut filled = self.filled_by_name.clone();
        for (at, name) in rule.fields.iter().enumerate() {
            filled.insert(name.clone(), self.filled.get(at).copied().unwrap_or(0));
        }
        (!filled.is_empty()).then_some(RuleRound { items: self.items, filled })
    }

    fn distinct(&self, rule: &Profile) -> u64 {
        if rule.key.is_empty() || self.keys == 0 { self.items } else { self.keys.min(self.items) }
    }

    /// How many items the rule had, if so many have vanished that it is more likely broken than right.
    pub(crate) fn collapsed_from(&self, rule: &Profile, before: &RuleBaseline) -> Option<u64> {
        let known = self.vanished + self.keys.max(self.distinct(rule));
        let had = if before.items > 0 { before.items.max(self.vanished) } else { known };
        if rule.key.is_empty() && self.items > 0 && self.items >= had.div_ceil(2) {
            // Without a key, an item gets another id when its URL changes.
            return None;
        }
        // No page of a listing has vouched for these.
        let has_emptied_pages =
            !rule.key.is_empty() && (!rule.has_each || self.pages == 0) && self.items + self.left_out == 0;
        (is_collapse(self.vanished, had) && had >= if has_emptied_pages { MIN_EMPTIED } else { MIN_ITEMS })
            .then_some(had)
    }

    /// Checks the number of items after a pass that has seen all pages. `is_held`: their `gone` lines are held back.
    pub(crate) fn check_items(
        &self,
        rule: &Profile,
        before: &mut RuleBaseline,
        is_held: bool,
        accepts: bool,
        account: &mut Account,
    ) {
        let items = self.distinct(rule);
        let has_halved = before.items >= MIN_ITEMS && items <= before.items / 2 && !accepts && !is_held;
        let cause = match (rule.bounds.min_items, rule.bounds.max_items) {
            (Some(min), _) if items < min => Some(format!("{items} items, but expects at least {min}")),
            (_, Some(max)) if items > max => Some(format!("{items} items, but expects at most {max}")),
            (None, _) if items + self.left_out == 0 => Some("no items".to_owned()),
            (None, _) if has_halved => Some(format!("{items} items, down from {}", before.items)),
            _ => None,
        };
        if let Some(cause) = cause {
            account.add(1, Kind::ItemCount.at(self.example(), &format!("rule `{}` has {cause}", rule.name)));
        }
        if !is_held {
            before.items = self.keys.max(items);
        }
    }

    /// Checks the fields. A fall is reported until it ends or is accepted, because the table stays wrong until then.
    pub(crate) fn check_fields(
        &self,
        rule: &Profile,
        before: &mut RuleBaseline,
        accepts: bool,
        account: &mut Account,
    ) {
        let mut fields: Vec<(&String, &u64)> = rule.fields.iter().zip(&self.filled).collect();
        fields.extend(&self.filled_by_name);
        before.fields.retain(|name, _| rule.fields.contains(name) || self.filled_by_name.contains_key(name));
        let items = self.items;
        let mut causes = Vec::new();
        let mut example = None;
        for (field, (name, &filled)) in fields.into_iter().enumerate() {
            let now = Share { filled, items, is_reported: false };
            let last = before.fields.entry(name.clone()).or_insert(now);
            let has_fallen =
                last.filled >= MIN_ITEMS && now.value() <= last.value() / 2.0 && items >= MIN_EMPTIED
                    || last.filled == last.items && filled == 0 && items.min(last.items) >= MIN_EMPTIED;
            let state = format!("`{name}` has a value in {filled} of {items} items");
            match rule.bounds.filled.iter().find(|(own, _)| own == name) {
                Some((_, min)) if now.value() < *min => {
                    causes.push(format!("{state}, but {:.0} % are expected", min * 100.0))
                }
                None if has_fallen && !(accepts && last.is_reported) => {
                    causes.push(format!("{state}, down from {} of {}", last.filled, last.items));
                    last.is_reported = true;
                }
                None if filled == 0
                    && items >= MIN_ITEMS
                    && !rule.bounds.optional.contains(&name.as_str()) =>
                {
                    causes.push(state)
                }
                _ => *last = now,
            }
            if !causes.is_empty() {
                example = example.or(self.unfilled_at.get(&field));
            }
        }
        if !causes.is_empty() {
            account.add(
                causes.len() as u64,
                Kind::FieldEmpty.at(
                    example.map_or(self.example(), String::as_str),
                    &format!("rule `{}`: {}", rule.name, causes.join("; ")),
                ),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_is_measured_from_the_last_sound_round() {
        let rule = Profile { fields: vec!["price".into()], ..Profile::default() };
        // Each round has its items, those with a price, and the number of shortfalls.
        for rounds in [
            &[(100, 100, 0), (60, 40, 0), (200, 200, 0)][..],
            &[(100, 100, 0), (100, 50, 1), (100, 50, 1), (100, 90, 0)],
            &[(100, 100, 0), (50, 50, 1), (50, 50, 0), (0, 0, 1)],
            &[(9, 0, 0), (3, 1, 0), (10, 0, 1)],
            &[(4, 4, 0), (4, 0, 1)],
        ] {
            let mut before = RuleBaseline::default();
            for &(items, filled, expected) in rounds {
                let counts = Counts { items, filled: vec![filled], ..Counts::default() };
                let mut account = Account::default();
                counts.check_items(&rule, &mut before, false, false, &mut account);
                counts.check_fields(&rule, &mut before, false, &mut account);
                assert_eq!(account.count(), expected, "{items} {filled} in {rounds:?}");
            }
        }
    }
}
