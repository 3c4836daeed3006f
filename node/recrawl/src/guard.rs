//! The deletion guard: one function for each reason why an item that no page shows may stay. What concerns many items at once is
//! left to `Absences::objections` and to the audit.

use crate::{
    census::{NEW_PAGE_VISITS, Obstacle, State},
    checks::{MIN_EMPTIED, is_collapse},
    item::{Fate, Hold, Item, UNTOUCHED},
    pass::Pass,
    reach::Root,
};

/// The round in a row from which a 404 counts although the site still links to the page.
const LINKED_ROUNDS: u32 = 3;

/// The fate of a missing item. The first guard that applies decides.
pub(crate) fn of_missing<'c>(pass: &Pass<'_>, item: &Item<'c, '_>) -> Fate<'c> {
    let guards = [
        if_page_is_blank,
        if_page_is_blank_in_outage,
        if_page_is_disallowed,
        if_page_is_excluded,
        if_page_is_diverted,
        if_page_has_failed,
        if_readings_differ,
        if_page_is_not_found,
        if_listing_is_unread,
        if_listing_is_not_due,
        if_no_seed_works,
    ];
    guards.iter().find_map(|guard| guard(pass, item)).unwrap_or(Fate::Vanished)
}

/// The item's own page is still linked but lacks it, as an error page with status 200 would.
fn if_page_is_blank<'c>(_: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    if item.site.is_accepted || item.is_entry || item.is_unlisted() || item.best().is_some() {
        return None;
    }
    (item.page()?.is_blank && !item.rule?.key.is_empty()).then_some(Fate::Held(Hold::Blank))
}

/// The item's own page lacks it while most pages of its site fail. Then a notice may have replaced the links to it, too.
fn if_page_is_blank_in_outage<'c>(pass: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    let page = item.page()?;
    if item.site.is_accepted || item.is_entry || page.state != State::Read || page.has_items {
        return None;
    }

    let (failed, url) = &item.site.failed;
    let rows = pass.publication.sites.get(&*item.site.name)?.rows;
    (*failed >= MIN_EMPTIED && is_collapse(*failed, rows)).then_some(Fate::Held(Hold::Unconfirmed(url)))
}

/// robots.txt has begun to disallow the item's page.
fn if_page_is_disallowed<'c>(_: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    if item.page()?.state != State::Unread(Obstacle::Robots) {
        return None;
    }
    Some(if item.site.is_accepted { Fate::Vanished } else { Fate::Held(Hold::Disallowed) })
}

/// The user has excluded the item's page.
fn if_page_is_excluded<'c>(pass: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    if item.page()?.state != State::Unread(Obstacle::Exclusion) {
        return None;
    }
    Some(if pass.drops_excluded { Fate::Vanished } else { Fate::Held(Hold::Excluded) })
}

/// The next visit shows whether a temporary redirect lasts. Until then, the item may or may not exist.
fn if_page_is_diverted<'c>(_: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    (item.page()?.state == State::Unread(Obstacle::Detour) && item.best().is_none())
        .then_some(Fate::Held(Hold::Diverted))
}

/// A page that could not be read says nothing about its items.
fn if_page_has_failed<'c>(_: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    item.may_be_unseen().then_some(UNTOUCHED)
}

/// The first reading of the listings had the item, and the second has not.
fn if_readings_differ<'c>(pass: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    if !item.census.listings.are_reread || item.entry.row.round != pass.head.round {
        return None;
    }
    let was_listed = item.owner.is_none_or(|page| match page.root {
        None => true,
        Some(root) => root == Root::Seed && page.repeats > 0,
    });
    was_listed.then_some(Fate::Held(Hold::Fleeting))
}

/// The item's own page answers 404. While the site may still link to it, that has to last.
fn if_page_is_not_found<'c>(pass: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    let page = item.page().filter(|page| page.state == State::NotFound && !item.is_entry)?;
    if item.site.is_accepted {
        return Some(Fate::Vanished);
    }
    if !item.site.has_live_seed {
        return Some(Fate::Held(Hold::StillLinked));
    }

    // With other nodes, each of the earlier rounds has had two visits.
    let visits = if pass.has_peers { 2 * LINKED_ROUNDS - 1 } else { LINKED_ROUNDS };
    if page.streak >= visits {
        return Some(Fate::Vanished);
    }
    if page.root == Some(Root::Seed) {
        return Some(Fate::Held(Hold::StillLinked));
    }
    Some(item.site.doubts.listing.as_deref().map_or(Fate::Vanished, |url| Fate::Held(Hold::Unconfirmed(url))))
}

/// The item may have moved to a page that has failed, or that was not visited.
fn if_listing_is_unread<'c>(pass: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    let doubts = &item.site.doubts;
    if let Some(url) = &doubts.listing {
        return Some(Fate::Held(Hold::Unconfirmed(url)));
    }
    let is_recent = pass.head.round.saturating_sub(item.entry.row.round) <= NEW_PAGE_VISITS.into();
    if is_recent && let Some(url) = &doubts.new_page {
        return Some(Fate::Held(Hold::Unconfirmed(url)));
    }

    let has_answer = match item.page().map(|page| page.state) {
        Some(State::NotFound) => true,
        Some(State::Read) => !item.is_entry,
        _ => false,
    };
    (doubts.hide_pages() && !has_answer).then_some(Fate::Held(Hold::OutOfSight))
}

/// Under a schedule, the item may have moved to a listing that has not been visited since it went missing.
fn if_listing_is_not_due<'c>(pass: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    let missing_ms = item.entry.row.missing_since.map(|since| pass.head.now.saturating_sub(since));
    let age_ms = item.census.listing_age_ms.or((!item.census.has_ended).then_some(0));
    (pass.is_scheduled() && missing_ms < age_ms).then_some(Fate::Held(Hold::Awaited))
}

/// The whole site may be down.
fn if_no_seed_works<'c>(_: &Pass<'_>, item: &Item<'c, '_>) -> Option<Fate<'c>> {
    (!item.site.has_live_seed && !item.site.is_accepted).then_some(Fate::Held(Hold::StillLinked))
}
