//! What is remembered of a body, and when that spares the next visit its work. A core.

use dolomedes_fetch::Fetched;
use dolomedes_items::{Missed, Output, RuleVersion};
use dolomedes_sink::record::PageRecord;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    model::memory::Body,
    stages::{Draft, s1_plan::Plan, s5_extract::listings::Listing},
};

const ROBOTS_TAG: &str = "x-robots-tag";

/// What a page gave.
#[derive(Default)]
pub(crate) struct Reading {
    /// `None` if no body was read.
    pub body: Option<Box<Body>>,
    pub listing: Listing,
    /// For its inventory.
    pub found: Option<Box<super::inventory::Found>>,
    /// The items of the last visit that it lacks.
    pub missed: Vec<Missed>,
    pub errback_items: Option<dolomedes_items::Digests>,
}

/// Whether the last visit has done all that there is to do with this body.
pub(crate) fn is_processed(
    plan: &Plan<'_>,
    rules: Option<&RuleVersion>,
    response: &Fetched,
    draft: &Draft,
) -> bool {
    let Some(last) = plan.processed(rules) else { return false };
    (last.context.is_none() || last.headers == headers_hash(response))
        && Body::parse_digest(&draft.digest(response)).as_ref() == Some(&last.digest)
}

/// The memory of a body, without its items.
pub(crate) fn body(
    plan: &Plan<'_>,
    rules: Option<&RuleVersion>,
    record: &PageRecord,
    response: &Fetched,
    output: &Output,
    listing: Listing,
) -> Option<Box<Body>> {
    let digest = Body::parse_digest(record.digest.as_deref()?).filter(|_| !output.failed)?;
    let mut body = Box::new(Body {
        digest,
        headers: headers_hash(response),
        generation: plan.generation,
        ..Body::default()
    });
    body.content = output.found.extraction.content.as_ref().map(|content| xxh3_64(content.as_bytes()));
    if record.truncated || output.may_lack_content() {
        return Some(body);
    }
    body.context = Some(plan.context(rules));
    // A 304 would neither repeat a meta refresh nor show that a header's `nofollow` is gone, nor warn of a seed's.
    let hides_links = record.redirect_to.is_some()
        || record.robots.nofollow
            && (response.headers.contains_key(ROBOTS_TAG)
                || plan.work.task.is_seed() && record.links.nofollow > 0);
    if !(hides_links || listing.makes_requests || listing.reads_again || plan.request().depends_on_page()) {
        body.etag = Body::validator(&record.etag);
        body.last_modified = Body::validator(&record.last_modified);
    }
    Some(body)
}

/// The hash of the response headers that decide which links a body yields.
fn headers_hash(response: &Fetched) -> u64 {
    let values =
        ["content-type", "link", ROBOTS_TAG].into_iter().flat_map(|name| response.headers.get_all(name));
    values.fold(0, |hash, value| xxh3_64_with_seed(value.as_bytes(), hash))
}
