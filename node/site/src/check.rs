//! Finds the broken links and anchors of a site, each with all pages that have it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use dolomedes_document::{outline, url::action::without_tokens};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Progress,
    index::{Entry, Index},
    text::Text,
};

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
    /// Those that were not requested, because of an option, `nofollow` or a trap.
    pub skipped: Vec<Link<'i>>,
}

/// A target, with the pages that link to it.
#[derive(Serialize)]
pub struct Link<'i> {
    /// With its fragment, if that is what is missing.
    pub url: String,
    /// The `error` of its record, or `anchor`, `invalid_url`, `truncated` or `skipped`.
    pub error: &'i str,
    /// The same in words.
    pub cause: String,
    /// Empty for a start URL.
    pub pages: BTreeSet<&'i str>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Broken,
    Unverified,
    Skipped,
}

type Fault<'i> = (Verdict, Link<'i>);

fn fault<'i>(verdict: Verdict, url: &str, error: &'i str, cause: &str) -> Fault<'i> {
    (
        verdict,
        Link {
            url: url.replace(char::is_control, " "),
            error,
            cause: cause.to_owned(),
            pages: BTreeSet::new(),
        },
    )
}

struct Checker<'i> {
    index: &'i Index,
    /// The hashes of each page's URL with its anchors.
    anchors: HashSet<u64>,
    /// By page, what a missing anchor means.
    pages: HashMap<&'i str, Verdict>,
}

fn anchor(page: &Entry, name: &str) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), xxh3_64(page.url.as_bytes()))
}

/// Checks the output of a crawl under the preset for it.
pub fn run<'i>(index: &'i Index, progress: Progress<'_>) -> anyhow::Result<Findings<'i>> {
    let checker = Checker::new(index)?;
    let mut findings = Findings::default();
    let mut faults = BTreeMap::new();
    let mut report = |found: Option<Fault<'i>>, page: Option<&'i str>| {
        if let Some((verdict, link)) = found {
            faults.entry((verdict, link.url.clone())).or_insert(link).pages.extend(page);
        }
    };

    let mut targets = HashSet::new();
    for entry in index.entries.values().filter(|entry| !entry.is_external) {
        // No page need link to a seed, or to an entry of a sitemap.
        let referrer = entry.referrer.as_ref().and_then(|url| index.entries.get(url));
        if !entry.is_hop
            && referrer.is_none_or(|it| it.body.is_none() && !it.is_external)
            && let Ok(url) = Url::parse(&entry.url)
        {
            report(checker.judge(&url), entry.referrer.as_deref());
        }
        if entry.is_page && entry.body.is_none() && entry.error.is_none() {
            report(
                Some(fault(
                    Verdict::Unverified,
                    &entry.url,
                    "truncated",
                    "the page is cut off, so its links are not checked; see --max-body",
                )),
                None,
            );
        }
        let Some(body) = &entry.body else { continue };
        let Some(text) = Text::read(index, body)? else { continue };
        findings.pages += u64::from(text.syntax.is_some());
        progress(findings.pages);

        for reference in BTreeSet::from_iter(text.references()) {
            let found = match text.resolve(&reference) {
                Ok(url) if matches!(url.scheme(), "http" | "https") => {
                    targets.insert(xxh3_64(url.as_str().as_bytes()));
                    checker.judge(&url)
                }
                Ok(_) => None,
                Err(error) => Some(fault(
                    Verdict::Broken,
                    &reference,
                    "invalid_url",
                    &format!("it is not a URL: {error}"),
                )),
            };
            report(found, Some(&entry.url));
        }
    }

    findings.links = targets.len();
    for ((verdict, _), link) in faults {
        match verdict {
            Verdict::Broken => findings.broken.push(link),
            Verdict::Unverified => findings.unverified.push(link),
            Verdict::Skipped => findings.skipped.push(link),
        }
    }
    Ok(findings)
}

impl<'i> Checker<'i> {
    fn new(index: &'i Index) -> anyhow::Result<Self> {
        let mut checker = Self { index, anchors: HashSet::new(), pages: HashMap::new() };
        for entry in index.entries.values() {
            if let Some(body) = &entry.body
                && let Some(text) = Text::read(index, body)?
                && let Some(syntax) = text.syntax
            {
                checker.anchors.extend(text.anchors(syntax).iter().map(|name| anchor(entry, name)));
                // The scripts of many sites give meaning to a fragment, such as a line number.
                let may_be_scripted = entry.is_external && outline::scripts(&text.decoded.text).is_some();
                checker
                    .pages
                    .insert(&entry.url, if may_be_scripted { Verdict::Unverified } else { Verdict::Broken });
            }
        }
        Ok(checker)
    }

    fn judge(&self, link: &Url) -> Option<Fault<'i>> {
        let skipped =
            || Some(fault(Verdict::Skipped, &without_tokens(link), "skipped", "it was not requested"));
        let chain = Vec::from_iter(self.index.chain(link));
        let (Some(first), Some(last)) = (chain.first(), chain.last()) else { return skipped() };
        if let Some(error) = &last.error {
            let mut cause = cause(last, error);
            if first.url != last.url {
                cause += &format!(", after a redirect to {}", last.url);
            }
            return Some(fault(verdict(last, error)?, &first.url, error, &cause));
        }
        if last.redirect_to.is_some() {
            let is_loop = chain.iter().filter(|it| it.url == last.url).count() > 1;
            return if is_loop {
                Some(fault(Verdict::Broken, &first.url, "redirect_loop", "the redirects never reach a page"))
            } else {
                skipped()
            };
        }

        // A browser scrolls to the top or to a text, and a script reads a route or parameters.
        let written = link.fragment()?.split(":~:").next()?;
        if written.is_empty()
            || written.eq_ignore_ascii_case("top")
            || written.starts_with(['/', '!'])
            || written.contains('=')
        {
            return None;
        }
        let decoded = percent_decode_str(written).decode_utf8_lossy();
        if [written, &decoded].iter().any(|name| self.anchors.contains(&anchor(last, name))) {
            return None;
        }
        Some(fault(
            *self.pages.get(&*last.url)?,
            &format!("{}#{written}", first.url),
            "anchor",
            "the page has no such anchor",
        ))
    }
}

fn cause(entry: &Entry, error: &str) -> String {
    match &entry.shortfall {
        _ if error == "robots" => "robots.txt disallows it".to_owned(),
        Some(shortfall) if !error.starts_with("status_") => shortfall.cause.clone(),
        _ => error.replace('_', " "),
    }
}

/// `None` if the error is no fault of the link.
fn verdict(entry: &Entry, error: &str) -> Option<Verdict> {
    // For a host that cannot be reached, only the shortfall says why.
    let root = entry.shortfall.as_ref().map_or(error, |it| &it.kind);
    Some(match root {
        "redirect_scheme" => return None,
        "action" | "excluded" => Verdict::Skipped,
        "status_404" | "status_410" | "dns" | "connect" | "tls" | "invalid_url" => Verdict::Broken,
        "robots" | "robots_unreachable" | "challenge" | "login_failed" | "host_blocked"
        | "refused_address" | "refused_port" | "proxy" => Verdict::Unverified,
        "status_401" | "status_403" | "status_405" | "status_429" => Verdict::Unverified,
        // Other sites turn crawlers away in many ways, and their outages are not the user's to repair.
        _ if entry.is_external => Verdict::Unverified,
        _ => Verdict::Broken,
    })
}
