//! Takes the entries of a sitemap or feed as links.

use std::{borrow::Cow, collections::HashSet};

use dolomedes_document::sitemap::{self, SitemapFormat, SitemapLimits};
use dolomedes_rules::RuleSet;
use dolomedes_sink::record::SkipReason;
use url::Url;

use super::LinkCollector;
use crate::model::{shortfall::Kind, task::TaskKind};

/// Maximum total size of the outlink messages. A sitemap has absolute URLs and may be 50 MiB long.
const SITEMAP_OUTLINK_BYTES: usize = 96 << 20;

impl LinkCollector<'_> {
    pub(super) fn sitemap(&mut self, url: &Url, body: &[u8], nesting: u8) {
        let (mut entries, mut listed) = (Vec::new(), HashSet::new());
        let report = sitemap::read(body, &SitemapLimits::default(), |entry| {
            // Each translation is listed once for every other.
            if listed.insert(self.rules.fingerprint(&entry.loc)) || entry.lastmod.is_some() {
                entries.push((entry.loc, entry.lastmod));
            }
        });
        if report.entries == 0 && (report.errors > 0 || report.format == SitemapFormat::Unknown) {
            self.shortfalls.add(Kind::Sitemap, "it is no sitemap, or none of its entries can be read");
            self.warn(
                "sitemaps",
                format!("the sitemap {url} cannot be read, so the pages that only it lists are missing"),
            );
        }
        self.outlink_room = SITEMAP_OUTLINK_BYTES;
        let nested = report.format == SitemapFormat::Index;
        self.record.links.found = report.entries;
        if report.errors > 0 {
            self.lose(Kind::Sitemap, &format!("{} entries of the sitemap cannot be read", report.errors));
        }
        if report.cap.is_some() {
            self.lose(Kind::Sitemap, "the sitemap exceeds a parsing limit; the rest was ignored");
        }
        if report.broken {
            self.lose(
                Kind::Sitemap,
                "the sitemap's gzip stream is corrupt; only the entries before the error were read",
            );
        }
        let kind = match nested {
            true if nesting >= sitemap::MAX_DEPTH => {
                return self.lose(Kind::Sitemap, "sitemap indexes are nested too deeply");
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
        for (loc, lastmod) in entries {
            let link: Cow<'_, str> = match url.join(&loc) {
                Ok(absolute) => String::from(absolute).into(),
                Err(_) => loc.into(),
            };
            let is_unwanted =
                |rules: &RuleSet| !nested && Url::parse(&link).is_ok_and(|url| !rules.wants(&url));
            match withheld.or(self.follow.only.is_some_and(is_unwanted).then_some(SkipReason::FollowOnly)) {
                _ if is_linked && self.nofollow_page => self.nofollow(&link),
                Some(reason) => self.withhold(&link, reason),
                None => self.take(&link, self.source.link(&link, depth, kind, lastmod.as_deref())),
            }
        }
    }
}
