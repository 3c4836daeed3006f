//! Decides what becomes of one key.

use dolomedes_machine::command::{
    item_keys::{Edit, KeyRow, Label},
    reconcile::KeyEntry,
};

use crate::{
    census::{Census, State},
    contents::short,
    guard,
    item::{Fate, Hold, Item, UNTOUCHED},
    pass::Pass,
};

/// How long the row of a gone item is kept, in case its line is lost with a node.
const TOMBSTONE_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

pub(crate) fn decide<'c>(
    pass: &Pass<'_>,
    census: &'c Census,
    entry: &KeyEntry,
    label: Option<&Label>,
) -> Fate<'c> {
    let row = &entry.row;
    let Some(digest) = &row.digest else { return of_tombstone(pass, row) };
    // A key that is newer than the review may be from a site that the census lacks.
    let Some(site) = census.sites.get(&row.url) else { return UNTOUCHED };
    let item = Item::new(census, site, entry, label.and_then(|label| pass.rules.profile(&label.rule)));

    // The census may be older than the item's last claim.
    let is_uncommitted = item.claim().is_some_and(|(attempt, page)| attempt.after >= page.ended_at);
    if is_uncommitted || (pass.is_scheduled() && row.version > pass.head.now) {
        return UNTOUCHED;
    }
    if let Some(label) = label.filter(|label| label.missed_in.is_some()) {
        return of_unkeyed(&item, label);
    }
    if let Some(present) = item.on_some_page(digest) {
        return present;
    }

    // Without its rule, an item cannot get a `gone` line.
    if label.is_none() {
        return if item.may_be_unseen() { UNTOUCHED } else { Fate::Settled(None) };
    }

    guard::of_missing(pass, &item)
}

/// An item without a key has a row only because a visit of its page has missed it.
fn of_unkeyed<'c>(item: &Item<'c, '_>, label: &Label) -> Fate<'c> {
    let census = item.census;
    let was_retried =
        item.claim().is_some_and(|(it, page)| it != page.attempt && it.is_same_visit(&page.attempt));
    if was_retried || census.unkeyed.binary_search(&short(item.entry.key)).is_ok() {
        return Fate::Settled(Some(Edit::Delete(())));
    }

    // It only lacked its key, or the user has removed its rule.
    let has_lost_its_rule = item.rule.is_none_or(|rule| !rule.key.is_empty());
    if dolomedes_items::Missed::is_of_errback(label) || has_lost_its_rule {
        return Fate::Gone;
    }

    let state = item.owner.map(|page| page.state);
    let is_vouched_for = item.owner.is_some_and(|page| !page.is_listing || page.has_items);
    match state {
        // The item may have come back before that failure.
        Some(State::Unread(_)) if item.claim().is_none_or(|(it, page)| it != page.attempt) => {
            Fate::Settled(None)
        }
        Some(State::NotFound) if !item.site.has_live_seed && !item.site.is_accepted => {
            Fate::Held(Hold::StillLinked)
        }
        Some(State::NotFound | State::Read) if is_vouched_for => Fate::Vanished,
        _ if !census.has_chains && state != Some(State::NotFound) => Fate::Vanished,
        _ => item
            .site
            .doubts
            .listing
            .as_deref()
            .map_or(Fate::Vanished, |url| Fate::Held(Hold::Unconfirmed(url))),
    }
}

fn of_tombstone(pass: &Pass<'_>, row: &KeyRow) -> Fate<'static> {
    let Some(gone_in) = row.gone_in else { return Fate::Settled(Some(Edit::Delete(()))) };
    let backlogs = || pass.shards.iter().map(|status| status.backlog);
    match row.batch {
        _ if pass.loss_round.is_some() || backlogs().any(|it| it.lost_at.is_some()) => Fate::Gone,
        Some(batch) if backlogs().any(|it| it.last_batch == batch) => Fate::Settled(Some(Edit::Written(()))),
        Some(_) => Fate::Gone,
        None => {
            Fate::Settled((pass.head.now.saturating_sub(gone_in) > TOMBSTONE_MS).then_some(Edit::Delete(())))
        }
    }
}
