//! The links that `--assets` follows.

use std::collections::HashSet;

use dolomedes_document::scan::{self, Syntax, links::MAX_LINKS};
use dolomedes_document::url::AsWritten as _;
use dolomedes_sink::record::SkipReason;
use url::Url;

use super::LinkCollector;
use crate::{config::Preset, model::shortfall::Kind};

impl LinkCollector<'_> {
    pub(super) fn wants_assets(&self) -> bool {
        self.rules.assets && !self.follow.is_reserved
    }

    /// Takes what a style sheet, a script or an SVG image refers to.
    pub(super) fn assets_of_file(&mut self, url: &Url, media_type: &str, body: &[u8]) {
        if !self.wants_assets() {
            return;
        }
        let text = || encoding_rs::UTF_8.decode(body).0;
        let named = match media_type {
            "text/css" => scan::css::style_sheet(&text()),
            // `check` names the place of each broken link, and stores only pages and style sheets for that.
            _ if self.rules.checks() => return,
            "image/svg+xml" => scan::css::page(&text(), Syntax::Xml),
            _ if media_type.ends_with("javascript") || media_type.ends_with("ecmascript") => {
                scan::script::imports(&text(), url.path())
            }
            _ => return,
        };
        self.assets(named.len(), named.iter().filter_map(|it| url.join_as_written(it).ok()));
    }

    /// Takes the resources of a page or file, whatever its depth. `uncounted` of them are not yet in `links.found`.
    pub(super) fn assets(&mut self, uncounted: usize, urls: impl Iterator<Item = Url>) {
        let links = &mut self.record.links;
        links.found = links.found.saturating_add(u32::try_from(uncounted).unwrap_or(u32::MAX));
        if uncounted >= MAX_LINKS {
            self.diagnostics.lose(Kind::Links, "the page has too many links; the rest were ignored");
        }
        let is_for_copy = self.rules.reach.preset == Some(Preset::Copy);
        let mut taken = HashSet::new();
        for url in urls.filter(|url| taken.insert(self.rules.fingerprint(url.as_str()))) {
            if self.rules.reach.preset.as_ref().is_some_and(|preset| !preset.wants_asset(&url)) {
                continue;
            }
            // A page of a copy needs its assets, whatever it asks of search engines.
            if self.nofollow_page && !is_for_copy {
                self.nofollow(url.as_str());
            } else if self.follow.only.is_some() {
                self.withhold(url.as_str(), SkipReason::FollowOnly);
            } else {
                self.take(url.as_str(), self.source.asset(url.as_str()));
            }
        }
        if is_for_copy {
            // Of two messages for one URL, the first counts.
            self.outlinks.sort_by_key(|message| std::cmp::Reverse(message.priority));
        }
    }
}
