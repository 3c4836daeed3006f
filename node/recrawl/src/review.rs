//! Draws the conclusions from a census. Give it every key, then ask for the pages to edit. If none is visited again, conclude, and
//! ask for each key whether it is gone.
//!
//! Reconciliation sets dead URLs aside, because only it knows that no page links to them.
//! A URL is dead if it is unlinked and is not found, answers 401, 403 or 451 twice in a row, has only ever failed, or redirects to a
//! page that is crawled anyway. One that dies before round 2 is requested in rounds 2, 4, 8, 16 and 32, and then no more.

use std::collections::{BTreeMap, HashSet};

use dolomedes_machine::command::{
    inventory::Reach,
    item_keys::{Edit, KeyRow, Label},
    reconcile::{KeyEntry, PageEdit},
    shortfalls::{Account, Shortfall},
};
use dolomedes_results::{fault::shortfall::Kind, publication::site_of};

use crate::{
    absences::Absences,
    audit::Audit,
    baseline::Baseline,
    census::{Census, State, count_example},
    contents::short,
    fate,
    item::{Fate, Hold, best, is_unwritten},
    pass::Pass,
    tally::MAX_VANISHED_IDS,
    tally::RuleRound,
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
    audit: Audit,
    /// By site, one thing that its result lacks.
    remarks: BTreeMap<u32, Shortfall>,
    /// Held items by reason: their number and an example. The blank pages are by site and rule.
    blank_pages: BTreeMap<(u32, String), (u64, String)>,
    unconfirmed: (u64, String),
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
        if let Some(url) = obstacle {
            let cause = "a page that leads to others has failed, and they were not read, because they may need its cookies";
            census.shortfalls.add(1, Kind::Listing.at(&url, cause));
            census.doubt_listing(pass, &url);
        }
        census.finish(pass);
        Self {
            pass,
            census,
            absences: Absences::default(),
            repeats: HashSet::new(),
            audit: Audit::skipped(),
            remarks: BTreeMap::new(),
            blank_pages: BTreeMap::new(),
            unconfirmed: Default::default(),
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

        // The row of an item that is gone needs no site.
        let url = &entry.row.url;
        let site = if entry.row.digest.is_some() { self.census.sites.position(self.pass, url) } else { 0 };
        let fate = fate::decide(self.pass, &self.census, entry, label.as_ref());
        let is_present = matches!(
            fate,
            Fate::Present { .. }
                | Fate::Held(Hold::Fleeting | Hold::Diverted | Hold::Disallowed | Hold::Excluded)
        );
        let is_unconfirmed = matches!(fate, Fate::Held(Hold::Blank | Hold::StillLinked));
        let has_vanished = is_unconfirmed || matches!(fate, Fate::Vanished);
        let is_kept = matches!(fate, Fate::Held(_)) && !is_present && !has_vanished;
        let owner = self.census.page(short(entry.row.owner));
        let has_page = owner.is_some_and(|page| page.state == State::Read && page.is_listing);
        let mut shortfall = None;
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
            Fate::Held(Hold::Unconfirmed(page)) => {
                count_example(&mut self.unconfirmed, 1, page);
                let cause = "missing items are kept, because they may be on a page that was not read";
                self.remarks.entry(site).or_insert_with(|| Kind::GoneUnconfirmed.at(page, cause));
            }
            Fate::Held(Hold::Excluded) => {
                let cause =
                    "an item keeps its old values, because --exclude covers its page or its site was removed";
                shortfall = Some(Kind::Excluded.at(url, cause));
            }
            Fate::Held(Hold::OutOfSight) => self.out_of_sight += 1,
            Fate::Held(Hold::Fleeting) => self.absences.fleeting += 1,
            Fate::Held(Hold::Blank) => {
                let rule = label.as_ref().map_or_default(|label| label.rule.clone());
                count_example(self.blank_pages.entry((site, rule)).or_default(), 1, url);
            }
            Fate::Held(Hold::StillLinked) => {
                self.absences.owners.insert(short(entry.row.owner));
                let cause = "an item's page is not found, but the item is kept, because that page is still linked or no seed works";
                shortfall = Some(Kind::GoneUnconfirmed.at(url, cause));
            }
            Fate::Held(Hold::Diverted) => {
                let cause = "an item's page redirects for the time being, so the item is kept until the next round confirms that";
                shortfall = Some(Kind::GoneUnconfirmed.at(url, cause));
            }
            Fate::Held(Hold::Disallowed) => {
                self.absences.disallowed.entry(site).or_insert_with(|| url.clone());
                let cause = "robots.txt now disallows the page of an item, which keeps its old values";
                shortfall = Some(Kind::Disallowed.at(url, cause));
            }
        }

        if let Some(shortfall) = shortfall {
            self.report(site, 1, shortfall);
        }

        let found = self.census.find(short(entry.key));
        for sighting in &mut self.census.sightings[found] {
            sighting.is_matched |= is_present;
        }
        if let Some(label) = label.filter(|_| is_present || is_kept || has_vanished) {
            self.census.tally(site, &label.rule, |tally| {
                tally.keys += u64::from(is_present && !is_unkeyed);
                tally.kept += u64::from(is_kept);
                tally.unconfirmed += u64::from(is_unconfirmed);
                if has_vanished {
                    count_example(&mut tally.vanished, 1, url);
                    if tally.vanished_ids.len() < MAX_VANISHED_IDS {
                        tally.vanished_ids.push(entry.key.into());
                    }
                    tally.unlisted += u64::from(has_page);
                }
            });
        }
        wanted
    }

    /// Adds a shortfall that belongs to one site.
    fn report(&mut self, site: u32, count: u64, shortfall: Shortfall) {
        self.remarks.entry(site).or_insert_with(|| shortfall.clone());
        self.census.shortfalls.add(count, shortfall);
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
        if census.has_ended && has_time && !census.sites.any.is_open {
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
        if self.out_of_sight > 0 && census.sites.any.is_open {
            self.messages.push(Message::Notice(format!(
                "{} items were not found, but are not marked as gone, because a budget, `max`, the depth, the scope or a skipped action ends a listing early",
                self.out_of_sight
            )));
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
            if repeat
                || reach != page.stored_reach
                || rests > 0 && (page.is_fresh || census.site_of(page).is_accepted)
            {
                edits[usize::from(page.shard)].push(PageEdit {
                    page: page.id,
                    reach: reach.into(),
                    repeat,
                    rests,
                });
            }
        }

        for &(shard, page) in &census.failed_downloads {
            edits[usize::from(shard)].push(PageEdit { page, repeat: true, ..PageEdit::default() });
        }

        if unsettled > 0 {
            census.shortfalls.add(
                unsettled,
                Kind::Unreconciled.at("", "a page has other items at each request, so some may be outdated"),
            );
        }
        edits
    }

    /// Audits each site. `baseline` is changed for the next reconciliation.
    pub fn conclude(&mut self, baseline: &mut Baseline) {
        baseline.loss_round = self.pass.loss_round.unwrap_or(baseline.loss_round);
        self.check_listings(baseline);
        self.audit = Audit::of(self.pass, &mut self.census, baseline);
        self.check_empty_pages();
        for (site, remark) in std::mem::take(&mut self.remarks) {
            self.audit.remark(&self.census.sites.all[site as usize].name, remark);
        }
        self.warn_of_rules_without_results();
        self.check_orphans();
    }

    /// The label of an item that gets a `gone` line.
    pub fn gone(&self, entry: &KeyEntry) -> Option<Label> {
        let label = self.pass.label(&entry.row)?;
        let site = self.census.sites.get(&entry.row.url);
        let is_believed =
            site.is_some_and(|site| !site.doubts.is_unreliable && !self.audit.holds(&site.name));
        match fate::decide(self.pass, &self.census, entry, Some(&label)) {
            Fate::Vanished if is_believed => Some(label),
            Fate::Gone => Some(label),
            _ => None,
        }
    }

    /// The counts of each rule that has fields.
    pub fn counts(&self) -> BTreeMap<String, RuleRound> {
        let mut rules = BTreeMap::new();
        for rule in &self.pass.rules.profiles {
            let tally = self.census.totals.get(&rule.name).cloned().unwrap_or_default();
            if let Some(counts) = tally.for_history(rule) {
                rules.insert(rule.name.clone(), counts);
            }
        }
        rules
    }

    /// The verdicts on the sites, and what the result lacks.
    pub fn into_result(self) -> (Audit, Account) {
        (self.audit, self.census.shortfalls)
    }

    /// Holds back the deletions of a site if a missing item may be on a page that was not seen.
    fn check_listings(&mut self, baseline: &mut Baseline) {
        let repeated = self.census.listings.repeated();
        let usual_repeats = baseline.repeated.get_or_insert(repeated);
        let mut distrusted = Vec::from_iter(std::mem::take(&mut self.absences.disallowed).into_values());
        if self.census.has_ended {
            for objection in self.absences.objections(&self.census.listings, *usual_repeats) {
                let site = self.census.sites.position(self.pass, &objection.url);
                if !self.census.sites.all[site as usize].is_accepted {
                    distrusted.push(objection.url.clone());
                    self.report(site, 1, objection);
                }
            }
        }

        let census = &mut self.census;
        census.sites.distrust(distrusted.iter().map(String::as_str));
        if distrusted.is_empty() && !census.sites.any.hide_pages() && !census.listings.all.is_empty() {
            // Pinned entries are repeated in every round, unlike those of one unstable night.
            let lasting = repeated.min(std::mem::replace(&mut baseline.last_repeated, repeated));
            *usual_repeats =
                if repeated == 0 || self.pass.accepts_gone { repeated } else { lasting.max(*usual_repeats) };
        }
    }

    /// Reports the pages that should have an item and have none, unless the audit has held their site for that.
    fn check_empty_pages(&mut self) {
        let mut empty_pages = std::mem::take(&mut self.census.empty_pages);
        for ((site, rule), (count, url)) in std::mem::take(&mut self.blank_pages) {
            empty_pages.remove(&rule);
            if !self.audit.holds(site_of(&url)) {
                let cause = format!(
                    "a page that is still linked has lost its item of rule `{rule}`, which is kept, because that may be an error page (`expect.page` tells them apart)"
                );
                self.report(site, count, Kind::GoneUnconfirmed.at(&url, &cause));
            }
        }

        let census = &self.census;
        for (name, count) in empty_pages.iter().filter(|(name, _)| !census.plural_rules.contains(*name)) {
            let text = format!(
                "{count} pages that were requested for rule `{name}` have no item; they may be error pages, which `expect.page` tells apart"
            );
            self.messages.push(Message::Warning("items", text));
        }
        let has_all_pages = !census.sites.any.hide_pages() && (census.has_ended || self.pass.head.round > 2);
        if census.stranded.0 > 0 && has_all_pages {
            let (count, url) = census.stranded.clone();
            let cause =
                "an item without a key stays in the table, although no page makes its request any more";
            self.census.shortfalls.add(count, Kind::Stranded.at(&url, cause));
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
        if census.sites.any.listing.is_some() {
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
            let has_items = census.totals.get(&rule.name).is_some_and(|tally| tally.items > 0);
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
