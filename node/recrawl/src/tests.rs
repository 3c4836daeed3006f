//! The rows of the manual's table for the deletion guard, and what else decides whether an item is gone.

use dolomedes_items::RuleVersion;
use dolomedes_machine::command::{
    inventory::Reach,
    item_keys::{KeyRow, Label},
    reconcile::{KeyEntry, Status},
    rounds::Fingerprint,
};

use self::Outcome::{Gone, Held, Present, Settled};
use crate::{
    absences::Absences,
    census::{Census, Obstacle, Page, Sighting, State},
    contents::{checksum, short},
    copy::Guard,
    fate,
    item::{Fate, Hold},
    listings::Listing,
    pass::Pass,
    reach::Root,
    sites::Doubts,
};

const RULES: &str = "rules:
  - {name: product, key: [sku], fields: {sku: {css: b}}}
  - {name: entry, each: {css: li}, key: [sku], fields: {sku: {css: b}}}
  - {name: line, each: {css: li}, fields: {text: {css: b}}}";
const DIGEST: &[u8] = &[7; 16];

const LISTING: &str = "https://shop.example/all?page=2";

/// What a user can tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome<'a> {
    Present,
    Gone,
    Held(Hold<'a>),
    /// It was gone before, and needs no line.
    Settled,
}

/// The tenth round has ended, and has found one item of the ninth on no page.
struct Round {
    census: Census,
    doubts: Doubts,
    has_live_seed: bool,
    /// The page that had the item. It was read, and the seeds lead to it.
    page: Page,
    row: KeyRow,
    rule: &'static str,
    /// Set for an item without a key.
    missed_in: Option<u64>,
    accepts_gone: bool,
    drops_excluded: bool,
    has_peers: bool,
    is_scheduled: bool,
}

type Change = fn(&mut Round);

fn page(id: u128) -> Page {
    let mut page = Page::unvisited(id.into(), 0, 0, Some(Root::Seed), Reach::Linked);
    (page.state, page.streak) = (State::Read, 1);
    page
}

fn key() -> Fingerprint {
    77_u128.into()
}

impl Round {
    fn new() -> Self {
        let mut census = Census::default();
        census.has_ended = true;
        let page = page(1);
        let row = KeyRow { owner: page.id, round: 9, digest: Some(DIGEST.into()), ..KeyRow::default() };
        Self {
            census,
            doubts: Doubts::default(),
            has_live_seed: true,
            page,
            row,
            rule: "product",
            missed_in: None,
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

    fn expect(mut self, expected: Outcome<'_>, name: &str) {
        self.census.pages.push(self.page);
        self.census.pages.sort_by_key(|page| short(page.id));
        let pass = Pass {
            rules: &RuleVersion::parse(RULES.to_owned()).unwrap(),
            head: Status { round: 10, now: 1_000, ..Status::default() },
            shards: &[],
            every_ms: self.is_scheduled.then_some(1_000),
            longest_ms: None,
            now_ms: 0,
            publication: &Default::default(),
            accepts_gone: self.accepts_gone,
            drops_excluded: self.drops_excluded,
            has_peers: self.has_peers,
            loss_round: None,
            is_retired: &|_| false,
            key_domain: &|_| None,
        };
        let site = self.census.sites.at(&pass, "");
        (site.doubts, site.has_live_seed) = (self.doubts, self.has_live_seed);
        let label = Label { rule: self.rule.to_owned(), missed_in: self.missed_in, ..Label::default() };
        let outcome =
            match fate::decide(&pass, &self.census, &KeyEntry { key: key(), row: self.row }, Some(&label)) {
                Fate::Present { .. } => Present,
                Fate::Vanished | Fate::Gone => Gone,
                Fate::Held(hold) => Held(hold),
                Fate::Settled(_) => Settled,
            };
        assert_eq!(outcome, expected, "{name}");
    }
}

/// Applies `situation`, and then each case's own change.
fn check(situation: Change, cases: &[(&str, Change, Outcome<'_>)]) {
    for (name, change, expected) in cases {
        let mut round = Round::new();
        situation(&mut round);
        change(&mut round);
        round.expect(*expected, name);
    }
}

fn fail_a_listing(round: &mut Round) {
    round.doubts.listing = Some(LISTING.into());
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
            ("in the first round", |_| {}, Held(Hold::StillLinked)),
            ("in the second", |round| round.page.streak = 2, Held(Hold::StillLinked)),
            ("in the third", |round| round.page.streak = 3, Gone),
            (
                "a cluster's fourth visit",
                |round| (round.has_peers, round.page.streak) = (true, 4),
                Held(Hold::StillLinked),
            ),
            ("its fifth", |round| (round.has_peers, round.page.streak) = (true, 5), Gone),
            ("unlinked", |round| round.page.root = Some(Root::Known), Gone),
            (
                "unlinked while a listing fails",
                unlinked_while_a_listing_fails,
                Held(Hold::Unconfirmed(LISTING)),
            ),
            ("accepted", |round| round.accepts_gone = true, Gone),
            ("moved", Round::show_elsewhere, Present),
        ],
    );
}

#[test]
fn a_linked_page_without_its_item_may_be_an_error_page() {
    check(
        |round| round.page.is_blank = true,
        &[
            ("with status 200", |_| {}, Held(Hold::Blank)),
            ("with a temporary redirect", |round| round.page.state = State::Redirects, Held(Hold::Blank)),
            ("vouched for by `expect.page`", |round| round.page.is_blank = false, Gone),
            ("a listing", Round::list, Gone),
            ("accepted", |round| round.accepts_gone = true, Gone),
            ("moved", Round::show_elsewhere, Present),
        ],
    );
}

#[test]
fn nothing_is_gone_while_no_seed_can_be_read() {
    check(
        |round| round.has_live_seed = false,
        &[
            ("from its own page", |_| {}, Held(Hold::StillLinked)),
            ("from a listing", Round::list, Held(Hold::StillLinked)),
            (
                "after many 404s",
                |round| (round.page.state, round.page.streak) = (State::NotFound, 9),
                Held(Hold::StillLinked),
            ),
            ("accepted", |round| round.accepts_gone = true, Gone),
        ],
    );
}

#[test]
fn a_page_that_fails_says_nothing_about_its_item() {
    check(
        |round| round.page.state = State::Unread(Obstacle::Failure),
        &[
            ("its own page", |_| {}, Present),
            ("a listing", Round::list, Present),
            ("accepted", |round| round.accepts_gone = true, Present),
        ],
    );
}

#[test]
fn one_temporary_redirect_deletes_nothing_and_is_reported() {
    check(
        |round| (round.page.state, round.page.root) = (State::Unread(Obstacle::Detour), Some(Root::Known)),
        &[
            ("the first", |_| {}, Held(Hold::Diverted)),
            ("the second", |round| round.page.state = State::Redirects, Gone),
            ("moved", Round::show_elsewhere, Present),
        ],
    );
}

#[test]
fn a_disallowed_page_keeps_its_item() {
    check(
        |round| round.page.state = State::Unread(Obstacle::Robots),
        &[
            ("by default", |_| {}, Held(Hold::Disallowed)),
            ("accepted", |round| round.accepts_gone = true, Gone),
            ("with --drop-excluded", |round| round.drops_excluded = true, Held(Hold::Disallowed)),
        ],
    );
}

#[test]
fn an_excluded_page_keeps_its_item() {
    check(
        |round| round.page.state = State::Unread(Obstacle::Exclusion),
        &[
            ("by default", |_| {}, Held(Hold::Excluded)),
            ("accepted", |round| round.accepts_gone = true, Held(Hold::Excluded)),
            ("with --drop-excluded", |round| round.drops_excluded = true, Gone),
        ],
    );
}

#[test]
fn an_entry_is_gone_only_if_every_listing_was_read_to_its_end() {
    let fail_a_new_page: Change = |round| round.doubts.new_page = Some(LISTING.into());
    let fail_a_listing_and_accept: Change = |round| {
        fail_a_listing(round);
        round.accepts_gone = true;
    };
    check(
        Round::list,
        &[
            ("all were read", |_| {}, Gone),
            ("one has failed", fail_a_listing, Held(Hold::Unconfirmed(LISTING))),
            ("that cannot be accepted", fail_a_listing_and_accept, Held(Hold::Unconfirmed(LISTING))),
            ("a new page has failed", fail_a_new_page, Held(Hold::Unconfirmed(LISTING))),
            ("a budget has ended one", |round| round.doubts.is_open = true, Held(Hold::OutOfSight)),
            (
                "one was read with other rules",
                |round| round.doubts.is_outdated = true,
                Held(Hold::OutOfSight),
            ),
            (
                "the first reading had it",
                |round| {
                    (round.census.listings.are_reread, round.row.round, round.page.repeats) = (true, 10, 1)
                },
                Held(Hold::Fleeting),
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
            ("just missed", |_| {}, Held(Hold::Awaited)),
            (
                "missed after the oldest visit",
                |round| round.row.missing_since = Some(501),
                Held(Hold::Awaited),
            ),
            ("missed before it", |round| round.row.missing_since = Some(500), Gone),
        ],
    );
}

#[test]
fn an_item_without_a_key_goes_if_its_page_vouches_for_that() {
    let empty_a_chain: Change = |round| {
        (round.page.is_listing, round.census.has_chains) = (true, true);
        fail_a_listing(round);
    };
    check(
        |round| (round.rule, round.missed_in) = ("line", Some(10)),
        &[
            ("its page was read", |_| {}, Gone),
            ("a page has it again", |round| round.census.unkeyed.push(short(key())), Settled),
            (
                "its page has failed since",
                |round| round.page.state = State::Unread(Obstacle::Failure),
                Settled,
            ),
            ("its listing is empty while another fails", empty_a_chain, Held(Hold::Unconfirmed(LISTING))),
            (
                "the site is down",
                |round| (round.page.state, round.has_live_seed) = (State::NotFound, false),
                Held(Hold::StillLinked),
            ),
            ("its rule was removed", |round| round.rule = "former", Gone),
        ],
    );
}

#[test]
fn a_copy_loses_no_page_if_its_seed_or_most_pages_are_missing() {
    use dolomedes_results::Observation::{Detour, Failure, Gone, Moved, Version};
    for (has_live_seed, pages, is_sound) in [
        (true, [Version, Version, Gone, Detour], true),
        (true, [Version, Gone, Gone, Detour], false),
        (true, [Version, Moved, Moved, Failure], true),
        (false, [Gone, Version, Version, Version], false),
    ] {
        assert_eq!(Guard::new(has_live_seed, pages.map(|it| (it, true))).is_sound(), is_sound, "{pages:?}");
    }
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
            ..Absences::default()
        };
        let objection = absences.objections(&census.listings, 2).pop();
        assert_eq!(objection.as_ref().map(|shortfall| shortfall.kind.as_str()), expected, "{name}");
    }
}
