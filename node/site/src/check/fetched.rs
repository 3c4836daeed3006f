//! Judges links by the records and bodies of a crawl.

use std::collections::{HashMap, HashSet};

use dolomedes_document::outline;
use dolomedes_document::url::AsWritten as _;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    Fault, Findings, MAX_REFRESHES, Report, Silenced, Verdict, anchor_names, fault, missing_anchor,
    not_requested, web_target,
};
use crate::{
    Progress,
    index::{Entry, Index},
    text::Text,
};

pub(super) struct Checker<'i> {
    index: &'i Index,
    silenced: &'i Silenced,
    /// The hashes of each page's URL with its anchors.
    anchors: HashSet<u64>,
    /// By page, what a missing anchor means.
    pages: HashMap<&'i str, Verdict>,
}

fn anchor(page: &Entry, name: &str) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), xxh3_64(page.url.as_bytes()))
}

/// Checks the output of a crawl under the preset for it.
pub fn run<'i>(
    index: &'i Index,
    silenced: &'i Silenced,
    progress: Progress<'_>,
) -> anyhow::Result<Findings<'i>> {
    let checker = Checker::new(index, silenced)?;
    let mut report = Report::default();
    let mut pages = 0;
    let mut targets = HashSet::new();
    for entry in index.entries.values().filter(|entry| !entry.is_external) {
        // No page need link to a seed, or to an entry of a sitemap.
        let referrer = entry.referrer.as_ref().and_then(|url| index.entries.get(url));
        if !entry.is_hop
            && referrer.is_none_or(|it| it.body.is_none() && !it.is_external)
            && let Some(fault) = Url::parse_as_written(&entry.url).ok().and_then(|url| checker.judge(&url))
        {
            report.add(fault).pages.extend(entry.referrer.as_deref());
        }
        if entry.is_page && entry.body.is_none() && entry.error.is_none() {
            const CAUSE: &str = "the page is cut off, so its links are not checked; see --max-body";
            report.add(fault(Verdict::Unverified, &entry.url, "truncated", CAUSE));
        }
        let Some(body) = &entry.body else { continue };
        let Some(text) = Text::read(index, body)? else { continue };
        pages += u64::from(text.syntax.is_some());
        progress(pages);

        for reference in text.references() {
            let found = match web_target(&text, &reference) {
                Ok(url) => {
                    targets.insert(xxh3_64(url.as_str().as_bytes()));
                    checker.judge(&url)
                }
                Err(found) => found,
            };
            if let Some(fault) = found {
                report.add(fault).pages.insert(&entry.url);
            }
        }
    }
    Ok(report.finish(pages, targets.len(), silenced))
}

impl<'i> Checker<'i> {
    pub(super) fn new(index: &'i Index, silenced: &'i Silenced) -> anyhow::Result<Self> {
        let mut checker = Self { index, silenced, anchors: HashSet::new(), pages: HashMap::new() };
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

    pub(super) fn judge(&self, link: &Url) -> Option<Fault<'i>> {
        let chain = Vec::from_iter(self.index.chain(link));
        let (Some(first), Some(&last)) = (chain.first(), chain.last()) else {
            return Some(not_requested(link));
        };
        if let Some(error) = &last.error {
            if last.status.is_some_and(|status| self.silenced.statuses.iter().any(|it| it.contains(&status)))
            {
                return None;
            }
            let mut cause = cause(last, error);
            if first.url != last.url {
                cause += &format!(", after a redirect to {}", last.url);
            }
            return Some(fault(verdict(last, error)?, &first.url, error, &cause));
        }
        if last.redirect_to.is_some() {
            let is_loop = chain.iter().filter(|it| it.url == last.url).count() > 1;
            if !is_loop {
                return Some(not_requested(link));
            }
            return Some(fault(
                Verdict::Broken,
                &first.url,
                "redirect_loop",
                "the redirects never reach a page",
            ));
        }

        let names = anchor_names(link)?;
        let mut page = last;
        for _ in 0..MAX_REFRESHES {
            if names.iter().any(|name| self.anchors.contains(&anchor(page, name))) {
                return None;
            }
            let Some(target) = &page.refresh_to else { break };
            page = self.index.chain(&Url::parse_as_written(target).ok()?).last()?;
        }
        Some(missing_anchor(*self.pages.get(&*page.url)?, &first.url, &names[0]))
    }
}

fn cause(entry: &Entry, error: &str) -> String {
    match &entry.shortfall {
        _ if error == "robots" => "robots.txt disallows it".to_owned(),
        _ if error == "host_blocked" && entry.is_external => {
            "its host has refused requests, or taken too long".to_owned()
        }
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
