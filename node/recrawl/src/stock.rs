//! What is stored about the last visits of a page.

use dolomedes_machine::command::{
    inventory::{Coverage, History},
    reconcile::PageEntry,
};
use prost::Message as _;

use crate::contents::{Contents, Origin};

/// A page's inventories, decoded.
pub(crate) struct Stock {
    pub history: History,
    pub latest: Contents,
    pub earlier: Option<Contents>,
}

impl Stock {
    pub(crate) fn take(entry: &mut PageEntry) -> Option<Self> {
        let history = entry.history.take()?;
        let latest = Contents::decode(history.latest.contents.clone()).ok()?;
        let earlier = history.earlier.clone().and_then(|earlier| Contents::decode(earlier).ok());
        Some(Self { history, latest, earlier })
    }

    /// Whether the page probably still has what it had.
    pub(crate) fn is_hidden(&self) -> bool {
        match self.history.latest.coverage() {
            Coverage::Partial => true,
            Coverage::Diverted => {
                self.history.streak == 1
                    && self.latest.listing.is_none()
                    && self.latest.origin() != Origin::Numbered
            }
            _ => false,
        }
    }

    pub(crate) fn into_links(mut self) -> Vec<u64> {
        if self.is_hidden()
            && let Some(earlier) = self.earlier
        {
            self.latest.links.extend(earlier.links);
        }
        self.latest.links
    }
}
