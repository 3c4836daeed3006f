//! The robots.txt rules for one crawler: allowed URLs, crawl-delay and sitemaps. [`super::verdict`] handles
//! missing and unreachable files.

use std::{borrow::Cow, collections::BTreeSet, time::Duration};

use dolomedes_document::url::parse_as_written_with;
use robotxt::Robots;
use url::Url;

use super::group::{is_token, select};

/// Bytes of a file that are read. RFC 9309 section 2.5 asks for 500 KiB at least; what follows, and the line that is
/// cut by the limit, are ignored.
pub const BYTE_LIMIT: usize = 500 * 1024;

/// Upper bound of a parsed crawl delay: half the lifetime of a robots.txt. `--max-crawl-delay` sets the limit of a crawl.
pub const MAX_CRAWL_DELAY: Duration = Duration::from_secs(12 * 60 * 60);

/// Sitemaps taken from one file at most: more than fit into [`BYTE_LIMIT`].
pub const MAX_SITEMAPS: usize = 60_000;

/// Longest sitemap URL, in bytes.
const MAX_SITEMAP_BYTES: usize = 2048;

/// The product token of a `User-Agent` header: its beginning up to the first character that is neither letter, `-` nor
/// `_` (RFC 9309 section 2.2.1).
pub fn product_token(user_agent: &str) -> &str {
    let end = user_agent.bytes().position(|byte| !is_token(byte)).unwrap_or(user_agent.len());
    &user_agent[..end]
}

/// The immutable rules for one crawler. Lookups are cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RobotsRules {
    robots: Robots,
    crawl_delay: Option<Duration>,
    sitemaps: Vec<Url>,
    pub(super) usage: super::usage::UsageRules,
}

impl Default for RobotsRules {
    fn default() -> Self {
        Self::from_parts(&[], None, Vec::new())
    }
}

impl RobotsRules {
    /// Parses a file for the product token `token`. `truncated` means that `file` is a prefix, so its last
    /// line may be incomplete. Never fails: invalid lines are ignored, and an HTML page has no rules.
    /// Relative sitemap URLs are resolved against `base`.
    pub fn parse(file: &[u8], truncated: bool, token: &str, base: Option<&Url>) -> Self {
        let file = from_utf16(file);
        let file = without_byte_order_mark(whole_lines(&file, truncated));
        if is_html(file) {
            return Self::default();
        }
        let selection = select(file, token.as_bytes());
        let delay = selection.crawl_delay.map(|seconds| seconds.min(MAX_CRAWL_DELAY.as_secs_f64()));
        let sitemaps = selection.sitemaps.into_iter().filter(|text| text.len() <= MAX_SITEMAP_BYTES);
        let sitemaps =
            sitemaps.filter_map(|text| parse_as_written_with(Url::options().base_url(base), text).ok());
        // A long base must not multiply the size of the file.
        let mut bytes = 0;
        let sitemaps = sitemaps.take_while(|url| {
            bytes += url.as_str().len();
            bytes <= 16 * BYTE_LIMIT
        });
        let sitemaps =
            sitemaps.filter(|url| matches!(url.scheme(), "http" | "https")).take(MAX_SITEMAPS).collect();
        Self {
            usage: selection.usage,
            ..Self::from_parts(&selection.rules, delay.map(Duration::from_secs_f64), sitemaps)
        }
    }

    /// Builds rules from raw or normalised patterns.
    pub(super) fn from_parts(
        rules: &[(bool, &[u8])],
        crawl_delay: Option<Duration>,
        sitemaps: Vec<Url>,
    ) -> Self {
        let mut text =
            Vec::with_capacity(16 + rules.iter().map(|(_, pattern)| pattern.len() + 11).sum::<usize>());
        text.extend_from_slice(b"user-agent:*\n");
        let mut push = |allow: bool, pattern: &[u8]| {
            text.extend_from_slice(if allow { b"allow:" } else { b"disallow:" });
            super::literals::push_pattern(&mut text, pattern);
            text.push(b'\n');
        };
        // Stored rules have both spellings already, and must not double each time that they are read.
        let mut with_carets = BTreeSet::new();
        for &(allow, pattern) in rules {
            match super::literals::caret_spellings(pattern) {
                Some(spellings) => with_carets.extend(spellings.map(|spelling| (allow, spelling))),
                None => push(allow, pattern),
            }
        }
        for (allow, pattern) in with_carets {
            push(allow, &pattern);
        }

        Self {
            robots: Robots::parse(&text, robotxt::ANY_AGENT),
            crawl_delay,
            sitemaps,
            usage: Default::default(),
        }
    }

    /// Whether the URL may be fetched. The longest matching rule wins, and `Allow` wins a tie (RFC 9309
    /// section 2.2.2). Only the path and query are matched. `/robots.txt` itself is always allowed.
    pub fn allows(&self, url: &Url) -> bool {
        self.robots.is_allowed(&super::literals::in_url(url))
    }

    /// The pattern of the `Disallow` line that decides, if one does.
    pub(super) fn disallowed_by(&self, url: &Url) -> Option<&str> {
        let rule = self.robots.matching_rule(&super::literals::in_url(url));
        rule.filter(|_| !self.allows(url)).map(|rule| rule.pattern())
    }

    /// The site's minimum time between requests, capped at [`MAX_CRAWL_DELAY`].
    pub fn crawl_delay(&self) -> Option<Duration> {
        self.crawl_delay
    }

    /// Sitemaps that the file names, at most [`MAX_SITEMAPS`]. They may be on other hosts.
    pub fn sitemaps(&self) -> &[Url] {
        &self.sitemaps
    }

    pub(super) fn take_sitemaps(&mut self) -> Vec<Url> {
        std::mem::take(&mut self.sitemaps)
    }

    /// The normalised rules in order of precedence.
    pub(super) fn patterns(&self) -> impl ExactSizeIterator<Item = (bool, &str)> {
        self.robots.rules().iter().map(|rule| (rule.is_allow(), rule.pattern()))
    }
}

/// Converts a UTF-16 file, with or without a byte order mark, to UTF-8. Other files stay as they are.
fn from_utf16(file: &[u8]) -> Cow<'_, [u8]> {
    let encoding = match file {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => encoding_rs::UTF_16LE,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => encoding_rs::UTF_16BE,
        _ => return Cow::Borrowed(file),
    };
    Cow::Owned(encoding.decode_with_bom_removal(file).0.into_owned().into_bytes())
}

fn whole_lines(file: &[u8], truncated: bool) -> &[u8] {
    let kept = &file[..file.len().min(BYTE_LIMIT)];
    // A limit that falls on a line's end cuts nothing.
    let ends_line = |byte: &u8| matches!(byte, b'\n' | b'\r' | 0);
    if !(truncated || file.len() > BYTE_LIMIT) || file.get(BYTE_LIMIT).is_some_and(ends_line) {
        return kept;
    }
    let end = kept.iter().rposition(ends_line).unwrap_or(0);
    &kept[..end]
}

/// Also strips a partial byte order mark, as Google's parser does.
fn without_byte_order_mark(file: &[u8]) -> &[u8] {
    const MARK: [u8; 3] = [0xef, 0xbb, 0xbf];
    let shared = file.iter().zip(MARK).take_while(|(byte, mark)| **byte == *mark).count();
    &file[shared..]
}

fn is_html(file: &[u8]) -> bool {
    let start = file.trim_ascii_start();
    ["<!doctype html", "<html", "<head", "<body"]
        .iter()
        .any(|tag| start.get(..tag.len()).is_some_and(|bytes| bytes.eq_ignore_ascii_case(tag.as_bytes())))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn allows(file: &[u8], token: &str, path: &str) -> bool {
        let url = Url::parse(&format!("http://a.test{path}")).unwrap();
        RobotsRules::parse(file, false, token, None).allows(&url)
    }

    #[test]
    fn a_rule_covers_both_spellings_of_a_caret() {
        use dolomedes_document::url::AsWritten as _;

        let file = b"User-agent: *\nDisallow: /a^b\nDisallow: /c%5ed$\nAllow: /a%5Eb/open\nDisallow: /*?q=^";
        let rules = RobotsRules::parse(file, false, "bot", None);
        let stored: Vec<_> = rules.patterns().map(|(allow, pattern)| (allow, pattern.as_bytes())).collect();
        let restored = RobotsRules::from_parts(&stored, None, Vec::new());
        assert_eq!(restored, rules);
        for (path, expected) in [
            ("/a^b", false),
            ("/a^b/*", false),
            ("/a^b/open", true),
            ("/c^d", false),
            ("/c^d/e", true),
            ("/?q=^", false),
        ] {
            for caret in ["^", "%5E", "%5e"] {
                let url =
                    Url::parse_as_written(&format!("http://a.test{}", path.replace('^', caret))).unwrap();
                assert_eq!(rules.allows(&url), expected, "{url}");
            }
        }
    }

    #[test]
    fn groups_and_lines() {
        for (file, path, expected) in [
            // Byte order mark.
            ("\u{feff}User-agent: *\nDisallow: /", "/x", false),
            // Precedence and encodings.
            ("User-agent: *\nDisallow: /*.php$\nAllow: /a.php\nDisallow: /a", "/a.php", false),
            ("User-agent: *\nDisallow: /*.p$\nAllow: /a.php\nDisallow: /a", "/a.php", true),
            ("User-agent: *\nDisallow: /*.php$", "/a.php?x", true),
            ("User-agent: *\nDisallow: /a\nAllow: /$", "/", true),
            ("User-agent: *\nDisallow: /\nAllow: /$", "/b", false),
            ("User-agent: *\nDisallow: /ab\nAllow: /ab", "/ab", true),
            ("User-agent: *\nDisallow: /foo%2Abar", "/fooxbar", true),
            ("User-agent: *\nDisallow: /foo%2Abar", "/foo*bar", false),
            ("User-agent: *\nDisallow: /a?b=%24", "/a?b=$", false),
            ("User-agent: *\nDisallow: /\nAllow: /a$b", "/a$b", true),
            ("User-agent: *\nContent-Usage: train-ai=n\nUser-agent: another\nDisallow: /", "/a", true),
            ("User-agent: *\nDisallow: /ツ", "/%E3%83%84", false),
            ("User-agent: *\nDisallow: /%7ejoe", "/~joe", false),
            ("User-agent: *\nDisallow: /a%2fb", "/a/b", true),
            ("User-agent: *\nDisallow: /a%2fb", "/a%2Fb", false),
            // Groups.
            (
                "User-agent: bot\nDisallow: /a\n\nUser-agent: x\nDisallow: /\n\nUser-agent: bot\nDisallow: /b",
                "/b",
                false,
            ),
            (
                "User-agent: bot\nDisallow: /a\n\nUser-agent: x\nDisallow: /\n\nUser-agent: bot\nDisallow: /b",
                "/c",
                true,
            ),
            ("User-agent: bot\n\n\nUser-agent: x\n\nDisallow: /a", "/a", false),
            ("User-agent: bot\nSitemap: http://a.test/s\nUser-agent: x\nDisallow: /a", "/a", false),
            ("User-agent: bot\nCrawl-delay: 3\nUser-agent: x\nDisallow: /a", "/a", false),
            ("USERAGENT: bot\nDISALOW: /a", "/a", false),
            ("User-agent: x\rDisallow: /\rUser-agent: bot\rDisallow: /a\r", "/a", false),
            ("User-agent: x\rDisallow: /\rUser-agent: bot\rDisallow: /a\r", "/b", true),
            ("<!DOCTYPE HTML>\n<pre>\nUser-agent: *\nDisallow: /\n", "/a", true),
            ("  <html>User-agent: *\nDisallow: /\n", "/a", true),
            ("User-agent: Bot/2.1 (+http://bot.test)\nDisallow: /a", "/a", false),
            ("User-agent: bottle\nDisallow: /a", "/a", true),
            ("User-agent: *\nDisallow: /\nUser-agent: bot\nDisallow:", "/a", true),
            ("User-agent: *\nDisallow: /\nUser-agent: bot", "/a", true),
            ("User-agent: *\nDisallow: /", "/robots.txt", true),
            ("Disallow: /", "/a", true),
            ("", "/a", true),
        ] {
            assert_eq!(allows(file.as_bytes(), "bot", path), expected, "{file:?} {path}");
        }
    }

    #[test]
    fn crawl_delay_is_that_of_the_agents_above_it() {
        let delay = |file: &str| RobotsRules::parse(file.as_bytes(), false, "bot", None).crawl_delay();
        for (file, expected) in [
            ("User-agent: bot\nCrawl-delay: 2.5\nDisallow:", Some(2500)),
            ("User-agent: x\nCrawl-delay: 9\n\nUser-agent: *\nDisallow: /a", None),
            ("User-agent: *\nDisallow: /a\nCrawl-delay: 5", Some(5000)),
            ("User-agent: *\nCrawl-delay: 5\nUser-agent: bot\nDisallow: /a", None),
            ("User-agent: bot\nCrawl-delay: 9\nCrawl-delay: 4", Some(4000)),
            ("User-agent: bot\nCrawl-delay: 86400", Some(43_200_000)),
            ("User-agent: bot\nCrawl-delay: 1e300", Some(43_200_000)),
            ("User-agent: bot\nCrawl-delay: -1", None),
            ("User-agent: bot\nCrawl-delay: NaN", None),
            ("User-agent: bot\nCrawl-delay: soon", None),
        ] {
            assert_eq!(delay(file), expected.map(Duration::from_millis), "{file:?}");
        }
    }

    #[test]
    fn sitemaps_are_found_anywhere() {
        let file = "Sitemap: http://a.test/1.xml\nUser-agent: x\nSitemap:https://b.test/2.xml.gz # two\nDisallow: /\n\
                    sitemap: /relative.xml\nsitemap: ftp://a.test/3.xml\nSiteMap : http://a.test/4.txt";
        let rules = RobotsRules::parse(file.as_bytes(), false, "bot", None);
        let found: Vec<&str> = rules.sitemaps().iter().map(Url::as_str).collect();
        assert_eq!(found, ["http://a.test/1.xml", "https://b.test/2.xml.gz", "http://a.test/4.txt"]);
    }

    #[test]
    fn long_files_are_cut_at_a_line() {
        let mut file = b"User-agent: *\n".to_vec();
        while file.len() < BYTE_LIMIT - 20 {
            file.extend_from_slice(b"# padding\n");
        }
        file.resize(BYTE_LIMIT - 11, b'#');
        file.extend_from_slice(b"\nDisallow: /");
        let inside = file.len() - 2;
        assert_eq!(inside, BYTE_LIMIT - 1);
        // The limit would shorten this rule to `/`, so it is dropped.
        file.extend_from_slice(b"secret/page\nDisallow: /other\n");
        assert!(allows(&file, "bot", "/public"));
        assert!(allows(&file, "bot", "/other"));

        let cut = b"User-agent: *\nDisallow: /a\nDisallow: /";
        let url = Url::parse("http://a.test/b").unwrap();
        assert!(RobotsRules::parse(cut, true, "bot", None).allows(&url));
        assert!(!RobotsRules::parse(cut, false, "bot", None).allows(&url));
    }

    #[test]
    fn utf16_files_are_read() {
        for mark in ["", "\u{feff}"] {
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let file: Vec<u8> =
                    format!("{mark}User-agent: *\r\nDisallow: /a").encode_utf16().flat_map(bytes).collect();
                assert!(!allows(&file, "bot", "/a") && allows(&file, "bot", "/b"), "{file:?}");
            }
        }
    }

    #[test]
    fn tokens() {
        assert_eq!(product_token("Dolomedes/0.1 (+https://example.com)"), "Dolomedes");
        assert_eq!(product_token("my_bot-x 2"), "my_bot-x");
        assert_eq!(product_token(""), "");
    }

    proptest! {
        #[test]
        fn any_bytes_parse(bytes in prop::collection::vec(any::<u8>(), 0..256), truncated: bool) {
            let url = Url::parse("http://a.test/x?y").unwrap();
            let _ = RobotsRules::parse(&bytes, truncated, "bot", None).allows(&url);
        }

        #[test]
        fn rules_can_be_rebuilt_from_their_patterns(
            lines in prop::collection::vec(("(allow|disallow|user-agent|x)", "[a-z*$/%#? ü.]{0,8}"), 0..12),
            path in "/[a-z/%.]{0,8}",
        ) {
            let body: String = lines.iter().map(|(key, value)| format!("{key}: {value}\n")).collect();
            let rules = RobotsRules::parse(format!("user-agent: bot\n{body}").as_bytes(), false, "bot", None);
            let parts: Vec<_> = rules.patterns().map(|(allow, pattern)| (allow, pattern.as_bytes())).collect();
            let again = RobotsRules::from_parts(&parts, None, Vec::new());
            let url = Url::parse(&format!("http://a.test{path}")).unwrap();
            prop_assert_eq!(again.allows(&url), rules.allows(&url));
            prop_assert_eq!(again.patterns().collect::<Vec<_>>(), rules.patterns().collect::<Vec<_>>());
        }
    }
}
