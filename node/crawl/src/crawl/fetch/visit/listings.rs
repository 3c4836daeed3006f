//! What the results of rules mean for the page's next visit.

use dolomedes_rules::Planned;
use dolomedes_sink::items::Output;

use super::{Visitor, record::Draft};

impl Visitor {
    pub(super) fn review_results(&self, output: &mut Output, record: &mut Draft) {
        // A cursor in the URL is a plain link to the engine, but a recrawl must not repeat an old one.
        if let Some(next) =
            output.next_page.as_ref().filter(|next| next.request.is_plain() && self.rules.has_rounds)
        {
            output.rest.follow.retain(|link| link.url != next.url);
            output.requests.push(next.clone());
        }
        let is_next = |planned: &&_| output.next_page.as_ref().is_some_and(|next| next.is_same(planned));
        let has_dependents =
            output.requests.iter().filter(|it| !is_next(it)).any(|it| it.request.depends_on_page());
        if has_dependents && self.run.only_changes && record.tracking.round() > 0 {
            let text = "items of requests with carried values or a body are not marked `gone` when no page makes the request any more";
            self.watch.warn("recrawls", &self.job, self.clock.now_ms(), text.to_owned());
        }
        // The redirect of a plain link does not remember the URL that had the parameter.
        let page = &record.page;
        if page.hops > 0 && !page.url.contains('?') && record.tracking.request().is_plain() {
            let is_on_target = |next: &Planned| {
                next.request.paging.is_some() && next.url.as_str().starts_with(&format!("{}?", page.url))
            };
            let is_numbered = page
                .url
                .trim_end_matches('/')
                .rsplit('/')
                .next()
                .is_some_and(|it| it.contains(|c: char| c.is_ascii_digit()));
            if is_numbered && output.next_page.as_ref().is_some_and(is_on_target) {
                let text = format!(
                    "a listing was redirected to {}, where `param` may have no effect; if it ends early, use `paginate` with `url`",
                    page.url
                );
                self.watch.warn("listings", &self.job, self.clock.now_ms(), text);
            }
        }
        let keyed = output.held.iter().filter(|item| item.key.is_some()).count();
        let tracking = &mut record.tracking;
        tracking.makes_requests = has_dependents || output.next_page.is_some();
        // A key may move to another page, a file may change, and a listing's end depends on the pages before it.
        tracking.reads_again |= keyed > 1
            || output.repeats.is_some()
            || output.held.iter().any(|item| item.next_file().is_some());
        tracking.may_lack_next_page =
            output.next_page.is_none() && (output.failed || !output.rest.notes.is_empty());
        record.optional.request.iter_mut().for_each(|shown| shown.repeats = output.repeats.take());
    }
}
