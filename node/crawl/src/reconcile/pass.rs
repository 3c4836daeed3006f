//! One reconciliation: scans the pages and the keys, and carries out what the cores decide.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use anyhow::{Context as _, bail};
use dolomedes_items::{Missed, RuleVersion};
use dolomedes_options::clock::{rfc3339_ms, wall_ms};
use dolomedes_raft::command::{
    Reply,
    inventory::Reach,
    item_keys::{Edit, KeyEdit, KeyEdits, KeyRow, KeyVerdict, KeyVerdicts, MAX_CLAIMS},
    reconcile::{
        Conclusion, KeyEntry, PageEdit, PageEdits, PageEntry, RESTS_SINCE, Rows, Status, Step, Survey,
        Surveyed,
    },
    rounds::Fingerprint,
    shortfalls::Account,
};
use prost::Message as _;

use super::{
    Order, Orders, Reconciler,
    census::{Census, Stock},
    drift::Baseline,
    fate::{self, Fate, Judge},
    guard::Absences,
    history,
    reach::{Reached, Root},
    walk::Walk,
};
use crate::{
    frontier::Frontier,
    model::{
        contents::{Origin, short},
        shortfall::Kind,
    },
    stages::s7_commit::Finished,
};

/// The links that wait in memory. More take further scans.
const MAX_LINKS: usize = 8 << 20;
/// The pages and items in memory, at up to 100 bytes each.
const MAX_ENTRIES: usize = 40_000_000;
/// How often in a row a page is visited again for its items.
const MAX_REPEATS: u32 = 3;

struct Pass<'a> {
    own: &'a Reconciler,
    orders: &'a Orders,
    rules: &'a RuleVersion,
    head: Frontier,
    /// In the order of `judge.shards`.
    shards: Vec<Frontier>,
    judge: Judge<'a>,
}

async fn read(frontier: &Frontier, rows: Rows, after: Option<Fingerprint>) -> anyhow::Result<Surveyed> {
    frontier.survey(Survey { rows: rows.into(), after }).await?.context("the job no longer exists")
}

/// `statuses` are those of the queues with pages. `has_ended`: none of them has work. `is_overdue`: a schedule leaves no time for a
/// second reading.
pub(super) async fn run(
    own: &Reconciler,
    orders: &Orders,
    statuses: Vec<Status>,
    has_ended: bool,
    is_overdue: bool,
) -> anyhow::Result<()> {
    let rules = &*own.extractor.current().context("the job has no rules")?;
    let began_ms = wall_ms();
    let (head, _) = own.frontier.head(own.queue);
    let last = read(&head, Rows::Baseline, None).await?;
    // Without a baseline, only one round goes uncompared.
    let mut baseline = Baseline::decode(last.baseline).unwrap_or_default();
    let judge = Judge {
        rules,
        head: last.status,
        shards: &statuses,
        is_scheduled: own.run.every_ms.is_some(),
        accepts_gone: own.run.accept_gone,
        drops_excluded: own.run.drop_excluded,
        has_peers: own.frontier.crawlers() > 1,
    };
    let pass = Pass { own, orders, rules, head, shards: own.frontier.with_siblings(), judge };
    let mut obstacle = None;
    if has_ended && statuses.iter().any(|status| status.has_deferred) {
        obstacle = pass.walk().await?.obstacle();
        if obstacle.is_none() {
            return pass.sweep().await;
        }
    }

    let Some(mut census) = pass.census(has_ended).await? else {
        let mut account = Account::default();
        account.add(
            1,
            Kind::Unreconciled.at(
                "",
                &format!("the job has over {MAX_ENTRIES} pages and items, so none is marked as gone"),
            ),
        );
        return pass.conclude(account, &baseline).await;
    };
    if let Some(url) = obstacle {
        let cause = "a page that leads to others has failed, and they were not read, because they may need its cookies";
        census.shortfalls.add(1, Kind::Listing.at(&url, cause));
        census.doubts.listing = Some(url);
    }
    let mut absences = Absences::default();
    let (mut repeats, has_gone) = pass.repair_keys(&mut census, &mut absences).await?;
    if census.has_ended && !is_overdue && !census.doubts.is_open {
        repeats.extend(absences.pages_to_read_again(&census, pass.judge.has_peers));
    }
    if pass.edit_pages(&mut census, &repeats).await? > 0 && has_ended {
        // Their visits may change any verdict, and lead to another reconciliation.
        return Ok(());
    }
    let mut held = pass.check_rules(&mut census, &mut baseline);
    let repeated = census.listings.repeated();
    let usual_repeats = baseline.repeated.get_or_insert(repeated);
    match absences
        .objection(&census.listings, *usual_repeats)
        .filter(|_| !own.run.accept_gone && census.has_ended)
    {
        Some(shortfall) => {
            census.shortfalls.add(1, shortfall);
            held.extend(census.counts.keys().cloned());
        }
        None if absences.has_disallowed => held.extend(census.counts.keys().cloned()),
        None if census.doubts.hide_pages() || census.listings.all.is_empty() => {}
        None => {
            // Pinned entries are repeated in every round, unlike those of one unstable night.
            let lasting = repeated.min(std::mem::replace(&mut baseline.last_repeated, repeated));
            *usual_repeats =
                if repeated == 0 || own.run.accept_gone { repeated } else { lasting.max(*usual_repeats) };
        }
    }

    pass.warn_of_rules_without_results(&census);
    pass.check_orphans(&mut census);
    if has_gone {
        pass.remove_gone(&census, &held).await?;
    }
    pass.record_history(&census).await?;
    if let Some(tables) = &own.tables {
        let is_idle = census.has_ended && !pass.judge.is_scheduled;
        Box::pin(tables.heal(own, pass.judge.head.round, began_ms, is_idle, &mut census.shortfalls)).await?;
    }
    pass.conclude(census.shortfalls, &baseline).await
}

impl Pass<'_> {
    async fn walk(&self) -> anyhow::Result<Walk> {
        let mut walk = Walk::default();
        let add = |shard: usize, mut entry: PageEntry| {
            if let Some(stock) = Stock::take(&mut entry) {
                walk.add(stock, self.judge.shards[shard].round);
            }
            true
        };
        self.scan_pages(add).await?;
        Ok(walk)
    }

    /// After the walk from the start, queues the known pages that it has not led to.
    async fn sweep(&self) -> anyhow::Result<()> {
        for (frontier, status) in self.shards.iter().zip(self.judge.shards) {
            if status.has_deferred {
                frontier.submit(Step::Sweep(status.round).to_command(status.queue)).await?;
            }
        }
        Ok(())
    }

    /// Only a cluster's dashboard shows it.
    async fn record_history(&self, census: &Census) -> anyhow::Result<()> {
        if matches!(self.head, Frontier::Embedded(_)) {
            return Ok(());
        }
        let mut rules = BTreeMap::new();
        for rule in &self.rules.profiles {
            if let Some(counts) = census.counts.get(&rule.name).and_then(|counts| counts.for_history(rule)) {
                rules.insert(rule.name.clone(), counts);
            }
        }
        let round = history::Round { round: self.judge.head.round, at_ms: wall_ms(), rules };
        history::record(&self.head, &self.own.reporter.job, round, self.judge.is_scheduled).await
    }

    /// Visits each page with the position of its queue, until `visit` returns false. Returns whether it came to the end.
    async fn scan_pages(&self, mut visit: impl FnMut(usize, PageEntry) -> bool) -> anyhow::Result<bool> {
        for (shard, frontier) in self.shards.iter().enumerate() {
            let mut pages = read(frontier, Rows::Pages, None).await?.pages;
            while let Some(last) = pages.last().map(|entry| entry.page) {
                if !pages.into_iter().all(|entry| visit(shard, entry)) {
                    return Ok(false);
                }
                pages = read(frontier, Rows::Pages, Some(last)).await?.pages;
            }
        }
        Ok(true)
    }

    /// The keys behind `after`, which moves on. `None` at the end.
    async fn next_keys(&self, after: &mut Option<Fingerprint>) -> anyhow::Result<Option<Vec<KeyEntry>>> {
        let keys = read(&self.head, Rows::Keys, *after).await?.keys;
        *after = keys.last().map(|entry| entry.key);
        Ok(after.map(|_| keys))
    }

    /// `None` if there are too many pages.
    async fn reach(&self) -> anyhow::Result<Option<Reached>> {
        let has_keys = self.rules.has_keys();
        let mut reached = Reached::new(MAX_LINKS);
        reached.add(self.own.seeds_and_starts(), Root::Seed);
        let mut former_seeds = Vec::new();
        let mut known = Vec::new();
        let first = |_, mut entry: PageEntry| {
            let id = short(entry.page);
            let stock = Stock::take(&mut entry);
            let origin = stock.as_ref().map(|stock| stock.latest.origin());
            let links = stock.map(Stock::into_links).unwrap_or_default();
            match origin {
                _ if entry.is_dependent => {}
                _ if !has_keys && links.is_empty() => {}
                _ if !has_keys => reached.add(vec![id], Root::Seed),
                Some(Origin::Robots) => reached.add(vec![id], Root::Seed),
                Some(Origin::Seed) | None => former_seeds.push(id),
                Some(_) => known.push(id),
            }
            reached.link(id, links);
            reached.pages.len().max(known.len() + former_seeds.len()) <= MAX_ENTRIES
        };
        if !self.scan_pages(first).await? {
            return Ok(None);
        }
        for (pages, root) in
            [(Vec::new(), Root::Seed), (former_seeds, Root::FormerSeed), (known, Root::Known)]
        {
            reached.add(pages, root);
            while reached.needs_scan() {
                let again = |_, mut entry: PageEntry| {
                    reached.link(
                        short(entry.page),
                        Stock::take(&mut entry).map(Stock::into_links).unwrap_or_default(),
                    );
                    true
                };
                self.scan_pages(again).await?;
            }
        }
        Ok(Some(reached))
    }

    /// `None` if there are too many pages and items.
    async fn census(&self, has_ended: bool) -> anyhow::Result<Option<Census>> {
        let Some(Reached { pages: roots, .. }) = self.reach().await? else { return Ok(None) };
        let has_keys = self.rules.has_keys();
        let mut census =
            Census::new(self.rules, has_keys || self.next_keys(&mut None).await?.is_some(), has_ended);
        census.accepts_gone = self.judge.accepts_gone;
        let add = |shard: usize, entry: PageEntry| {
            // Without keys, links are not recorded. With them, a page may be newer than the first scan.
            let assumed = (!entry.is_dependent).then_some(Root::Seed);
            let root = roots.get(&short(entry.page)).copied().or(assumed);
            census.add(entry, root, (shard as u8, &self.judge.shards[shard]), self.rules);
            census.size() <= MAX_ENTRIES
        };
        if !self.scan_pages(add).await? {
            return Ok(None);
        }
        for (frontier, before) in self.shards.iter().zip(self.judge.shards) {
            let Surveyed { status: now, lost_workers, .. } = read(frontier, Rows::Baseline, None).await?;
            census.lost_workers.extend(lost_workers);
            census.doubts.is_open |= before.is_starved || now.is_over_key_budget;
            if has_ended && now.backlog.visits != before.backlog.visits {
                // The next pass has begun during the scans, so they show a mix of both.
                census.has_ended = false;
                census.doubts.is_outdated |= !self.judge.is_scheduled;
                census.listing_age_ms = census.listing_age_ms.max(self.own.run.every_ms);
            }
        }
        census.finish();
        Ok(Some(census))
    }

    async fn edit_keys(&self, edits: Vec<KeyEdit>) -> anyhow::Result<Vec<KeyVerdict>> {
        if edits.is_empty() {
            return Ok(Vec::new());
        }
        let reply =
            self.head.submit(Step::EditKeys(KeyEdits { edits }).to_command(self.judge.head.queue)).await?;
        Ok(KeyVerdicts::of(&reply).with_context(|| format!("unexpected reply {reply:?}"))?.verdicts)
    }

    /// Gives each key to the right page, and counts the missing ones. Returns the pages to visit again, and whether any may be gone.
    async fn repair_keys(
        &self,
        census: &mut Census,
        absences: &mut Absences,
    ) -> anyhow::Result<(HashSet<u64>, bool)> {
        let mut repeats = HashSet::new();
        let mut has_gone = false;
        let mut unconfirmed = (0, String::new());
        let mut out_of_sight = 0;
        let mut excluded = 0;
        let mut after = None;
        while census.keeps_pages
            && let Some(keys) = self.next_keys(&mut after).await?
        {
            let mut edits = Vec::new();
            for entry in keys {
                let label = self.judge.label(&entry.row);
                let fate = self.judge.fate(census, &entry, label.as_ref());
                let is_present =
                    matches!(fate, Fate::Present { .. } | Fate::Fleeting | Fate::Disallowed | Fate::Excluded);
                let has_vanished = matches!(fate, Fate::Vanished | Fate::Blank | Fate::StillLinked);
                if matches!(fate, Fate::Vanished | Fate::StillLinked) {
                    absences.owners.insert(short(entry.row.owner));
                }
                let is_blank = matches!(fate, Fate::Blank);
                let is_unkeyed = label.as_ref().is_some_and(|label| label.missed_in.is_some());
                // The page that has lost a change may be forgotten before the item is seen again.
                let mut wanted = (!is_unkeyed && fate::is_unwritten(census, &entry.row))
                    .then_some(Edit::Rewrite(entry.row.owner));
                match fate {
                    Fate::Present { edit, repeat } => {
                        repeats.extend(repeat.map(|page| short(page.id)));
                        wanted = edit.or(wanted);
                    }
                    Fate::Settled(edit) => wanted = edit,
                    Fate::Awaited => wanted = wanted.or(Some(Edit::Missing(()))),
                    Fate::Unconfirmed(url) => unconfirmed = (unconfirmed.0 + 1, url.to_owned()),
                    Fate::Blank => {}
                    Fate::Fleeting => absences.fleeting += 1,
                    Fate::StillLinked => {
                        let cause = "an item's page is not found, but the item is kept, because that page is still linked or no seed works";
                        census.shortfalls.add(1, Kind::GoneUnconfirmed.at(&entry.row.url, cause));
                    }
                    Fate::Disallowed => {
                        absences.has_disallowed = true;
                        let cause =
                            "robots.txt now disallows the page of an item, which keeps its old values";
                        census.shortfalls.add(1, Kind::Disallowed.at(&entry.row.url, cause));
                    }
                    Fate::Excluded => excluded += 1,
                    Fate::OutOfSight => out_of_sight += 1,
                    Fate::Vanished | Fate::Gone => has_gone = true,
                }
                edits.extend(wanted.map(|wanted| edit_of(&entry, wanted)));
                let found = census.find(short(entry.key));
                census.sightings[found].iter_mut().for_each(|sighting| sighting.is_matched |= is_present);
                if let Some(label) = label {
                    if is_blank {
                        census
                            .blank_pages
                            .entry(label.rule.clone())
                            .or_insert_with(|| (0, entry.row.url.clone()))
                            .0 += 1;
                    }
                    let counts = census.counts.entry(label.rule).or_default();
                    counts.keys += u64::from(is_present);
                    counts.vanished += u64::from(has_vanished);
                }
            }
            self.edit_keys(edits).await?;
        }
        for same in census.sightings.chunk_by(|a, b| a.key == b.key).filter(|same| !same[0].is_matched) {
            repeats.extend(
                fate::best(census, same[0].key, &KeyRow::default()).map(|(sighting, _)| sighting.page),
            );
        }
        if let (count @ 1.., url) = unconfirmed {
            let cause = format!(
                "{count} items were not found, but are not marked as gone, because they may be on a page that was not read"
            );
            census.shortfalls.add(1, Kind::GoneUnconfirmed.at(&url, &cause));
        }
        if out_of_sight > 0 && census.doubts.is_open {
            let reporter = &self.own.reporter;
            let text = format!(
                "{out_of_sight} items were not found, but are not marked as gone, because a budget, `max`, the depth, the scope or a skipped action ends a listing early"
            );
            reporter.watch.announce(&reporter.job, reporter.now_ms(), text);
        }
        if excluded > 0 {
            let text = format!(
                "{excluded} items keep their old values, because --exclude covers their pages; a run with --drop-excluded removes them"
            );
            self.own.reporter.warn("items", text);
        }
        Ok((repeats, has_gone))
    }

    /// Tells the pages whether they are linked, and returns how many are visited again.
    async fn edit_pages(&self, census: &mut Census, repeats: &HashSet<u64>) -> anyhow::Result<u64> {
        let mut edits = vec![Vec::new(); self.shards.len()];
        let mut unsettled = 0;
        for page in &census.pages {
            let Some(reach) = census.reach(page) else { continue };
            // It has made no requests while it was unlinked.
            let is_back = page.stored_reach == Reach::Unlinked && reach != Reach::Unlinked;
            let is_wanted = is_back || repeats.contains(&short(page.id));
            let repeat = is_wanted && page.repeats < MAX_REPEATS;
            unsettled += u64::from(is_wanted && !repeat);
            // A page is not dead before its second reading. As an unlinked one, it would get a third when it is back.
            let reach =
                if repeat && page.is_dead && reach == Reach::Unlinked { page.stored_reach } else { reach };
            let rests = if self.head.has_version(RESTS_SINCE) && !repeat { census.rests(page) } else { 0 };
            if repeat || reach != page.stored_reach || rests > 0 && (page.is_fresh || self.judge.accepts_gone)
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
        let mut repeated = 0;
        for ((frontier, status), edits) in self.shards.iter().zip(self.judge.shards).zip(edits) {
            for edits in edits.chunks(MAX_CLAIMS) {
                match frontier
                    .submit(Step::EditPages(PageEdits { edits: edits.to_vec() }).to_command(status.queue))
                    .await?
                {
                    Reply::Redriven(count) => repeated += count,
                    other => bail!("unexpected reply {other:?}"),
                }
            }
        }
        Ok(repeated)
    }

    /// Looks for drift, and returns the rules whose `gone` lines are held back.
    fn check_rules(&self, census: &mut Census, baseline: &mut Baseline) -> BTreeSet<String> {
        let accepts = self.judge.accepts_gone;
        let has_all_pages = !census.doubts.hide_pages() && (census.has_ended || self.judge.head.round > 2);
        for rule in &self.rules.profiles {
            census.counts.entry(rule.name.clone()).or_default();
        }
        baseline.rules.retain(|name, _| census.counts.contains_key(name));
        let mut held = BTreeSet::new();
        for (name, counts) in &census.counts {
            let rule = self.rules.profile(name).cloned().unwrap_or_default();
            let before = baseline.rules.entry(name.clone()).or_default();
            if let Some(had) = counts.collapsed_from(&rule, before).filter(|_| !accepts) {
                let cause = format!(
                    "{} of the {had} items of rule `{name}` have vanished, so their `gone` lines are held back",
                    counts.vanished
                );
                census.shortfalls.add(1, Kind::GoneHeld.at("", &cause));
                held.insert(name.clone());
            } else if let Some((count, url)) = census.blank_pages.get(name) {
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
                self.own.reporter.warn("items", text);
            }
            // A failure that has taken all items is a shortfall already.
            let has_failed = census.doubts.new_page.is_some() && counts.is_empty();
            if has_all_pages && !has_failed && counts.expects_items(&rule, before) {
                counts.check_items(&rule, before, held.contains(name), accepts, &mut census.shortfalls);
            }
            counts.check_fields(&rule, before, accepts, &mut census.shortfalls);
        }
        if census.stranded > 0 && has_all_pages {
            let text = format!(
                "{} items of requests that no page makes any more are not marked `gone`; give their rule a `key`",
                census.stranded
            );
            self.own.reporter.warn("recrawls", text);
        }
        held
    }

    /// A single run cannot tell, because other nodes or earlier runs may have had the rule's pages.
    fn warn_of_rules_without_results(&self, census: &Census) {
        for rule in &self.rules.profiles {
            if let Some(symptom) = census.symptom(rule) {
                self.own.reporter.warn("rules", symptom.describe(&rule.name, rule.extract));
            }
        }
    }

    /// Reports the items of a chain of requests that a crash has forked.
    fn check_orphans(&self, census: &mut Census) {
        // Under a schedule, a page may be visited twice in one pass without a crash.
        if !census.has_retried_parent || !census.has_ended || self.judge.is_scheduled {
            return;
        }
        // A listing that has failed may not have recorded its links.
        if census.doubts.listing.is_some() {
            return;
        }
        for (name, count) in &census.orphaned {
            let cause = format!(
                "{count} items of rule `{name}` may be duplicates, because a page was fetched again after a crash and led to other requests, such as a new cursor"
            );
            census.shortfalls.add(*count, Kind::Duplicated.at("", &cause));
        }
        // The pages behind plain links are fetched once for each URL, so they are duplicates only on some sites.
        for rule in &self.rules.profiles {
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
                self.own.reporter.warn("items", text);
            }
        }
    }

    async fn remove_gone(&self, census: &Census, held: &BTreeSet<String>) -> anyhow::Result<()> {
        let mut gone = Vec::new();
        let mut after = None;
        while let Some(keys) = self.next_keys(&mut after).await? {
            for entry in keys {
                let Some(label) = self.judge.label(&entry.row) else { continue };
                match self.judge.fate(census, &entry, Some(&label)) {
                    Fate::Vanished if held.contains(&label.rule) => {}
                    Fate::Vanished | Fate::Gone => gone.push((Missed { id: entry.key.into(), label }, entry)),
                    _ => {}
                }
                if gone.len() == MAX_CLAIMS {
                    self.write_batch(std::mem::take(&mut gone)).await?;
                }
            }
        }
        self.write_batch(gone).await
    }

    /// The keys and the record may be in different groups. After a crash, the batch's number shows whether its record was accepted.
    async fn write_batch(&self, mut gone: Vec<(Missed, KeyEntry)>) -> anyhow::Result<()> {
        gone.sort_by_cached_key(|(item, entry)| {
            (entry.row.url.clone(), item.label.rule.clone(), item.label.key.clone())
        });
        let batch = fastrand::u64(1..);
        let time = rfc3339_ms(wall_ms());
        let all = |edit| gone.iter().map(|(_, entry)| edit_of(entry, edit)).collect();
        let mut lines = Vec::new();
        for ((item, entry), verdict) in gone.iter().zip(self.edit_keys(all(Edit::Gone(batch))).await?) {
            if verdict.granted {
                item.append_to(&mut lines, &entry.row.url, &time, Some(verdict.version), Some(self.rules));
            }
        }
        if lines.is_empty() {
            return Ok(());
        }
        let record = Finished::gone(batch, lines.into(), self.own.run.only_changes);
        let (committed, done) = tokio::sync::oneshot::channel();
        let _ = self.orders.send(Ok(Order::Commit(Box::new(record), committed))).await;
        done.await.context("the crawl has ended")?;
        self.edit_keys(all(Edit::Written(()))).await.map(drop)
    }

    async fn conclude(&self, shortfalls: Account, baseline: &Baseline) -> anyhow::Result<()> {
        for total in &shortfalls.totals {
            // A scheduled run has no summary, and ignored pagination is a mistake in the rules.
            if self.judge.is_scheduled || total.example.kind == Kind::Pagination.name() {
                self.own.reporter.warn("items", format!("{}; {}", total.example.cause, total.example.remedy));
            }
        }
        let conclusion = Conclusion { shortfalls, baseline: baseline.encode_to_vec().into() };
        self.head.submit(Step::Conclude(conclusion).to_command(self.judge.head.queue)).await?;
        for (frontier, status) in self.shards.iter().zip(self.judge.shards) {
            if status.backlog.since.is_some() {
                frontier.submit(Step::Finish(status.backlog.visits).to_command(status.queue)).await?;
            }
        }
        Ok(())
    }
}

fn edit_of(entry: &KeyEntry, edit: Edit) -> KeyEdit {
    KeyEdit { key: entry.key, version: entry.row.version, edit: Some(edit) }
}
