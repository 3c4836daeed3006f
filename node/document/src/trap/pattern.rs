//! URL patterns, and the ways in which a URL can grow out of the page that links to it.

use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The URL with `*` in place of numbers, hexadecimal path segments and the query.
pub(super) fn of(url: &Url) -> String {
    let mut pattern = String::with_capacity(url.as_str().len());
    pattern.push_str(&url[..Position::BeforePath]);
    for segment in url.path().split('/').skip(1) {
        pattern.push('/');
        let is_id = segment.bytes().any(|byte| byte.is_ascii_digit())
            && segment.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        for c in segment.chars() {
            if !is_id && !c.is_ascii_digit() {
                pattern.push(c);
            } else if !pattern.ends_with('*') {
                pattern.push('*');
            }
        }
    }
    if url.query().is_some() {
        pattern.push_str("?*");
    }
    pattern
}

/// The hash of a URL's pattern and the names of its parameters, which tell a wiki's articles from its editor.
pub(super) fn with_names(url: &Url, pattern: &str) -> u64 {
    let mut hash = xxh3_64_with_seed(pattern.as_bytes(), 3);
    for name in names(url) {
        hash = xxh3_64_with_seed(name.as_bytes(), hash);
    }
    hash
}

/// The names of a URL's parameters, as they are written.
pub(super) fn names(url: &Url) -> impl Iterator<Item = &str> {
    let parameters = url.query().unwrap_or_default().split('&');
    parameters.filter_map(|parameter| Some(parameter.split_once('=')?.0))
}

/// If `link` extends `page` by the same suffix by which `page` extends `referrer`: the part of `page` that is extended.
pub(super) fn repeated_growth<'a>(referrer: &str, page: &'a str, link: &str) -> Option<&'a str> {
    [(referrer, page), (directory(referrer), directory(page))].into_iter().find_map(|(before, stem)| {
        let suffix = page.strip_prefix(before).filter(|suffix| suffix.contains(['/', '&', ';']))?;
        (link.len() > page.len() && link.strip_prefix(stem) == Some(suffix)).then_some(stem)
    })
}

fn directory(url: &str) -> &str {
    let path = url.split('?').next().unwrap_or(url);
    path.rfind('/').map_or(path, |slash| &path[..=slash])
}
