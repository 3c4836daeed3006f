//! The sites that a crawl has had, and must not request any more. A core.

use dolomedes_document::url::{
    AsWritten as _, CanonicalRules, canonical,
    host_key::www_twin,
    scope::{Scope, ScopeKind},
};
use url::Url;

/// Tells the URLs that only removed seeds have brought into scope.
#[derive(Debug, Default)]
pub struct Retired(Vec<Level>);

#[derive(Debug)]
struct Level {
    removed: Scope,
    remaining: Scope,
}

impl Retired {
    /// `remaining` are the seeds, and the directories of the rules' `start`.
    pub fn new(scope: ScopeKind, removed: &[String], remaining: &[String]) -> Self {
        let kinds: &[ScopeKind] = match scope {
            _ if removed.is_empty() => &[],
            ScopeKind::Any | ScopeKind::Host => &[ScopeKind::Host],
            ScopeKind::Domain => &[ScopeKind::Domain],
            // The sitemaps of a host can be outside its prefixes.
            ScopeKind::Prefix => &[ScopeKind::Host, ScopeKind::Prefix],
        };

        let (removed, remaining) = (with_twins(removed), with_twins(remaining));
        let mut levels = Vec::new();
        for &kind in kinds {
            let of = |seeds| Scope::new(kind, seeds, &[], &[]);
            if let (Ok(removed), Ok(remaining)) = (of(&removed), of(&remaining)) {
                levels.push(Level { removed, remaining });
            }
        }
        Self(levels)
    }

    /// Whether a canonical URL is on such a site.
    pub fn covers(&self, url: &Url) -> bool {
        self.0.iter().any(|level| level.removed.check(url).is_in() && !level.remaining.check(url).is_in())
    }

    /// The same for a URL in any form.
    pub fn covers_text(&self, url: &str) -> bool {
        !self.0.is_empty()
            && canonical::parse(url, &CanonicalRules::default()).is_ok_and(|url| self.covers(&url))
    }
}

fn with_twins(seeds: &[String]) -> Vec<Url> {
    let mut urls = Vec::new();
    for seed in seeds.iter().flat_map(|seed| canonical::parse(seed, &CanonicalRules::default())) {
        urls.extend(www_twin(&seed));
        urls.push(seed);
    }
    urls
}

/// Adds the directory of a removed seed to a list of them. It has neither the seed's credentials nor its query.
pub fn retire(removed: &mut Vec<String>, seed: &str) {
    let Ok(mut directory) = Url::parse_as_written(seed).and_then(|seed| seed.join_as_written("./")) else {
        return;
    };
    // Both fail only for a URL without a host.
    let _ = (directory.set_username(""), directory.set_password(None));
    if !removed.iter().any(|known| known == directory.as_str()) {
        removed.push(directory.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_retired_unless_another_seed_has_it() {
        for (scope, removed, remaining, url, expected) in [
            (ScopeKind::Host, "http://a.test/x/", "http://b.test/", "https://www.a.test/y", true),
            (ScopeKind::Host, "http://a.test/x/", "http://www.a.test/y", "http://a.test/x/", false),
            (ScopeKind::Host, "http://a.test/", "http://b.test/", "http://cdn.test/", false),
            (ScopeKind::Any, "http://a.test/", "http://b.test/", "http://a.test/1", true),
            (ScopeKind::Domain, "http://x.a.com/", "http://y.a.com/", "http://x.a.com/", false),
            (ScopeKind::Domain, "http://x.a.com/", "http://b.com/", "http://z.a.com/", true),
            (ScopeKind::Prefix, "http://a.test/x/", "http://a.test/y/", "http://a.test/x/1", true),
            (ScopeKind::Prefix, "http://a.test/x/", "http://a.test/y/", "http://a.test/map.xml", false),
            (ScopeKind::Prefix, "http://a.test/x/", "http://b.test/", "http://a.test/map.xml", true),
        ] {
            let retired = Retired::new(scope, &[removed.into()], &[remaining.into()]);
            assert_eq!(retired.covers_text(url), expected, "{scope} {removed} {remaining} {url}");
        }
    }
}
