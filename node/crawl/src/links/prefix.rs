//! Keeps `--scope prefix` from covering more than the user meant. A core.

use std::{collections::BTreeSet, ops::Bound};

use dolomedes_document::url::AsWritten as _;
use url::{Position, Url};

/// The directories of a job's stored seeds, each with its host.
#[derive(Debug, Default)]
pub(crate) struct SeedDirectories(BTreeSet<String>);

impl SeedDirectories {
    pub(crate) fn new(seeds: &[String]) -> Self {
        Self(seeds.iter().flat_map(|seed| Url::parse_as_written(seed)).map(|seed| key(&seed)).collect())
    }

    /// Whether the directory of `target` is above that of a seed, so that a redirect to it would widen the scope.
    pub(crate) fn is_above_one(&self, target: &Url) -> bool {
        let key = key(target);
        let next = self.0.range::<str, _>((Bound::Excluded(key.as_str()), Bound::Unbounded)).next();
        next.is_some_and(|next| next.starts_with(&key))
    }

    /// The scope root of a section that has moved to `target`, if that is in the top directory of its host.
    pub(crate) fn moved_section(&self, target: &Url) -> Option<Url> {
        if directory(target) != "/" {
            return None;
        }
        if target.path() != "/" && !target.path().contains('.') {
            return below(target);
        }

        // Sites send a section that is gone to their own front page. Another host's is the section's new home.
        let is_same_host = self.0.contains(&key(target)) || self.is_above_one(target);
        if is_same_host { None } else { target.join("/?moved").ok() }
    }
}

/// Whether the path of `url` is `path`, with or without a final slash, or lies below it.
pub(crate) fn is_below(url: &Url, path: &str) -> bool {
    let rest = url.path().strip_prefix(path.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a scope root replaces `--below-path`. That of a whole host does so only if it has the query that
/// [`SeedDirectories::moved_section`] gives it.
pub(crate) fn is_section(root: &Url) -> bool {
    root.path() != "/" || root.query().is_some()
}

fn key(url: &Url) -> String {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    format!("{}{}", host.trim_prefix("www."), directory(url))
}

fn directory(url: &Url) -> &str {
    let path = url.path();
    path.rfind('/').map_or(path, |slash| &path[..=slash])
}

/// The scope root for a target that is [above a seed](SeedDirectories::is_above_one): only what is below its own name.
pub(crate) fn below(target: &Url) -> Option<Url> {
    if target.path().ends_with('/') {
        return None;
    }
    Url::parse_as_written(&format!("{}/", &target[..Position::AfterPath])).ok()
}

/// The warning for a seed that names a section without its last slash. `redirect` is where the seed redirects.
pub(crate) fn missing_slash(seed: &Url, redirect: Option<&Url>) -> Option<String> {
    let name = seed.path().strip_prefix(directory(seed)).filter(|name| !name.is_empty())?;
    let gains_slash = redirect.is_some_and(|target| target.path().strip_suffix('/') == Some(seed.path()));
    // Further down, it is more often a page among others.
    let is_section = gains_slash || directory(seed) == "/" && !name.contains('.');
    let covered = if directory(seed) == "/" { "the whole host" } else { directory(seed) };
    is_section.then(|| {
        format!(
            "--scope prefix covers {covered}, because the seed {seed} does not end with a slash; to crawl only what is below \
             it, start over with {}/",
            &seed[..Position::AfterPath]
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        Url::parse("http://a.test/").unwrap().join(text).unwrap()
    }

    #[test]
    fn a_redirect_may_move_the_prefix_but_not_widen_it() {
        let seeds = SeedDirectories::new(&["http://a.test/docs/v1/".into()]);
        for (target, is_above) in [
            ("/docs/v1", true),
            ("/", true),
            ("https://www.a.test/welcome", true),
            ("/docs/v2/intro", false),
            ("/doc/", false),
            ("https://www.a.test/docs/v1/", false),
            ("https://docs.a.test/", false),
        ] {
            assert_eq!(seeds.is_above_one(&url(target)), is_above, "{target}");
        }
        assert_eq!(below(&url("/docs/v1?a=b")), Some(url("/docs/v1/")));
        assert_eq!(below(&url("/")), None);
    }

    #[test]
    fn only_a_section_without_its_slash_gets_a_warning() {
        for (seed, redirect, warns) in [
            ("/ethics", None, true),
            ("/a/ethics", Some("/a/ethics/"), true),
            ("/old", Some("/docs/"), true),
            ("/a/intro", None, false),
            ("/index.html", None, false),
            ("/ethics/", None, false),
            ("/", None, false),
        ] {
            assert_eq!(missing_slash(&url(seed), redirect.map(url).as_ref()).is_some(), warns, "{seed}");
        }
    }
}
