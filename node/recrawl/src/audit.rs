//! Decides for each site whether its round is published or held, and makes the next publication.

use std::collections::{BTreeMap, BTreeSet};

use dolomedes_machine::command::shortfalls::{OF_SITE, Shortfall};
use dolomedes_results::{
    fault::shortfall::Kind,
    publication::{Hold, Publication, Release, RuleCounts, Site},
};
use dolomedes_rules::Profile;

use crate::{
    baseline::Baseline,
    census::Census,
    checks::{self, MIN_EMPTIED},
    pass::Pass,
    sites::SiteCensus,
    tally::{MAX_VANISHED_IDS, Tally},
};

/// The sites that a verdict names.
const MAX_NAMED: usize = 200;

/// The verdicts on the sites of a job. Those that have passed lack only their new mark.
pub struct Audit {
    sites: BTreeMap<String, Site>,
}

/// What a check has found, and how often.
type Findings = Vec<(u64, Shortfall)>;

fn about(kind: Kind, tally: &Tally, causes: &[String]) -> Option<(u64, Shortfall)> {
    let cause = format!("rule `{}`: {}", tally.rule, causes.join("; "));
    (!causes.is_empty()).then(|| (causes.len() as u64, kind.at(tally.example(), &cause)))
}

fn lost_rows(tally: &Tally, had: u64) -> (u64, Shortfall) {
    let (rule, (vanished, url)) = (&tally.rule, &tally.vanished);
    let missing = had.saturating_sub(tally.present() + tally.kept).max(*vanished).min(had);
    let cause = format!(
        "{missing} of the {had} items of rule `{rule}` have vanished, but they are kept, because an outage or a redesign is more likely"
    );
    (1, Kind::GoneHeld.at(if url.is_empty() { tally.example() } else { url }, &cause))
}

impl Audit {
    /// Adds its findings to the shortfalls of the census.
    pub(crate) fn of(pass: &Pass<'_>, census: &mut Census, baseline: &mut Baseline) -> Self {
        let mut account = std::mem::take(&mut census.shortfalls);
        let mut auditor = Auditor { pass, census, short_rules: BTreeSet::new() };
        let mut of_job = auditor.check_job(baseline);

        let mut sites = BTreeMap::new();
        let mut emptied = false;
        for site in census.sites.all.iter().filter(|site| !site.name.is_empty()) {
            let (verdict, findings) = auditor.judge(site);
            for (count, finding) in findings {
                emptied |= finding.kind == Kind::FieldEmpty.name();
                account.add(count, finding);
            }
            sites.insert(site.name.to_string(), verdict);
        }
        // After --fresh, a round may not get to a site at all.
        for (name, last) in &pass.publication.sites {
            if !sites.contains_key(name) && last.keeps_earlier {
                let unseen = SiteCensus {
                    name: name.as_str().into(),
                    doubts: census.sites.any.clone(),
                    is_accepted: pass.accepts_gone || last.is_accepted(),
                    ..SiteCensus::default()
                };
                let (verdict, findings) = auditor.judge(&unseen);
                findings.into_iter().for_each(|(count, finding)| account.add(count, finding));
                sites.insert(name.clone(), verdict);
            }
        }

        // A site's own finding has said the same.
        of_job.retain(|(_, finding)| !emptied || finding.kind != Kind::FieldEmpty.name());
        of_job.into_iter().for_each(|(count, finding)| account.add(count, finding));
        census.shortfalls = account;
        Self { sites }
    }

    /// The verdict on a job that is too large for an audit: all sites pass.
    pub fn skipped() -> Self {
        Self { sites: BTreeMap::new() }
    }

    /// Whether the site with this name keeps its last good rows.
    pub(crate) fn holds(&self, site: &str) -> bool {
        self.sites.get(site).is_some_and(|site| site.hold.is_some())
    }

    /// Notes that a site lacks something, unless more is known.
    pub(crate) fn remark(&mut self, site: &str, finding: Shortfall) {
        if let Some(site) = self.sites.get_mut(site).filter(|site| site.findings.is_empty()) {
            site.findings.push(finding);
        }
    }

    /// The entries of the account that name the sites which fall short, those that are held first.
    pub fn short_sites(&self) -> Vec<Shortfall> {
        let with_hold = |is_held| self.sites.iter().filter(move |(_, site)| site.hold.is_some() == is_held);
        let entries = with_hold(true).chain(with_hold(false)).filter_map(|(name, site)| {
            let kind = format!("{OF_SITE}{} {name}", site.state());
            Some(Shortfall { kind, remedy: String::new(), ..site.findings.first()?.clone() })
        });
        entries.take(MAX_NAMED).collect()
    }

    /// Publishes the lines up to the version `upto` of every site that has passed. `is_quiet`: no page is in flight.
    pub fn publish(mut self, pass: &Pass<'_>, upto: u64, now_ms: u64, is_quiet: bool) -> Publication {
        let last = pass.publication;
        let mut timeline = last.timeline.clone();
        // The rows from before `--fresh` leave no trace when they go, so the history that had them ends.
        let keeps_earlier = |name| self.sites.get(name).is_some_and(|site: &Site| site.keeps_earlier);
        if last.sites.iter().any(|(name, site)| site.keeps_earlier && !keeps_earlier(name)) {
            timeline.restart();
        }
        let at_ms = timeline.push(pass.head.round + 1, upto, now_ms, is_quiet);
        // A reader may have seen changes whose lines are lost.
        if pass.loss_round.is_some() {
            timeline.id = at_ms;
        }

        for (name, site) in self.sites.iter_mut().filter(|(_, site)| site.hold.is_none()) {
            if last.sites.get(name).is_some_and(|last| last.hold.is_some()) {
                site.releases.push(Release { mark: site.mark, at_ms });
            }
            site.mark = Some(upto);
        }
        Publication { number: last.number.saturating_add(1), upto, recipe: None, timeline, sites: self.sites }
    }
}

struct Auditor<'a> {
    pass: &'a Pass<'a>,
    census: &'a Census,
    /// The rules that have fewer items in the whole job than they expect.
    short_rules: BTreeSet<&'a str>,
}

impl<'a> Auditor<'a> {
    /// The checks that need no earlier round of a site.
    fn check_job(&mut self, baseline: &mut Baseline) -> Findings {
        let (pass, census) = (self.pass, self.census);
        let doubts = &census.sites.any;
        let has_all_pages = !doubts.hide_pages() && (census.has_ended || pass.head.round > 2);
        let published = || pass.publication.sites.values().flat_map(|site| &site.counts);

        let mut findings = Findings::new();
        let mut matches_baseline = true;
        for rule in &pass.rules.profiles {
            let tally = census.totals.get(&rule.name).cloned().unwrap_or_else(|| Tally::named(&rule.name));
            let of_rule = || published().filter(|counts| counts.rule == rule.name);

            // A function may only make requests, and a failure that has taken all items is a shortfall already.
            let has_bounds = rule.bounds.min_items.is_some() || rule.bounds.max_items.is_some();
            let expects_items =
                !rule.fields.is_empty() || rule.calls && (has_bounds || of_rule().any(|it| it.rows > 0));
            let has_failed = doubts.new_page.is_some() && tally.items == 0;
            if has_all_pages
                && expects_items
                && !has_failed
                && let Some(cause) = checks::item_count(rule, &tally)
            {
                findings.push((
                    1,
                    Kind::ItemCount.at(tally.example(), &format!("rule `{}` has {cause}", rule.name)),
                ));
                // Sites that are too small for a verdict of their own have then failed with the others.
                let had = of_rule().map(|counts| counts.rows).sum();
                let has_emptied = tally.items == 0 && checks::has_lost_rows(rule, &tally, had, 0, true);
                if has_emptied || rule.bounds.min_items.is_some_and(|min| tally.present() < min) {
                    self.short_rules.insert(&rule.name);
                }
            }

            let counts = tally.counts(rule);
            let has_had = |name: &str| {
                of_rule().flat_map(|it| &it.fields).any(|field| field.name == name && field.shares.1 > 0.0)
            };
            let mut causes = Vec::new();
            if let Some(before) = baseline.rules.get(&rule.name).filter(|_| !pass.accepts_gone) {
                causes = checks::emptied_fields(rule, &counts, &before.to_counts());
                matches_baseline &= causes.is_empty();
            }
            if causes.is_empty() {
                causes = checks::unfilled_fields(rule, &counts, has_had);
            }
            findings.extend(about(Kind::FieldEmpty, &tally, &causes));
        }
        if matches_baseline {
            baseline.rules.clear();
        }
        findings
    }

    fn profile(&self, rule: &str) -> Option<&'a Profile> {
        self.pass.rules.profile(rule)
    }

    /// The site's entry in the next publication, and why it is held.
    fn judge(&self, site: &SiteCensus) -> (Site, Findings) {
        let pass = self.pass;
        let last = pass.publication.sites.get(&*site.name);
        let before = last.map(|last| match &last.hold {
            Some(hold) if hold.is_accepted => &hold.counts[..],
            _ => &last.counts[..],
        });
        let mut counts = Vec::new();
        for tally in site.tallies.iter() {
            let now = tally.counts(self.profile(&tally.rule).unwrap_or(&Profile::default()));
            if now.rows + now.items > 0 {
                counts.push(with_history(now, before.unwrap_or_default()));
            }
        }

        let mut findings = Findings::new();
        if !pass.accepts_gone && !site.is_dropped {
            findings.extend(self.check_rows(site, before));
        }
        // Passing --accept-gone in every round must not hide the first loss of a field.
        if !pass.accepts_gone || last.is_none_or(|last| last.hold.is_none()) {
            findings.extend(self.check_values(site, &counts, before.unwrap_or_default()));
        }

        // A page that fails now would publish what it gave while the site was held.
        if let Some(Site { hold: Some(hold), findings: earlier, .. }) = last
            && findings.is_empty()
            && !site.is_accepted
            && site.failed_read_in >= Some(hold.round)
        {
            findings.extend(earlier.iter().map(|finding| (1, finding.clone())));
        }

        let unknown = Site { mark: Some(u64::MAX), published_ms: pass.now_ms, ..Site::default() };
        let mut next = last.cloned().unwrap_or(unknown);
        if last.is_none() || next.round != pass.head.round {
            next.mark_before = next.mark;
            next.round = pass.head.round;
        }
        next.failed_pages = site.failed.0;
        next.findings = findings.iter().map(|(_, finding)| finding.clone()).collect();
        if findings.is_empty() {
            self.pass_site(site, counts, &mut next);
            return (next, findings);
        }

        // Readers have seen all lines of a site that had no audit before, but its rows can still be kept.
        if last.is_none() {
            next.mark = Some(pass.head.now);
            next.counts = Vec::from_iter(site.tallies.iter().map(|tally| RuleCounts {
                rule: tally.rule.clone(),
                rows: known_rows(tally),
                ..RuleCounts::default()
            }));
            next.rows = next.counts.iter().map(|counts| counts.rows).sum();
        }
        let (since_ms, round) =
            next.hold.as_ref().map_or((pass.now_ms, pass.head.round), |hold| (hold.since_ms, hold.round));
        let vanished = site.tallies.iter().map(|tally| tally.vanished.0).sum();
        let ids = site.tallies.iter().flat_map(|tally| &tally.vanished_ids).take(MAX_VANISHED_IDS);
        let vanished_ids = ids.map(|id| format!("{id:032x}")).collect();
        next.hold =
            Some(Box::new(Hold { since_ms, round, counts, vanished, vanished_ids, is_accepted: false }));
        (next, findings)
    }

    fn pass_site(&self, site: &SiteCensus, mut counts: Vec<RuleCounts>, next: &mut Site) {
        let pass = self.pass;
        let was_held = next.hold.take().is_some();
        // The rows of a site that could not be read get no younger.
        if site.failed.0 == 0 || site.was_read || !site.is_seeded {
            next.published_ms = pass.now_ms;
        }
        next.keeps_earlier &= !site.is_whole() && !site.is_accepted;

        let mut rows = counts.iter().map(|counts| counts.rows).sum();
        for tally in site.tallies.iter() {
            rows += if site.doubts.is_unreliable { tally.vanished.0 } else { tally.unconfirmed };
        }
        next.rows = if next.keeps_earlier { next.rows.max(rows) } else { rows };

        if let (count @ 1.., url) = &site.failed {
            let pages = if *count == 1 { "1 page was".to_owned() } else { format!("{count} pages were") };
            next.findings.push(Kind::Unread.at(url, &format!("{pages} not read")));
        }

        // Under a schedule, a redesign arrives in slices, each of which would pass beside the one before.
        let is_recent =
            pass.longest_ms.is_some_and(|interval| pass.now_ms < next.counted_ms.saturating_add(interval));
        let is_partial = next.keeps_earlier || site.doubts.is_outdated;
        if (is_recent || is_partial) && !was_held && !next.counts.is_empty() {
            return;
        }
        for counts in &mut counts {
            let has_bounds =
                self.profile(&counts.rule).is_some_and(|it| it.bounds.filled.iter().any(|it| it.1 > 0.0));
            if counts.items < MIN_EMPTIED && !has_bounds {
                counts.fields = Vec::new();
            }
        }
        next.counts = counts;
        next.counted_ms = pass.now_ms;
    }

    /// `before` is `None` if the site has had no audit.
    fn check_rows(&self, site: &SiteCensus, before: Option<&[RuleCounts]>) -> Findings {
        let had = match before {
            Some(before) => Vec::from_iter(before.iter().map(|counts| (&counts.rule, counts.rows))),
            None => site.tallies.iter().map(|tally| (&tally.rule, known_rows(tally))).collect(),
        };
        let all_before: u64 = had.iter().map(|(_, rows)| rows).sum();
        let all_now: u64 = site.tallies.iter().map(|tally| tally.present() + tally.kept).sum();

        // A table that has lacked pages may only seem too small for a verdict. A hold must outlast that evidence.
        let unseen = match self.pass.publication.sites.get(&*site.name) {
            Some(last) if last.hold.is_some() && !last.is_accepted() => MIN_EMPTIED,
            last => last.map_or(0, |last| last.failed_pages),
        };

        let mut findings = Findings::new();
        for (name, had) in had {
            let absent = Tally::named(name);
            let tally = site.tallies.get(name).unwrap_or(&absent);
            let rule = self.profile(name);
            // A rule that the user has renamed has passed its rows on to another.
            if rule.is_none() && !checks::is_collapse(all_before.saturating_sub(all_now), all_before) {
                continue;
            }
            let is_short = self.short_rules.contains(name.as_str()) && tally.present() + tally.kept < had;
            if is_short
                || checks::has_lost_rows(
                    rule.unwrap_or(&Profile::default()),
                    tally,
                    had,
                    unseen,
                    site.is_whole(),
                )
            {
                findings.push(lost_rows(tally, had));
            }
        }
        findings
    }

    fn check_values(&self, site: &SiteCensus, counts: &[RuleCounts], before: &[RuleCounts]) -> Findings {
        let mut findings = Findings::new();
        for now in counts {
            let last = before.iter().find(|last| last.rule == now.rule);
            let (Some(rule), Some(tally), Some(last)) =
                (self.profile(&now.rule), site.tallies.get(&now.rule), last)
            else {
                continue;
            };
            findings.extend(about(Kind::FieldEmpty, tally, &checks::emptied_fields(rule, now, last)));
            findings.extend(about(Kind::Implausible, tally, &checks::implausible_values(rule, now, last)));
        }
        findings
    }
}

/// The rows that a site without an audit has had, as far as the keys show.
fn known_rows(tally: &Tally) -> u64 {
    tally.present() + tally.kept + tally.vanished.0
}

/// Widens the range of each field's share by that of the earlier rounds.
fn with_history(mut now: RuleCounts, before: &[RuleCounts]) -> RuleCounts {
    let Some(before) = before.iter().find(|counts| counts.rule == now.rule) else { return now };
    let is_sale = checks::is_sale(&now, before);
    for last in &before.fields {
        let Some(field) = now.fields.iter_mut().find(|field| field.name == last.name) else { continue };
        // A field that has never had a value and now has one everywhere was broken, unless it has come with a sale.
        if last.shares.1 > 0.0 || field.filled < now.items || is_sale {
            field.shares = (field.shares.0.min(last.shares.0), field.shares.1.max(last.shares.1));
        }
    }
    now
}
