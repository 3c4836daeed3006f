//! Where the requests of a crawl went: the URL patterns with many pages, of which few are worth having. A core.

use std::{cmp::Reverse, collections::HashMap};

use serde::Serialize;
use url::{Position, Url};

use super::pattern;

/// Patterns that are counted. Those that turn up later are not.
const MAX_PATTERNS: usize = 4_096;
/// Longer patterns are not counted.
const MAX_PATTERN_BYTES: usize = 200;
/// Parameters of one URL that are counted.
const MAX_PARAMETERS: usize = 8;
/// Patterns that are named.
const MAX_NAMED: usize = 5;
/// Pages that a pattern needs to be named.
const MIN_PAGES: u64 = 50;
/// Pages that must be left without the largest pattern.
const MIN_OTHER_PAGES: u64 = 10;

/// Whether the site itself says that a page is not worth having: by `noindex`, or by another canonical URL on its origin.
pub fn is_secondary(url: &Url, noindex: bool, canonical: Option<&str>) -> bool {
    let target = canonical.and_then(|canonical| canonical.strip_prefix(&url[..Position::BeforePath]));
    let Some(target) = target.filter(|target| target.starts_with('/')) else { return noindex };
    // Many sites get the last slash wrong, or name their front page on every page.
    let is_own =
        target.trim_end_matches('/').eq_ignore_ascii_case(url[Position::BeforePath..].trim_end_matches('/'));
    noindex || !is_own && (target != "/" || url.path() == "/")
}

/// The pages of a directory, or those of a path that have a certain parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PatternUsage {
    /// Such as `https://wiki.example/index.php?action=*`.
    pub pattern: String,
    /// Pages fetched.
    pub pages: u64,
    /// Those that are not [secondary](is_secondary).
    pub primary: u64,
    /// Primary pages elsewhere that were first found on one of these.
    pub led_to: u64,
    /// A regular expression for `--exclude`.
    pub exclude: String,
}

/// The pages of a host that have a certain parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LargestPattern {
    /// Such as `https://git.example/**?id=*`.
    pub pattern: String,
    /// Pages fetched.
    pub pages: u64,
    /// A regular expression for `--exclude`.
    pub exclude: String,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    pages: u64,
    primary: u64,
    led_to: u64,
}

/// The pages of a crawl by URL pattern.
#[derive(Debug, Default)]
pub struct Usage {
    patterns: HashMap<String, Counts>,
    /// The same for each parameter of a host, whatever the path.
    parameters: HashMap<String, Counts>,
    total: Counts,
}

impl Usage {
    /// Counts a page that was fetched successfully.
    pub fn add(&mut self, url: &Url, referrer: Option<&str>, is_secondary: bool) {
        self.total.pages += 1;
        self.total.primary += u64::from(!is_secondary);
        let own = patterns(url);
        count(&mut self.patterns, &own, is_secondary);
        if url.query().is_some() {
            let any_path = format!("{}/**", &url[..Position::BeforePath]);
            count(&mut self.parameters, &with_parameters(&any_path, url), is_secondary);
        }
        if is_secondary || self.total.primary == self.total.pages {
            return;
        }
        let Some(Ok(referrer)) = referrer.map(Url::parse) else { return };
        for pattern in patterns(&referrer) {
            if !own.contains(&pattern)
                && let Some(counts) = self.patterns.get_mut(&pattern)
            {
                counts.led_to += 1;
            }
        }
    }

    /// The patterns that took a twentieth of the pages or more, and gave less than one primary page for ten. The largest is first.
    pub fn low_yield(&self) -> Vec<PatternUsage> {
        // On a site that is `noindex` as a whole, such as a staging copy, the mark means nothing.
        if self.total.primary == 0 {
            return Vec::new();
        }
        let mut found = Vec::new();
        for (pattern, &Counts { pages, primary, led_to }) in &self.patterns {
            // Articles may share a parameter with their many revisions.
            let spares_the_rest = primary * 10 <= self.total.primary;
            if pages >= MIN_PAGES.max(self.total.pages / 20)
                && (primary + led_to) * 10 < pages
                && spares_the_rest
            {
                let exclude = expression(pattern);
                found.push(PatternUsage { pattern: pattern.clone(), pages, primary, led_to, exclude });
            }
        }
        found.sort_by_key(|usage| (Reverse(usage.pages), usage.pattern.clone()));
        found.truncate(MAX_NAMED);
        found
    }

    /// The parameter that most pages have, but not nearly all.
    pub fn largest_pattern(&self) -> Option<LargestPattern> {
        let (pattern, counts) =
            self.parameters.iter().max_by_key(|(pattern, counts)| (counts.pages, *pattern))?;
        let pages = counts.pages;
        let is_named =
            pages >= MIN_PAGES && pages * 2 > self.total.pages && pages + MIN_OTHER_PAGES <= self.total.pages;
        is_named.then(|| LargestPattern { pattern: pattern.clone(), pages, exclude: expression(pattern) })
    }
}

fn count(all: &mut HashMap<String, Counts>, patterns: &[String], is_secondary: bool) {
    for pattern in patterns {
        if !all.contains_key(pattern) && all.len() < MAX_PATTERNS {
            all.insert(pattern.clone(), Counts::default());
        }
        if let Some(counts) = all.get_mut(pattern) {
            counts.pages += 1;
            counts.primary += u64::from(!is_secondary);
        }
    }
}

/// One pattern for each parameter of a URL, or else that of its directory.
fn patterns(url: &Url) -> Vec<String> {
    let pattern = pattern::of(url);
    if let Some(path) = pattern.strip_suffix("?*") {
        return with_parameters(path, url);
    }
    let directory = pattern.rsplit_once('/').map(|(directory, _)| format!("{directory}/*"));
    Vec::from_iter(directory.filter(|pattern| pattern.len() <= MAX_PATTERN_BYTES))
}

fn with_parameters(path: &str, url: &Url) -> Vec<String> {
    let mut patterns = Vec::new();
    for name in pattern::names(url).take(MAX_PARAMETERS) {
        patterns.push(format!("{path}?{name}=*"));
    }
    patterns.sort_unstable();
    patterns.dedup();
    patterns.retain(|pattern| pattern.len() <= MAX_PATTERN_BYTES);
    patterns
}

/// The regular expression for one of [`patterns`]. It has no `'`, so that a shell can quote it.
fn expression(pattern: &str) -> String {
    let stem = pattern.trim_suffix('*');
    let (path, end) = match stem.split_once('?') {
        Some((path, name)) => (path, format!(r"\?(.*&)?{}", regex::escape(name))),
        None => (stem, "[^/?]*$".to_owned()),
    };
    let path = regex::escape(path).replace(r"/\*\*", "/[^?]*").replace(r"\*", "[0-9a-fA-F-]+");
    format!("^{path}{end}").replace('\'', r"\x27")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(path: &str) -> Url {
        Url::parse(&format!("http://wiki.test{path}")).unwrap()
    }

    #[test]
    fn patterns_without_yield_are_named_with_an_expression_that_spares_the_rest() {
        let mut usage = Usage::default();
        let (mut wanted, mut unwanted) = (Vec::new(), Vec::new());
        for n in 0..60 {
            let listing = url(&format!("/list?page={n}"));
            usage.add(&listing, None, true);
            let article = url(&format!("/doku.php?id=a{n}"));
            usage.add(&article, Some(listing.as_str()), false);
            wanted.extend([listing, article]);
            for path in [format!("/doku.php?id=a{n}&do=edit"), format!("/it's/v{n}/a{n}")] {
                usage.add(&url(&path), None, true);
                unwanted.push(url(&path));
            }
        }
        let found = usage.low_yield();
        let names: Vec<_> = found.iter().map(|it| (it.pattern.as_str(), it.pages)).collect();
        assert_eq!(names, [("http://wiki.test/doku.php?do=*", 60), ("http://wiki.test/it's/v*/*", 60)]);
        assert!(found.iter().all(|it| !it.exclude.contains('\'')), "{found:?}");
        let excluded = regex::RegexSet::new(found.iter().map(|it| &it.exclude)).unwrap();
        assert!(unwanted.iter().all(|url| excluded.is_match(url.as_str())), "{found:?}");
        assert!(!wanted.iter().any(|url| excluded.is_match(url.as_str())), "{found:?}");
    }

    #[test]
    fn a_parameter_that_the_articles_share_is_not_named() {
        let mut usage = Usage::default();
        for id in 0..15 {
            usage.add(&url(&format!("/view?id={id}")), None, false);
            for revision in 0..14 {
                usage.add(&url(&format!("/view?id={id}&rev={revision}")), None, true);
            }
        }
        let names: Vec<_> = usage.low_yield().into_iter().map(|it| it.pattern).collect();
        assert_eq!(names, ["http://wiki.test/view?rev=*"]);
    }

    #[test]
    fn the_largest_pattern_spans_paths() {
        let mut usage = Usage::default();
        for file in ('a'..='z').map(|name| format!("/tree/{name}")) {
            usage.add(&url(&file), None, false);
            for commit in 0..3 {
                usage.add(&url(&format!("{file}?h=main{commit}&id={commit}")), None, false);
            }
        }
        let found = usage.largest_pattern().unwrap();
        assert_eq!((found.pattern.as_str(), found.pages), ("http://wiki.test/**?id=*", 78));
        let excluded = regex::Regex::new(&found.exclude).unwrap();
        assert!(
            excluded.is_match(url("/log/a?h=b&id=1").as_str()) && !excluded.is_match(url("/tree/a").as_str())
        );
    }

    #[test]
    fn a_site_that_is_noindex_as_a_whole_has_no_such_pattern() {
        let mut usage = Usage::default();
        for n in 0..100 {
            usage.add(&url(&format!("/{n}")), None, true);
        }
        assert_eq!(usage.low_yield(), []);
    }

    #[test]
    fn only_a_canonical_url_on_the_same_origin_is_evidence() {
        for (canonical, expected) in [
            (None, false),
            (Some("http://wiki.test/a?print=1"), false),
            (Some("http://wiki.test/a"), true),
            (Some("http://wiki.test/"), false),
            (Some("http://wiki.test/A?print=1/"), false),
            (Some("http://wiki.test.example/a"), false),
            (Some("https://mirror.test/a"), false),
        ] {
            assert_eq!(is_secondary(&url("/a?print=1"), false, canonical), expected, "{canonical:?}");
        }
    }
}
