//! The rows of the manual's table for the deletion guard, and what else decides whether an item is gone.

use dolomedes_items::RuleVersion;
use dolomedes_raft::command::{
    inventory::Reach,
    item_keys::{KeyRow, Label},
    reconcile::{KeyEntry, Status},
    rounds::Fingerprint,
};

use super::{
    census::{Census, Page, Sighting, State},
    drift::{Counts, RuleBaseline},
    fate::{Fate, Judge},
    guard::Absences,
    listings::Listing,
    reach::Root,
};
use crate::model::contents::{RuleContents, checksum, short};

const RULES: &str = "rules:
  - {name: product, key: [sku], fields: {sku: {css: b}}}
  - {name: entry, each: {css: li}, key: [sku], fields: {sku: {css: b}}}";
const DIGEST: &[u8] = &[7; 16];

/// What a user can tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Present,
    Gone,
    StillLinked,
    Blank,
    Unconfirmed,
    OutOfSight,
    Awaited,
    Fleeting,
    Disallowed,
    Excluded,
}

/// The tenth round has ended, and has found one item of the ninth on no page.
struct Round {
    census: Census,
    /// The page that had the item. It was read, and the seeds lead to it.
    page: Page,
    row: KeyRow,
    rule: &'static str,
    accepts_gone: bool,
    drops_excluded: bool,
    has_peers: bool,
    is_scheduled: bool,
}

type Change = fn(&mut Round);

fn page(id: u128) -> Page {
    let mut page = Page::unvisited(id.into(), 0, Some(Root::Seed), Reach::Linked);
    (page.state, page.streak) = (State::Read, 1);
    page
}

fn key() -> Fingerprint {
    77_u128.into()
}

impl Round {
    fn new() -> Self {
        let mut census = Census::default();
        (census.has_ended, census.has_live_seed) = (true, true);
        let page = page(1);
        let row = KeyRow { owner: page.id, round: 9, digest: Some(DIGEST.into()), ..KeyRow::default() };
        Self {
            census,
            page,
            row,
            rule: "product",
            accepts_gone: false,
            drops_excluded: false,
            has_peers: false,
            is_scheduled: false,
        }
    }

    /// The item was an entry of a listing.
    fn list(&mut self) {
        (self.rule, self.page.is_listing) = ("entry", true);
    }

    /// Another page has the item.
    fn show_elsewhere(&mut self) {
        let other = page(2);
        let sighting = Sighting {
            key: short(key()),
            page: short(other.id),
            checksum: checksum(DIGEST),
            is_entry: false,
            is_matched: false,
        };
        self.census.sightings.push(sighting);
        self.census.pages.push(other);
    }

    fn outcome(mut self) -> Outcome {
        self.census.pages.push(self.page);
        self.census.pages.sort_by_key(|page| short(page.id));
        let judge = Judge {
            rules: &RuleVersion::parse(RULES.to_owned()).unwrap(),
            head: Status { round: 10, now: 1_000, ..Status::default() },
            shards: &[],
            is_scheduled: self.is_scheduled,
            accepts_gone: self.accepts_gone,
            drops_excluded: self.drops_excluded,
            has_peers: self.has_peers,
        };
        let label = Label { rule: self.rule.to_owned(), ..Label::default() };
        match judge.fate(&self.census, &KeyEntry { key: key(), row: self.row }, Some(&label)) {
            Fate::Present { .. } => Outcome::Present,
            Fate::Vanished => Outcome::Gone,
            Fate::StillLinked => Outcome::StillLinked,
            Fate::Blank => Outcome::Blank,
            Fate::Unconfirmed(_) => Outcome::Unconfirmed,
            Fate::OutOfSight => Outcome::OutOfSight,
            Fate::Awaited => Outcome::Awaited,
            Fate::Fleeting => Outcome::Fleeting,
            Fate::Disallowed => Outcome::Disallowed,
            Fate::Excluded => Outcome::Excluded,
            Fate::Gone | Fate::Settled(_) => panic!("those are for items that were gone before"),
        }
    }
}

/// Applies `situation`, and then each case's own change.
fn check(situation: Change, cases: &[(&str, Change, Outcome)]) {
    for (name, change, expected) in cases {
        let mut round = Round::new();
        situation(&mut round);
        change(&mut round);
        assert_eq!(round.outcome(), *expected, "{name}");
    }
}

fn fail_a_listing(round: &mut Round) {
    round.census.doubts.listing = Some("https://shop.example/all?page=2".to_owned());
}

#[test]
fn a_page_that_answers_404_keeps_its_item_while_it_is_linked() {
    let unlinked_while_a_listing_fails: Change = |round| {
        round.page.root = Some(Root::Known);
        fail_a_listing(round);
    };
    check(
        |round| round.page.state = State::NotFound,
        &[
            ("in the first round", |_| {}, Outcome::StillLinked),
            ("in the second", |round| round.page.streak = 2, Outcome::StillLinked),
            ("in the third", |round| round.page.streak = 3, Outcome::Gone),
            (
                "a cluster's fourth visit",
                |round| (round.has_peers, round.page.streak) = (true, 4),
                Outcome::StillLinked,
            ),
            ("its fifth", |round| (round.has_peers, round.page.streak) = (true, 5), Outcome::Gone),
            ("unlinked", |round| round.page.root = Some(Root::Known), Outcome::Gone),
            ("unlinked while a listing fails", unlinked_while_a_listing_fails, Outcome::Unconfirmed),
            ("accepted", |round| round.accepts_gone = true, Outcome::Gone),
            ("moved", Round::show_elsewhere, Outcome::Present),
        ],
    );
}

#[test]
fn a_linked_page_without_its_item_may_be_an_error_page() {
    check(
        |round| round.page.is_blank = true,
        &[
            ("with status 200", |_| {}, Outcome::Blank),
            ("with a temporary redirect", |round| round.page.state = State::Redirects, Outcome::Blank),
            ("vouched for by `expect.page`", |round| round.page.is_blank = false, Outcome::Gone),
            ("a listing", Round::list, Outcome::Gone),
            ("accepted", |round| round.accepts_gone = true, Outcome::Gone),
            ("moved", Round::show_elsewhere, Outcome::Present),
        ],
    );
}

#[test]
fn nothing_is_gone_while_no_seed_can_be_read() {
    check(
        |round| round.census.has_live_seed = false,
        &[
            ("from its own page", |_| {}, Outcome::StillLinked),
            ("from a listing", Round::list, Outcome::StillLinked),
            (
                "after many 404s",
                |round| (round.page.state, round.page.streak) = (State::NotFound, 9),
                Outcome::StillLinked,
            ),
            ("accepted", |round| round.accepts_gone = true, Outcome::Gone),
        ],
    );
}

#[test]
fn a_page_that_fails_says_nothing_about_its_item() {
    check(
        |round| round.page.state = State::Unknown,
        &[
            ("its own page", |_| {}, Outcome::Present),
            ("a listing", Round::list, Outcome::Present),
            ("accepted", |round| round.accepts_gone = true, Outcome::Present),
        ],
    );
}

#[test]
fn a_disallowed_page_keeps_its_item() {
    check(
        |round| (round.page.state, round.page.is_disallowed) = (State::Unknown, true),
        &[
            ("by default", |_| {}, Outcome::Disallowed),
            ("accepted", |round| round.accepts_gone = true, Outcome::Gone),
            ("with --drop-excluded", |round| round.drops_excluded = true, Outcome::Disallowed),
        ],
    );
}

#[test]
fn an_excluded_page_keeps_its_item() {
    check(
        |round| (round.page.state, round.page.is_excluded) = (State::Unknown, true),
        &[
            ("by default", |_| {}, Outcome::Excluded),
            ("accepted", |round| round.accepts_gone = true, Outcome::Excluded),
            ("with --drop-excluded", |round| round.drops_excluded = true, Outcome::Gone),
        ],
    );
}

#[test]
fn an_entry_is_gone_only_if_every_listing_was_read_to_its_end() {
    let fail_a_new_page: Change =
        |round| round.census.doubts.new_page = Some("https://shop.example/new".to_owned());
    let fail_a_listing_and_accept: Change = |round| {
        fail_a_listing(round);
        round.accepts_gone = true;
    };
    check(
        Round::list,
        &[
            ("all were read", |_| {}, Outcome::Gone),
            ("one has failed", fail_a_listing, Outcome::Unconfirmed),
            ("that cannot be accepted", fail_a_listing_and_accept, Outcome::Unconfirmed),
            ("a new page has failed", fail_a_new_page, Outcome::Unconfirmed),
            ("a budget has ended one", |round| round.census.doubts.is_open = true, Outcome::OutOfSight),
            (
                "one was read with other rules",
                |round| round.census.doubts.is_outdated = true,
                Outcome::OutOfSight,
            ),
            (
                "the first reading had it",
                |round| {
                    (round.census.listings.are_reread, round.row.round, round.page.repeats) = (true, 10, 1)
                },
                Outcome::Fleeting,
            ),
        ],
    );
}

#[test]
fn under_a_schedule_an_entry_waits_until_every_listing_was_due() {
    let scheduled: Change = |round| {
        round.list();
        (round.is_scheduled, round.census.listing_age_ms) = (true, Some(500));
    };
    check(
        scheduled,
        &[
            ("just missed", |_| {}, Outcome::Awaited),
            ("missed after the oldest visit", |round| round.row.missing_since = Some(501), Outcome::Awaited),
            ("missed before it", |round| round.row.missing_since = Some(500), Outcome::Gone),
        ],
    );
}

#[test]
fn an_unstable_listing_holds_all_deletions() {
    let steady = Listing::default;
    let repeating = |repeated| Listing { repeated, ..steady() };
    for (name, listing, is_missing, fleeting, expected) in [
        ("steady", steady(), true, 0, None),
        (
            "short of its total",
            Listing { deficit: Some((19, 20)), ..steady() },
            false,
            0,
            Some("listing_unstable"),
        ),
        ("its usual repeats", repeating(2), true, 0, None),
        ("more repeats", repeating(3), true, 0, Some("listing_unstable")),
        ("more repeats, but nothing is missing", repeating(3), false, 0, None),
        ("two readings differ", repeating(2), true, 1, Some("listing_unstable")),
        ("shifted", Listing { has_shifted: true, ..steady() }, true, 0, None),
        (
            "shifted, and cannot be read again",
            Listing { has_shifted: true, is_post: true, ..steady() },
            true,
            0,
            Some("gone_unconfirmed"),
        ),
    ] {
        let mut census = Census::default();
        census.listings.all.push(listing);
        let absences = Absences {
            owners: is_missing.then_some(1).into_iter().collect(),
            fleeting,
            has_disallowed: false,
        };
        let objection = absences.objection(&census.listings, 2);
        assert_eq!(objection.as_ref().map(|shortfall| shortfall.kind.as_str()), expected, "{name}");
    }
}

#[test]
fn deletions_are_held_if_over_half_of_a_rules_items_vanish() {
    let rules = RuleVersion::parse(RULES.to_owned()).unwrap();
    for (rule, left, vanished, is_held) in [
        ("product", 5, 5, false),
        ("product", 4, 6, true),
        ("product", 1, 8, false),
        ("product", 0, 3, true),
        ("product", 0, 2, false),
        // Its listing was read, and is empty.
        ("entry", 0, 3, false),
        ("entry", 0, 10, true),
    ] {
        let mut counts = Counts::default();
        counts.add(&RuleContents { items: left, ..RuleContents::default() });
        (counts.keys, counts.vanished) = (left, vanished);
        let collapsed = counts.collapsed_from(rules.profile(rule).unwrap(), &RuleBaseline::default());
        assert_eq!(collapsed, is_held.then_some(left + vanished), "{rule}: {left} left, {vanished} vanished");
    }
}
