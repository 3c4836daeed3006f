//! An item in the output, what the census says about it, and what can become of it.

use dolomedes_machine::command::{
    inventory::{Attempt, Reach},
    item_keys::{Edit, KeyRow},
    reconcile::KeyEntry,
};
use dolomedes_rules::Profile;

use crate::{
    census::{Census, Page, Sighting},
    contents::{checksum, short},
    sites::SiteCensus,
};

/// The item stays as it is.
pub(crate) const UNTOUCHED: Fate<'static> = Fate::Present { edit: None, repeat: None };

pub(crate) enum Fate<'a> {
    /// The site has the item, or its page cannot say. `repeat` has a version that the output lacks.
    Present { edit: Option<Edit>, repeat: Option<&'a Page> },
    /// No page shows it, but it stays.
    Held(Hold<'a>),
    /// It is gone, unless too many others are.
    Vanished,
    /// It is gone, and needs its line.
    Gone,
    /// It has its line, or needs none.
    Settled(Option<Edit>),
}

/// Why a missing item stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold<'a> {
    /// It may be on the page with this URL.
    Unconfirmed(&'a str),
    /// Some pages were not visited.
    OutOfSight,
    /// Under a schedule, it may be on a page that is not due yet.
    Awaited,
    /// Its own page has lost it, but is still linked. That may be an error page with status 200.
    Blank,
    /// Its own page answers 404, but is still linked, or no seed works.
    StillLinked,
    /// It was on a listing earlier in this round, although not at the second reading.
    Fleeting,
    /// Its own page has begun to redirect for the time being, as it would in an outage or after the item was delisted.
    Diverted,
    /// robots.txt has begun to disallow its page.
    Disallowed,
    /// The user has excluded its page.
    Excluded,
}

/// An item in the output, and the page that last had it.
pub(crate) struct Item<'c, 'e> {
    pub census: &'c Census,
    pub site: &'c SiteCensus,
    pub entry: &'e KeyEntry,
    pub rule: Option<&'e Profile>,
    pub owner: Option<&'c Page>,
    /// Whether it was one of many on a listing, and so has no page of its own.
    pub is_entry: bool,
    /// How well the owner is linked. `None` if that page no longer counts.
    rank: Option<Reach>,
}

impl<'c, 'e> Item<'c, 'e> {
    pub(crate) fn new(
        census: &'c Census,
        site: &'c SiteCensus,
        entry: &'e KeyEntry,
        rule: Option<&'e Profile>,
    ) -> Self {
        let owner = census.page(short(entry.row.owner));
        let is_entry = rule.is_some_and(|rule| rule.has_each) && owner.is_none_or(|page| page.is_listing);
        let rank = owner.and_then(|page| census.rank(page, is_entry));
        Self { census, site, entry, rule, owner, is_entry, rank }
    }

    /// The owner, if it still counts.
    pub(crate) fn page(&self) -> Option<&'c Page> {
        self.rank.and(self.owner)
    }

    /// The owner's attempt that has last claimed the item.
    pub(crate) fn claim(&self) -> Option<(Attempt, &'c Page)> {
        self.entry.row.claimed_in.zip(self.owner)
    }

    /// Whether the owner's latest attempt has claimed the item, but has an inventory without ids.
    pub(crate) fn is_unlisted(&self) -> bool {
        self.claim().is_some_and(|(attempt, page)| page.lacks_ids && attempt == page.attempt)
    }

    /// Whether the owner may still have the item, although no inventory shows it.
    pub(crate) fn may_be_unseen(&self) -> bool {
        self.page().is_some_and(|page| page.state.is_unread() || self.is_unlisted())
    }

    pub(crate) fn best(&self) -> Option<(&'c Sighting, &'c Page)> {
        best(self.census, short(self.entry.key), &self.entry.row)
    }

    /// The fate of an item that a page shows, unless an owner that is linked as well may still have it.
    pub(crate) fn on_some_page(&self, digest: &[u8]) -> Option<Fate<'c>> {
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
pub(crate) fn best<'c>(census: &'c Census, key: u64, row: &KeyRow) -> Option<(&'c Sighting, &'c Page)> {
    let current = row.digest.as_deref().map(checksum);
    let ranked = census.sightings[census.find(key)].iter().filter_map(|sighting| {
        let page = census.page(sighting.page)?;
        let rank =
            (census.rank(page, sighting.is_entry)?, page.id != row.owner, Some(sighting.checksum) != current);
        Some((rank, (sighting, page)))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, found)| found)
}

/// Whether the last change of a key was claimed by an attempt that has no record, or may have none.
pub(crate) fn is_unwritten(census: &Census, row: &KeyRow) -> bool {
    let Some(writer) = row.writer else { return false };
    if row.round < census.loss_round {
        return true;
    }
    let losses = census.page(short(writer.page)).and_then(|page| page.losses.as_ref());
    census.lost_workers.contains(&writer.worker)
        || losses.is_some_and(|losses| losses.include(writer.attempt))
}
