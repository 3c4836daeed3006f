//! Makes the [inventory](dolomedes_raft::command::inventory) of a visit. A core.

use dolomedes_items::{Output, RuleVersion};
use dolomedes_raft::command::{
    Consumer,
    inventory::{Coverage, Inventory, MAX_BYTES},
};
use dolomedes_rules::Ending;
use dolomedes_sink::record::{SkipReason, UrlOutcome};
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    model::{
        contents::{Contents, Origin, Place, RuleContents, checksum, short},
        error_code::{ErrorCode, NotRequested},
        memory::Listed,
        task::TaskKind,
    },
    stages::{Draft, End, Links, s1_plan::Plan},
};

/// What the rules have found on a page.
#[derive(Default)]
pub(crate) struct Found {
    contents: Contents,
    /// Whether items may be missing although the visit has no such shortfall.
    pub is_partial: bool,
    /// Present if the page has entries.
    pub listed: Option<Listed>,
}

/// See [`Place::series`].
fn series(plan: &Plan<'_>) -> u64 {
    if !plan.is_repeatable() {
        return short(plan.identity);
    }
    let mut hash = 0;
    let mut words =
        plan.work.task.url.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).peekable();
    while let Some(word) = words.next() {
        if matches!(word, "page" | "paged") {
            words.next_if(|number| number.bytes().all(|byte| byte.is_ascii_digit()));
        } else {
            hash = xxh3_64_with_seed(word.as_bytes(), hash);
        }
    }
    hash
}

/// Has the reconciliation of the next round try the file again.
pub(super) fn of_failed_download(plan: &Plan<'_>) -> Inventory {
    let contents =
        Contents { is_failed_download: true, url: plan.work.task.url.clone(), ..Contents::default() };
    let contents = contents.encode_to_vec().into();
    Inventory { coverage: Coverage::Partial.into(), attempt: plan.attempt(), contents }
}

impl Found {
    /// Call it before the keys are claimed and the downloads are added to `links`.
    pub(crate) fn new(
        plan: &Plan<'_>,
        rules: &RuleVersion,
        output: &Output,
        listed: Option<Listed>,
        links: &Links,
        draft: &Draft,
        reader: Consumer,
    ) -> Self {
        let mut contents = Contents { rules_version: rules.id.clone(), ..Contents::default() };
        for ((((name, counts), filled), names), &left_out) in output
            .found
            .extraction
            .counts
            .iter()
            .zip(&output.found.filled)
            .zip(&output.found.field_names)
            .zip(&output.found.left_out)
        {
            let mut rule = RuleContents {
                name: name.clone(),
                items: counts.items,
                left_out,
                filled: filled.clone(),
                names: names.clone(),
                sample: output.samples.get(contents.rules.len()).filter(|_| counts.items > 0).cloned(),
                ..RuleContents::default()
            };
            for item in output.held.iter().filter(|item| item.rule == *name) {
                if let Some(key) = item.key {
                    rule.keys.push(short(key));
                    rule.checksums.push(checksum(&item.digest()));
                }
            }
            if let Some(page) = output.found.listings.iter().find(|page| page.rule == *name) {
                let is_numbered = plan.request().paging.as_ref().is_some_and(|paging| paging.rule() == name);
                rule.differs = is_numbered.then_some(page.ending != Some(Ending::RepeatsFirst));
                rule.is_empty_list = page.is_empty_list();
                contents.is_open |= page.ending == Some(Ending::Max);
                if page.is_list && (plan.work.task.is_seed() || rules.rules.is_named(name)) {
                    contents.listing.get_or_insert_with(|| name.clone());
                }
            }
            contents.rules.push(rule);
        }
        contents.unkeyed = output.unkeyed.iter().copied().map(short).collect();
        contents.leads_on = !output.found.requests.is_empty() || !output.found.extraction.follow.is_empty();
        let has_further_pages = listed.is_some() && (contents.leads_on || !rules.rules.follow_only());
        contents.is_open |= has_further_pages && draft.skips.counts.contains_key(&SkipReason::Depth);
        // Under `follow-only`, a skipped action is a request that a rule has wanted.
        contents.is_open |= rules.rules.follow_only() && draft.skips.counts.contains_key(&SkipReason::Action);
        contents.is_open |= output.found.next_page.is_some() && links.leads_to.is_none();
        let new = links.messages.iter().filter_map(|link| link.fingerprint);
        contents.links = new.chain(links.known.iter().copied()).map(short).collect();
        if output.found.listings.iter().any(|page| page.is_list) {
            contents.place = Some(Place {
                series: series(plan),
                next: links.leads_to.map(short),
                total: output.found.listings.iter().find_map(|page| page.total),
                round: plan.round(),
                worker: reader.node,
                epoch: reader.epoch,
            });
        }
        Self { contents, is_partial: output.lacks_key, listed }
    }

    pub(crate) fn add_link(&mut self, target: Option<u128>) {
        self.contents.links.extend(target.map(short));
    }

    fn coverage(&self, plan: &Plan<'_>, end: End, draft: &Draft) -> Coverage {
        let is_redirect = draft.page.redirect_to.is_some() && self.contents.rules.is_empty();
        match (end, draft.page.status) {
            (End::Refused(_), _) if plan.memory.body.is_none() => Coverage::Whole,
            _ if draft.diagnostics.is_not_offered() && !is_redirect => Coverage::Whole,
            _ if self.is_partial || draft.diagnostics.hide_content() => Coverage::Partial,
            _ if draft.is_missing() => Coverage::Missing,
            _ if end.error().is_some() => Coverage::Partial,
            (_, Some(304)) => Coverage::Unchanged,
            (_, Some(301 | 308)) if plan.request().paging.is_none() => Coverage::Whole,
            _ if is_redirect => Coverage::Diverted,
            _ => Coverage::Whole,
        }
    }

    /// `expected` is what the page should have looked like, and `is_awaited` whether the page before it has said so.
    pub(crate) fn into_inventory(
        self,
        plan: &Plan<'_>,
        rules: &RuleVersion,
        (expected, is_awaited): (Option<Listed>, bool),
        end: End,
        links: &Links,
        draft: &Draft,
    ) -> Inventory {
        let mut coverage = self.coverage(plan, end, draft);
        let mut contents = self.contents;
        let task = &plan.work.task;
        if contents.rules_version.is_empty() {
            contents.rules_version.clone_from(&rules.id);
        }
        let paging = plan.request().paging.as_ref();
        contents.set_origin(match task.kind {
            _ if !task.via.is_empty() => Origin::Redirect,
            TaskKind::Sitemap { nesting: 0 } => Origin::Robots,
            _ if task.is_seed() && plan.request().is_plain() && !plan.memory.was_start => Origin::Seed,
            _ if paging.is_some() => Origin::Numbered,
            _ if is_awaited => Origin::NextPage,
            _ => Origin::Link,
        });
        let is_sitemap = end.outcome() == UrlOutcome::Sitemap && coverage == Coverage::Whole;
        contents.leads_on |= is_sitemap;
        contents.is_disallowed = end.error() == Some(ErrorCode::NotRequested(NotRequested::Robots));
        contents.is_excluded = end.error() == Some(ErrorCode::NotRequested(NotRequested::Excluded));
        contents.is_refused = matches!(end.error(), Some(ErrorCode::Status(401 | 403 | 451)));
        contents.round = plan.round();
        contents.has_cookies = draft.has_cookies;
        contents.is_reserved = draft.is_reserved;
        contents.is_post = !plan.is_repeatable();
        contents.listing =
            self.listed.or(expected).map(|it| it.rule).or(contents.listing).or(is_sitemap.then(String::new));
        if coverage == Coverage::Diverted && paging.is_some_and(|it| it.is_past_end()) {
            contents.listing = None;
        }
        contents.is_open |=
            matches!(end, End::Refused(_)) && !draft.is_reserved && contents.listing.is_some();
        contents.may_list = coverage == Coverage::Partial
            && rules.rules.follow_only()
            && rules.rules.meant_for(&plan.work.url, plan.request()).iter().any(|(_, leads_on)| *leads_on);
        contents.links.extend(links.leads_to.map(short));
        contents.links.sort_unstable();
        contents.links.dedup();
        contents.target = links.leads_to.filter(|_| draft.page.redirect_to.is_some()).map(short);
        contents.url.clone_from(&task.url);
        if contents.encoded_len() > MAX_BYTES {
            contents.lacks_ids = true;
            contents.unkeyed.clear();
            for rule in &mut contents.rules {
                rule.keys.clear();
                rule.checksums.clear();
            }
        }
        if contents.encoded_len() > MAX_BYTES {
            contents =
                Contents { links: Vec::new(), rules: Vec::new(), listing: Some(String::new()), ..contents };
            coverage = Coverage::Partial;
        }
        Inventory {
            coverage: coverage.into(),
            attempt: plan.attempt(),
            contents: contents.encode_to_vec().into(),
        }
    }
}
