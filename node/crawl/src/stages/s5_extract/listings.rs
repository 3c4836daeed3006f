//! What the results of rules mean for the page's next visit.

use dolomedes_items::Output;

use crate::{stages::s1_plan::Plan, status::reporter::Reporter};

#[derive(Clone, Copy, Default)]
pub(crate) struct Listing {
    /// Whether the page makes requests that run only when it is read.
    pub makes_requests: bool,
    /// Whether the same body may give other results next time, so that a 304 would not do.
    pub reads_again: bool,
    /// Whether the extraction had a problem, so that the listing may go on as it did before.
    pub may_lack_next_page: bool,
}

pub(crate) fn review(output: &mut Output) -> Listing {
    let next = output.found.next_page.as_ref();
    // A cursor in the URL is a plain link to the engine, but a recrawl must not repeat an old one.
    if let Some(next) = next
        && next.request.is_plain()
    {
        output.found.extraction.follow.retain(|link| link.url != next.url);
        output.found.requests.push(next.clone());
    }
    let mut has_dependents = false;
    for planned in &output.found.requests {
        has_dependents |=
            planned.request.depends_on_page() && !next.is_some_and(|next| next.is_same(planned));
    }
    let keyed = output.held.iter().filter(|item| item.key.is_some()).count();
    let has_files = output.held.iter().any(|item| item.next_file().is_some());
    Listing {
        makes_requests: has_dependents || next.is_some(),
        // A key may move to another page, a file or header may change, and a listing's end depends on the pages before it.
        reads_again: keyed > 1
            || has_files
            || output.found.repeats.is_some()
            || output.found.depends_on_headers,
        may_lack_next_page: next.is_none() && (output.failed || output.may_lack_content()),
    }
}

/// The redirect of a plain link does not remember the URL that had the parameter.
pub(super) fn warn_of_redirect(output: &Output, plan: &Plan<'_>, reporter: &Reporter) {
    let Some(next) = output.found.next_page.as_ref().filter(|next| next.request.paging.is_some()) else {
        return;
    };
    let url = &plan.work.task.url;
    if plan.work.task.via.is_empty() || url.contains('?') || !plan.request().is_plain() {
        return;
    }
    let last_segment = url.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    if last_segment.contains(|c: char| c.is_ascii_digit())
        && next.url.as_str().starts_with(&format!("{url}?"))
    {
        let text = format!(
            "a listing was redirected to {url}, where `param` may have no effect; if it ends early, use `paginate` with `url`"
        );
        reporter.warn("listings", text);
    }
}
