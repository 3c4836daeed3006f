//! Hashes of a page's [content](super::content).

use std::collections::HashSet;

use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::content::{Kind, Volatile};

/// Phrases of one page that are compared.
pub(super) const MAX_PHRASES: usize = 10_000;

/// The days that every month has, and the highest number of a week.
const DAYS: u64 = 28;
const LAST_WEEK: u64 = 53;

/// Reads the pages at one URL.
pub(super) struct Reader<'a> {
    volatile: Volatile,
    /// What the URL has, and a page may only echo.
    words: HashSet<&'a str>,
    numbers: HashSet<u64>,
}

/// Splits a word where digits begin or end, as in `2071年` or `3rd`.
fn pieces(mut word: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let is_digit = word.as_bytes().first()?.is_ascii_digit();
        let end = word.find(|c: char| c.is_ascii_digit() != is_digit).unwrap_or(word.len());
        let (piece, rest) = word.split_at(end);
        word = rest;
        Some(piece)
    })
}

impl<'a> Reader<'a> {
    pub(super) fn new(url: &'a Url, volatile: Volatile) -> Self {
        let words: HashSet<&str> =
            url[Position::BeforePath..].split(|c: char| !c.is_alphanumeric()).flat_map(pieces).collect();
        let numbers = words.iter().filter_map(|word| word.parse().ok()).collect();
        Self { volatile, words, numbers }
    }

    /// A page also names the one before it and the one after it.
    fn is_echo(&self, piece: &str) -> bool {
        match piece.parse::<u64>() {
            Ok(number) => {
                (number.saturating_sub(1)..=number.saturating_add(1)).any(|it| self.numbers.contains(&it))
            }
            Err(_) => self.words.contains(piece),
        }
    }

    /// The hash of all content. Scripts often repeat the page's URL, which does not count.
    pub(super) fn whole(&self, html: &str) -> u64 {
        let mut hash = 0;
        self.volatile.content(html, |word| {
            if word.kind != Kind::Script || !pieces(word.text).all(|piece| self.is_echo(piece)) {
                hash = xxh3_64_with_seed(word.text.as_bytes(), hash);
            }
        });
        hash
    }

    /// The hash of what a template cannot make from the URL alone. That leaves out the URL's words, the numbers of a
    /// pager, and the days and weeks of a month's grid. Empty calendar pages thus share a few values.
    pub(super) fn without_echo(&self, html: &str, has_media: bool) -> u64 {
        let mut hash = 4;
        let mut without_days = 4;
        let mut days = 0;
        self.volatile.content(html, |word| {
            for piece in pieces(word.text) {
                let number =
                    piece.parse::<u64>().ok().filter(|_| matches!(word.kind, Kind::Text | Kind::LinkText));
                days += u64::from(number == Some(days + 1));
                let counts = match word.kind {
                    Kind::Media => has_media,
                    Kind::LinkText if number.is_some() => false,
                    _ => !self.is_echo(piece),
                };
                if counts {
                    hash = xxh3_64_with_seed(piece.as_bytes(), hash);
                }
                if counts && number.is_none_or(|number| number > LAST_WEEK) {
                    without_days = xxh3_64_with_seed(piece.as_bytes(), without_days);
                }
            }
        });
        if days >= DAYS { without_days } else { hash }
    }

    /// A hash for each text and each of the media, without counts and without the `chosen` filter values, which are in
    /// lower case. A listing that only selects from known products has no new one. The text of a link is left out, because
    /// its target shows whether that is new.
    pub(super) fn phrases(&self, html: &str, chosen: &HashSet<String>) -> Vec<u64> {
        let mut hashes = Vec::new();
        let mut part = 0;
        self.volatile.content(html, |word| {
            let is_count = word.text.len() <= 3 && word.text.bytes().all(|byte| byte.is_ascii_digit());
            let counts = match word.kind {
                Kind::Media => true,
                Kind::Text => (!is_count || word.is_joined) && !chosen.contains(&word.text.to_lowercase()),
                Kind::LinkText | Kind::Script => false,
            };
            if !counts {
                return;
            }
            if std::mem::replace(&mut part, word.part) != word.part && hashes.len() < MAX_PHRASES {
                hashes.push(5);
            }
            if let Some(hash) = hashes.last_mut() {
                *hash = xxh3_64_with_seed(word.text.as_bytes(), *hash);
            }
        });
        hashes
    }
}

#[cfg(test)]
mod tests {
    use super::{super::content::Sample, *};

    #[test]
    fn everything_counts_but_link_targets_and_what_two_fetches_show_to_change() {
        let page = |body: &str, tick: u32| {
            format!(
                "<h1>The old town's own site</h1>{body}<footer>Took 0.{tick} ms</footer><script>nonce = 'a{tick}'; go()</script>"
            )
        };
        let mut volatile = Volatile::default();
        volatile.learn(&Sample::of(&page("", 1)), &Sample::of(&page("", 2)));
        let urls =
            ["http://a.test/alpha/2071", "http://a.test/beta/2072"].map(|url| Url::parse(url).unwrap());
        let [first, second] = urls.each_ref().map(|url| Reader::new(url, volatile.clone()));
        for (one, other, is_same, is_echo) in [
            ("<a href=/1>next</a>", "<a href=/2>next</a>", true, true),
            (
                "<script>at('/alpha')</script><!-- > 1 -->",
                "<script>at('/beta')</script><!-- > 2 -->",
                true,
                true,
            ),
            ("No events in 2071", "No events in 2072", false, true),
            ("2071年の予定", "2072年の予定", false, true),
            ("Not found: alpha", "Not found: beta", false, true),
            ("Rain: 3 mm", "Rain: 4 mm", false, false),
            ("<script>data = [7]</script>", "<script>data = [8]</script>", false, false),
            ("<video src=2071.mp4>", "<video src=2072.mp4>", false, false),
            ("<script>unclosed é", "<é", false, false),
        ] {
            let (one, other) = (page(one, 3), page(other, 4));
            assert_eq!(first.whole(&one) == second.whole(&other), is_same, "{one}");
            assert_eq!(first.without_echo(&one, true) == second.without_echo(&other, true), is_echo, "{one}");
        }
    }
}
