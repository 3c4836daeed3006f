//! The doubts that a page casts on its site if it has failed, is missing or redirects.

use dolomedes_machine::command::inventory::Coverage;
use dolomedes_results::fault::shortfall::Kind;

use super::{Census, NEW_PAGE_VISITS};
use crate::{contents::Origin, pass::Pass, stock::Stock};

/// Longer than any chain of redirects that a crawl follows.
const MAX_HOPS: usize = 32;

/// A page of a listing that redirects.
pub(super) struct Diversion {
    page: u64,
    url: String,
    rule: String,
    is_numbered: bool,
    /// Whether it had entries and further pages until now.
    is_sudden: bool,
}

/// A listing's page as the target of a [`Diversion`].
pub(super) enum Landing {
    /// It stands in for the page that redirects, or has a shortfall of its own.
    Substitute,
    /// It has entries, and its own place in the listing.
    Sibling,
    Empty,
}

impl Census {
    pub(super) fn add_failures(&mut self, id: u64, site: u32, Stock { history, latest, earlier }: Stock) {
        let doubts = &mut self.sites.all[site as usize].doubts;
        let origin = latest.origin();
        let is_sudden = history.streak == 1
            && earlier.as_ref().is_some_and(|it| {
                it.listing.is_some() && (it.leads_on || !self.follows_only && origin == Origin::Link)
            });
        if let Some(target) = latest.target {
            self.targets.insert(id, target);
        }
        match (history.latest.coverage(), latest.listing) {
            (Coverage::Partial, listing) => {
                if listing.is_some() || earlier.as_ref().map_or(latest.may_list, |it| it.listing.is_some()) {
                    self.landings.insert(id, (listing.unwrap_or_default(), Landing::Substitute));
                    doubts.listing = Some(latest.url.into());
                } else if earlier.is_none() && history.streak <= NEW_PAGE_VISITS {
                    doubts.new_page = Some(latest.url.into());
                }
            }
            // The site still leads to it, and its 404 says nothing about the pages behind it.
            (Coverage::Missing, _)
                if origin != Origin::Numbered
                    && (is_sudden || origin == Origin::NextPage && history.streak == 1) =>
            {
                doubts.listing = Some(latest.url.into());
            }
            (Coverage::Diverted, Some(rule)) if origin != Origin::Redirect => {
                self.diversions.push(Diversion {
                    page: id,
                    url: latest.url,
                    rule,
                    is_numbered: origin == Origin::Numbered,
                    is_sudden,
                });
            }
            (Coverage::Whole, Some(rule))
                if latest.target.is_none() && latest.rules.iter().any(|it| it.name == rule) =>
            {
                let has_entries = latest.leads_on
                    || latest.rules.iter().any(|it| it.items > 0 || it.left_out > 0 || it.is_empty_list);
                let landing = match origin {
                    _ if !has_entries => Landing::Empty,
                    Origin::Redirect => Landing::Substitute,
                    _ => Landing::Sibling,
                };
                self.landings.insert(id, (rule, landing));
            }
            _ => {}
        }
    }

    /// Doubts each listing with a page that redirects to no page of that listing.
    pub(super) fn check_diversions(&mut self, pass: &Pass<'_>) {
        for Diversion { mut page, url, rule, is_numbered, is_sudden } in std::mem::take(&mut self.diversions)
        {
            for _ in 0..=MAX_HOPS {
                page = self.targets.get(&page).copied().unwrap_or(page);
            }
            let is_open = self.sites.common.is_open || self.sites.at(pass, &url).doubts.is_open;
            match self.landings.get(&page).filter(|(own, _)| *own == rule) {
                Some((_, Landing::Substitute)) => continue,
                // Past its end, a listing may redirect to its first or last page. That has to last.
                Some((_, Landing::Sibling)) if !is_sudden => continue,
                Some((_, Landing::Empty)) if is_numbered && !is_sudden => continue,
                None | Some((_, Landing::Empty)) if self.has_ended && !is_open => {
                    let cause = format!("a page of the listing of rule `{rule}` redirects elsewhere");
                    self.shortfalls.add(1, Kind::Listing.at(&url, &cause));
                }
                _ => {}
            }
            self.doubt_listing(pass, &url);
        }
    }
}
