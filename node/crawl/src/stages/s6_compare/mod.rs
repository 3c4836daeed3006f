//! Stage 6: compares a result with the URL's last visit, marks its `change`, and makes the memory for the next.

pub(crate) mod ends;
pub(crate) mod inventory;
pub(crate) mod keys;
pub(crate) mod reading;
mod trust;

use std::sync::Arc;

use dolomedes_document::url::ScopeKind;
use dolomedes_items as items;
use dolomedes_items::{Comparison, Digests, Missed, RuleVersion};
use dolomedes_options::ChangeBy;
use dolomedes_raft::{
    command::{
        inventory::{Coverage, Inventory, Reach},
        rounds::{Schedule, Visit},
        shortfalls::Shortfall,
    },
    machine::limits::PAYLOAD_BYTES,
};
use dolomedes_sink::record::{Capture, Change, Exchange, LargeBody, UrlOutcome};
use prost::Message as _;

use self::{ends::Ends, reading::Reading};
use crate::{
    config::CrawlConfig,
    links::rules::LinkRules,
    model::{
        contents::short,
        error_code::ErrorCode,
        memory::{Body, Found, redirect_key},
        shortfall::{Kind, is_intended},
        task::TaskKind,
    },
    stages::{Draft, End, Links, s1_plan::Plan},
    status::reporter::Reporter,
};

/// The result of a comparison.
pub(crate) struct Compared {
    /// What the frontier stores.
    pub visit: Visit,
    /// The archived response that a 304 confirms, or may confirm later.
    pub capture: Option<Capture>,
    /// The shortfalls of the body that a 304 has confirmed.
    pub confirmed: Vec<Shortfall>,
    /// The items that the URL no longer has.
    pub missed: Vec<Missed>,
    /// Whether it is a listing that nothing leads to any more, so that its failure costs nothing.
    pub is_dispensable: bool,
}

pub(crate) struct Comparer {
    pub ends: Ends,
    links: Arc<LinkRules>,
    reporter: Reporter,
    schedule: Option<Schedule>,
    change_by: ChangeBy,
    only_changes: bool,
    /// Whether first visits get a `change` too.
    recrawls: bool,
    /// See [`LinkRules::seed_ids`].
    seeds: std::collections::HashSet<u64>,
    scope: ScopeKind,
    /// See [`History::first_site`](crate::config::History::first_site).
    first_site: Option<String>,
}

impl Comparer {
    pub(crate) fn new(
        config: &CrawlConfig,
        first_site: Option<String>,
        links: Arc<LinkRules>,
        reporter: Reporter,
    ) -> Self {
        let run = &config.run;
        Self {
            seeds: links.seed_ids(config),
            scope: config.job.scope,
            first_site,
            ends: Ends::new(links.clone(), run.accept_gone),
            links,
            reporter,
            schedule: run.schedule(),
            change_by: run.change_by.unwrap_or_default(),
            only_changes: run.only_changes,
            recrawls: config.refresh || run.every_ms.is_some() || run.change_by.is_some() || run.only_changes,
        }
    }

    pub(crate) fn marks_changes(&self, plan: &Plan<'_>) -> bool {
        self.is_recrawl(plan) || plan.is_repeat()
    }

    /// Whether the next round gets to the page through another.
    fn waits_for_link(&self, plan: &Plan<'_>) -> bool {
        let task = &plan.work.task;
        self.links.walks
            && task.kind == TaskKind::Page
            && !task.is_seed()
            && !self.seeds.contains(&short(plan.page()))
            && !self.links.starts().contains(&plan.page())
    }

    fn is_recrawl(&self, plan: &Plan<'_>) -> bool {
        self.recrawls || plan.round() > 0 || plan.revisit.legacy.is_some()
    }

    /// What the extraction compares the page's items with.
    pub(crate) fn comparison(&self, plan: &Plan<'_>) -> Comparison {
        let mut id_url = None;
        if plan.returns() {
            id_url = self.links.page_url(plan.work.url.clone()).ok().map(String::from);
        }
        if let Some(request) = &plan.revisit.request {
            id_url =
                items::id_url(id_url.as_deref().unwrap_or(&plan.work.task.url), &request.record()).or(id_url);
        }
        let site = keys::key_site(&plan.work.url, self.scope);
        Comparison {
            key_site: self.first_site.as_deref().is_some_and(|first| first != site).then(|| site.to_owned()),
            last: plan.memory.body.as_ref().and_then(|body| body.items.clone()).unwrap_or_default(),
            marks: self.marks_changes(plan),
            only_changes: (self.only_changes || plan.is_repeat()) && !plan.writes_all(),
            version: (self.links.is_reconciled && self.marks_changes(plan))
                .then_some(plan.revisit.granted.now),
            id_url,
            ..Comparison::default()
        }
    }

    /// The visit's inventory, if it has one. Updates the memory in the plan, and may add a request.
    pub(crate) fn take_inventory(
        &self,
        plan: &mut Plan<'_>,
        rules: Option<&RuleVersion>,
        end: End,
        reading: &mut Reading,
        links: &mut Links,
        draft: &mut Draft,
    ) -> Option<Inventory> {
        let rules = rules.filter(|_| !plan.is_last())?;
        if plan.request().download.is_some() {
            // Without --only-changes, the item requests its files in every round.
            let has_failed = self.only_changes && end.error().is_some_and(|code| !is_intended(code));
            return has_failed.then(|| inventory::of_failed_download(plan));
        }
        let found = reading.found.take().unwrap_or_default();
        let expected = (self.ends.expected(plan, rules), self.ends.awaited(plan).is_some());
        let source = plan.source(&self.links, self.reporter.now_ms());
        plan.memory.listed =
            found.listed.clone().or_else(|| self.ends.conclude(&source, plan, rules, links, draft));
        plan.memory.was_start |= self.links.starts().contains(&plan.page());
        let inventory = found.into_inventory(plan, rules, expected, end, links, draft);
        if let Some(body) = &mut reading.body {
            body.items.iter_mut().for_each(Digests::forget_keys);
            // A 304 stands for the last inventory that was whole, and makes no requests.
            if inventory.coverage() != Coverage::Whole || links.leads_to.is_some() {
                body.etag = None;
                body.last_modified = None;
            }
        }
        Some(inventory)
    }

    /// Takes the memory out of the plan.
    pub(crate) fn compare(
        &self,
        plan: &mut Plan<'_>,
        inventory: Option<Inventory>,
        Reading { mut body, listing, mut missed, errback_items, .. }: Reading,
        links: &Links,
        archived: Option<(&Exchange, Option<&LargeBody>)>,
        draft: &mut Draft,
    ) -> Compared {
        let mut memory = std::mem::take(&mut plan.memory);
        let last_errback_items = memory.errback_items.take();
        let mut found = self.found(plan, draft, &mut body);
        let mut confirmed = Vec::new();
        let mut unchanged_since = None;
        match (&mut found, &mut memory.body) {
            (Some(Found::Body(new)), last) if new.etag.is_some() || new.last_modified.is_some() => {
                new.capture = match archived {
                    Some((exchange, large)) => Some(Capture::of(exchange, large)),
                    // A body that `--reextract` has read is still in the archive.
                    None => {
                        last.as_ref().filter(|it| it.digest == new.digest).and_then(|it| it.capture.clone())
                    }
                };
                new.shortfalls = draft.diagnostics.shortfalls(&draft.page.url, false);
                self.review_download(plan, new, last.as_ref(), draft);
            }
            (Some(Found::NotModified), Some(last)) => {
                last.set_confirmed(
                    draft.page.last_modified.as_deref(),
                    plan.revisit.granted.modified_ms,
                    self.reporter.now_ms(),
                );
                unchanged_since = last.unchanged_since();
                plan.revisit.trust.used_in = Some(plan.round());
                last.confirm(&mut draft.page);
                confirmed.clone_from(&last.shortfalls);
                if last.items.is_some() {
                    self.reporter.stats().rule_health.lock().confirm();
                }
            }
            _ => {}
        }
        let has_content = matches!(found, Some(Found::Body(_) | Found::NotModified));
        let mut has_new_memory = found.is_some() || memory.was_start;
        // Temporary redirects leave a page current, although the memory drops its body after two.
        let had_body =
            memory.body.is_some() || (memory.had_body && memory.redirect.is_some() && !memory.has_moved);
        let mut change = None;
        // The first temporary redirect in place of a page or a permanent one may be an outage, so its old target is kept.
        let was_stable = if memory.redirect.is_some() { memory.has_moved } else { memory.body.is_some() };
        let is_detour =
            was_stable && !plan.returns() && matches!(found, Some(Found::Redirect { for_good: false, .. }));
        if let Some(found) = found {
            // A seed that is missing from the start is more likely mistyped than removed.
            let is_missing_seed = draft.page.status == Some(404) && plan.work.task.is_seed();
            let never_existed = is_missing_seed && (plan.round() == 0 || memory.never_existed);
            if never_existed {
                draft.diagnostics.add_error(ErrorCode::Status(404));
            }
            let (result, lost) = memory.update(found, self.change_by, plan.returns());
            memory.never_existed = never_existed;
            change = Some(match lost {
                None if draft.is_reserved && plan.round() == 0 => Change::New,
                None if draft.is_reserved => Change::Unchanged,
                _ => result,
            });
            if let Some(schedule) = self.schedule {
                memory.adapt(result, schedule);
            }
            if let Some(last) = lost.and_then(|body| body.items) {
                let with = Comparison { last, ..self.comparison(plan) };
                missed = with.missed(&Digests::default(), &draft.page.url);
            }
        } else if let Some(items) = body.and_then(|body| body.items)
            && let Some(last) = &mut memory.body
        {
            // The items of an incomplete body were written, so the next ones must be compared with them.
            last.items = Some(items);
            last.context = None;
            has_new_memory = true;
        }
        has_new_memory |= last_errback_items.is_some() || errback_items.is_some();
        if let Some(last) = last_errback_items {
            let with = Comparison { last, ..self.comparison(plan) };
            missed.extend(
                with.missed(&errback_items.clone().unwrap_or_default(), &draft.page.url)
                    .into_iter()
                    .map(Missed::of_errback),
            );
        }
        memory.errback_items = errback_items;
        if memory.encoded_len() > PAYLOAD_BYTES
            && let Some(body) = &mut memory.body
        {
            const CAUSE: &str = "the page has too many items to compare; they count as new at each visit";
            body.items = None;
            if self.only_changes {
                draft.diagnostics.lose(Kind::Rule, CAUSE);
            } else {
                draft.diagnostics.note(CAUSE);
            }
        }
        self.mark(plan, change, had_body && memory.body.is_none(), draft);
        // Other URLs are revisited only as often as the redirect, sitemap or listing that leads to them.
        let leads_on = links.leads_to.is_some()
            || listing.makes_requests
            || draft.page.outcome == UrlOutcome::Sitemap.as_str();
        let visit = Visit {
            fingerprint: plan.identity.into(),
            memory: has_new_memory.then(|| memory.encode_to_vec().into()),
            is_detour,
            answered: change.is_some() && !(listing.may_lack_next_page && links.leads_to.is_none()),
            leads_to: links.leads_to.map(Into::into),
            has_content,
            interval_ms: if leads_on { 0 } else { memory.interval_ms },
            rank: self.links.rank(plan.work.task.depth),
            last: plan.is_last(),
            has_links: self.links.max_depth.is_some()
                && (links.depend_on_depth || draft.page.status == Some(304)),
            inventory,
            unchanged_since,
            waits_for_put: self.waits_for_link(plan),
            ..Visit::default()
        };
        let capture = memory.body.filter(|_| has_content).and_then(|body| body.capture);
        let is_dispensable = plan.reach() == Reach::Unlinked && (memory.listed.is_some() || memory.was_start);
        Compared { visit, capture, confirmed, missed, is_dispensable }
    }

    /// `None` if the record does not show what the URL holds, as after a timeout or a 403.
    fn found(&self, plan: &Plan<'_>, draft: &Draft, body: &mut Option<Box<Body>>) -> Option<Found> {
        let page = &draft.page;
        // A chain's return has no content of its own.
        if plan.is_last() {
            return (!plan.returns()).then_some(Found::Gone);
        }
        if draft.is_reserved {
            return Some(Found::Gone);
        }
        match page.status? {
            _ if draft.is_missing() => Some(Found::Gone),
            _ if page.error.is_some() || draft.ended_early() => None,
            304 if plan.conditional.is_some() => Some(Found::NotModified),
            200..=299 => body.take().map(Found::Body),
            status => {
                let target = redirect_key(page.redirect_to.as_ref()?, &self.links.canonical);
                let for_good =
                    matches!(status, 301 | 308) && target != redirect_key(&page.url, &self.links.canonical);
                Some(Found::Redirect { target, for_good, round: plan.round() })
            }
        }
    }

    fn mark(&self, plan: &Plan<'_>, change: Option<Change>, has_lost_content: bool, draft: &mut Draft) {
        if !self.is_recrawl(plan) {
            return;
        }
        if !(change == Some(Change::New) && plan.revisit.has_no_history()) {
            draft.optional.change = change;
        }
        self.reporter.stats().count_change(draft.optional.change, has_lost_content);
    }
}
