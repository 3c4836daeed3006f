//! Decides whether a refresh may visit the known pages that its walk from the start has not led to.
//!
//! A page that has failed may be the one that chooses a region or a currency. The pages behind it would then be read without
//! its cookies, and their items would get wrong values that no retry corrects.

use dolomedes_machine::command::{inventory::Coverage, reconcile::PageEntry};

use crate::contents::{Contents, Origin};
use crate::stock::Stock;

/// What the pages say about a walk.
#[derive(Default)]
pub struct Walk {
    /// The URL of a page that should have led on in this round, but has failed.
    failure: Option<String>,
    /// Whether a page that this round has not read was last read with cookies.
    has_dependent_pages: bool,
}

impl Walk {
    /// Takes a page whose queue is in this round.
    pub fn add(&mut self, mut entry: PageEntry, round: u64) {
        let Some(stock) = Stock::take(&mut entry) else { return };
        if stock.latest.round < round {
            self.has_dependent_pages |= stock.latest.has_cookies;
        } else if ends_walk(&stock) {
            self.failure = Some(stock.latest.url);
        }
    }

    /// The failure for which the other pages must wait.
    pub fn obstacle(self) -> Option<String> {
        self.failure.filter(|_| self.has_dependent_pages)
    }
}

fn leads_on(contents: &Contents) -> bool {
    contents.leads_on || contents.target.is_some()
}

fn ends_walk(Stock { history, latest, earlier }: &Stock) -> bool {
    // A retry would not bring such a page back.
    if leads_on(latest) || latest.is_disallowed || latest.is_excluded {
        return false;
    }

    // A form that only redirects has never been whole, so it has no earlier contents.
    match (history.latest.coverage(), earlier) {
        (Coverage::Partial, Some(earlier)) => leads_on(earlier),
        (Coverage::Partial, None) => latest.may_list || latest.is_post,
        (Coverage::Missing, _) if latest.origin() == Origin::Numbered => false,
        (Coverage::Missing, Some(earlier)) => leads_on(earlier) && (history.streak == 1 || latest.is_post),
        (Coverage::Missing, None) => latest.is_post && history.streak == 1,
        _ => false,
    }
}
