//! Hashes of what an HTML page shows. Link targets, scripts and styles are left out: in a trap they differ on every page.

use std::collections::HashSet;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64, xxh3_64_with_seed};

use crate::visible::{Part, visible};

/// Distinct words that count towards a template hash.
const MAX_WORDS: usize = 100_000;
/// Phrases of one page that are compared.
pub(super) const MAX_PHRASES: usize = 10_000;
/// The highest number of a day or a week.
const LAST_WEEK: u32 = 53;

/// Hash of the page's text and image tags.
pub(super) fn content(html: &str) -> u64 {
    let mut hasher = Xxh3Default::new();
    visible(html, |part| match part {
        Part::Text(text) | Part::Image(text) => hasher.update(text.trim_ascii().as_bytes()),
        Part::Link { .. } => {}
    });
    hasher.digest()
}

/// Hash of the page's set of words and, if wanted, images, without numbers and without words of its own URL. Pages that a template
/// generates from the URL alone, such as empty calendar months, share a few values.
pub(super) fn template(html: &str, url: &str, images: bool) -> u64 {
    let echoed: HashSet<&str> = words(url).collect();
    let mut distinct = HashSet::new();
    visible(html, |part| {
        let room = MAX_WORDS.saturating_sub(distinct.len());
        match part {
            Part::Text(text) => distinct.extend(words(text).filter(|word| !echoed.contains(word)).take(room)),
            Part::Image(tag) => distinct.extend((images && room > 0).then_some(tag)),
            Part::Link { .. } => {}
        }
    });
    distinct.iter().fold(0, |sum, word| sum ^ xxh3_64(word.as_bytes()))
}

/// Hash of the page's text and image tags, without what a calendar writes on each page about `year`: dates, and the numbers of
/// days and weeks. Other numbers count, so an archive of measurements has a new hash every day.
pub(super) fn undated(html: &str, year: u32) -> u64 {
    let years = [year.saturating_sub(1), year, year + 1].map(|year| year.to_string());
    let mut hash = 4;
    visible(html, |part| match part {
        Part::Link { .. } => {}
        Part::Image(tag) => hash = xxh3_64_with_seed(tag.as_bytes(), hash),
        Part::Text(text) => {
            for word in text.split_whitespace() {
                let digits = word.trim_matches(|c: char| !c.is_ascii_digit());
                let is_day = digits.parse().is_ok_and(|number: u32| number <= LAST_WEEK);
                if !is_day && !years.iter().any(|year| digits.contains(year)) {
                    hash = xxh3_64_with_seed(word.as_bytes(), hash);
                }
            }
        }
    });
    hash
}

/// Hashes of the page's image tags and of the texts between its tags, without counts and without the `chosen` filter values,
/// which are in lower case. A listing that only selects from known products has no new one. What is inside a link is left
/// out, because its target shows whether that is new.
pub(super) fn phrases(html: &str, chosen: &HashSet<String>) -> Vec<u64> {
    let mut hashes = Vec::new();
    let mut is_in_link = false;
    visible(html, |part| match part {
        Part::Link { is_start } => is_in_link = is_start,
        _ if is_in_link || hashes.len() == MAX_PHRASES => {}
        Part::Image(tag) => hashes.push(xxh3_64(tag.as_bytes())),
        Part::Text(text) => hashes.extend(phrase(text, chosen)),
    });
    hashes
}

fn phrase(text: &str, chosen: &HashSet<String>) -> Option<u64> {
    let mut hash = None;
    for word in text.split_whitespace() {
        let word = word.trim_matches(|c: char| !c.is_alphanumeric());
        let is_count = word.len() <= 3 && word.bytes().all(|byte| byte.is_ascii_digit());
        if !is_count && !chosen.contains(&word.to_lowercase()) {
            hash = Some(xxh3_64_with_seed(word.as_bytes(), hash.unwrap_or(5)));
        }
    }
    hash
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric())
        // An ASCII word with a digit is an identifier. In scripts without spaces, the "word" is a whole clause.
        .filter(|word| !(word.is_ascii() && word.contains(|c: char| c.is_ascii_digit())))
        .flat_map(|word| word.split(char::is_numeric))
        .filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_ignore_what_a_reader_does_not_see() {
        for (one, other, same_content, same_template) in [
            ("<a href=/1>next</a>", "<a href=/2>next</a>", true, true),
            ("a<script>x>1</script><!-- > 1 -->", "a<script>x>2</script><!-- > 2 -->", true, true),
            ("No events in 2071", "No events in 2072", false, true),
            ("2071年の予定", "2072年の予定", false, true),
            ("Not found: alpha", "Not found: beta", false, true),
            ("A red chair", "A blue chair", false, false),
            ("<img src=1.jpg>", "<IMG src=2.jpg>", false, false),
            ("<script>unclosed é", "<é", false, false),
        ] {
            assert_eq!(content(one) == content(other), same_content, "{one}");
            assert_eq!(
                template(one, "/alpha", true) == template(other, "/beta", true),
                same_template,
                "{one}"
            );
        }
    }
}
