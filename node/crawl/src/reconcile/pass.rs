//! One reconciliation: scans the pages and the keys, and carries out what the cores decide.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Context as _, bail};
use dolomedes_document::url::{AsWritten as _, ScopeKind, registrable_domain};
use dolomedes_items::Missed;
use dolomedes_options::clock::{rfc3339_ms, wall_ms};
use dolomedes_raft::command::{
    Reply,
    item_keys::{Edit, KeyEdit, KeyEdits, KeyVerdict, KeyVerdicts, MAX_CLAIMS},
    reconcile::{Conclusion, KeyEntry, PageEdit, PageEdits, PageEntry, Rows, Status, Step, Survey, Surveyed},
    rounds::Fingerprint,
    shortfalls::Account,
};
use dolomedes_recrawl::{Audit, Baseline, Census, MAX_ENTRIES, Message, Pass, Review, Roots, Walk};
use prost::Message as _;
use url::Url;

use super::{Order, Orders, Reconciler, history, publisher::Publisher, tables::Tables};
use crate::{
    frontier::Frontier,
    model::shortfall::Kind,
    publication::{self, files},
    stages::s7_commit::Finished,
};

struct Scanner<'a> {
    own: &'a Reconciler,
    orders: &'a Orders,
    pass: &'a Pass<'a>,
    head: Frontier,
    /// In the order of `pass.shards`.
    shards: Vec<Frontier>,
    /// The highest version of a key so far. It may be ahead of the log time.
    version: AtomicU64,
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
    let (publisher, publication) = Publisher::begin(own).await?;
    let pass = &Pass {
        rules,
        head: last.status,
        shards: &statuses,
        every_ms: own.run.every_ms,
        longest_ms: own.run.schedule().map(|schedule| schedule.max_ms),
        now_ms: began_ms,
        publication: &publication,
        accepts_gone: own.run.accept_gone,
        drops_excluded: own.run.drop_excluded,
        has_peers: own.frontier.crawlers() > 1,
        loss_round: baseline.unrepaired(own.loss_round, last.status.round),
        is_retired: &|url| own.links.retired.covers_text(url),
        key_domain: &|url| match own.scope {
            ScopeKind::Domain => registrable_domain(&Url::parse_as_written(url).ok()?).map(Into::into),
            _ => None,
        },
    };
    let scanner =
        Scanner { own, orders, pass, head, shards: own.frontier.with_siblings(), version: 0.into() };

    let mut obstacle = None;
    if has_ended && statuses.iter().any(|status| status.has_deferred) {
        obstacle = scanner.walk().await?.obstacle();
        if obstacle.is_none() {
            return scanner.sweep().await;
        }
    }

    let Some(census) = scanner.census(has_ended).await? else {
        let cause =
            format!("the job has over {MAX_ENTRIES} pages and items, so none is audited or marked as gone");
        let mut account = Account::default();
        account.add(1, Kind::Unreconciled.at("", &cause));
        return scanner.publish(publisher, Audit::skipped(), account, &baseline, false).await;
    };
    let (has_rows, has_stayed_ended) = (census.keeps_pages, census.has_ended);
    let mut review = Review::new(pass, census, obstacle);
    if has_rows {
        scanner.review_keys(&mut review).await?;
    }
    review.end_keys(!is_overdue);
    scanner.tell(&mut review);
    let edits = review.page_edits();
    if scanner.edit_pages(edits).await? > 0 && has_ended {
        // Their visits may change any verdict, and lead to another reconciliation.
        return Ok(());
    }

    review.conclude(&mut baseline);
    scanner.tell(&mut review);
    if review.has_gone {
        scanner.remove_gone(&review).await?;
    }
    // Only a cluster's dashboard shows the history.
    if matches!(scanner.head, Frontier::Cluster(_)) {
        let round = history::Round { round: pass.head.round, at_ms: wall_ms(), rules: review.counts() };
        history::record(&scanner.head, &own.reporter.job, round, pass.is_scheduled()).await?;
    }
    let (audit, shortfalls) = review.into_result();
    scanner.publish(publisher, audit, shortfalls, &baseline, has_stayed_ended).await
}

impl Scanner<'_> {
    fn tell(&self, review: &mut Review<'_>) {
        let reporter = &self.own.reporter;
        for message in review.messages.drain(..) {
            match message {
                Message::Warning(topic, text) => reporter.warn(topic, text),
                Message::Notice(text) => reporter.watch.announce(&reporter.job, reporter.now_ms(), text),
            }
        }
    }

    async fn walk(&self) -> anyhow::Result<Walk> {
        let mut walk = Walk::default();
        let add = |shard: usize, entry| {
            walk.add(entry, self.pass.shards[shard].round);
            true
        };
        self.scan_pages(add).await?;
        Ok(walk)
    }

    /// After the walk from the start, queues the known pages that it has not led to.
    async fn sweep(&self) -> anyhow::Result<()> {
        for (frontier, status) in self.shards.iter().zip(self.pass.shards) {
            if status.has_deferred {
                frontier.submit(Step::Sweep(status.round).to_command(status.queue)).await?;
            }
        }
        Ok(())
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
        self.version.fetch_max(keys.iter().map(|entry| entry.row.version).max().unwrap_or(0), Relaxed);
        *after = keys.last().map(|entry| entry.key);
        Ok(after.map(|_| keys))
    }

    /// `None` if there are too many pages and items.
    async fn census(&self, has_ended: bool) -> anyhow::Result<Option<Census>> {
        let mut roots = Roots::new(self.pass, self.own.seeds_and_starts(), self.own.keeps_seeds);
        loop {
            if !self.scan_pages(|_, entry| roots.add(entry)).await? {
                return Ok(None);
            }
            if !roots.needs_scan() {
                break;
            }
        }

        let has_rows = self.pass.rules.has_keys() || self.next_keys(&mut None).await?.is_some();
        let mut census = Census::new(self.pass, has_rows, has_ended);
        if !self.scan_pages(|shard, entry| census.add(self.pass, &roots, shard, entry)).await? {
            return Ok(None);
        }
        for (shard, frontier) in self.shards.iter().enumerate() {
            census.end_shard(self.pass, shard, read(frontier, Rows::Baseline, None).await?, has_ended);
        }
        Ok(Some(census))
    }

    async fn edit_keys(&self, edits: Vec<KeyEdit>) -> anyhow::Result<Vec<KeyVerdict>> {
        if edits.is_empty() {
            return Ok(Vec::new());
        }
        let reply =
            self.head.submit(Step::EditKeys(KeyEdits { edits }).to_command(self.pass.head.queue)).await?;
        Ok(KeyVerdicts::of(&reply).with_context(|| format!("unexpected reply {reply:?}"))?.verdicts)
    }

    async fn review_keys(&self, review: &mut Review<'_>) -> anyhow::Result<()> {
        let mut after = None;
        while let Some(keys) = self.next_keys(&mut after).await? {
            let edits = keys.iter().filter_map(|entry| Some(edit_of(entry, review.add_key(entry)?)));
            self.edit_keys(edits.collect()).await?;
        }
        Ok(())
    }

    /// Returns how many pages are visited again.
    async fn edit_pages(&self, edits: Vec<Vec<PageEdit>>) -> anyhow::Result<u64> {
        let mut repeated = 0;
        for ((frontier, status), edits) in self.shards.iter().zip(self.pass.shards).zip(edits) {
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

    async fn remove_gone(&self, review: &Review<'_>) -> anyhow::Result<()> {
        let mut gone = Vec::new();
        let mut after = None;
        while let Some(keys) = self.next_keys(&mut after).await? {
            for entry in keys {
                if let Some(label) = review.gone(&entry) {
                    gone.push((Missed { id: entry.key.into(), label }, entry));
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
                self.version.fetch_max(verdict.version, Relaxed);
                item.append_to(
                    &mut lines,
                    &entry.row.url,
                    &time,
                    Some(verdict.version),
                    Some(self.pass.rules),
                );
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

    /// Moves the marks of the sites that have passed, and brings the tables of the sinks up to them. `has_ended`: no page has
    /// been visited since the pass began.
    async fn publish(
        &self,
        publisher: Publisher<'_>,
        audit: Audit,
        mut shortfalls: Account,
        baseline: &Baseline,
        has_ended: bool,
    ) -> anyhow::Result<()> {
        let (own, pass) = (self.own, self.pass);
        let is_idle = has_ended && !pass.is_scheduled();
        let sites = if own.frontier.has_audits() { audit.short_sites() } else { Vec::new() };
        let upto = pass.shards.iter().map(|status| status.now).fold(self.version.load(Relaxed), u64::max);
        let now_ms = wall_ms();
        let is_due = pass.shards.iter().any(|status| status.next_due.is_some_and(|due| due <= now_ms));
        let mut next = audit.publish(pass, upto, now_ms, is_idle || has_ended && !is_due);
        publication::trim(&mut next, own.run.keep, pass.is_scheduled(), now_ms);
        let Some(next) = publisher.store(next).await? else {
            // The queues are not reconciled, so another pass follows.
            return Ok(());
        };

        let mut needs_earlier = next.sites.values().any(|site| site.keeps_earlier);
        drop(next);
        if let Some(healer) = own.output.sinks.healer() {
            Box::pin(Tables(healer).heal(own, pass.now_ms, is_idle, &mut shortfalls)).await?;
            needs_earlier |= shortfalls.count() > 0 || own.frontier.info(own.queue).await?.counters.dead > 0;
        }
        if !needs_earlier && matches!(own.frontier, Frontier::Embedded(_)) {
            files::forget_earlier(&own.output.dir)?;
        }

        sites.into_iter().for_each(|site| shortfalls.add(1, site));
        self.conclude(shortfalls, baseline).await
    }

    async fn conclude(&self, shortfalls: Account, baseline: &Baseline) -> anyhow::Result<()> {
        for total in shortfalls.totals.iter().filter(|total| total.example.is_loss()) {
            // A scheduled run has no summary, and ignored pagination is a mistake in the rules.
            if self.pass.is_scheduled() || total.example.kind == Kind::Pagination.name() {
                self.own.reporter.warn("items", format!("{}; {}", total.example.cause, total.example.remedy));
            }
        }
        let conclusion = Conclusion { shortfalls, baseline: baseline.encode_to_vec().into() };
        self.head.submit(Step::Conclude(conclusion).to_command(self.pass.head.queue)).await?;
        for (frontier, status) in self.shards.iter().zip(self.pass.shards) {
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
