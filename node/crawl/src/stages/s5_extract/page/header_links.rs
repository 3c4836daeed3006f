//! Takes the links in a response's headers.

use dolomedes_document::scan::links::is_data_type;
use dolomedes_document::url::AsWritten as _;
use dolomedes_fetch::link_header;
use http::{HeaderMap, header};
use url::Url;

use super::LinkCollector;

impl LinkCollector<'_> {
    /// `Link` headers (RFC 8288) of the relations that lead to pages.
    pub(super) fn header_links(&mut self, url: &Url, headers: &HeaderMap) {
        if !headers.contains_key(header::LINK) {
            return;
        }
        for link in link_header::links(headers) {
            // With an anchor it is about another resource.
            if link.anchor.is_some() {
                continue;
            }
            let Ok(mut target) = url.join_as_written(&link.target) else { continue };
            target.set_fragment(None);
            if link.has_rel("canonical") && self.record.canonical.is_none() {
                self.record.canonical = Some(target.as_str().to_owned());
            }
            let leads = if link.has_rel("next") {
                !self.follow.paginates
            } else if ["prev", "first", "last"].iter().any(|rel| link.has_rel(rel)) {
                !self.follow.paginates && !self.is_known_first_page(&target)
            } else {
                let is_wanted =
                    self.wants_other_forms() || !link.media_type.as_deref().is_some_and(is_data_type);
                link.has_rel("canonical") || link.has_rel("alternate") && is_wanted
            };
            if leads {
                self.record.links.found += 1;
                self.link(
                    target.as_str(),
                    link.has_rel("nofollow") && !self.rules.ignore_robots,
                    self.withheld(),
                );
            }
        }
    }

    /// Whether `target` only adds the first page's number to a listing that the crawl has without it.
    fn is_known_first_page(&mut self, target: &Url) -> bool {
        let is_first = |pair: &&str| {
            let (name, value) = pair.split_once('=').unwrap_or_default();
            matches!(
                (name, value),
                ("page" | "paged" | "_page" | "page_number", "0" | "1") | ("offset" | "start" | "skip", "0")
            )
        };
        let (numbers, others): (Vec<&str>, Vec<&str>) =
            target.query().unwrap_or_default().split('&').partition(is_first);
        let [number] = numbers[..] else { return false };
        let name = number.split('=').next().unwrap_or_default();
        // Sites respell the other parameters, so the way here counts too.
        let is_unnumbered =
            |url: &Url| url.path() == target.path() && url.query_pairs().all(|(own, _)| own != name);
        let referrer = self.task.referrer_url().and_then(|referrer| Url::parse_as_written(referrer).ok());
        let mut bare = target.clone();
        bare.set_query((!others.is_empty()).then(|| others.join("&")).as_deref());
        let is_known = is_unnumbered(self.source.url)
            || referrer.as_ref().is_some_and(is_unnumbered)
            || self.rules.known.contains(self.rules.fingerprint(bare.as_str()));
        if is_known {
            self.diagnostics.note(format!(
                "the header's link with `{number}` is taken for the page without that parameter"
            ));
        }
        is_known
    }
}
