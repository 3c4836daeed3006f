//! What a census knows about one page.

use dolomedes_machine::command::{
    inventory::{Attempt, Coverage, Losses, Reach},
    rounds::Fingerprint,
};

use crate::{reach::Root, stock::Stock};

/// What a page says about the items that it lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// It was read.
    Read,
    NotFound,
    Redirects,
    /// It was not read, so it may still have them.
    Unread(Obstacle),
}

/// Why a page was not read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// It has failed, or has no inventory.
    Failure,
    /// It redirects for the time being, and did not at the visit before.
    Detour,
    Robots,
    Exclusion,
}

impl State {
    pub(super) fn of(stock: &Stock) -> Self {
        match stock.history.latest.coverage() {
            _ if stock.is_hidden() && stock.latest.is_disallowed => Self::Unread(Obstacle::Robots),
            _ if stock.is_hidden() && stock.latest.is_excluded => Self::Unread(Obstacle::Exclusion),
            Coverage::Diverted if stock.is_hidden() => Self::Unread(Obstacle::Detour),
            _ if stock.is_hidden() => Self::Unread(Obstacle::Failure),
            Coverage::Missing => Self::NotFound,
            Coverage::Whole if stock.latest.target.is_none() => Self::Read,
            _ => Self::Redirects,
        }
    }

    pub(crate) fn is_unread(self) -> bool {
        matches!(self, Self::Unread(_))
    }
}

pub(crate) struct Page {
    pub id: Fingerprint,
    /// The position of its queue.
    pub shard: u8,
    /// That of its site.
    pub site: u32,
    /// `None` if it is not visited any more.
    pub root: Option<Root>,
    pub stored_reach: Reach,
    pub state: State,
    pub attempt: Attempt,
    pub ended_at: u64,
    pub losses: Option<Box<Losses>>,
    pub repeats: u32,
    pub lacks_ids: bool,
    pub is_listing: bool,
    pub has_items: bool,
    pub is_post: bool,
    /// Whether the site no longer serves it. That includes a lasting refusal, if nothing links to it.
    pub is_dead: bool,
    /// Whether it was visited in this pass.
    pub is_fresh: bool,
    /// Visits in a row with its latest result.
    pub streak: u32,
    /// The site still leads to it, but the rules have found no key on it, or it redirects for the time being.
    pub is_blank: bool,
    /// Whether it is a listing whose only items are entries with keys.
    pub(super) has_only_entries: bool,
    /// Whether it is only requested with data from another page.
    pub(super) is_built: bool,
}

impl Page {
    /// A page that has no inventory yet.
    pub(crate) fn unvisited(
        id: Fingerprint,
        shard: u8,
        site: u32,
        root: Option<Root>,
        stored_reach: Reach,
    ) -> Self {
        Self {
            id,
            shard,
            site,
            root,
            stored_reach,
            state: State::Unread(Obstacle::Failure),
            attempt: Attempt::default(),
            ended_at: 0,
            losses: None,
            repeats: 0,
            lacks_ids: false,
            is_listing: false,
            has_items: false,
            is_post: false,
            is_dead: false,
            is_fresh: false,
            streak: 0,
            is_blank: false,
            has_only_entries: false,
            is_built: false,
        }
    }
}
