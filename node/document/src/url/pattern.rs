//! Matches a user's pattern against a URL, however each of them spells its characters.

use std::fmt::Write as _;

use percent_encoding::percent_decode_str;
use regex::{RegexSet, RegexSetBuilder};
use url::{Position, Url};

use crate::url::AsWritten as _;

/// Memory that the compiled patterns of one list may take.
const MAX_COMPILED_BYTES: usize = 10 << 20;
/// Decoded, they would make `/login?next=%2Fshop` look like a page of the shop.
const DELIMITERS: &[u8] = b"/?#&=%";

/// A list of regular expressions for URLs.
#[derive(Clone, Debug, Default)]
pub struct UrlPatterns {
    written: Vec<String>,
    compiled: RegexSet,
}

impl UrlPatterns {
    /// Compiles the patterns.
    pub fn new(patterns: &[String]) -> Result<Self, regex::Error> {
        let compiled = RegexSetBuilder::new(patterns.iter().map(|pattern| generalize(pattern)))
            .size_limit(MAX_COMPILED_BYTES)
            .dfa_size_limit(MAX_COMPILED_BYTES)
            .build()?;
        Ok(Self { written: patterns.to_vec(), compiled })
    }

    /// The patterns as the user wrote them.
    pub fn patterns(&self) -> &[String] {
        &self.written
    }

    /// Whether any of them matches.
    pub fn is_match(&self, url: &Url) -> bool {
        !self.written.is_empty() && any_spelling(url, |text| self.compiled.is_match(text))
    }

    /// The same for a link that may be no URL.
    pub fn is_match_text(&self, link: &str) -> bool {
        self.compiled.is_match(link)
            || Url::parse_as_written(link).is_ok_and(|url| self.is_match_decoded(&url))
    }

    /// The same, but escaped delimiters count as delimiters too.
    pub(super) fn is_match_decoded(&self, url: &Url) -> bool {
        let text = url.as_str();
        self.is_match(url)
            || text.contains('%') && self.compiled.is_match(&percent_decode_str(text).decode_utf8_lossy())
    }
}

/// The byte of the escape that `text` starts with.
fn escape_at(text: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = *text else { return None };
    u8::try_from(char::from(high).to_digit(16)? << 4 | char::from(low).to_digit(16)?).ok()
}

/// Rewrites a regular expression so that its percent-escapes match in either case, and also where a canonical URL has none.
pub fn generalize(pattern: &str) -> String {
    let mut general = String::new();
    let mut open_classes = 0_usize;
    let mut rest = pattern;
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        if let Some(byte) = escape_at(rest.as_bytes()).filter(|_| open_classes == 0) {
            let is_repeated = rest[3..].starts_with(['?', '*', '+', '{']);
            let _ = if !is_repeated && (byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)) {
                write!(general, r"(?:%(?i:{byte:02x})|\x{byte:02x})")
            } else {
                write!(general, "%(?i:{:x})(?i:{:x})", byte >> 4, byte & 15)
            };
            rest = &rest[3..];
            continue;
        }
        match next {
            // The backslash in `\%` has no effect.
            '\\' if rest[1..].starts_with('%') => {
                rest = &rest[1..];
                continue;
            }
            '\\' => length += rest[1..].chars().next().map_or(0, char::len_utf8),
            '[' => open_classes += 1,
            ']' => open_classes = open_classes.saturating_sub(1),
            _ => {}
        }
        general.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    general
}

/// Decodes the escapes of the bytes that `decodes` accepts, and writes the others in lower case.
fn respell(text: &str, decodes: fn(u8) -> bool) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some(&first) = rest.first() {
        let escaped = escape_at(rest);
        match escaped {
            Some(byte) if decodes(byte) => bytes.push(byte),
            Some(_) => bytes.extend(rest[..3].iter().map(u8::to_ascii_lowercase)),
            None => bytes.push(first),
        }
        rest = &rest[if escaped.is_some() { 3 } else { 1 }..];
    }
    String::from_utf8_lossy_owned(bytes)
}

/// A URL, or a part of one, as a person would write it.
pub fn readable(text: &str) -> String {
    respell(text, |byte| !DELIMITERS.contains(&byte))
}

/// Whether `matches` accepts the URL as it is sent, with small hex digits, as an address bar shows it, or [`readable`].
pub fn any_spelling(url: &Url, matches: impl Fn(&str) -> bool) -> bool {
    let with_any_escapes = |text: &str| {
        matches(text)
            || text.contains('%')
                && (matches(&respell(text, |_| false))
                    || matches(&respell(text, |byte| !byte.is_ascii()))
                    || matches(&readable(text)))
    };
    if with_any_escapes(url.as_str()) {
        return true;
    }
    let Some(domain) = url.domain().filter(|domain| domain.contains("xn--")) else { return false };
    let name = url::quirks::domain_to_unicode(domain);
    with_any_escapes(&[&url[..Position::BeforeHost], &name, &url[Position::AfterHost..]].concat())
}

/// Whether the text of a URL has `part`, which is no regular expression.
pub fn contains(url: &str, part: &str) -> bool {
    url.contains(part) || readable(url).contains(&readable(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_in_every_spelling() {
        for (url, pattern, expected) in [
            ("a.test/но/", "/но/$", true),
            ("a.test/но/", "/%d0%bd%d0%be/", true),
            ("a.test/но/", r"/\%D0%bd%d0%BE/", true),
            ("a.test/%d0%bd", "/%D0%BD", true),
            ("a.test/но/", "/(%d0%[0-9a-f]{2})+/", true),
            ("a.test/но/", "/НО/", false),
            ("a.test/н о", "/н о", true),
            ("a.test/н о", "/н%20о", true),
            ("a.test/~me", "/%7eme", true),
            ("a.test/ame", "/%2eme", false),
            ("a.test/?q=%E9t%E9", "q=%e9t%E9", true),
            ("a.test/Tag%3Ax", "/Tag:", true),
            ("a.test/in?to=%2Fshop%2F1", "/shop/", false),
            ("a.test/i", "test/[%ab]", false),
            ("bücher.test/ü", r"bücher\.test/ü", true),
            ("bücher.test/ü", "xn--bcher-kva", true),
        ] {
            let parsed = Url::parse(&format!("http://{url}")).unwrap();
            assert_eq!(
                UrlPatterns::new(&[pattern.into()]).unwrap().is_match(&parsed),
                expected,
                "{pattern} on {url}"
            );
        }
        assert!(contains("/%D0%BD/a", "/н/") && contains("/%D0%BD/a", "%d0%bd") && !contains("/%2Fa", "/a"));
    }

    proptest::proptest! {
        #[test]
        fn a_valid_pattern_stays_valid_and_loses_no_match(pattern in r"[%\\\[\]4aDé?*]{0,8}", text in "[%4aDé]{0,8}") {
            let general = generalize(&pattern);
            if let Ok(written) = regex::Regex::new(&pattern) {
                let general = regex::Regex::new(&general).unwrap();
                proptest::prop_assert!(!written.is_match(&text) || general.is_match(&text));
            }
        }
    }
}
