//! Takes the entries of a sitemap or feed as links.

use std::collections::HashSet;

use dolomedes_document::url::AsWritten as _;
use dolomedes_document::{
    scan::{self, CharsetHints, links::MAX_LINKS},
    sitemap::{self, Found, SitemapFormat, SitemapLimits},
};
use dolomedes_rules::RuleSet;
use dolomedes_sink::record::SkipReason;
use url::Url;

use super::LinkCollector;
use crate::model::{shortfall::Kind, task::TaskKind};

/// Maximum total size of the outlink messages. A sitemap has absolute URLs and may be 50 MiB long.
const SITEMAP_OUTLINK_BYTES: usize = 96 << 20;

impl LinkCollector<'_> {
    /// `charset` is that of the response's header.
    pub(super) fn sitemap(&mut self, url: &Url, body: &[u8], charset: Option<&str>, nesting: u8) {
        let mut entries = Vec::new();
        let mut listed = HashSet::new();
        let mut enclosures = Vec::new();
        let mut inline = 0;
        let mut invalid = 0;
        let mut report = sitemap::read(body, Some(url), charset, &SitemapLimits::default(), &mut |found| {
            match found {
                // Each translation is listed once for every other.
                Found::Entry(entry)
                    if !listed.insert(self.rules.fingerprint(&entry.loc)) && entry.lastmod.is_none() => {}
                Found::Entry(entry) if url.join(&entry.loc).is_err() => invalid += 1,
                Found::Entry(entry) => entries.push((entry.loc, entry.lastmod)),
                Found::Enclosure(address) if enclosures.len() < MAX_LINKS => enclosures.push(address),
                Found::Enclosure(_) => {}
                Found::Inline => inline += 1,
            }
        });
        report.errors += invalid;
        let is_feed = matches!(report.format, SitemapFormat::Rss | SitemapFormat::Atom);
        let noun = if is_feed { "feed" } else { "sitemap" };
        if report.entries == 0 && (report.errors > 0 || report.format == SitemapFormat::Unknown) {
            self.diagnostics
                .summarize(Kind::Sitemap, "it is no sitemap or feed, or none of its entries can be read");
            self.diagnostics.warn(
                "sitemaps",
                format!("the {noun} {url} cannot be read, so the pages that only it lists are missing"),
            );
        }
        self.outlink_room = SITEMAP_OUTLINK_BYTES;
        let nested = report.format == SitemapFormat::Index;
        self.record.links.found = report.entries;
        if report.errors > 0 {
            let cause = format!("{} entries of the {noun} cannot be read, or it is cut off", report.errors);
            self.diagnostics.lose(Kind::Sitemap, cause);
        }
        if report.cap.is_some() {
            self.diagnostics
                .lose(Kind::Sitemap, format!("the {noun} exceeds a parsing limit; the rest was ignored"));
        }
        if report.broken {
            self.diagnostics.lose(
                Kind::Sitemap,
                "the sitemap's gzip stream is corrupt; only the entries before the error were read",
            );
        }
        let kind = match nested {
            true if nesting >= sitemap::MAX_DEPTH => {
                return self.diagnostics.lose(Kind::Sitemap, "sitemap indexes are nested too deeply");
            }
            true => TaskKind::Sitemap { nesting: nesting + 1 },
            false => TaskKind::Page,
        };
        let depth = match (report.format, self.task.kind) {
            (SitemapFormat::Index, _) => self.task.depth,
            // A sitemap's pages count as linked from a seed; the entries of a linked feed are ordinary links.
            (SitemapFormat::UrlSet, _) | (_, TaskKind::Sitemap { .. }) => 1,
            _ => self.task.depth + 1,
        };
        let is_linked = self.task.kind == TaskKind::Page && !self.task.is_seed();
        let is_too_deep = !nested && self.rules.max_depth.is_some_and(|most| depth > most);
        let withheld = is_too_deep.then_some(SkipReason::Depth).or(self.withheld().filter(|_| is_linked));
        self.has_links = true;
        // The pages that are leased already know nothing of these dates.
        self.go_first = !is_feed && entries.iter().any(|(_, date)| date.is_some());
        if inline > 0 {
            self.tell(
                entries.is_empty(),
                format!("{inline} entries of the feed {url} have no page; a rule can read their text"),
            );
        }
        if self.rules.assets && !enclosures.is_empty() {
            self.assets(
                enclosures.len(),
                enclosures.iter().filter_map(|address| url.join_as_written(address).ok()),
            );
        } else if !enclosures.is_empty() {
            let text = format!("the feed {url} has {} enclosures; --assets fetches them", enclosures.len());
            self.tell(listed.len() < enclosures.len().min(2), text);
        }
        for (loc, lastmod) in entries {
            let Ok(target) = url.join_as_written(&loc) else { continue };
            let link = target.as_str();
            let is_unwanted = |rules: &RuleSet| !nested && !rules.wants(&target);
            let withheld = withheld.or_else(|| self.excluded(link));
            match withheld.or(self.follow.only.is_some_and(is_unwanted).then_some(SkipReason::FollowOnly)) {
                _ if is_linked && self.nofollow_page => self.nofollow(link),
                Some(reason) => self.withhold(link, reason),
                None => self.take(link, self.source.link(link, depth, kind, lastmod.as_deref())),
            }
        }
    }

    /// Takes the links of an `llms.txt`, which lists a site's pages in Markdown.
    pub(super) fn llms_txt(&mut self, url: &Url, body: &[u8], charset: Option<&str>) {
        let text = scan::decode(body, CharsetHints { header: charset, tld: None, is_xml: false });
        if let Err(error) = sitemap::check_markdown(&text.text) {
            return self.lose_links(&error.to_string());
        }
        let withheld = self.withheld();
        for (count, link) in sitemap::markdown_links(&text.text).enumerate() {
            if count == MAX_LINKS {
                return self.lose_links("the page has too many links; the rest were ignored");
            }
            let Ok(mut target) = url.join_as_written(&link) else { continue };
            target.set_fragment(None);
            self.record.links.found = self.record.links.found.saturating_add(1);
            self.link(target.as_str(), false, withheld);
        }
    }

    /// A note on a feed. It is also a warning if a seed has nothing else, and no rule reads it.
    fn tell(&mut self, has_nothing_else: bool, text: String) {
        if has_nothing_else && self.task.is_seed() && self.follow.data_hash.is_none() {
            self.diagnostics.warn("feeds", text);
        } else {
            self.diagnostics.note(text);
        }
    }
}
