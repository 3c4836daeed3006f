//! Stage 5: reads the items, the content and the links of a page.

mod days;
pub(crate) mod extractor;
pub(crate) mod listings;
pub(crate) mod outline;
pub(crate) mod page;

use dolomedes_document::scan::{ContentType, DocumentKind};
use dolomedes_fetch::{Cut, Fetched};
use dolomedes_items::Output;
use dolomedes_sink::record::UrlOutcome;

use self::page::{Parsed, RuleResults, parse_response};
use crate::{
    links::rules::Source,
    model::task::TaskKind,
    observe,
    stages::{Draft, Links, s1_plan::Plan},
    status::reporter::Reporter,
};

/// Bodies up to this size are parsed inline. Larger ones would delay the thread's other requests, so they are
/// parsed in a blocking section.
const INLINE_BODY: usize = 256 << 10;

/// Whether a successful response is for the browser and the rules, unlike a download or a sitemap.
pub(crate) fn has_content(source: &Source<'_>, response: &Fetched) -> bool {
    if source.request.download.is_some() {
        return false;
    }
    if source.task.kind == TaskKind::Page {
        return true;
    }
    // A URL is fetched once, so a page or feed that was announced as a sitemap gets its rules now.
    let kind = DocumentKind::of(ContentType::of(&response.headers).as_ref(), &response.body);
    matches!(kind, DocumentKind::Html | DocumentKind::Xhtml | DocumentKind::Feed)
        && source.scope(source.url).is_in()
}

/// Reads the links of a response, and returns whether it is a page or a sitemap.
pub(crate) fn read_links(
    source: &Source<'_>,
    response: &Fetched,
    results: RuleResults<'_>,
    draft: &mut Draft,
    reporter: &Reporter,
) -> (UrlOutcome, Links) {
    let mut parse = || {
        let _span = observe::parse_span();
        parse_response(source, response, results, draft)
    };
    let Parsed { links, is_page } =
        if response.body.len() <= INLINE_BODY { parse() } else { tokio::task::block_in_place(parse) };
    let counts = &draft.page.links;
    let wants_links = source.rules.max_depth != Some(0)
        && (results.only.is_none()
            || draft.page.robots.nofollow && results.links.len() + results.requests.len() > 0);
    if source.task.is_seed() && wants_links && counts.followed == 0 && counts.nofollow > 0 {
        let text = format!(
            "seed {} marks its links `nofollow`, so none is followed; pass --ignore-robots --fresh if the site is yours",
            source.task.url
        );
        reporter.warn("seeds", text);
    }
    if links.depend_on_depth && matches!(response.truncated, Some(Cut::WireSize | Cut::DecodedSize)) {
        let text =
            format!("{} is larger than --max-body, so its last links are not followed", source.task.url);
        reporter.warn("large pages", text);
    }
    (if is_page { UrlOutcome::Fetched } else { UrlOutcome::Sitemap }, links)
}

/// Moves the items, the content and the problems of an extraction into the draft.
pub(crate) fn keep(output: Output, plan: &Plan<'_>, draft: &mut Draft, reporter: &Reporter) {
    listings::warn_of_redirect(&output, plan, reporter);
    draft.diagnostics.add_problems(&output.found.problems);
    if let Some(request) = &mut draft.optional.request {
        request.repeats = output.found.repeats;
    }
    if let Some(content) = &mut draft.optional.content {
        *content = output.found.extraction.content;
    }
    if output.found.metadata.is_some() {
        draft.optional.metadata = output.found.metadata;
    }
    draft.items = output.lines;
    if output.title.is_some() {
        draft.page.title = output.title;
    }
}
