//! Decides what becomes of one key. A core.

use dolomedes_items::RuleVersion;
use dolomedes_raft::command::{
    item_keys::{Edit, KeyRow, Label},
    reconcile::{KeyEntry, Status},
};

use super::{
    census::{Census, NEW_PAGE_VISITS, Page, Sighting, State},
    reach::Root,
};
use crate::model::contents::{checksum, short};

/// How long the row of a gone item is kept, in case its line is lost with a node.
const TOMBSTONE_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// The round in a row from which a 404 counts although the site still links to the page.
const LINKED_ROUNDS: u32 = 3;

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
        const UNTOUCHED: Fate<'_> = Fate::Present { edit: None, repeat: None };
        let row = &entry.row;
        let Some(digest) = &row.digest else { return self.of_tombstone(row) };
        let owner = census.page(short(row.owner));
        let claim = row.claimed_in.zip(owner);
        let is_uncommitted = claim.is_some_and(|(attempt, page)| attempt.after >= page.ended_at);
        if is_uncommitted || self.is_scheduled && row.version > self.head.now {
            return UNTOUCHED;
        }
        let rule = label.and_then(|label| self.rules.profile(&label.rule));
        if label.is_some_and(|label| label.missed_in.is_some()) {
            let was_retried =
                claim.is_some_and(|(it, page)| it != page.attempt && it.is_same_visit(&page.attempt));
            return match owner.map(|page| page.state) {
                _ if was_retried || census.unkeyed.binary_search(&short(entry.key)).is_ok() => {
                    Fate::Settled(Some(Edit::Delete(())))
                }
                _ if label.is_some_and(dolomedes_items::Missed::is_of_errback) => Fate::Gone,
                // It only lacked its key, or the user has removed its rule.
                _ if rule.is_none_or(|rule| !rule.key.is_empty()) => Fate::Gone,
                // The item may have come back before that failure.
                Some(State::Unknown) if claim.is_none_or(|(it, page)| it != page.attempt) => {
                    Fate::Settled(None)
                }
                Some(State::NotFound) if !census.has_live_seed && !self.accepts_gone => Fate::StillLinked,
                Some(State::NotFound | State::Read)
                    if owner.is_some_and(|page| !page.is_listing || page.has_items) =>
                {
                    Fate::Vanished
                }
                state if !census.has_chains && state != Some(State::NotFound) => Fate::Vanished,
                _ => census.doubts.listing.as_deref().map_or(Fate::Vanished, Fate::Unconfirmed),
            };
        }
        let is_entry = rule.is_some_and(|rule| rule.has_each) && owner.is_none_or(|page| page.is_listing);
        let rank = owner.and_then(|page| census.rank(page, is_entry));
        let state = rank.and(owner).map(|page| page.state);
        let is_unlisted = claim.is_some_and(|(attempt, page)| page.lacks_ids && attempt == page.attempt);
        let may_have_it = state == Some(State::Unknown) || is_unlisted && rank.is_some();
        if let Some((sighting, page)) = best(census, short(entry.key), row)
            && (!may_have_it || census.reach(page) < rank)
        {
            if is_unwritten(census, row) {
                return Fate::Present { edit: Some(Edit::Rewrite(page.id)), repeat: Some(page) };
            }
            let edit = (page.id != row.owner || row.missing_since.is_some()).then_some(Edit::Assign(page.id));
            return Fate::Present { edit, repeat: (sighting.checksum != checksum(digest)).then_some(page) };
        }
        let may_be_error = state.is_some()
            && best(census, short(entry.key), row).is_none()
            && owner.is_some_and(|page| page.is_blank)
            && rule.is_some_and(|rule| !is_entry && !rule.key.is_empty());
        match label {
            Some(_) if may_be_error && !is_unlisted && !self.accepts_gone => Fate::Blank,
            Some(_) if may_have_it && owner.is_some_and(|page| page.is_disallowed) => {
                if self.accepts_gone {
                    Fate::Vanished
                } else {
                    Fate::Disallowed
                }
            }
            Some(_) if may_have_it && owner.is_some_and(|page| page.is_excluded) => {
                if self.drops_excluded {
                    Fate::Vanished
                } else {
                    Fate::Excluded
                }
            }
            _ if may_have_it => UNTOUCHED,
            None => Fate::Settled(None),
            Some(_) if self.is_fleeting(census, row, owner) => Fate::Fleeting,
            Some(_) => self.of_missing(census, row, state, is_entry),
        }
    }

    fn is_fleeting(&self, census: &Census, row: &KeyRow, owner: Option<&Page>) -> bool {
        let was_listed =
            owner.is_none_or(|page| page.root.is_none() || page.root == Some(Root::Seed) && page.repeats > 0);
        census.listings.are_reread && row.round == self.head.round && was_listed
    }

    /// For an item whose own page answers 404.
    fn of_not_found<'c>(&self, census: &'c Census, row: &KeyRow) -> Fate<'c> {
        if self.accepts_gone {
            return Fate::Vanished;
        }
        // With other nodes, each of the earlier rounds has had two visits.
        let visits = if self.has_peers { 2 * LINKED_ROUNDS - 1 } else { LINKED_ROUNDS };
        let recent = census.page(short(row.owner)).filter(|page| page.streak < visits);
        if !census.has_live_seed || recent.is_some_and(|page| page.root == Some(Root::Seed)) {
            return Fate::StillLinked;
        }
        recent.and(census.doubts.listing.as_deref()).map_or(Fate::Vanished, Fate::Unconfirmed)
    }

    /// `state` is that of the page that had the item, if that still counts.
    fn of_missing<'c>(
        &self,
        census: &'c Census,
        row: &KeyRow,
        state: Option<State>,
        is_entry: bool,
    ) -> Fate<'c> {
        let is_not_found = state == Some(State::NotFound);
        if is_not_found && !is_entry {
            return self.of_not_found(census, row);
        }
        let doubts = &census.doubts;
        let is_recent = self.head.round.saturating_sub(row.round) <= NEW_PAGE_VISITS.into();
        if let Some(url) = doubts.listing.as_deref().or(doubts.new_page.as_deref().filter(|_| is_recent)) {
            return Fate::Unconfirmed(url);
        }
        let has_own_page = state == Some(State::Read) && !is_entry;
        if doubts.hide_pages() && !is_not_found && !has_own_page {
            return Fate::OutOfSight;
        }
        let missing_ms = row.missing_since.map(|since| self.head.now.saturating_sub(since));
        let age_ms = census.listing_age_ms.or((!census.has_ended).then_some(0));
        if self.is_scheduled && missing_ms < age_ms {
            return Fate::Awaited;
        }
        if census.has_live_seed || self.accepts_gone { Fate::Vanished } else { Fate::StillLinked }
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
