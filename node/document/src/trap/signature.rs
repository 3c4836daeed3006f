//! Hashes of what an HTML page shows. Link targets, scripts and styles are left out: in a trap they differ on every page.

use std::collections::HashSet;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::visible::{Part, visible};

/// Distinct words that count towards a template hash.
const MAX_WORDS: usize = 100_000;

/// Hash of the page's text and image tags.
pub(super) fn content(html: &str) -> u64 {
    let mut hasher = Xxh3Default::new();
    visible(html, |part| match part {
        Part::Text(text) | Part::Image(text) => hasher.update(text.trim_ascii().as_bytes()),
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
        }
    });
    distinct.iter().fold(0, |sum, word| sum ^ xxh3_64(word.as_bytes()))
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
