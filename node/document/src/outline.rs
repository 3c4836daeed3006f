//! How much an HTML page shows and which scripts it runs: the evidence for whether it needs a browser.

use std::{collections::HashSet, sync::LazyLock};

use regex::Regex;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::url::AsWritten as _;
use crate::{
    scan::{
        self, ScanOptions, Syntax,
        element::{Element, ElementSet},
        tokenizer::Tokenizer,
    },
    visible::{MEDIA, Part, is_named, visible},
};

/// A page with scripts and less text than this may be the shell of an application. It allows for a title and a request to enable
/// JavaScript.
const SHELL_CHARS: usize = 250;
/// What rendering must add to a page that has content. A cookie banner or a version switcher adds less.
const MIN_NEW_CHARS: usize = 300;
const MIN_NEW_LINKS: usize = 3;

/// A hash of the names of the page's script files, or `None` if it runs no script. Pages of one application share it.
pub fn scripts(html: &str) -> Option<u64> {
    let mut tags =
        Tokenizer::new(html, Syntax::Html, ElementSet::of(&[Element::Script]), ElementSet::of(&[]));
    let mut hash = None;
    while tags.next_tag().is_some() {
        let value =
            |name| tags.attributes().find(|it| it.raw_name.eq_ignore_ascii_case(name)).map(|it| it.raw_value);
        if value("type").is_some_and(|kind| kind.contains("json") || kind.contains("template")) {
            continue;
        }
        let file = value("src").and_then(|src| src.split('?').next()?.rsplit('/').next());
        let before = hash.unwrap_or(0);
        hash = Some(file.map_or(before, |file| xxh3_64_with_seed(file.as_bytes(), before)));
    }
    hash
}

/// Whether a page shows almost no text.
pub fn is_bare(html: &str) -> bool {
    let mut chars = 0;
    words(html, |word| chars += word.len());
    chars < SHELL_CHARS
}

/// The bytes of the letters and digits that a browser with scripts shows before any has run.
pub fn body_text_len(html: &str) -> usize {
    let mut len = 0;
    let mut is_hidden = false;
    visible(html, |part| match part {
        Part::Tag(tag) if is_named(tag, &["title", "noscript"]) => is_hidden = true,
        Part::Tag(tag) if is_named(tag, &["/title", "/noscript"]) => is_hidden = false,
        Part::Text(text) if !is_hidden => {
            len += text.matches(char::is_alphanumeric).map(str::len).sum::<usize>()
        }
        _ => {}
    });
    len
}

/// Whether a page embeds an image, a video or a frame outside `<noscript>`.
pub fn has_media(html: &str) -> bool {
    let mut found = false;
    let mut is_hidden = false;
    visible(html, |part| {
        let Part::Tag(tag) = part else { return };
        is_hidden = is_named(tag, &["noscript"]) || is_hidden && !is_named(tag, &["/noscript"]);
        found |= !is_hidden && is_named(tag, &MEDIA);
    });
    found
}

/// A hash of the wording of a page, without what differs each time in a notice: times and long ids outside the title, and the `path` that was
/// requested. `None` if too little is left to tell pages apart.
pub fn wording(html: &str, path: &str) -> Option<u64> {
    const MIN_LEN: usize = 20;
    const MIN_ID_LEN: usize = 6;

    let mut hash = 0;
    let mut len = 0;
    let mut is_in_title = false;
    visible(html, |part| {
        if let Part::Tag(tag) = part {
            is_in_title = tag.eq_ignore_ascii_case("title");
        }
        let Part::Text(text) = part else { return };
        for word in text.split(|c: char| c.is_ascii_whitespace() || c == '"').filter(|word| !word.is_empty())
        {
            // JSON may write letters as escapes.
            let has_digit = word.bytes().any(|byte| byte.is_ascii_digit()) && !word.contains("\\u");
            let is_id = has_digit && !is_in_title && (word.len() >= MIN_ID_LEN || word.contains(':'));
            let is_echo = path.len() > 1 && word.len() >= path.len() && word.contains(path);
            if !is_id && !is_echo {
                hash = xxh3_64_with_seed(word.as_bytes(), hash);
                len += word.len();
            }
        }
    });
    (len >= MIN_LEN).then_some(hash)
}

/// Whether a pager passes the number of a further page to a script, in place of a link.
pub fn has_script_pager(html: &str) -> bool {
    /// How far before such a link the markup must mention pages, because footnotes look alike.
    const CONTEXT: usize = 300;
    static LINK: LazyLock<Option<Regex>> = LazyLock::new(|| {
        Regex::new(r"(?:javascript:|onclick=)([^<>]{1,200})>[ \t\r\n]*([0-9]{1,5})[ \t\r\n]*</[aA]>").ok()
    });

    for link in LINK.iter().flat_map(|link| link.captures_iter(html)) {
        let Some(whole) = link.get(0) else { continue };
        let number = &link[2];
        let is_passed = link[1].split(|c: char| !c.is_ascii_digit()).any(|digits| digits == number);
        let context = &html[html.floor_char_boundary(whole.start().saturating_sub(CONTEXT))..whole.end()];
        if is_passed && !matches!(number, "0" | "1") && context.to_ascii_lowercase().contains("pag") {
            return true;
        }
    }
    false
}

fn words<'a>(html: &'a str, mut each: impl FnMut(&'a str)) {
    visible(html, |part| {
        if let Part::Text(text) = part {
            text.split(|c: char| !c.is_alphanumeric()).for_each(&mut each);
        }
    });
}

/// The hashes of the page's links to its own host.
fn links(html: &str, url: &Url) -> HashSet<u64> {
    let page = scan::scan(html, &ScanOptions::default());
    let base = scan::resolve::base_of(&page, url);
    let targets = page
        .links
        .iter()
        .filter(|link| !link.kind.is_asset())
        .filter_map(|link| base.join_as_written(&link.href).ok());
    let hash = |link: Url| {
        let route = crate::url::route::of(&link).unwrap_or_default();
        xxh3_64_with_seed(route.as_bytes(), xxh3_64(link[..url::Position::AfterQuery].as_bytes()))
    };
    targets.filter(|link| link.host() == url.host()).map(hash).collect()
}

/// Whether the rendered page has other links than the fetched one.
pub fn has_other_links(url: &Url, fetched: &str, rendered: &str) -> bool {
    links(fetched, url) != links(rendered, url)
}

/// Whether a word is a figure, such as a price or a count. Many footers get their year from a script.
fn is_figure(word: &str) -> bool {
    let is_year = word.len() == 4 && word.starts_with("20");
    word.starts_with(|it: char| it.is_ascii_digit()) && !is_year
}

/// Whether the rendered page adds so much to the fetched one that others like it should be rendered too.
pub fn has_gained(url: &Url, fetched: &str, rendered: &str) -> bool {
    let (mut known, mut old_chars, mut new_chars) = (HashSet::new(), 0, 0);
    words(fetched, |word| {
        old_chars += word.len();
        known.insert(word);
    });
    let mut has_new_figure = false;
    words(rendered, |word| {
        if !known.contains(word) {
            new_chars += word.len();
            has_new_figure |= is_figure(word);
        }
    });
    if has_new_figure {
        return true;
    }
    let new_links = || links(rendered, url).difference(&links(fetched, url)).count();
    match old_chars < SHELL_CHARS {
        true => new_chars > old_chars / 10 || new_links() > 0,
        false => new_chars >= MIN_NEW_CHARS.min(old_chars / 4) || new_links() >= MIN_NEW_LINKS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_one_application_share_their_scripts() {
        let app = scripts("<script src='../js/app.js?v=1'></script><script>a()</script>");
        assert_eq!(app, scripts("<SCRIPT SRC=/js/app.js></SCRIPT>"));
        assert!(app.is_some() && app != scripts("<script src=other.js></script>"));
        assert_eq!(scripts("<script type=application/ld+json>{}</script><!-- <script> -->"), None);
    }

    #[test]
    fn only_real_additions_count() {
        let url = "http://a.test/".parse().unwrap();
        let article = "<p>Some words of a long article.</p>".repeat(100);
        let reviews: String = (0..50).map(|number| format!("<li>review{number}")).collect();
        for (fetched, added, expected) in [
            ("<title>App</title><div></div>", "Lamp", true),
            ("<title>App</title><div></div>", "<a href=#/a></a>", true),
            (
                "<title>App</title><div></div>",
                "<b>App</b><a href=//b.test/></a><script>code()</script>",
                false,
            ),
            (&article, "Accept cookies <a href=/privacy>Privacy</a>", false),
            (&article, "Copyright 2026", false),
            (&article, "$49.00", true),
            (&article, &reviews, true),
            (&article, "<a href=/1></a><a href=/2></a><a href=/3></a>", true),
        ] {
            assert_eq!(is_bare(fetched), fetched != article);
            assert_eq!(has_gained(&url, fetched, &format!("{fetched}{added}")), expected, "{added}");
        }
    }
}
