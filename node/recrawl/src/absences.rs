//! Chooses the pages that are read again before items are deleted, and holds deletions back if a listing stays unreliable.

use std::collections::{BTreeMap, BTreeSet, HashSet};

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
    /// By site, a page with items that robots.txt has begun to disallow. A missing item may have moved to such a page.
    pub disallowed: BTreeMap<u32, String>,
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

    /// Why listings cannot be believed. `usual_repeats` is the most repeated entries that a sound round has had.
    pub(crate) fn objections(&self, listings: &Listings, usual_repeats: u64) -> Vec<Shortfall> {
        let has_more_repeats = self.fleeting > 0 || listings.repeated() > usual_repeats;
        let mut objections = Vec::new();
        for listing in &listings.all {
            if let Some((distinct, total)) = listing.deficit {
                let cause = format!(
                    "the listing states {total} entries, but repeats some and has only {distinct} different ones; no item is marked as gone"
                );
                objections.push(Kind::Unstable.at(&listing.url, &cause));
            } else if self.owners.is_empty() {
                continue;
            } else if listing.has_shifted && listing.is_post {
                let cause = "items were not found, but are not marked as gone, because the listing may have shifted while it was read";
                objections.push(Kind::GoneUnconfirmed.at(&listing.url, cause));
            } else if listing.repeated > 0 && has_more_repeats {
                let cause = "items were not found, but are not marked as gone, because the listing may repeat other entries in their place";
                objections.push(Kind::Unstable.at(&listing.url, cause));
            }
        }
        objections
    }
}
