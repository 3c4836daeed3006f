//! Decides what becomes of one key. A core.

use dolomedes_items::RuleVersion;
use dolomedes_raft::command::{
    inventory::{Attempt, Reach},
    item_keys::{Edit, KeyRow, Label},
    reconcile::{KeyEntry, Status},
};
use dolomedes_rules::Profile;

use super::{
    census::{Census, NEW_PAGE_VISITS, Page, Sighting, State},
    reach::Root,
};
use crate::model::contents::{checksum, short};

/// How long the row of a gone item is kept, in case its line is lost with a node.
const TOMBSTONE_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// The round in a row from which a 404 counts although the site still links to the page.
const LINKED_ROUNDS: u32 = 3;

/// The item stays as it is.
const UNTOUCHED: Fate<'static> = Fate::Present { edit: None, repeat: None };

pub(super) enum Fate<'a> {
    /// The site has the item, or its page cannot say. `repeat` has a version that the output lacks.
    Present { edit: Option<Edit>, repeat: Option<&'a Page> },
    /// It is on no page, but may be on the one with this URL.
    Unconfirmed(&'a str),
    /// It is on no page, but some were not visited.
    OutOfSight,
    /// Under a schedule, it may be on a page that is not due yet.
    Awaited,
    /// Its own page has lost it, but is still linked. That may be an error page with status 200.
    Blank,
    /// Its own page answers 404, but is still linked, or no seed works.
    StillLinked,
    /// It was on a listing earlier in this round, although not at the second reading.
    Fleeting,
    /// robots.txt has begun to disallow its page.
    Disallowed,
    /// The user has excluded its page.
    Excluded,
    /// It is gone, unless too many others are.
    Vanished,
    /// It is gone, and needs its line.
    Gone,
    /// It has its line, or needs none.
    Settled(Option<Edit>),
}

pub(super) struct Judge<'a> {
    pub rules: &'a RuleVersion,
    /// That of the job's own queue, and those of its pages.
    pub head: Status,
    pub shards: &'a [Status],
    pub is_scheduled: bool,
    pub accepts_gone: bool,
    pub drops_excluded: bool,
    /// Whether other nodes crawl the job too.
    pub has_peers: bool,
}

/// An item in the output, and the page that last had it.
struct Item<'c, 'e> {
    census: &'c Census,
    entry: &'e KeyEntry,
    rule: Option<&'e Profile>,
    owner: Option<&'c Page>,
    /// Whether it was one of many on a listing, and so has no page of its own.
    is_entry: bool,
    /// How well the owner is linked. `None` if that page no longer counts.
    rank: Option<Reach>,
}

impl<'c, 'e> Item<'c, 'e> {
    fn new(census: &'c Census, entry: &'e KeyEntry, rule: Option<&'e Profile>) -> Self {
        let owner = census.page(short(entry.row.owner));
        let is_entry = rule.is_some_and(|rule| rule.has_each) && owner.is_none_or(|page| page.is_listing);
        let rank = owner.and_then(|page| census.rank(page, is_entry));
        Self { census, entry, rule, owner, is_entry, rank }
    }

    /// The owner, if it still counts.
    fn page(&self) -> Option<&'c Page> {
        self.rank.and(self.owner)
    }

    /// The owner's attempt that has last claimed the item.
    fn claim(&self) -> Option<(Attempt, &'c Page)> {
        self.entry.row.claimed_in.zip(self.owner)
    }

    /// Whether the owner's latest attempt has claimed the item, but has an inventory without ids.
    fn is_unlisted(&self) -> bool {
        self.claim().is_some_and(|(attempt, page)| page.lacks_ids && attempt == page.attempt)
    }

    /// Whether the owner may still have the item, although no inventory shows it.
    fn may_be_unseen(&self) -> bool {
        self.page().is_some_and(|page| page.state == State::Unknown || self.is_unlisted())
    }

    fn best(&self) -> Option<(&'c Sighting, &'c Page)> {
        best(self.census, short(self.entry.key), &self.entry.row)
    }

    /// The fate of an item that a page shows, unless an owner that is linked as well may still have it.
    fn on_some_page(&self, digest: &[u8]) -> Option<Fate<'c>> {
        let (sighting, page) = self.best()?;
        if self.may_be_unseen() && self.census.reach(page) >= self.rank {
            return None;
        }

        let row = &self.entry.row;
        if is_unwritten(self.census, row) {
            return Some(Fate::Present { edit: Some(Edit::Rewrite(page.id)), repeat: Some(page) });
        }
        let edit = (page.id != row.owner || row.missing_since.is_some()).then_some(Edit::Assign(page.id));
        Some(Fate::Present { edit, repeat: (sighting.checksum != checksum(digest)).then_some(page) })
    }
}

/// The page that should have a key: the best linked, then its owner, then one with the same item.
pub(super) fn best<'c>(census: &'c Census, key: u64, row: &KeyRow) -> Option<(&'c Sighting, &'c Page)> {
    let current = row.digest.as_deref().map(checksum);
    let ranked = census.sightings[census.find(key)].iter().filter_map(|sighting| {
        let page = census.page(sighting.page)?;
        let rank =
            (census.rank(page, sighting.is_entry)?, page.id != row.owner, Some(sighting.checksum) != current);
        Some((rank, (sighting, page)))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, found)| found)
}

/// Whether the last change of a key was claimed by an attempt that has no record.
pub(super) fn is_unwritten(census: &Census, row: &KeyRow) -> bool {
    let Some(writer) = row.writer else { return false };
    let losses = census.page(short(writer.page)).and_then(|page| page.losses.as_ref());
    census.lost_workers.contains(&writer.worker)
        || losses.is_some_and(|losses| losses.include(writer.attempt))
}

impl Judge<'_> {
    /// A row of cluster version 3 does not name its rule, so that is known only if one rule has a key.
    pub(super) fn label(&self, row: &KeyRow) -> Option<Label> {
        if row.label.is_some() {
            return row.label.clone();
        }
        let mut keyed = self.rules.profiles.iter().filter(|rule| !rule.key.is_empty());
        let only = keyed.next().filter(|_| keyed.next().is_none())?;
        Some(Label { rule: only.name.clone(), rules_version: self.rules.id.clone(), ..Label::default() })
    }

    pub(super) fn fate<'c>(&self, census: &'c Census, entry: &KeyEntry, label: Option<&Label>) -> Fate<'c> {
        let row = &entry.row;
        let Some(digest) = &row.digest else { return self.of_tombstone(row) };
        let item = Item::new(census, entry, label.and_then(|label| self.rules.profile(&label.rule)));

        // The census may be older than the item's last claim.
        let is_uncommitted = item.claim().is_some_and(|(attempt, page)| attempt.after >= page.ended_at);
        if is_uncommitted || (self.is_scheduled && row.version > self.head.now) {
            return UNTOUCHED;
        }
        if let Some(label) = label.filter(|label| label.missed_in.is_some()) {
            return self.of_unkeyed(&item, label);
        }
        if let Some(present) = item.on_some_page(digest) {
            return present;
        }

        // Without its rule, an item cannot get a `gone` line.
        if label.is_none() {
            return if item.may_be_unseen() { UNTOUCHED } else { Fate::Settled(None) };
        }

        // These are the rows of the manual's table for the deletion guard. The first that applies decides.
        let guards = [
            Self::if_page_is_blank,
            Self::if_page_is_disallowed,
            Self::if_page_is_excluded,
            Self::if_page_has_failed,
            Self::if_readings_differ,
            Self::if_page_is_not_found,
            Self::if_listing_is_unread,
            Self::if_listing_is_not_due,
            Self::if_no_seed_works,
        ];
        guards.iter().find_map(|guard| guard(self, &item)).unwrap_or(Fate::Vanished)
    }

    /// An item without a key has a row only because a visit of its page has missed it.
    fn of_unkeyed<'c>(&self, item: &Item<'c, '_>, label: &Label) -> Fate<'c> {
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
            Some(State::Unknown) if item.claim().is_none_or(|(it, page)| it != page.attempt) => {
                Fate::Settled(None)
            }
            Some(State::NotFound) if !census.has_live_seed && !self.accepts_gone => Fate::StillLinked,
            Some(State::NotFound | State::Read) if is_vouched_for => Fate::Vanished,
            _ if !census.has_chains && state != Some(State::NotFound) => Fate::Vanished,
            _ => census.doubts.listing.as_deref().map_or(Fate::Vanished, Fate::Unconfirmed),
        }
    }

    /// The item's own page is still linked but lacks it, as an error page with status 200 would.
    fn if_page_is_blank<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        if self.accepts_gone || item.is_entry || item.is_unlisted() || item.best().is_some() {
            return None;
        }
        (item.page()?.is_blank && !item.rule?.key.is_empty()).then_some(Fate::Blank)
    }

    /// robots.txt has begun to disallow the item's page.
    fn if_page_is_disallowed<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        if !item.may_be_unseen() || !item.owner?.is_disallowed {
            return None;
        }
        Some(if self.accepts_gone { Fate::Vanished } else { Fate::Disallowed })
    }

    /// The user has excluded the item's page.
    fn if_page_is_excluded<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        if !item.may_be_unseen() || !item.owner?.is_excluded {
            return None;
        }
        Some(if self.drops_excluded { Fate::Vanished } else { Fate::Excluded })
    }

    /// A page that could not be read says nothing about its items.
    fn if_page_has_failed<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        item.may_be_unseen().then_some(UNTOUCHED)
    }

    /// The first reading of the listings had the item, and the second has not.
    fn if_readings_differ<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        if !item.census.listings.are_reread || item.entry.row.round != self.head.round {
            return None;
        }
        let was_listed = item.owner.is_none_or(|page| match page.root {
            None => true,
            Some(root) => root == Root::Seed && page.repeats > 0,
        });
        was_listed.then_some(Fate::Fleeting)
    }

    /// The item's own page answers 404. While the site may still link to it, that has to last.
    fn if_page_is_not_found<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        let page = item.page().filter(|page| page.state == State::NotFound && !item.is_entry)?;
        if self.accepts_gone {
            return Some(Fate::Vanished);
        }
        if !item.census.has_live_seed {
            return Some(Fate::StillLinked);
        }

        // With other nodes, each of the earlier rounds has had two visits.
        let visits = if self.has_peers { 2 * LINKED_ROUNDS - 1 } else { LINKED_ROUNDS };
        if page.streak >= visits {
            return Some(Fate::Vanished);
        }
        if page.root == Some(Root::Seed) {
            return Some(Fate::StillLinked);
        }
        Some(item.census.doubts.listing.as_deref().map_or(Fate::Vanished, Fate::Unconfirmed))
    }

    /// The item may have moved to a page that has failed, or that was not visited.
    fn if_listing_is_unread<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        let doubts = &item.census.doubts;
        if let Some(url) = &doubts.listing {
            return Some(Fate::Unconfirmed(url));
        }
        let is_recent = self.head.round.saturating_sub(item.entry.row.round) <= NEW_PAGE_VISITS.into();
        if is_recent && let Some(url) = &doubts.new_page {
            return Some(Fate::Unconfirmed(url));
        }

        let has_answer = match item.page().map(|page| page.state) {
            Some(State::NotFound) => true,
            Some(State::Read) => !item.is_entry,
            _ => false,
        };
        (doubts.hide_pages() && !has_answer).then_some(Fate::OutOfSight)
    }

    /// Under a schedule, the item may have moved to a listing that has not been visited since it went missing.
    fn if_listing_is_not_due<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        let missing_ms = item.entry.row.missing_since.map(|since| self.head.now.saturating_sub(since));
        let age_ms = item.census.listing_age_ms.or((!item.census.has_ended).then_some(0));
        (self.is_scheduled && missing_ms < age_ms).then_some(Fate::Awaited)
    }

    /// The whole site may be down.
    fn if_no_seed_works<'c>(&self, item: &Item<'c, '_>) -> Option<Fate<'c>> {
        (!item.census.has_live_seed && !self.accepts_gone).then_some(Fate::StillLinked)
    }

    fn of_tombstone(&self, row: &KeyRow) -> Fate<'static> {
        let Some(gone_in) = row.gone_in else { return Fate::Settled(Some(Edit::Delete(()))) };
        let backlogs = || self.shards.iter().map(|status| status.backlog);
        match row.batch {
            _ if backlogs().any(|it| it.lost_at.is_some()) => Fate::Gone,
            Some(batch) if backlogs().any(|it| it.last_batch == batch) => {
                Fate::Settled(Some(Edit::Written(())))
            }
            Some(_) => Fate::Gone,
            None => Fate::Settled(
                (self.head.now.saturating_sub(gone_in) > TOMBSTONE_MS).then_some(Edit::Delete(())),
            ),
        }
    }
}
