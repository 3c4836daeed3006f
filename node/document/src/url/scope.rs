//! Decides whether a URL is in scope: first relative to the seeds, then by patterns. Seeds are always crawled
//! and need no check. Depth, budgets and robots.txt are checked elsewhere.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::str::FromStr;

use regex::Regex;
use serde::{Deserialize, Serialize};
use url::{Position, Url};

use super::{host_key::registrable_domain, pattern::UrlPatterns};

/// How far from the seeds a crawl may go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum ScopeKind {
    /// The seeds' hosts: same host name and port. `http` and `https` on their default ports are one host.
    #[default]
    Host,
    /// The seeds' registrable domains with all their subdomains, any port. For a host without one (an address,
    /// `localhost`) the host name itself.
    Domain,
    /// As `Host`, and the path begins with a seed's path up to its last `/`.
    Prefix,
    /// Anything.
    Any,
}

impl FromStr for ScopeKind {
    type Err = ScopeError;

    fn from_str(text: &str) -> Result<Self, ScopeError> {
        match text {
            "host" => Ok(Self::Host),
            "domain" => Ok(Self::Domain),
            "prefix" => Ok(Self::Prefix),
            "any" => Ok(Self::Any),
            _ => Err(ScopeError::Kind(text.to_owned())),
        }
    }
}

impl fmt::Display for ScopeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "host",
            Self::Domain => "domain",
            Self::Prefix => "prefix",
            Self::Any => "any",
        })
    }
}

/// Why a scope is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScopeError {
    /// An unknown scope kind.
    #[error("unknown scope `{0}`; use host, domain, prefix or any")]
    Kind(String),
    /// A pattern does not compile, or compiles to something too big.
    #[error("the {list} pattern `{pattern}` cannot be used: {why}")]
    Pattern {
        /// `include` or `exclude`.
        list: &'static str,
        /// The pattern's beginning.
        pattern: String,
        /// What is wrong with it.
        why: String,
    },
    /// More patterns than [`MAX_PATTERNS`].
    #[error("too many {list} patterns ({count}); pass --{list} at most {MAX_PATTERNS} times")]
    TooMany {
        /// `include` or `exclude`.
        list: &'static str,
        /// How many there are.
        count: usize,
    },
}

/// Maximum number of patterns per list.
pub const MAX_PATTERNS: usize = 256;

/// Maximum length of a pattern in bytes.
const MAX_PATTERN_BYTES: usize = 4096;

/// The result of a scope check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// In scope.
    In,
    /// Out of scope.
    Out(OutReason),
}

impl Verdict {
    /// Whether the URL is in scope.
    pub fn is_in(self) -> bool {
        self == Self::In
    }
}

/// Why a URL is out of scope. The text form is stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OutReason {
    /// Neither http nor https.
    Scheme,
    /// Another host.
    Host,
    /// Another registrable domain.
    Domain,
    /// A path outside those of the seeds.
    Prefix,
    /// No include pattern matches.
    NotIncluded,
    /// An exclude pattern matches.
    Excluded,
}

impl fmt::Display for OutReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Scheme => "scheme out of scope",
            Self::Host => "host out of scope",
            Self::Domain => "domain out of scope",
            Self::Prefix => "path out of scope",
            Self::NotIncluded => "matches no include pattern",
            Self::Excluded => "matches an exclude pattern",
        })
    }
}

/// The seeds' hosts, domains or path prefixes, indexed for lookup.
#[derive(Clone, Debug)]
pub enum SeedIndex {
    /// Every URL matches.
    Any,
    /// The seeds' hosts.
    Hosts(HashSet<String>),
    /// The seeds' registrable domains.
    Domains(HashSet<String>),
    /// Sorted path prefixes per host. None is a prefix of another.
    Prefixes(HashMap<String, Vec<String>>),
}

impl SeedIndex {
    /// Indexes `seeds` for a scope of this `kind`.
    pub fn new(kind: ScopeKind, seeds: &[Url]) -> Self {
        match kind {
            ScopeKind::Any => Self::Any,
            ScopeKind::Host => Self::Hosts(seeds.iter().map(|seed| scope_host(seed).to_owned()).collect()),
            ScopeKind::Domain => {
                Self::Domains(seeds.iter().map(|seed| scope_domain(seed).to_owned()).collect())
            }
            ScopeKind::Prefix => Self::Prefixes(prefixes(seeds)),
        }
    }

    fn excludes(&self, url: &Url) -> Option<OutReason> {
        match self {
            Self::Any => None,
            Self::Hosts(hosts) => (!hosts.contains(scope_host(url))).then_some(OutReason::Host),
            Self::Domains(domains) => (!domains.contains(scope_domain(url))).then_some(OutReason::Domain),
            Self::Prefixes(hosts) => match hosts.get(scope_host(url)) {
                None => Some(OutReason::Host),
                Some(prefixes) => (!begins_with_one(url.path(), prefixes)).then_some(OutReason::Prefix),
            },
        }
    }
}

/// A compiled scope.
#[derive(Clone, Debug)]
pub struct Scope {
    index: SeedIndex,
    include: Option<UrlPatterns>,
    exclude: Option<UrlPatterns>,
}

impl Scope {
    /// Prepares a scope around canonical `seeds`. Patterns are regular expressions (syntax of the `regex` crate) that
    /// are searched for anywhere in the canonical URL, and in its percent-decoded form. With include patterns, one of them has to match; an exclude
    /// pattern that matches always wins.
    pub fn new(
        kind: ScopeKind,
        seeds: &[Url],
        include: &[String],
        exclude: &[String],
    ) -> Result<Self, ScopeError> {
        let index = SeedIndex::new(kind, seeds);
        Ok(Self { index, include: compile("include", include)?, exclude: compile("exclude", exclude)? })
    }

    /// Checks whether a canonical URL is in scope.
    pub fn check(&self, url: &Url) -> Verdict {
        self.check_with(url, None)
    }

    /// Checks a canonical URL as if the seeds of `more` were seeds of this scope too.
    pub fn check_with(&self, url: &Url, more: Option<&SeedIndex>) -> Verdict {
        if !matches!(url.scheme(), "http" | "https") {
            return Verdict::Out(OutReason::Scheme);
        }
        match (self.index.excludes(url), more.map(|more| more.excludes(url))) {
            (None, _) | (_, Some(None)) => {}
            (Some(OutReason::Host), Some(Some(reason))) | (Some(reason), _) => return Verdict::Out(reason),
        }
        if self.include.as_ref().is_some_and(|patterns| !patterns.is_match_decoded(url)) {
            return Verdict::Out(OutReason::NotIncluded);
        }
        if self.is_excluded(url) {
            return Verdict::Out(OutReason::Excluded);
        }
        Verdict::In
    }

    /// Whether an exclude pattern matches, wherever the URL is.
    pub fn is_excluded(&self, url: &Url) -> bool {
        self.exclude.as_ref().is_some_and(|patterns| patterns.is_match_decoded(url))
    }

    /// Whether the exclude patterns cover a URL together with the rest of its site.
    pub fn excludes_site(&self, url: &Url) -> bool {
        let is_excluded = |path| url.join(path).is_ok_and(|other| self.is_excluded(&other));
        self.is_excluded(url) && is_excluded("/") && is_excluded("/robots.txt")
    }
}

/// Host and explicit port. Default ports are omitted, so http and https count as one host.
fn scope_host(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

fn scope_domain(url: &Url) -> &str {
    registrable_domain(url).or(url.host_str()).unwrap_or("")
}

fn prefixes(seeds: &[Url]) -> HashMap<String, Vec<String>> {
    let mut hosts: HashMap<String, Vec<String>> = HashMap::new();
    for seed in seeds {
        let path = seed.path();
        let folder = &path[..path.rfind('/').map_or(0, |at| at + 1)];
        hosts.entry(scope_host(seed).to_owned()).or_default().push(folder.to_owned());
    }
    for folders in hosts.values_mut() {
        folders.sort_unstable();
        // After sorting, the paths that a prefix covers come directly after it.
        folders.dedup_by(|next, kept| next.starts_with(kept.as_str()));
    }
    hosts
}

fn begins_with_one(path: &str, prefixes: &[String]) -> bool {
    let after = prefixes.partition_point(|prefix| prefix.as_str() <= path);
    after > 0 && path.starts_with(&prefixes[after - 1])
}

fn compile(list: &'static str, patterns: &[String]) -> Result<Option<UrlPatterns>, ScopeError> {
    if patterns.is_empty() {
        return Ok(None);
    }
    if patterns.len() > MAX_PATTERNS {
        return Err(ScopeError::TooMany { list, count: patterns.len() });
    }
    let error = |pattern: &str, why: String| ScopeError::Pattern {
        list,
        pattern: pattern.chars().take(80).collect(),
        why,
    };
    for pattern in patterns {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(error(pattern, format!("it is longer than {MAX_PATTERN_BYTES} bytes")));
        }
        // The set's own error does not say which pattern is at fault.
        Regex::new(pattern).map_err(|why| error(pattern, why.to_string()))?;
    }
    UrlPatterns::new(patterns).map(Some).map_err(|why| error(&patterns.join(" | "), why.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(texts: &[&str]) -> Vec<Url> {
        texts.iter().map(|text| Url::parse(text).unwrap()).collect()
    }

    fn scope(kind: ScopeKind, seeds: &[&str]) -> Scope {
        Scope::new(kind, &urls(seeds), &[], &[]).unwrap()
    }

    fn check(scope: &Scope, url: &str) -> Verdict {
        scope.check(&Url::parse(url).unwrap())
    }

    #[test]
    fn kinds() {
        use OutReason::{Domain, Host, Prefix, Scheme};
        use ScopeKind as Kind;
        use Verdict::{In, Out};
        let one = ["http://www.site.test/docs/a.html"];
        let two = ["http://a.test/x/", "http://a.test/x/y/z", "http://a.test/w", "http://127.0.0.1:8080/b/"];
        for (kind, seeds, url, expected) in [
            (Kind::Host, &one[..], "http://www.site.test/", In),
            (Kind::Host, &one, "https://www.site.test/b", In),
            (Kind::Host, &one, "http://www.site.test:8080/", Out(Host)),
            (Kind::Host, &one, "http://site.test/", Out(Host)),
            (Kind::Host, &one, "ftp://www.site.test/", Out(Scheme)),
            (Kind::Domain, &one, "https://other.site.test:99/", In),
            (Kind::Domain, &one, "http://site.test/", In),
            (Kind::Domain, &one, "http://notsite.test/", Out(Domain)),
            (Kind::Domain, &two, "http://127.0.0.1/", In),
            (Kind::Domain, &two, "http://127.0.0.2/", Out(Domain)),
            (Kind::Prefix, &one, "http://www.site.test/docs/", In),
            (Kind::Prefix, &one, "https://www.site.test/docs/b/c", In),
            (Kind::Prefix, &one, "http://www.site.test/docs", Out(Prefix)),
            (Kind::Prefix, &one, "http://www.site.test/", Out(Prefix)),
            (Kind::Prefix, &one, "http://site.test/docs/", Out(Host)),
            (Kind::Prefix, &two, "http://a.test/anything", In),
            (Kind::Prefix, &two[..2], "http://a.test/x/q", In),
            (Kind::Prefix, &two[..2], "http://a.test/x/y/zz", In),
            (Kind::Prefix, &two[..2], "http://a.test/xx", Out(Prefix)),
            (Kind::Prefix, &two, "http://127.0.0.1:8080/a", Out(Prefix)),
            (Kind::Any, &one, "https://elsewhere.test:1/", In),
            (Kind::Any, &one, "data:text/plain,x", Out(Scheme)),
        ] {
            assert_eq!(check(&scope(kind, seeds), url), expected, "{kind} {seeds:?} {url}");
        }
    }

    #[test]
    fn patterns() {
        let list = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let seeds = urls(&["http://a.test/"]);
        let scope =
            Scope::new(ScopeKind::Host, &seeds, &list(&["/docs/", r"\.html$"]), &list(&["print="])).unwrap();
        assert_eq!(check(&scope, "http://a.test/docs/x"), Verdict::In);
        assert_eq!(check(&scope, "http://a.test/b.html"), Verdict::In);
        assert_eq!(check(&scope, "http://a.test/b.pdf"), Verdict::Out(OutReason::NotIncluded));
        assert_eq!(check(&scope, "http://a.test/docs/x?print=1"), Verdict::Out(OutReason::Excluded));
        assert_eq!(check(&scope, "http://b.test/docs/x"), Verdict::Out(OutReason::Host));

        let error = Scope::new(ScopeKind::Any, &seeds, &[], &list(&["ok", "(oops"])).unwrap_err().to_string();
        assert!(error.contains("exclude pattern `(oops`") && error.contains("unclosed group"), "{error}");
        let error = Scope::new(ScopeKind::Any, &seeds, &list(&[r"(\pL{1000}){1000}"]), &[]).unwrap_err();
        assert!(error.to_string().contains("size limit"), "{error}");
        let many = vec!["a".to_owned(); MAX_PATTERNS + 1];
        std::assert_matches!(Scope::new(ScopeKind::Any, &seeds, &many, &[]), Err(ScopeError::TooMany { .. }));
    }

    #[test]
    fn kinds_have_names() {
        for kind in [ScopeKind::Host, ScopeKind::Domain, ScopeKind::Prefix, ScopeKind::Any] {
            assert_eq!(kind.to_string().parse::<ScopeKind>().unwrap(), kind);
        }
        assert!(
            "hosts".parse::<ScopeKind>().unwrap_err().to_string().contains("host, domain, prefix or any")
        );
    }
}
