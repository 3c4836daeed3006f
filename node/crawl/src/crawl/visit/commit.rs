//! Stages 6 and 7 of a visit: the comparison with the last one, and the record.
//!
//! Every visit ends here, so this is where `--purpose` removes a reserved response, before the spool or any sink sees it.

use dolomedes_fetch::Fetched;
use dolomedes_items::Comparison;
use dolomedes_options::clock::wall_ms;
use dolomedes_sink::record::{Exchange, Extras, UrlOutcome};
use url::Position;

use super::{Finding, Stages};
use crate::{
    model::error_code::ErrorCode,
    stages::{
        Again, Draft, End,
        s1_plan::Plan,
        s2_send::archive,
        s7_commit::{
            bodies,
            record::{Parts, Visited},
        },
    },
};

impl Stages {
    /// Compares a finding with the last visit, and makes its record.
    pub(super) async fn commit(
        &self,
        plan: &mut Plan<'_>,
        mut finding: Finding,
        draft: &mut Draft,
    ) -> Visited {
        self.drop_reserved(plan, &mut finding, draft);
        if !plan.request().errback.is_empty() && !draft.is_reserved {
            Box::pin(self.call_errback(plan, &mut finding, draft)).await;
        }
        let Finding { end, mut response, rendered, mut links, mut reading, file } = finding;
        if plan.is_links_only() {
            return Box::pin(self.recorder.keep_links(plan, end, links)).await;
        }

        if plan.work.task.is_seed() && end.is_unreachable() {
            self.reporter.watch.dead_seeds.count();
        }
        draft.page.outcome = end.outcome().as_str().into();
        draft.page.error = end.error().map(ErrorCode::text);
        self.review_end(plan, end, draft);
        draft.evidence.may_be_action = self.may_be_action(plan, &links, draft);

        let room = response.as_ref().and_then(|response| response.room.clone());
        let mut extras = Box::<Extras>::default();
        extras.file = self.downloads.settle(plan, response.as_ref(), file, &mut links, draft);

        if let Some(preset) = &self.links.reach.preset {
            draft.optional.external = plan.source(&self.links, self.reporter.now_ms()).is_external();
            extras.file =
                response.as_ref().and_then(|response| bodies::keep(preset, &plan.work.url, response, draft));
        }
        if end == End::Answered(UrlOutcome::Fetched, None) {
            self.links.working.insert(plan.identity);
        }
        // A page that has given items before keeps those.
        if let Some(cause) = draft.page.error.as_ref().filter(|_| draft.items.is_empty())
            && let Some(rules) = self.extractor.current()
            && rules.rules.keeps_failed(&plan.work.url, plan.request())
            && !plan.is_last()
            && plan.memory.body.is_none()
        {
            let with = Comparison { failure: Some(cause.to_string()), ..self.comparer.comparison(plan) };
            draft.items =
                Box::pin(self.extractor.extract_failed(rules, plan, &draft.page.fetched_at, with)).await;
        }

        let mut digest = None;
        if let Some(rendered) = rendered {
            digest = rendered.fetched_digest();
            response = rendered.fetched.or(response);
            extras.file = rendered.screenshot.or(extras.file.take());
            extras.rendering = rendered.archived;
        }
        if let (Some(large_bodies), Some(response)) = (&self.large_bodies, &mut response)
            && let Err(error) = large_bodies.attach(response, &mut extras, draft)
        {
            self.reporter.warn("large bodies", error.to_string());
            return Again { after_ms: 60_000, is_free: false, ..Again::now("disk") }.into();
        }

        let mut exchange = response.and_then(|response| self.archive(plan, response));
        let rules = self.extractor.current();
        draft.has_cookies = self.links.walks && self.requester.has_cookies(plan.requested());
        let inventory =
            self.comparer.take_inventory(plan, rules.as_deref(), end, &mut reading, &mut links, draft);
        let archived = exchange.as_ref().map(|exchange| (exchange, extras.large_body.as_ref()));
        let mut compared = self.comparer.compare(plan, inventory, reading, &links, archived, draft);
        if let Some(exchange) = &mut exchange {
            exchange.decoded_digest = digest.or_else(|| draft.page.digest.clone());
        }

        let missed = std::mem::take(&mut compared.missed);
        if !missed.is_empty()
            && let Err(again) = Box::pin(self.keys.report_missed(plan, missed)).await
        {
            return again.into();
        }

        let mut visited = self.recorder.record(plan, Parts { end, links, compared, exchange, extras }, draft);
        if let Some(record) = &mut visited.record {
            record._room = room;
        }
        visited
    }

    /// The page's exchange for the WARC sink, if it was kept.
    fn archive(&self, plan: &Plan<'_>, response: Fetched) -> Option<Exchange> {
        response.wire.as_ref()?;
        let url = &plan.requested()[..Position::AfterQuery];
        let body = plan.request().wire_body();
        let exchange = archive::exchange(&self.requester, response, url, &body, wall_ms())?;
        let task = &plan.work.task;
        Some(Exchange { via: task.referrer_url().map(str::to_owned), depth: task.depth, ..exchange })
    }
}
