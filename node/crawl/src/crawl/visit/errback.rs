//! Calls the errback of a request that has failed for good.

use std::sync::Arc;

use dolomedes_items::{Comparison, Input, Pending};
use dolomedes_rules::{Planned, Request};
use dolomedes_sink::record::SkipReason;

use super::{Finding, Stages, read::report_refused};
use crate::{
    links::rules::LinkVerdict,
    model::{error_code::ErrorCode, shortfall::Kind},
    stages::{Draft, s1_plan::Plan, s3_judge::input_of},
};

impl Stages {
    /// Adds its items and requests to a visit, unless the request's own callback has got the page.
    pub(super) async fn call_errback(&self, plan: &Plan<'_>, finding: &mut Finding, draft: &mut Draft) {
        let Some(code) = finding.end.error() else { return };
        let was_read = matches!(code, ErrorCode::Callback | ErrorCode::Handler) || !draft.items.is_empty();
        if was_read || plan.is_last() || plan.is_links_only() {
            return;
        }

        let url = &plan.work.url;
        let request = Arc::new(Request {
            rules: vec![plan.request().errback.clone()],
            ..Request::clone(plan.request())
        });
        let mut input = match &finding.response {
            Some(response) => input_of(url, &request, response, &draft.page.fetched_at),
            None => Input {
                request,
                status: None,
                fetched_at: draft.page.fetched_at.clone(),
                ..Input::new(url.clone(), None, Default::default())
            },
        };
        input.error = Some(code.text().into());
        let with = Comparison {
            last: plan.memory.errback_items.clone().unwrap_or_default(),
            ..self.comparer.comparison(plan)
        };
        let mut output = Pending::start(input, self.extractor.current(), None, false, with).finish().await;
        draft.diagnostics.add_problems(&output.found.problems);
        output.settle_offline(&mut Default::default());

        let source = plan.source(&self.links, self.reporter.now_ms());
        let mut requests = std::mem::take(&mut output.found.requests);
        for link in output.found.extraction.follow.drain(..) {
            requests.push(Planned {
                url: link.url,
                priority: link.priority,
                request: Request::default(),
                is_link: true,
            });
        }
        let is_deepest = self.links.max_depth.is_some_and(|most| plan.work.task.depth >= most);
        let found = finding.reading.found.get_or_insert_default();
        for planned in requests {
            let verdict = if is_deepest {
                LinkVerdict::Skipped(SkipReason::Depth)
            } else {
                source.built(&planned, false)
            };
            match verdict {
                LinkVerdict::New(message) => {
                    found.add_link(message.fingerprint);
                    finding.links.messages.push(message);
                }
                LinkVerdict::Known(fingerprint) => found.add_link(Some(fingerprint)),
                LinkVerdict::Skipped(SkipReason::TooLong) => {
                    draft.diagnostics.lose(Kind::Links, "a request of the errback is too large")
                }
                LinkVerdict::Skipped(reason) => draft.skips.add(&source, planned.url.as_str(), reason, None),
                LinkVerdict::Unusable => {}
            }
        }
        report_refused(&source, &output, draft);
        draft.items = output.lines;
        finding.reading.errback_items = Some(output.digests);
    }
}
