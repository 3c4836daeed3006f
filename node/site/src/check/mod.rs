//! Finds the broken links and anchors of a site, each with all pages that have it.

mod fetched;
mod places;
mod tree;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use dolomedes_document::url::pattern::UrlPatterns;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use url::Url;

pub use self::{
    fetched::run,
    tree::{Layout, NO_ADDRESS, Tree},
};

use crate::text::Text;

/// The characters that are shown of a link such as `javascript:…`.
const MAX_SHOWN: usize = 200;
/// The refreshes through which an anchor is followed.
const MAX_REFRESHES: usize = 8;

/// What the user does not want to hear of.
#[derive(Default)]
pub struct Silenced {
    /// They match a link with its fragment, also one that is no URL.
    pub patterns: UrlPatterns,
    /// The statuses that count as success.
    pub statuses: Vec<RangeInclusive<u16>>,
}

/// The result of a check.
#[derive(Default, Serialize)]
pub struct Findings<'i> {
    /// The pages whose links were read.
    pub pages: u64,
    /// Their distinct targets.
    pub links: usize,
    /// The links that do not work.
    pub broken: Vec<Link<'i>>,
    /// Those that may work in a browser, such as a page behind a login.
    pub unverified: Vec<Link<'i>>,
    /// Those that were not requested, because of an option, their scheme or a trap.
    pub skipped: Vec<Link<'i>>,
}

/// A target, with the pages that link to it.
#[derive(Serialize)]
pub struct Link<'i> {
    /// With its fragment, if that is what is missing.
    pub url: String,
    /// The `error` of its record, or `anchor`, `invalid_url`, `missing_file`, `scheme`, `truncated` or `skipped`.
    pub error: &'i str,
    /// The same in words.
    pub cause: String,
    /// Empty for a start URL.
    pub pages: BTreeSet<&'i str>,
    /// For a site on disk, the lines of those files that have a broken or unverified link.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lines: BTreeMap<&'i str, BTreeSet<usize>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Broken,
    Unverified,
    Skipped,
}

#[derive(Clone)]
struct Fault<'i> {
    verdict: Verdict,
    url: String,
    error: &'i str,
    cause: String,
}

fn fault<'i>(verdict: Verdict, url: &str, error: &'i str, cause: &str) -> Fault<'i> {
    Fault { verdict, url: url.replace(char::is_control, " "), error, cause: cause.to_owned() }
}

fn not_requested<'i>(link: &Url) -> Fault<'i> {
    fault(
        Verdict::Skipped,
        &dolomedes_document::url::action::without_tokens(link),
        "skipped",
        "it was not requested",
    )
}

fn missing_anchor<'i>(verdict: Verdict, page: &str, name: &str) -> Fault<'i> {
    fault(verdict, &format!("{page}#{name}"), "anchor", "the page has no such anchor")
}

/// The target of a reference if it can be requested, or else what to say about it.
type Target<'i> = Result<Url, Option<Fault<'i>>>;

fn web_target<'i>(text: &Text, reference: &str) -> Target<'i> {
    let mut url = text.resolve(reference).map_err(|error| {
        fault(Verdict::Broken, reference, "invalid_url", &format!("it is not a URL: {error}"))
    })?;
    let (verdict, cause) = match url.scheme() {
        "http" | "https" => return Ok(url),
        "data" | "about" | "blob" => return Err(None),
        // Nobody follows a canonical link.
        "file" if text.canonical.as_deref() != Some(reference) => {
            (Verdict::Broken, "a browser does not open a local file from a web page")
        }
        scheme if scheme.contains("tp") && scheme.chars().all(|it| "htps".contains(it)) => {
            (Verdict::Broken, "its scheme is misspelled")
        }
        _ => (Verdict::Skipped, "only http and https are checked"),
    };
    // A login or a query may be a secret.
    let _ = url.set_password(None);
    let shown = &url[..url::Position::AfterPath];
    Err(Some(fault(verdict, &shown[..shown.floor_char_boundary(MAX_SHOWN)], "scheme", cause)))
}

/// The fragment of a link as it is written and decoded, if it names an anchor.
fn anchor_names(link: &Url) -> Option<[String; 2]> {
    // A browser scrolls to the top or to a text, and a script reads a route or parameters.
    let written = link.fragment()?.split(":~:").next()?;
    if written.is_empty()
        || written.eq_ignore_ascii_case("top")
        || written.starts_with(['/', '!'])
        || written.contains('=')
    {
        return None;
    }
    Some([written.to_owned(), percent_decode_str(written).decode_utf8_lossy().into_owned()])
}

/// The faults so far.
#[derive(Default)]
struct Report<'i>(BTreeMap<(Verdict, String), Link<'i>>);

impl<'i> Report<'i> {
    fn add(&mut self, Fault { verdict, url, error, cause }: Fault<'i>) -> &mut Link<'i> {
        let link = || Link { url: url.clone(), error, cause, pages: BTreeSet::new(), lines: BTreeMap::new() };
        self.0.entry((verdict, url.clone())).or_insert_with(link)
    }

    fn finish(self, pages: u64, links: usize, silenced: &Silenced) -> Findings<'i> {
        let mut findings = Findings { pages, links, ..Findings::default() };
        for ((verdict, url), link) in self.0 {
            match verdict {
                Verdict::Skipped => findings.skipped.push(link),
                _ if silenced.patterns.is_match_text(&url) => {
                    findings.skipped.push(Link {
                        error: "excluded",
                        cause: "it matches --exclude".to_owned(),
                        ..link
                    });
                }
                Verdict::Broken => findings.broken.push(link),
                Verdict::Unverified => findings.unverified.push(link),
            }
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_link_goes_unmentioned() {
        for (link, expected) in [
            ("mailto:a@b.test", Verdict::Skipped),
            ("ftp://a.test/", Verdict::Skipped),
            ("ssh://a.test/", Verdict::Skipped),
            ("file:///C:/a.pdf", Verdict::Broken),
            ("htps://a.test/", Verdict::Broken),
            ("ttp://a.test/", Verdict::Broken),
            ("http://[bad", Verdict::Broken),
        ] {
            let found = web_target(&Text::new(b"", None, None, &"http://a.test/".parse().unwrap()), link)
                .err()
                .flatten();
            assert_eq!(found.map(|fault| fault.verdict), Some(expected), "{link}");
        }
    }
}
