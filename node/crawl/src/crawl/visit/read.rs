//! Stages 4 and 5 of a visit: renders a page, and reads its items and links.

use std::{sync::Arc, time::Instant};

use dolomedes_document::url::host_key;
use dolomedes_fetch::{Cut, Fetched};
use dolomedes_items::{Held, Output, RuleVersion};
use dolomedes_sink::record::{SkipReason, UrlOutcome};
use http::StatusCode;

use super::{Finding, Stages, Stop};
use crate::{
    links::rules::Source,
    model::{
        bottleneck::Bottleneck,
        error_code::ErrorCode,
        evidence::{SHELL, Symptom},
        omission::Omission,
        shortfall::Kind,
    },
    stages::{
        Again, Draft, End, Links,
        s1_plan::Plan,
        s3_judge::{
            self, Verdict,
            document::{self, Document},
        },
        s4_render::rendered::{self, PageRender, Rendered},
        s5_extract::{self, listings, page::RuleResults},
        s6_compare::{
            inventory::Found,
            keys::Deferral,
            reading::{self, Reading},
        },
    },
};

/// A response that is being read, to which each step adds its results.
pub(super) struct Page {
    pub response: Fetched,
    rendered: Option<Box<Rendered>>,
    rules: Option<Arc<RuleVersion>>,
    /// False for an error page, a sitemap or a download.
    has_content: bool,
    /// The verdict on the document. Only a [`Verdict::Page`] gives items; a stub's target is queued with its links.
    verdict: Verdict,
    output: Output,
    outcome: UrlOutcome,
    links: Links,
    reading: Reading,
    is_listing: bool,
    /// The items that wait for their files.
    held: Vec<Held>,
}

impl Stages {
    /// Renders the page if it needs that, and judges the resulting document.
    pub(super) async fn render(
        &self,
        plan: &Plan<'_>,
        source: &Source<'_>,
        mut response: Fetched,
        draft: &mut Draft,
    ) -> Result<Page, Stop> {
        let rules = self.extractor.current();
        let has_content = response.status.is_success()
            && self.requester.is_success(response.status)
            && s5_extract::has_content(source, &response);

        let mut rendered = None;
        if has_content && let Some(renderer) = &self.renderer {
            let render = PageRender {
                renderer,
                requester: &self.requester,
                reporter: &self.reporter,
                plan,
                keeps_images: self.keeps_images(plan),
                rules: rules.as_ref(),
                accepts_partial: self.retries.policy(plan).accepts_partial,
            };
            let started = Instant::now();
            let result = Box::pin(render.run(&mut response, draft)).await;
            self.slot_times.add(Bottleneck::Browser, started.elapsed());
            rendered = match result {
                Ok(rendered) => rendered,
                Err(rendered::Failure { code, throttle }) => match self.repeat(plan, code, Ok(response)) {
                    Stop::Again(again) => return Err(Again { throttle, ..again }.into()),
                    ended => return Err(ended),
                },
            };
        }

        let document = Document {
            url: plan.requested(),
            is_get: plan.request().method.is_none(),
            headers: &response.headers,
            body: &response.body,
            navigation: rendered.as_ref().and_then(|it| it.navigation.as_ref()),
        };
        let mut verdict = if has_content { document::judge(document, true) } else { Verdict::Page };
        if let Verdict::Repeat(_) = verdict {
            if self.planner.repeats_with_cookie(plan) {
                return Err(Again::now("cookie").into());
            }
            verdict = document::judge(document, false);
        }
        if let Verdict::Fail(code) = verdict {
            draft.diagnostics.add_error(code);
        }

        Ok(Page {
            response,
            rendered,
            rules,
            has_content,
            verdict,
            output: Output::default(),
            outcome: UrlOutcome::Fetched,
            links: Links::default(),
            reading: Reading::default(),
            is_listing: false,
            held: Vec::new(),
        })
    }

    /// Applies the rules, and extracts the content and the metadata.
    pub(super) async fn extract(
        &self,
        plan: &Plan<'_>,
        page: &mut Page,
        draft: &mut Draft,
    ) -> Result<(), Stop> {
        if !page.has_content {
            return Ok(());
        }

        let mut with = self.comparer.comparison(plan);
        with.is_partial = page.rendered.as_ref().is_some_and(|it| it.is_partial)
            || matches!(page.verdict, Verdict::Fail(_));
        let rules = if page.verdict == Verdict::Page { page.rules.clone() } else { None };
        let started = Instant::now();
        page.output = self.extractor.extract(rules, plan, &page.response, &draft.page.fetched_at, with).await;
        self.slot_times.add(Bottleneck::Extraction, started.elapsed());

        // A page whose callback has failed gives neither items nor links, so that a retry repeats nothing.
        let Some(failure) = page.output.call_failure.take() else { return Ok(()) };
        let code = if failure.is_lost { ErrorCode::Handler } else { ErrorCode::Callback };
        if failure.is_lost
            && let Stop::Again(again) = self.repeat(plan, code, Ok(page.response.clone()))
        {
            return Err(again.into());
        }

        draft.evidence.symptom = Some(Symptom::Handler);
        self.reporter.warn("callbacks", format!("{}: {}", plan.work.task.url, failure.cause));
        draft.diagnostics.lose(Kind::Page(code), failure.cause);
        if let Some(traceback) = failure.traceback {
            draft.diagnostics.note(traceback);
        }
        let end = End::Answered(UrlOutcome::Fetched, Some(code));
        let finding = Finding::new(end, Some(page.response.clone()));
        Err(Stop::Ended(Box::new(Finding { rendered: page.rendered.take(), ..finding })))
    }

    /// Decides how the page's listing goes on, and which of its links are followed.
    pub(super) fn read_links(
        &self,
        plan: &Plan<'_>,
        source: &Source<'_>,
        page: &mut Page,
        draft: &mut Draft,
    ) {
        let Page { response, output, .. } = page;
        let rules = page.rules.as_deref();
        let rendered = page.rendered.as_deref();
        let is_stub = page.verdict != Verdict::Page;

        let listed = match rules {
            Some(rules) if page.has_content && !is_stub => {
                self.comparer.ends.judge(plan, rules, &response.body, output)
            }
            _ => None,
        };
        page.reading.listing = listings::review(output);
        // The response may stay the same while its DOM changes.
        page.reading.listing.reads_again |= rendered.is_some_and(|it| it.fetched.is_some());

        let leads_walk =
            self.links.walks && output.found.extraction.follow.len() + output.found.requests.len() > 0;
        page.reading.listing.reads_again |= leads_walk || self.may_lift_reservation(draft);
        let results = RuleResults {
            links: &output.found.extraction.follow,
            requests: &output.found.requests,
            next_page: output.found.next_page.as_ref(),
            paginates: output.found.next_page.is_some()
                || output.found.listings.iter().any(|page| page.ending.is_some() && page.layout.is_some())
                || plan.request().paging.is_some(),
            only: rules.map(|version| &version.rules).filter(|rules| rules.follow_only()),
            rules: rules.map(|version| &version.rules),
            data_hash: output.data_hash,
            unchanged: !leads_walk
                && !output.found.depends_on_headers
                && reading::is_processed(plan, rules, response, draft),
            links_only: plan.is_links_only(),
            navigation: rendered.and_then(|it| it.navigation.as_ref()),
            requested: rendered.map_or(&[], |it| &it.assets),
            is_reserved: false,
            is_stub,
            is_product: output.found.extraction.counts.iter().any(|(_, counts)| counts.items > 0)
                && rules.is_some_and(|version| version.rules.reads_only_products()),
            lists_known: rules.is_some_and(RuleVersion::has_keys),
        };
        (page.outcome, page.links) = s5_extract::read_links(source, response, results, draft, &self.reporter);

        report_refused(source, output, draft);
        let had_trap = results.unchanged && plan.memory.body.as_ref().is_some_and(|body| body.has_trap);
        if had_trap || draft.page.links.trap > 0 {
            draft.diagnostics.omit(Omission::Trap);
        }
        if let Some(rules) = rules {
            page.is_listing = listed.is_some() || self.comparer.ends.expected(plan, rules).is_some();
            let mut found = Found::new(plan, rules, output, listed, &page.links, draft, self.consumer);
            found.is_partial |= rendered.is_some_and(|it| it.is_partial);
            page.reading.found = Some(Box::new(found));
        }
        page.reading.missed = std::mem::take(&mut output.missed);
    }

    /// Drops the items whose keys belong to other pages, and counts the rest.
    pub(super) async fn claim_keys(
        &self,
        plan: &Plan<'_>,
        page: &mut Page,
        deferral: &mut Option<Deferral>,
        draft: &mut Draft,
    ) -> Result<(), Again> {
        if plan.is_links_only() {
            return Ok(());
        }

        if !page.output.held.is_empty()
            && let Some(rules) = &page.rules
        {
            if let Some(deferral) = deferral {
                deferral.has_links = !page.links.messages.is_empty() || page.links.leads_to.is_some();
            }
            let keeps_slot = deferral.is_none();
            let marks = self.comparer.marks_changes(plan);
            let started = Instant::now();
            page.held =
                Box::pin(self.keys.claim(plan, rules, marks, page.is_listing, &mut page.output, deferral))
                    .await?;
            if keeps_slot {
                self.slot_times.add(Bottleneck::Disk, started.elapsed());
            }
        }

        if let Some(rule) = page.output.collisions.first() {
            let cause =
                format!("an item of rule `{rule}` is dropped, because a different one has the same key");
            draft.diagnostics.summarize(Kind::KeyShared, cause);
        }
        page.output.discount_duplicates();
        draft.optional.duplicate_items = Some(page.output.duplicates.len()).filter(|count| *count > 0);
        self.extractor.count(&page.output);
        Ok(())
    }

    /// Moves the results of a page into its draft, and gives what the comparison needs.
    pub(super) fn finding(
        &self,
        plan: &Plan<'_>,
        source: &Source<'_>,
        page: Page,
        draft: &mut Draft,
    ) -> Finding {
        let Page { response, rendered, mut output, mut links, mut reading, .. } = page;
        let rules = page.rules.as_deref();
        reading.body = reading::body(plan, rules, &draft.page, &response, &output, reading.listing);
        if page.has_content
            && rules.is_some()
            && let Some(body) = &mut reading.body
        {
            body.items = Some(std::mem::take(&mut output.digests));
        }
        let has_results = output.found.extraction.counts.iter().any(|(_, counts)| counts.items > 0)
            || !links.messages.is_empty();
        let has_unkeyed_items = output.found.extraction.counts.iter().any(|(name, counts)| {
            counts.items > 0 && rules.and_then(|it| it.profile(name)).is_some_and(|rule| rule.key.is_empty())
        });
        s5_extract::keep(output, plan, draft, &self.reporter);
        links.messages.extend(self.downloads.request_files(source, page.held, draft));

        match &rendered {
            Some(rendered) => rendered.describe(&mut draft.page),
            None if self.renderer.is_none() => {
                rendered::report_shell(plan, &response, has_results, draft, &self.reporter)
            }
            None => {}
        }
        if let Some(body) = &mut reading.body {
            body.has_trap = draft.diagnostics.omissions().any(|omission| omission == Omission::Trap);
            if draft.evidence.content == Some(SHELL) {
                // A 304 would not show that it is still empty.
                (body.etag, body.last_modified) = (None, None);
            }
        }
        self.reporter.warn_of_dead_end(plan.work, &draft.page);
        if page.has_content && !plan.is_links_only() {
            if self.advice.on_page(plan, &draft.page) && has_unkeyed_items {
                let cause =
                    "the site serves this page with and without www or TLS, so its items have two rows each";
                draft.diagnostics.summarize(Kind::Twins, cause);
            }
            if let Some(text) = self.links.prefix_warning(plan.work, None) {
                self.reporter.warn("prefixes", text);
            }
        }

        let error = self.error_of(plan, &response, draft).or(rendered.as_ref().and_then(|it| it.error));
        let end = End::Answered(page.outcome, error);
        Finding { end, response: Some(response), rendered, links, reading, file: None }
    }

    /// The `error` of a page's record. A body that only lacks its end has none, but has a shortfall.
    fn error_of(&self, plan: &Plan<'_>, response: &Fetched, draft: &mut Draft) -> Option<ErrorCode> {
        if draft.is_past_end {
            draft.diagnostics.note("the listing has ended on the page before");
            return None;
        }
        let is_confirmed = response.status == StatusCode::NOT_MODIFIED && plan.conditional.is_some();
        if !is_confirmed && !self.requester.is_success(response.status) {
            return Some(ErrorCode::Status(response.status.as_u16()));
        }
        let cut = s3_judge::lost_end(response)?;
        draft.diagnostics.add_error(ErrorCode::Body(cut));
        matches!(cut, Cut::Framing | Cut::Damaged | Cut::UnknownCoding).then_some(ErrorCode::Body(cut))
    }
}

/// A link may lead anywhere, but a request that code has built is meant to be made.
pub(super) fn report_refused(source: &Source<'_>, output: &Output, draft: &mut Draft) {
    if !draft.skips.counts.contains_key(&SkipReason::Scope) {
        return;
    }
    for url in output.built_urls.iter().flat_map(|url| source.rules.parse(url)) {
        if !source.scope(&url).is_in() && !source.rules.is_excluded(&url) {
            return draft.diagnostics.lose(
                Kind::OutOfScope,
                format!("a callback's request to {} is outside the scope", host_key(&url)),
            );
        }
    }
}
