//! The checks of an audit. Each compares the results of one rule with those that were last published, or with the rule's `expect`.

use std::ops::RangeInclusive;

use dolomedes_results::publication::{FieldCounts, RuleCounts};
use dolomedes_rules::Profile;

use crate::tally::Tally;

/// Among fewer items, half may go or lack a field by chance.
const MIN_ITEMS: u64 = 10;
/// The same for all of them.
pub(crate) const MIN_EMPTIED: u64 = 3;
/// The lower bound that ten different values normally give.
const MIN_DISTINCT: u32 = 7;
/// Neither a sale nor its end changes a typical price by more. A decimal separator that is misread does so by 100, give or take
/// the changes of that night.
const PLAUSIBLE: RangeInclusive<f32> = 1.0 / 30.0..=12.0;
/// What a sale leaves of a typical price. The shipping cost, or the total of an empty cart, is usually far less.
const SALE: RangeInclusive<f32> = 0.25..=0.95;

/// Whether so much has gone at once that an outage or a redesign is the likelier cause.
pub(crate) fn is_collapse(missing: u64, had: u64) -> bool {
    missing > had / 2
}

/// Whether a rule has lost too many of the `had` rows. `is_whole`: every page was read, so that a row which was not found is lost.
/// `unseen`: the further rows that the site may have had.
pub(crate) fn has_lost_rows(rule: &Profile, now: &Tally, had: u64, unseen: u64, is_whole: bool) -> bool {
    // New rows may have taken the place of others, as after a change of the key.
    let fewer = had.saturating_sub(now.present() + now.kept);
    let lost = if is_whole { fewer } else { fewer.min(now.vanished.0) };

    // A short listing may well be empty, but only its own page can vouch for that, by its look.
    let has_listing = rule.has_each && now.pages > 0 && now.unlisted > 0;
    let has_emptied_pages = !has_listing && now.items + now.left_out == 0;
    // Of fewer rows, more than half may go by chance, but hardly three quarters.
    let is_nearly_all = is_collapse(lost, MIN_ITEMS) && 4 * lost >= 3 * had;
    let has_emptied = has_emptied_pages && had.saturating_add(unseen) >= MIN_EMPTIED;
    is_collapse(lost, had) && (had >= MIN_ITEMS || is_nearly_all || has_emptied)
}

/// Whether the prices have fallen as they do in a sale.
pub(crate) fn is_sale(now: &RuleCounts, before: &RuleCounts) -> bool {
    now.typical_price.zip(before.typical_price).is_some_and(|(price, last)| SALE.contains(&(price / last)))
}

fn share(field: &FieldCounts, counts: &RuleCounts) -> f64 {
    field.filled as f64 / counts.items.max(1) as f64
}

fn state(field: &FieldCounts, counts: &RuleCounts) -> String {
    format!("`{}` has a value in {} of {} items", field.name, field.filled, counts.items)
}

fn bound(rule: &Profile, field: &FieldCounts) -> Option<f64> {
    rule.bounds.filled.iter().find(|(name, _)| *name == field.name).map(|(_, share)| *share)
}

/// Each field with its last counts.
fn pairs<'a>(
    now: &'a RuleCounts,
    before: &'a RuleCounts,
) -> impl Iterator<Item = (&'a FieldCounts, &'a FieldCounts)> {
    now.fields
        .iter()
        .filter_map(|field| Some((field, before.fields.iter().find(|it| it.name == field.name)?)))
}

/// A sentence for each field that has lost too many of its values.
pub(crate) fn emptied_fields(rule: &Profile, now: &RuleCounts, before: &RuleCounts) -> Vec<String> {
    let mut causes = Vec::new();
    for (field, last) in pairs(now, before) {
        let (share, last_share) = (share(field, now), share(last, before));
        if let Some(min) = bound(rule, field) {
            if share < min && share < last_share {
                causes.push(format!("{}, but {:.0} % are expected", state(field, now), min * 100.0));
            }
            continue;
        }

        // A field that has been this rare before comes and goes, as the old price does with a sale.
        let is_new_low = last.shares.0 > 0.0 && share <= f64::from(last.shares.0) / 2.0;
        let has_halved = last.filled >= MIN_ITEMS && share <= last_share / 2.0;
        // As with rows, hardly three quarters of fewer values go by chance, if most items had one.
        let is_nearly_empty =
            is_collapse(last.filled, MIN_ITEMS) && last_share >= 0.75 && share <= last_share / 4.0;
        // A redesign may have begun during the last round, which then passed with some values missing.
        let has_emptied = (last.filled == before.items || last.shares.1 >= 1.0) && field.filled == 0;
        let has_lost = has_halved || is_nearly_empty || has_emptied;
        if is_new_low && has_lost && now.items.min(before.items) >= MIN_EMPTIED {
            causes.push(format!("{}, down from {} of {}", state(field, now), last.filled, before.items));
        }
    }
    causes
}

/// A sentence for each way in which the values cannot be right.
pub(crate) fn implausible_values(rule: &Profile, now: &RuleCounts, before: &RuleCounts) -> Vec<String> {
    let mut causes = Vec::new();
    for (field, last) in pairs(now, before) {
        let has_varied = last.distinct >= MIN_DISTINCT && bound(rule, field) != Some(0.0);
        let is_flat_sale = field.name == "price" && is_sale(now, before);
        if has_varied && field.distinct == 1 && field.filled >= MIN_ITEMS && !is_flat_sale {
            causes.push(format!("`{}` has the same value in all {} items", field.name, field.filled));
        }
    }
    if now.items.min(before.items) < MIN_EMPTIED {
        return causes;
    }

    if !now.currency.is_empty() && !before.currency.is_empty() && now.currency != before.currency {
        causes.push(format!("most prices are in {}, but were in {}", now.currency, before.currency));
    }
    if let Some((price, last)) = now.typical_price.zip(before.typical_price)
        && !PLAUSIBLE.contains(&(price / last))
    {
        causes.push(format!("a typical price is {price:.2}, but was {last:.2}"));
    }
    causes
}

/// A sentence for each field that has too few values in the whole job. `has_had`: whether a field has ever had one.
pub(crate) fn unfilled_fields(
    rule: &Profile,
    now: &RuleCounts,
    has_had: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut causes = Vec::new();
    for field in &now.fields {
        let is_wanted = now.items >= MIN_ITEMS && !rule.bounds.optional.contains(&field.name.as_str());
        match bound(rule, field) {
            Some(min) if share(field, now) < min => {
                causes.push(format!("{}, but {:.0} % are expected", state(field, now), min * 100.0));
            }
            None if field.filled == 0 && is_wanted && !has_had(&field.name) => causes.push(state(field, now)),
            _ => {}
        }
    }
    causes
}

/// What is wrong with the number of a rule's items in the whole job.
pub(crate) fn item_count(rule: &Profile, now: &Tally) -> Option<String> {
    let items = now.present();
    match (rule.bounds.min_items, rule.bounds.max_items) {
        (Some(min), _) if items < min => Some(format!("{items} items, but expects at least {min}")),
        (_, Some(max)) if items > max => Some(format!("{items} items, but expects at most {max}")),
        (None, _) if items + now.left_out == 0 => Some("no items".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(items: u64, filled: u64, distinct: u32, least_share: f32) -> RuleCounts {
        let field = FieldCounts { name: "price".into(), filled, distinct, shares: (least_share, 1.0) };
        RuleCounts { items, fields: vec![field], ..RuleCounts::default() }
    }

    #[test]
    fn a_rule_must_keep_half_of_its_rows() {
        for (has_each, had, present, vanished, is_whole, is_lost) in [
            (false, 10, 5, 5, true, false),
            (false, 10, 4, 6, true, true),
            (false, 9, 1, 8, true, true),
            (false, 7, 1, 6, true, true),
            (false, 9, 3, 6, true, false),
            (false, 6, 1, 5, true, false),
            (false, 3, 0, 3, true, true),
            (false, 2, 0, 2, true, false),
            // Its listing was read, and is empty.
            (true, 3, 0, 3, true, false),
            (true, 10, 0, 10, true, true),
            // All have a new key.
            (false, 20, 20, 20, true, false),
            // After --fresh, nothing has vanished.
            (false, 20, 2, 0, true, true),
            (false, 20, 2, 0, false, false),
        ] {
            let mut now = Tally::default();
            (now.pages, now.items, now.keys, now.vanished.0) = (1, present, present, vanished);
            now.unlisted = vanished;
            let rule = Profile { has_each, ..Profile::default() };
            assert_eq!(has_lost_rows(&rule, &now, had, 0, is_whole), is_lost, "{had} {present} {vanished}");
        }
    }

    #[test]
    fn another_page_does_not_vouch_for_the_rows_of_missing_pages() {
        let mut now = Tally::default();
        (now.pages, now.vanished.0) = (1, 3);
        assert!(has_lost_rows(&Profile { has_each: true, ..Profile::default() }, &now, 3, 0, true));
    }

    #[test]
    fn a_field_must_keep_half_of_its_values_unless_it_comes_and_goes() {
        for (before, least_share, now, is_emptied) in [
            ((100, 100), 1.0, (60, 40), false),
            ((100, 100), 1.0, (100, 50), true),
            ((4, 4), 1.0, (4, 0), true),
            ((4, 3), 0.75, (4, 0), true),
            ((2, 2), 1.0, (2, 0), false),
            ((100, 40), 0.4, (100, 0), true),
            ((100, 90), 0.0, (100, 0), false),
            ((100, 90), 0.1, (100, 10), false),
        ] {
            let last = counts(before.0, before.1, 0, least_share);
            let causes = emptied_fields(&Profile::default(), &counts(now.0, now.1, 0, 0.0), &last);
            assert_eq!(!causes.is_empty(), is_emptied, "{before:?} {now:?}");
        }
    }

    #[test]
    fn a_small_shop_must_keep_a_field_that_most_of_its_items_had() {
        for (before, now, is_emptied) in [
            // One price has always been on request.
            ((10, 9), (10, 0), true),
            ((8, 6), (8, 0), true),
            // One product has a template of its own.
            ((9, 9), (9, 1), true),
            ((9, 9), (9, 3), false),
            // A few products were on sale.
            ((20, 9), (20, 0), false),
            ((6, 5), (6, 0), false),
        ] {
            let mut last = counts(before.0, before.1, 0, 0.0);
            let share = before.1 as f32 / before.0 as f32;
            last.fields[0].shares = (share, share);
            let causes = emptied_fields(&Profile::default(), &counts(now.0, now.1, 0, 0.0), &last);
            assert_eq!(!causes.is_empty(), is_emptied, "{before:?} {now:?}");
        }
    }

    #[test]
    fn a_sale_is_plausible_and_a_misread_price_is_not() {
        let offer = |price, currency: &str, distinct| RuleCounts {
            typical_price: Some(price),
            currency: currency.into(),
            ..counts(20, 20, distinct, 1.0)
        };
        for (now, faults) in [
            (offer(5.0, "EUR", 12), 0),
            (offer(50.0, "", 2), 0),
            (offer(5_000.0, "EUR", 12), 1),
            (offer(1_200.0, "EUR", 12), 1),
            (offer(500.0, "EUR", 12), 0),
            (offer(0.5, "EUR", 12), 1),
            (offer(550.0, "SEK", 12), 1),
            (offer(4.95, "EUR", 1), 1),
            (offer(75.0, "EUR", 1), 1),
            (offer(25.0, "EUR", 1), 0),
        ] {
            let causes = implausible_values(&Profile::default(), &now, &offer(50.0, "EUR", 15));
            assert_eq!(causes.len(), faults, "{now:?}");
        }
    }
}
