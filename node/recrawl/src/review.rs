//! Draws the conclusions from a census. Give it every key, then ask for the pages to edit. If none is visited again, conclude, and
//! ask for each key whether it is gone.
//!
//! Reconciliation sets dead URLs aside, because only it knows that no page links to them.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use dolomedes_machine::command::{
    inventory::Reach,
    item_keys::{Edit, KeyRow, Label},
    reconcile::{KeyEntry, PageEdit},
    shortfalls::Account,
};
use dolomedes_results::fault::shortfall::Kind;

use crate::{
    absences::Absences,
    census::{Census, count_example},
    contents::short,
    drift::{Baseline, RuleRound},
    fate,
    item::{Fate, Hold, best, is_unwritten},
    pass::Pass,
};

/// How often in a row a page is visited again for its items.
const MAX_REPEATS: u32 = 3;

/// What the user is told besides the shortfalls.
pub enum Message {
    /// With its topic.
    Warning(&'static str, String),
    /// The effect of a limit that the user has set.
    Notice(String),
}

/// The decisions of one reconciliation.
pub struct Review<'a> {
    pass: &'a Pass<'a>,
    census: Census,
    absences: Absences,
    /// The pages to visit again.
    repeats: HashSet<u64>,
    /// The rules whose missing items all stay.
    held: BTreeSet<String>,
    /// Held items by reason: their number and an example. The blank pages are by rule.
    blank_pages: BTreeMap<String, (u64, String)>,
    unconfirmed: (u64, String),
    excluded: (u64, String),
    /// The items that stay, but whose lines may be lost.
    unwritten: (u64, String),
    out_of_sight: u64,
    /// Whether any item may be gone.
    pub has_gone: bool,
    /// The caller takes them after each step.
    pub messages: Vec<Message>,
}

impl<'a> Review<'a> {
    /// `obstacle` is that of the round's [walk](crate::Walk).
    pub fn new(pass: &'a Pass<'a>, mut census: Census, obstacle: Option<String>) -> Self {
        census.finish();
        if let Some(url) = obstacle {
            let cause = "a page that leads to others has failed, and they were not read, because they may need its cookies";
            census.shortfalls.add(1, Kind::Listing.at(&url, cause));
            census.doubts.listing = Some(url);
        }
        Self {
            pass,
            census,
            absences: Absences::default(),
            repeats: HashSet::new(),
            held: BTreeSet::new(),
            blank_pages: BTreeMap::new(),
            unconfirmed: Default::default(),
            excluded: Default::default(),
            unwritten: Default::default(),
            out_of_sight: 0,
            has_gone: false,
            messages: Vec::new(),
        }
    }

    /// Counts a key, and returns the edit that gives it to the right page.
    pub fn add_key(&mut self, entry: &KeyEntry) -> Option<Edit> {
        let label = self.pass.label(&entry.row);
        let is_unkeyed = label.as_ref().is_some_and(|label| label.missed_in.is_some());
        // The page that has lost a change may be forgotten before the item is seen again.
        let mut wanted =
            (!is_unkeyed && is_unwritten(&self.census, &entry.row)).then_some(Edit::Rewrite(entry.row.owner));

        let fate = fate::decide(self.pass, &self.census, entry, label.as_ref());
        let is_present = matches!(
            fate,
            Fate::Present { .. }
                | Fate::Held(Hold::Fleeting | Hold::Diverted | Hold::Disallowed | Hold::Excluded)
        );
        let has_vanished = matches!(fate, Fate::Vanished | Fate::Held(Hold::Blank | Hold::StillLinked));
        let url = &entry.row.url;
        // `Edit::Rewrite` leaves an empty digest.
        let lacks_line = wanted.is_some() || (!is_unkeyed && entry.row.digest.as_deref() == Some(&[]));
        if lacks_line && matches!(fate, Fate::Present { repeat: None, .. } | Fate::Held(_)) {
            count_example(&mut self.unwritten, 1, url);
        }
        match fate {
            Fate::Present { edit, repeat } => {
                self.repeats.extend(repeat.map(|page| short(page.id)));
                wanted = edit.or(wanted);
            }
            Fate::Settled(edit) => wanted = edit,
            Fate::Gone => self.has_gone = true,
            Fate::Vanished => {
                self.has_gone = true;
                self.absences.owners.insert(short(entry.row.owner));
            }
            Fate::Held(Hold::Awaited) => wanted = wanted.or(Some(Edit::Missing(()))),
            Fate::Held(Hold::Unconfirmed(page)) => count_example(&mut self.unconfirmed, 1, page),
            Fate::Held(Hold::Excluded) => count_example(&mut self.excluded, 1, url),
            Fate::Held(Hold::OutOfSight) => self.out_of_sight += 1,
            Fate::Held(Hold::Fleeting) => self.absences.fleeting += 1,
            Fate::Held(Hold::Blank) => {
                let rule = label.as_ref().map_or_default(|label| label.rule.clone());
                count_example(self.blank_pages.entry(rule).or_default(), 1, url);
            }
            Fate::Held(Hold::StillLinked) => {
                self.absences.owners.insert(short(entry.row.owner));
                let cause = "an item's page is not found, but the item is kept, because that page is still linked or no seed works";
                self.census.shortfalls.add(1, Kind::GoneUnconfirmed.at(url, cause));
            }
            Fate::Held(Hold::Diverted) => {
                let cause = "an item's page redirects for the time being, so the item is kept until the next round confirms that";
                self.census.shortfalls.add(1, Kind::GoneUnconfirmed.at(url, cause));
            }
            Fate::Held(Hold::Disallowed) => {
                self.absences.has_disallowed = true;
                let cause = "robots.txt now disallows the page of an item, which keeps its old values";
                self.census.shortfalls.add(1, Kind::Disallowed.at(url, cause));
            }
        }

        let found = self.census.find(short(entry.key));
        for sighting in &mut self.census.sightings[found] {
            sighting.is_matched |= is_present;
        }
        if let Some(label) = label {
            let counts = self.census.counts.entry(label.rule).or_default();
            counts.keys += u64::from(is_present);
            if has_vanished {
                counts.vanished += 1;
                counts.vanished_at.clone_from(url);
            }
        }
        wanted
    }

    /// Call it after the last key. `has_time`: no schedule keeps pages from being read a second time.
    pub fn end_keys(&mut self, has_time: bool) {
        let census = &mut self.census;
        for same in census.sightings.chunk_by(|a, b| a.key == b.key) {
            if !same[0].is_matched
                && let Some((sighting, _)) = best(census, same[0].key, &KeyRow::default())
            {
                self.repeats.insert(sighting.page);
            }
        }
        if census.has_ended && has_time && !census.doubts.is_open {
            self.repeats.extend(self.absences.pages_to_read_again(census, self.pass.has_peers));
        }

        if let (count @ 1.., url) = &self.unconfirmed {
            let cause = format!(
                "{count} items were not found, but are not marked as gone, because they may be on a page that was not read"
            );
            census.shortfalls.add(1, Kind::GoneUnconfirmed.at(url, &cause));
        }
        if let (count @ 1.., url) = &self.unwritten {
            let cause = "an item may be missing or outdated, because records were lost, and its page has not given it since";
            census.shortfalls.add(*count, Kind::ItemsLost.at(url, cause));
        }
        if self.out_of_sight > 0 && census.doubts.is_open {
            self.messages.push(Message::Notice(format!(
                "{} items were not found, but are not marked as gone, because a budget, `max`, the depth, the scope or a skipped action ends a listing early",
                self.out_of_sight
            )));
        }
        if let (count @ 1.., url) = &self.excluded {
            let text = format!(
                "{count} items keep their old values, because --exclude covers their pages or their site was removed, such as {url}; a run with --drop-excluded removes them"
            );
            self.messages.push(Message::Warning("items", text));
        }
    }

    /// For each queue, the pages whose links have changed, that are visited again, or that rest.
    pub fn page_edits(&mut self) -> Vec<Vec<PageEdit>> {
        let census = &mut self.census;
        let mut edits = vec![Vec::new(); self.pass.shards.len()];
        let mut unsettled = 0;
        for page in &census.pages {
            let Some(reach) = census.reach(page) else { continue };
            // It has made no requests while it was unlinked.
            let is_back = page.stored_reach == Reach::Unlinked && reach != Reach::Unlinked;
            let is_wanted = is_back || self.repeats.contains(&short(page.id));
            let repeat = is_wanted && page.repeats < MAX_REPEATS;
            unsettled += u64::from(is_wanted && !repeat);

            // A page is not dead before its second reading. As an unlinked one, it would get a third when it is back.
            let reach =
                if repeat && page.is_dead && reach == Reach::Unlinked { page.stored_reach } else { reach };
            let rests = if repeat { 0 } else { census.rests(page) };
            if repeat || reach != page.stored_reach || rests > 0 && (page.is_fresh || self.pass.accepts_gone)
            {
                edits[usize::from(page.shard)].push(PageEdit {
                    page: page.id,
                    reach: reach.into(),
                    repeat,
                    rests,
                });
            }
        }

        if unsettled > 0 {
            census.shortfalls.add(
                unsettled,
                Kind::Unreconciled.at("", "a page has other items at each request, so some may be outdated"),
            );
        }
        edits
    }

    /// Compares the round with the last sound one, which it may replace.
    pub fn conclude(&mut self, baseline: &mut Baseline) {
        baseline.loss_round = self.pass.loss_round.unwrap_or(baseline.loss_round);
        self.check_rules(baseline);
        self.check_listings(baseline);
        self.warn_of_rules_without_results();
        self.check_orphans();
    }

    /// The label of an item that gets a `gone` line.
    pub fn gone(&self, entry: &KeyEntry) -> Option<Label> {
        let label = self.pass.label(&entry.row)?;
        match fate::decide(self.pass, &self.census, entry, Some(&label)) {
            Fate::Vanished if !self.held.contains(&label.rule) => Some(label),
            Fate::Gone => Some(label),
            _ => None,
        }
    }

    /// The counts of each rule that has fields.
    pub fn counts(&self) -> BTreeMap<String, RuleRound> {
        let mut rules = BTreeMap::new();
        for rule in &self.pass.rules.profiles {
            if let Some(counts) =
                self.census.counts.get(&rule.name).and_then(|counts| counts.for_history(rule))
            {
                rules.insert(rule.name.clone(), counts);
            }
        }
        rules
    }

    /// What the result lacks.
    pub fn into_shortfalls(self) -> Account {
        self.census.shortfalls
    }

    /// Holds back all deletions if a missing item may be on a page that was not seen.
    fn check_listings(&mut self, baseline: &mut Baseline) {
        let census = &mut self.census;
        let repeated = census.listings.repeated();
        let usual_repeats = baseline.repeated.get_or_insert(repeated);
        let mut is_reliable = !self.absences.has_disallowed;
        if !self.pass.accepts_gone
            && census.has_ended
            && let Some(shortfall) = self.absences.objection(&census.listings, *usual_repeats)
        {
            census.shortfalls.add(1, shortfall);
            is_reliable = false;
        }

        if !is_reliable {
            self.held.extend(census.counts.keys().cloned());
        } else if !census.doubts.hide_pages() && !census.listings.all.is_empty() {
            // Pinned entries are repeated in every round, unlike those of one unstable night.
            let lasting = repeated.min(std::mem::replace(&mut baseline.last_repeated, repeated));
            *usual_repeats =
                if repeated == 0 || self.pass.accepts_gone { repeated } else { lasting.max(*usual_repeats) };
        }
    }

    /// Looks for drift, and holds back the `gone` lines of rules that have collapsed.
    fn check_rules(&mut self, baseline: &mut Baseline) {
        let census = &mut self.census;
        let accepts = self.pass.accepts_gone;
        let has_all_pages = !census.doubts.hide_pages() && (census.has_ended || self.pass.head.round > 2);
        for rule in &self.pass.rules.profiles {
            census.counts.entry(rule.name.clone()).or_default();
        }
        baseline.rules.retain(|name, _| census.counts.contains_key(name));

        for (name, counts) in &census.counts {
            let rule = self.pass.rules.profile(name).cloned().unwrap_or_default();
            let before = baseline.rules.entry(name.clone()).or_default();
            if let Some(had) = counts.collapsed_from(&rule, before).filter(|_| !accepts) {
                let cause = format!(
                    "{} of the {had} items of rule `{name}` have vanished, but they are kept, because an outage or a redesign is more likely",
                    counts.vanished
                );
                census.shortfalls.add(1, Kind::GoneHeld.at(&counts.vanished_at, &cause));
                self.held.insert(name.clone());
            } else if let Some((count, url)) = self.blank_pages.get(name) {
                let cause = format!(
                    "a page that is still linked has lost its item of rule `{name}`, which is kept, because that may be an error page (`expect.page` tells them apart)"
                );
                census.shortfalls.add(*count, Kind::GoneUnconfirmed.at(url, &cause));
            } else if let Some(count) =
                census.empty_pages.get(name).filter(|_| !census.plural_rules.contains(name))
            {
                let text = format!(
                    "{count} pages that were requested for rule `{name}` have no item; they may be error pages, which `expect.page` tells apart"
                );
                self.messages.push(Message::Warning("items", text));
            }
            // A failure that has taken all items is a shortfall already.
            let has_failed = census.doubts.new_page.is_some() && counts.is_empty();
            if has_all_pages && !has_failed && counts.expects_items(&rule, before) {
                counts.check_items(&rule, before, self.held.contains(name), accepts, &mut census.shortfalls);
            }
            counts.check_fields(&rule, before, accepts, &mut census.shortfalls);
        }
        if census.stranded > 0 && has_all_pages {
            let text = format!(
                "{} items of requests that no page makes any more are not marked `gone`; give their rule a `key`",
                census.stranded
            );
            self.messages.push(Message::Warning("recrawls", text));
        }
    }

    /// A single run cannot tell, because other nodes or earlier runs may have had the rule's pages.
    fn warn_of_rules_without_results(&mut self) {
        let census = &self.census;
        for rule in &self.pass.rules.profiles {
            if let Some(symptom) = census.symptom(rule) {
                self.messages.push(Message::Warning("rules", symptom.describe(&rule.name, rule.extract)));
            }
        }
    }

    /// Reports the items of a chain of requests that a crash has forked.
    fn check_orphans(&mut self) {
        let census = &mut self.census;
        // Under a schedule, a page may be visited twice in one pass without a crash.
        if !census.has_retried_parent || !census.has_ended || self.pass.is_scheduled() {
            return;
        }
        // A listing that has failed may not have recorded its links.
        if census.doubts.listing.is_some() {
            return;
        }
        for (name, (count, url)) in &census.orphaned {
            let cause = format!(
                "{count} items of rule `{name}` may be duplicates, because a page was fetched again after a crash and led to other requests, such as a new cursor"
            );
            census.shortfalls.add(*count, Kind::Duplicated.at(url, &cause));
        }
        // The pages behind plain links are fetched once for each URL, so they are duplicates only on some sites.
        for rule in &self.pass.rules.profiles {
            let has_items = census.counts.get(&rule.name).is_some_and(|counts| !counts.is_empty());
            if census.has_orphans
                && has_items
                && rule.key.is_empty()
                && !census.orphaned.contains_key(&rule.name)
            {
                let text = format!(
                    "a part of a listing was read twice after a crash; if its links differ in every response, rule `{}` has duplicate items, which a `key` would drop",
                    rule.name
                );
                self.messages.push(Message::Warning("items", text));
            }
        }
    }
}
