//! What the inventories of all pages say together: where each key is, how many items there are, and what may be unseen.

mod failures;
mod page;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dolomedes_items::{RuleVersion, Symptom};
use dolomedes_machine::command::{
    inventory::{Coverage, Losses, Reach},
    reconcile::{PageEntry, Status, Surveyed},
    rounds::Fingerprint,
    shortfalls::Account,
};
use dolomedes_results::fault::shortfall::Kind;
use dolomedes_rules::Profile;

use self::failures::{Diversion, Landing};
pub(crate) use self::page::{Obstacle, Page, State};
use crate::{
    contents::{Contents, Origin, short},
    listings::Listings,
    pass::{MAX_ENTRIES, Pass},
    reach::{Root, Roots},
    sites::{SiteCensus, Sites},
    stock::Stock,
    tally::{Tallies, Tally},
};

/// What a site counts for against [`MAX_ENTRIES`].
const SITE_ENTRIES: usize = 8;
/// For so many visits, a new page that fails may be the new address of a missing item.
pub(crate) const NEW_PAGE_VISITS: u32 = 3;

/// A key on a page.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sighting {
    pub key: u64,
    pub page: u64,
    pub checksum: u32,
    /// Whether it is one of many on its page.
    pub is_entry: bool,
    /// Whether the key has an item in the output.
    pub is_matched: bool,
}

/// What the pages of a job have.
#[derive(Default)]
pub struct Census {
    /// By id, once finished. Empty if no item has a row.
    pub(crate) pages: Vec<Page>,
    pub(crate) sightings: Vec<Sighting>,
    pub(crate) unkeyed: Vec<u64>,
    pub(crate) sites: Sites,
    /// The sums of their tallies.
    pub(crate) totals: Tallies,
    /// By rule, the pages that were requested for their item and have none, whether or not they ever had.
    pub(crate) empty_pages: BTreeMap<String, u64>,
    pub(crate) listings: Listings,
    /// The number of pages that were last read with other rules, and the URL of one.
    outdated: (u64, String),
    /// The rules that have several items on some page, so that they may have none on another.
    pub(crate) plural_rules: BTreeSet<String>,
    pub(crate) shortfalls: Account,
    /// The time since the least recent visit of a listing's page, if that was before this pass.
    pub(crate) listing_age_ms: Option<u64>,
    /// The items without a key of requests that no page makes any more, and the URL of one.
    pub(crate) stranded: (u64, String),
    /// By rule, the items without a key that this pass has found on pages that nothing leads to. In a cluster, an attempt
    /// that is lost leaves such pages behind if it has queued its requests.
    pub(crate) orphaned: BTreeMap<String, (u64, String)>,
    /// Whether any such page has made requests.
    pub(crate) has_orphans: bool,
    /// Whether a page that makes requests has needed a further attempt in this pass.
    pub(crate) has_retried_parent: bool,
    /// The files that an earlier pass could not download, each with the position of its queue.
    pub(crate) failed_downloads: Vec<(u8, Fingerprint)>,
    /// Those whose records are all lost.
    pub(crate) lost_workers: Vec<u64>,
    /// The output may lack every item that was last claimed before this round.
    pub(crate) loss_round: u64,
    /// Whether rules have made any request, so that a page may be forgotten because the one before it has failed.
    pub(crate) has_chains: bool,
    /// Whether any item has a row, so that the keys need a review.
    pub keeps_pages: bool,
    /// Whether the pass has ended, and no other has begun.
    pub has_ended: bool,
    /// The rules that have matched a page under any version of the rule file, and whether they have found an item.
    matched: BTreeMap<String, bool>,
    /// Whether a page may have results that no inventory has.
    lacks_inventory: bool,
    follows_only: bool,
    diversions: Vec<Diversion>,
    targets: HashMap<u64, u64>,
    /// The rule of each listing's page, and what a redirect to it means.
    landings: HashMap<u64, (String, Landing)>,
    /// By rule, a second page that repeats the first, or `None` once any differs.
    repeated: BTreeMap<String, Option<String>>,
}

impl Census {
    /// `has_rows`: the job has a row for some item.
    pub fn new(pass: &Pass<'_>, has_rows: bool, has_ended: bool) -> Self {
        // A list that grows would leave as much memory again with the allocator.
        let rows = pass.publication.sites.values().fold(0, |sum: u64, site| sum.saturating_add(site.rows));
        let expected = rows.min(MAX_ENTRIES as u64) as usize * usize::from(has_rows);
        Self {
            sightings: Vec::with_capacity(expected + expected / 8),
            keeps_pages: has_rows,
            has_ended,
            loss_round: pass.loss_round.unwrap_or(0),
            follows_only: pass.rules.rules.follow_only(),
            ..Self::default()
        }
    }

    /// Takes a page of the queue at position `shard`. Returns whether there is room for more.
    pub fn add(&mut self, pass: &Pass<'_>, roots: &Roots, shard: usize, entry: PageEntry) -> bool {
        self.add_page(entry, roots, (shard as u8, &pass.shards[shard]), pass);
        let size = self.pages.len() + self.sightings.len() + self.unkeyed.len() + self.listings.size;
        size + self.targets.len() + self.landings.len() + self.sites.all.len() * SITE_ENTRIES <= MAX_ENTRIES
    }

    /// Takes what the queue at position `shard` says after its pages were scanned. `has_ended`: the pass had ended before that.
    pub fn end_shard(&mut self, pass: &Pass<'_>, shard: usize, now: Surveyed, has_ended: bool) {
        let before = &pass.shards[shard];
        self.lost_workers.extend(now.lost_workers);
        self.sites.common.is_open |= before.is_starved || now.status.is_over_key_budget;

        // If the next pass has begun during the scans, they show a mix of both.
        if has_ended && now.status.backlog.visits != before.backlog.visits {
            self.has_ended = false;
            self.sites.common.is_outdated |= pass.every_ms.is_none();
            self.listing_age_ms = self.listing_age_ms.max(pass.every_ms);
        }
    }

    fn add_page(
        &mut self,
        mut entry: PageEntry,
        roots: &Roots,
        (shard, status): (u8, &Status),
        pass: &Pass<'_>,
    ) {
        let rules = pass.rules;
        let id = short(entry.page);
        let root = roots.of(&entry);
        let is_reached = root.is_some_and(|root| root != Root::Known);
        let stock = Stock::take(&mut entry);
        if let Some(Stock { history, .. }) = stock.as_ref().filter(|stock| stock.latest.is_failed_download) {
            let is_due = status.backlog.since.is_some_and(|since| history.at < since);
            return self.failed_downloads.extend(is_due.then_some((shard, entry.page)));
        }

        let site = self.sites.position(pass, stock.as_ref().map_or("", |stock| &stock.latest.url));
        let mut page = Page::unvisited(entry.page, shard, site, root, entry.reach());
        let Some(stock) = stock else {
            self.lacks_inventory |= !entry.is_dependent;
            // While the crawl goes on, some request is always waiting for its first visit.
            self.sites.common.is_outdated |= is_reached && (self.has_ended || !entry.is_dependent);
            return self.pages.extend((self.keeps_pages && root.is_some()).then_some(page));
        };
        if root.is_some() && (pass.is_retired)(&stock.latest.url) {
            return self.add_retired(page, &stock, pass);
        }

        let Stock { history, latest, .. } = &stock;
        page.state = State::of(&stock);
        // A refusal costs nothing if the page gave nothing, as with the JSON copy of a withdrawn product.
        let gave_nothing = stock.earlier.as_ref().is_some_and(|it| {
            it.listing.is_none() && it.links.is_empty() && it.rules.iter().all(|rule| rule.items == 0)
        });
        let is_refused =
            latest.is_refused && (history.streak > 1 || gave_nothing || self.site_of(&page).is_accepted);
        let has_only_failed = page.state.is_unread() && stock.earlier.is_none() && latest.rules.is_empty();
        // Shops send the visitors of a delisted product to a page that is still linked, such as the front page.
        let is_delisted = !stock.is_hidden() && latest.target.is_some_and(|target| roots.is_linked(target));
        page.is_dead =
            page.state == State::NotFound || (!is_reached && (is_refused || has_only_failed || is_delisted));
        page.is_fresh = status.backlog.since.is_some_and(|since| history.at >= since);
        self.has_chains |= stock.earlier.iter().chain([latest]).any(|it| it.leads_on && !it.rules.is_empty());
        page.attempt = history.latest.attempt;
        page.ended_at = history.at;
        page.losses = (history.losses != Losses::default()).then(|| Box::new(history.losses));
        page.repeats = history.repeats;
        page.lacks_ids = latest.lacks_ids;
        page.has_items = latest.rules.iter().any(|rule| rule.items > 0);
        page.is_post = latest.is_post;
        page.streak = history.streak;
        let own = &mut self.sites.all[site as usize];
        own.is_seeded |= latest.origin() == Origin::Seed || roots.is_seed(id);
        let is_live = root == Some(Root::Seed) && page.state == State::Read;
        own.has_live_seed |= is_live;
        own.was_read |= is_live && (page.is_fresh || latest.round >= pass.head.round);
        if is_reached {
            own.doubts.is_outdated |= latest.rules_version != rules.id;
            own.doubts.is_open |= latest.is_open;
        }
        // A page that nothing links to keeps its rows while it fails.
        let keeps_rows = root.is_some()
            && !page.is_dead
            && stock.earlier.iter().flat_map(|it| &it.rules).any(|rule| rule.items > 0);
        if page.state == State::Unread(Obstacle::Failure) && (is_reached || keeps_rows) {
            count_example(&mut own.failed, 1, &latest.url);
            own.failed_read_in = own.failed_read_in.max(stock.earlier.as_ref().map(|earlier| earlier.round));
        }
        page.is_listing = latest.listing.is_some();
        let has_entries =
            |name: &str| rules.profile(name).is_some_and(|it| it.has_each && !it.key.is_empty());
        page.has_only_entries = page.is_listing
            && !page.lacks_ids
            && latest
                .rules
                .iter()
                .all(|rule| rule.items == 0 && rule.keys.is_empty() || has_entries(&rule.name));
        // A rule runs only on a page that matches its `expect.page`.
        let is_valid =
            latest.rules.iter().any(|rule| rules.profile(&rule.name).is_some_and(|it| it.checks_pages));
        page.is_blank = is_reached
            && !is_valid
            && !latest.is_reserved
            && (page.state == State::Read || history.latest.coverage() == Coverage::Diverted)
            && latest
                .rules
                .iter()
                .all(|rule| rule.keys.is_empty() && rule.left_out == 0 && !rule.is_empty_list);
        page.is_built = entry.is_dependent && latest.origin() != Origin::Redirect;
        if page.is_fresh {
            self.has_retried_parent |= latest.leads_on && history.latest.attempt.number > 1;
            if root.is_none() && page.is_built {
                self.add_orphan(latest);
            }
        }
        if root.is_some() {
            self.add_items(&page, &stock, is_reached, rules);
        } else if page.is_built && !page.is_listing {
            self.add_stranded(latest);
        }
        if is_reached {
            if page.is_listing
                && status.backlog.since.is_none_or(|since| history.at < since || !self.has_ended)
            {
                self.listing_age_ms = self.listing_age_ms.max(Some(status.now.saturating_sub(history.at)));
            }
            if page.state == State::Read {
                // Fixing a callback changes the version, and `--retry-failed` must then complete the crawl.
                if latest.rules_version != rules.id && rules.rules.calls().next().is_none() {
                    count_example(&mut self.outdated, 1, &latest.url);
                }
                self.listings.add(id, &stock, (shard, status.round), self.follows_only);
            }
            self.add_failures(id, site, stock);
        }
        self.pages.extend(self.keeps_pages.then_some(page));
    }

    /// A page of a removed site counts as excluded, also if nothing requests it any more. It casts no doubt on the other sites.
    fn add_retired(&mut self, page: Page, stock: &Stock, pass: &Pass<'_>) {
        let last = stock.earlier.as_ref().filter(|_| stock.is_hidden()).unwrap_or(&stock.latest);
        let site = &mut self.sites.all[page.site as usize];
        site.is_seeded = true;
        site.has_live_seed = true;
        site.is_dropped = pass.drops_excluded;
        if pass.drops_excluded {
            self.add_stranded(last);
        } else {
            self.count_items(page.site, last, last.rules_version == pass.rules.id);
        }

        let state = State::Unread(Obstacle::Exclusion);
        let (attempt, ended_at) = (stock.history.latest.attempt, stock.history.at);
        // It counts as repeated, because no second reading may request it.
        let page = Page { root: Some(Root::FormerSeed), state, attempt, ended_at, repeats: 1, ..page };
        self.pages.extend(self.keeps_pages.then_some(page));
    }

    /// How a rule has had no result in the whole job, if that is certain. A function need not be called, and may only make requests.
    pub(crate) fn symptom(&self, rule: &Profile) -> Option<Symptom> {
        // A page that has failed is a shortfall already.
        let has_failures = self.sites.any.listing.is_some() || self.sites.any.new_page.is_some();
        if !self.has_ended || self.lacks_inventory || has_failures || rule.calls {
            return None;
        }
        let expects_items = !rule.fields.is_empty() && rule.bounds.min_items != Some(0);
        match self.matched.get(&rule.name) {
            None if rule.needs_json => Some(Symptom::NoJson),
            None => Some(Symptom::NoPage),
            Some(false) if expects_items => Some(Symptom::NoItem),
            Some(_) => None,
        }
    }

    fn add_stranded(&mut self, contents: &Contents) {
        for rule in
            contents.rules.iter().filter(|rule| rule.items > 0 && rule.keys.is_empty() && !contents.lacks_ids)
        {
            count_example(&mut self.stranded, rule.items, &contents.url);
        }
    }

    fn add_orphan(&mut self, contents: &Contents) {
        self.has_orphans |= contents.leads_on;
        for rule in &contents.rules {
            if rule.items > 0 && rule.keys.is_empty() && !contents.lacks_ids {
                count_example(self.orphaned.entry(rule.name.clone()).or_default(), rule.items, &contents.url);
            }
        }
    }

    /// Changes the tally of a rule for a site, and that for the job.
    pub(crate) fn tally(&mut self, site: u32, rule: &str, change: impl Fn(&mut Tally)) {
        change(self.sites.all[site as usize].tallies.of(rule));
        change(self.totals.of(rule));
    }

    /// `is_current`: the page's fields say something about the site under the current rules.
    fn count_items(&mut self, site: u32, contents: &Contents, is_current: bool) {
        for rule in &contents.rules {
            self.tally(site, &rule.name, |tally| {
                tally.unkeyed += if rule.keys.is_empty() { rule.items } else { 0 };
                if is_current {
                    tally.add(rule, &contents.url);
                }
            });
        }
    }

    fn add_items(&mut self, own: &Page, stock: &Stock, is_reached: bool, rules: &RuleVersion) {
        let (page, is_built) = (short(own.id), own.is_built);
        if self.keeps_pages {
            self.unkeyed.extend(&stock.latest.unkeyed);
        }
        for rule in &stock.latest.rules {
            let is_list = stock.latest.listing.is_some() || rule.is_empty_list;
            let has_own_item = rules.profile(&rule.name).is_some_and(|it| {
                let is_wanted = !it.key.is_empty() || is_built && !it.has_each && !it.fields.is_empty();
                is_wanted && !it.checks_pages && (!it.has_each || !is_list)
            });
            if rule.items > 1 && rules.profile(&rule.name).is_some_and(|it| it.has_each) {
                self.plural_rules.insert(rule.name.clone());
            }
            if is_reached
                && has_own_item
                && rule.items == 0
                && rule.left_out == 0
                && rules.rules.is_named(&rule.name)
            {
                *self.empty_pages.entry(rule.name.clone()).or_default() += 1;
            }
            let is_entry = stock.latest.listing.is_some()
                && rules.profile(&rule.name).is_some_and(|profile| profile.has_each);
            for (&key, &checksum) in rule.keys.iter().zip(&rule.checksums) {
                self.sightings.push(Sighting { key, page, checksum, is_entry, is_matched: false });
            }
            if let Some(differs) = rule.differs.filter(|_| is_reached) {
                let url =
                    self.repeated.entry(rule.name.clone()).or_insert_with(|| Some(stock.latest.url.clone()));
                url.take_if(|_| differs);
            }
        }
        // A page whose items lack their keys has not been read whole, but the audit has to see those items.
        let lacks_keys = stock.latest.rules.iter().any(|rule| {
            rule.items > 0
                && rule.keys.is_empty()
                && !stock.latest.lacks_ids
                && rules.profile(&rule.name).is_some_and(|it| !it.key.is_empty())
        });
        let counted =
            stock.earlier.as_ref().filter(|_| stock.is_hidden() && !lacks_keys).unwrap_or(&stock.latest);
        for rule in &counted.rules {
            *self.matched.entry(rule.name.clone()).or_default() |= rule.items > 0 || rule.left_out > 0;
        }
        let is_current = counted.rules_version == rules.id && (is_reached || !self.follows_only);
        self.count_items(own.site, counted, is_current);
    }

    /// Call it after the last page.
    pub(crate) fn finish(&mut self, pass: &Pass<'_>) {
        self.pages.sort_unstable_by_key(|page| short(page.id));
        self.sightings.sort_unstable();
        self.unkeyed.sort_unstable();
        self.listings.finish();
        if self.has_ended && self.outdated.0 > 0 {
            let cause = "a page was read before the rules were changed, so its items are from the old ones";
            self.shortfalls.add(self.outdated.0, Kind::OldRules.at(&self.outdated.1, cause));
        }
        self.check_diversions(pass);
        for (rule, url) in std::mem::take(&mut self.repeated) {
            let Some(url) = url else { continue };
            let cause = format!(
                "the second page of rule `{rule}` repeats the first, so the site may ignore the page number"
            );
            self.shortfalls.add(1, Kind::Pagination.at(&url, &cause));
            self.doubt_listing(pass, &url);
        }

        self.sites.spread();
        for at in 0..self.pages.len() {
            if self.is_abandoned(&self.pages[at]) {
                self.pages[at].state = State::NotFound;
            }
        }
    }

    /// Notes that the listing with this page was not read to its end. Call it before [`Self::finish`] spreads the doubts.
    pub(crate) fn doubt_listing(&mut self, pass: &Pass<'_>, url: &str) {
        self.sites.at(pass, url).doubts.listing = Some(url.into());
    }

    pub(crate) fn site_of(&self, page: &Page) -> &SiteCensus {
        &self.sites.all[page.site as usize]
    }

    /// Whether a page is dead, and a working site no longer links to it.
    fn is_abandoned(&self, page: &Page) -> bool {
        page.is_dead && self.site_of(page).has_live_seed && self.reach(page) == Some(Reach::Unlinked)
    }

    /// The rounds that may leave a page out: 1, 3, 7 and 15, and then all. A link to it ends that.
    pub(crate) fn rests(&self, page: &Page) -> u32 {
        // The entries of a replaced list no longer count, and a cursor in its URLs would leave more such pages in each round.
        if page.has_only_entries
            && self.site_of(page).has_live_seed
            && self.reach(page) == Some(Reach::Unlinked)
        {
            return u32::MAX;
        }
        match page.streak {
            _ if !self.is_abandoned(page) => 0,
            visits @ ..=4 => (1 << visits) - 1,
            _ => u32::MAX,
        }
    }

    pub(crate) fn page(&self, id: u64) -> Option<&Page> {
        self.pages.get(self.pages.binary_search_by_key(&id, |page| short(page.id)).ok()?)
    }

    /// `None` if the page is not visited any more.
    pub(crate) fn reach(&self, page: &Page) -> Option<Reach> {
        let is_sure =
            self.has_ended && !self.site_of(page).doubts.hide_pages() || page.stored_reach == Reach::Unlinked;
        match page.root? {
            Root::Seed => Some(Reach::Linked),
            Root::Known if self.follows_only && is_sure => (!page.is_built).then_some(Reach::Unlinked),
            Root::Known
                if page.is_dead
                    && is_sure
                    && !page.is_built
                    && (self.site_of(page).has_live_seed || page.stored_reach == Reach::Unlinked) =>
            {
                Some(Reach::Unlinked)
            }
            Root::Known | Root::FormerSeed => Some(Reach::Uncertain),
        }
    }

    /// The same, but also `None` if the page is a list that the site has replaced.
    pub(crate) fn rank(&self, page: &Page, is_entry: bool) -> Option<Reach> {
        self.reach(page).filter(|reach| !is_entry || *reach != Reach::Unlinked)
    }

    /// The positions in `sightings` of a key.
    pub(crate) fn find(&self, key: u64) -> std::ops::Range<usize> {
        let first = self.sightings.partition_point(|it| it.key < key);
        first..first + self.sightings[first..].iter().take_while(|it| it.key == key).count()
    }
}

/// Adds to a count, and keeps the first URL as its example.
pub(crate) fn count_example((total, example): &mut (u64, String), count: u64, url: &str) {
    *total += count;
    if example.is_empty() {
        url.clone_into(example);
    }
}
