//! Notices a site that serves its pages under several names: with and without `www.` and TLS. A core.

use dolomedes_sink::record::PageRecord;
use lru::LruCache;
use parking_lot::Mutex;
use url::{Position, Url};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Recent pages that are remembered, and origins with repeated pages.
const MAX_ENTRIES: usize = 16_384;
/// Repeated pages that make an origin a twin. One or two are only stray links.
const MIN_PAGES: u32 = 5;

#[derive(Debug)]
pub(crate) struct Twins {
    state: Mutex<State>,
    /// Whether `--fold-twins` is on.
    is_folding: bool,
}

#[derive(Debug)]
struct State {
    /// The hash of the origin that first served each page.
    origins: LruCache<u64, u64>,
    /// By the hash of an origin, the pages that another has served first.
    repeats: LruCache<u64, u32>,
}

impl Twins {
    pub(crate) fn new(is_folding: bool) -> Self {
        let state = State { origins: LruCache::unbounded(), repeats: LruCache::unbounded() };
        Self { state: Mutex::new(state), is_folding }
    }

    /// Counts a page of a round. If a twin has served it too, returns whether its origin has just turned out to be a twin.
    pub(crate) fn observe(&self, url: &Url, record: &PageRecord, round: u64) -> Option<bool> {
        let origin = &url[..Position::BeforePath];
        let address = without_name(url.as_str());
        // Pages that name their own host differ in their bytes, but not in their canonical URL.
        let canonical = record.canonical.as_deref().filter(|canonical| without_name(canonical) == address);
        let content = canonical.or(record.digest.as_deref())?;
        let page = xxh3_64_with_seed(content.as_bytes(), xxh3_64_with_seed(address.as_bytes(), round));
        let own = xxh3_64(origin.as_bytes());

        let mut state = self.state.lock();
        let first = *state.origins.get_or_insert(page, || own);
        if state.origins.len() > MAX_ENTRIES {
            state.origins.pop_lru();
        }
        if first == own {
            return None;
        }
        if state.repeats.len() > MAX_ENTRIES {
            state.repeats.pop_lru();
        }
        let repeats = state.repeats.get_or_insert_mut(own, || 0);
        *repeats = repeats.saturating_add(1);
        Some(*repeats == MIN_PAGES)
    }

    pub(crate) fn warning(&self, url: &Url) -> String {
        let origin = &url[..Position::BeforePath];
        let remedy = if self.is_folding {
            "give each site one seed, under the name to which it redirects, and add --fresh"
        } else {
            "--fold-twins --fresh fetches each page once"
        };
        format!(
            "{origin} serves the same pages as its twin with or without www or TLS, so the output has duplicates; \
                 {remedy}"
        )
    }
}

/// A URL without its scheme and `www.`.
fn without_name(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.trim_prefix("www.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twins_have_equal_bodies_or_canonical_urls_in_one_round() {
        for (other, is_same_body, has_canonical, round, warnings) in [
            ("http://www.a.test", true, false, 0, 1),
            ("http://a.test", false, true, 0, 1),
            ("http://a.test", false, false, 0, 0),
            ("http://a.test", true, true, 1, 0),
            ("https://b.test", true, true, 0, 0),
            ("https://a.test", true, true, 0, 0),
        ] {
            let twins = Twins::new(false);
            let mut warned = 0;
            for n in 0..20 {
                for (origin, round, body) in [("https://a.test", 0, true), (other, round, is_same_body)] {
                    let record = PageRecord {
                        digest: Some(format!("{n}{body}")),
                        canonical: has_canonical.then(|| format!("https://a.test/{n}")),
                        ..PageRecord::default()
                    };
                    let url = Url::parse(&format!("{origin}/{n}")).unwrap();
                    warned += usize::from(twins.observe(&url, &record, round) == Some(true));
                }
            }
            assert_eq!(warned, warnings, "{other} {is_same_body} {has_canonical} {round}");
        }
    }
}
