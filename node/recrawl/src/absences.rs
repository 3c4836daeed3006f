//! Chooses the pages that are read again before items are deleted, and holds deletions back if a listing stays unreliable.

use std::collections::{BTreeSet, HashSet};

use dolomedes_machine::command::shortfalls::Shortfall;
use dolomedes_results::fault::shortfall::Kind;

use crate::{
    census::{Census, NEW_PAGE_VISITS, State},
    contents::short,
    listings::Listings,
    reach::Root,
};

/// What a scan of the keys has found.
#[derive(Default)]
pub(crate) struct Absences {
    /// The pages that had the items which are now missing.
    pub owners: HashSet<u64>,
    /// The items that only one of two readings has had.
    pub fleeting: u64,
    /// Whether robots.txt has begun to disallow pages with items. A missing item may have moved to such a page.
    pub has_disallowed: bool,
}

impl Absences {
    /// `has_peers`: another node can check this, so every absence is worth a second reading.
    pub(crate) fn pages_to_read_again(&self, census: &Census, has_peers: bool) -> Vec<u64> {
        let mut pages = Vec::new();
        let mut affected = BTreeSet::new();
        let mut affects_all = false;
        for &owner in &self.owners {
            let page = census.page(owner).filter(|page| census.reach(page).is_some());
            match (census.listings.position(owner), page) {
                (Some(position), _) => _ = affected.insert(position),
                (None, Some(page)) if !page.is_listing => {
                    pages.extend((has_peers && page.repeats == 0 && !page.is_post).then_some(owner));
                }
                // The page is no longer requested, and any listing may have led to it.
                (None, _) => affects_all = true,
            }
        }

        // A missing item may have moved to a page that one node does not see.
        let may_be_hidden = has_peers && !self.owners.is_empty();
        if may_be_hidden {
            for page in &census.pages {
                let is_new_404 = page.state == State::NotFound && page.streak <= NEW_PAGE_VISITS;
                if is_new_404 && page.root == Some(Root::Seed) && page.repeats == 0 && !page.is_post {
                    pages.push(short(page.id));
                }
            }
        }

        for (position, listing) in census.listings.all.iter().enumerate() {
            let is_affected = affects_all || affected.contains(&position);
            let is_doubted = may_be_hidden
                || is_affected && listing.repeated > 0
                || listing.has_shifted && !self.owners.is_empty();
            if (is_doubted || listing.deficit.is_some()) && !listing.is_reread && !listing.is_post {
                pages.extend(&listing.pages);
            }
        }
        pages
    }

    /// Why the listings cannot be believed. `usual_repeats` is the most repeated entries that a sound round has had.
    pub(crate) fn objection(&self, listings: &Listings, usual_repeats: u64) -> Option<Shortfall> {
        for listing in &listings.all {
            if let Some((distinct, total)) = listing.deficit {
                let cause = format!(
                    "the listing states {total} entries, but repeats some and has only {distinct} different ones; no item is marked as gone"
                );
                return Some(Kind::Unstable.at(&listing.url, &cause));
            }
        }
        if self.owners.is_empty() {
            return None;
        }

        if let Some(listing) = listings.all.iter().find(|it| it.has_shifted && it.is_post) {
            let cause = "items were not found, but are not marked as gone, because the listing may have shifted while it was read";
            return Some(Kind::GoneUnconfirmed.at(&listing.url, cause));
        }
        let worst = listings.all.iter().max_by_key(|it| it.repeated).filter(|it| it.repeated > 0)?;
        let cause = "items were not found, but are not marked as gone, because the listing may repeat other entries in their place";
        (self.fleeting > 0 || listings.repeated() > usual_repeats)
            .then(|| Kind::Unstable.at(&worst.url, cause))
    }
}
