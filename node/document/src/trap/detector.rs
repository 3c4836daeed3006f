//! Trap detection from fetched pages. A core.
//!
//! A page is *stale* if its host has served the same content before. A trap sustains itself through the links on its stale
//! pages, so only those links are ever skipped, and only after a run of stale pages. One page with new content ends the run.

use std::{
    num::NonZeroUsize,
    sync::{Mutex, MutexGuard, PoisonError},
};

use lru::LruCache;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{SuspectedTrap, TrapKind, TrapRules, pattern, signature, suspect};
use crate::url::host_key;

/// Hosts and patterns with counters. The least recently used are evicted; ordinary hosts need few or none.
const MAX_COUNTERS: NonZeroUsize = NonZeroUsize::MIN.saturating_add((1 << 18) - 1);
/// Slots of the table of content hashes (4 MiB). An overwritten hash makes one stale page look new.
const CONTENT_SLOTS: usize = 1 << 19;
/// Stale pages in a row after which a URL may no longer grow by the same suffix. One is enough if its path repeats.
const GROWTH_RUN: u32 = 3;
/// Pages in a row that differ only in numbers, after which a suspicious pattern is stopped.
const TEMPLATE_RUN: u32 = 500;
/// Stale pages in a row after which links to any pattern of the host are skipped.
const HOST_RUN: u32 = 2_000;
/// Link depth from which every URL is suspicious.
const SUSPICIOUS_DEPTH: u32 = 1_000;

/// A successfully fetched page. Error pages are no evidence and must not be observed.
pub struct Page<'a> {
    /// Its canonical URL.
    pub url: &'a Url,
    /// The URL of the page that linked to it.
    pub referrer: &'a str,
    /// Its link depth from a seed.
    pub depth: u32,
    /// Its title.
    pub title: &'a str,
    /// The HTML, or the digest of any other body.
    pub content: &'a str,
    /// Whether it is an HTML document.
    pub is_html: bool,
    /// Hash of what extraction rules found in it, if any applied.
    pub data: Option<u64>,
    /// Whether a new link extends its URL by the directory name by which that extends its referrer; see [`reproduces`].
    pub reproduces: bool,
}

/// Evidence that a page is part of a trap.
pub struct Stale {
    /// Stale pages in a row on its host.
    run: u32,
    /// The run that stops a pattern.
    limit: u32,
    kind: TrapKind,
    /// Whether its referrer was stale too. Until then, nothing shows that such pages lead only to more of them.
    is_inherited: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    pages: u32,
    stale_run: u32,
}

#[derive(Debug)]
struct State {
    counters: LruCache<u64, Counter>,
    contents: Vec<u64>,
}

/// The trap statistics of one job on one node.
#[derive(Debug)]
pub struct Detector {
    rules: TrapRules,
    state: Mutex<State>,
}

/// The hash of a host's content, and the first of its two slots. With two, frequent hashes do not keep evicting each other.
fn slot(host: u64, content: u64) -> (u64, usize) {
    let hash = xxh3_64_with_seed(&content.to_le_bytes(), host);
    (hash, (hash as usize % CONTENT_SLOTS) & !1)
}

/// The link by which `page` would reproduce itself, if it is one directory below `referrer`: that directory's name once more.
/// Trees of numbers or hashes repeat their names legitimately, so the name must be a word.
pub fn reproduces(referrer: &str, page: &str) -> Option<String> {
    let suffix =
        page.strip_prefix(referrer).filter(|suffix| referrer.ends_with('/') && suffix.ends_with('/'))?;
    let is_word = suffix.len() > 3
        && suffix.bytes().any(|byte| byte.is_ascii_alphabetic() && !byte.is_ascii_hexdigit());
    is_word.then(|| [page, suffix].concat())
}

impl Detector {
    /// A detector that has seen no page.
    pub fn new(rules: TrapRules) -> Self {
        let mut counters = LruCache::unbounded();
        // Bounded without allocating for the bound up front.
        counters.resize(MAX_COUNTERS);
        Self { rules, state: Mutex::new(State { counters, contents: vec![0; CONTENT_SLOTS] }) }
    }

    /// Whether a URL should wait behind the other URLs of its host.
    pub fn is_suspicious(&self, url: &Url) -> bool {
        suspect(url, &self.rules).is_some()
    }

    /// Counts a page, and returns the evidence against it if its links need to be [checked](Self::check).
    pub fn observe(&self, page: &Page<'_>) -> Option<Stale> {
        let host = xxh3_64(host_key(page.url).as_bytes());
        let pattern = pattern::of(page.url);
        let pattern = pattern.contains('*').then(|| xxh3_64(pattern.as_bytes()));
        let suspicion = self.suspicion(page, pattern.map_or(0, |pattern| self.counter(pattern).pages));
        let known_data = page.data.map(|data| self.seen(host, data));
        let duplicate = match known_data {
            // An API reply differs in its cursor even when it is empty.
            Some(known) if !page.is_html => known,
            // Most pages have a new title, which saves the pass over their text.
            _ => {
                self.seen(host, xxh3_64_with_seed(page.title.as_bytes(), 1))
                    && self.seen(host, signature::content(page.content))
            }
        };
        // A tracking pixel must not keep a growing path alive.
        let repeats = matches!(suspicion, Some(TrapKind::PathRepetition | TrapKind::PathDepth));
        let templated = page.is_html
            && suspicion.is_some()
            && self.seen(host, signature::template(page.content, page.url.as_str(), !repeats));
        // New items count as new content, except where they may just repeat the date or path in the URL.
        let new_items = known_data == Some(false) && !self.is_suspicious(page.url);
        let stale = (duplicate || templated) && !new_items;

        let mark = |url: &str| xxh3_64_with_seed(url.as_bytes(), 2);
        let is_inherited = stale && self.has_seen(host, mark(page.referrer));
        if stale {
            self.seen(host, mark(page.url.as_str()));
        }

        let counters = &mut self.state().counters;
        if let Some(pattern) = pattern {
            let counter = counters.get_or_insert_mut(pattern, Counter::default);
            counter.pages = counter.pages.saturating_add(1);
            counter.stale_run = if stale { counter.stale_run.saturating_add(1) } else { 0 };
        }
        if !stale {
            counters.pop(&host);
            return None;
        }
        let counter = counters.get_or_insert_mut(host, Counter::default);
        counter.stale_run = counter.stale_run.saturating_add(1);
        (repeats || counter.stale_run >= GROWTH_RUN).then(|| Stale {
            run: counter.stale_run,
            limit: if duplicate { self.rules.max_same_content } else { TEMPLATE_RUN },
            kind: suspicion.unwrap_or(TrapKind::SameContent),
            is_inherited,
        })
    }

    /// For each new link of a stale page, the reason to skip it, if there is one.
    pub fn check(&self, page: &Page<'_>, stale: &Stale, links: &[Url]) -> Vec<Option<SuspectedTrap>> {
        let host = host_key(page.url);
        let whole_host = |kind| SuspectedTrap::new(kind, &format!("{host}/*"));
        let stem = links
            .iter()
            .find_map(|link| pattern::repeated_growth(page.referrer, page.url.as_str(), link.as_str()));
        let reason = |link: &Url| {
            if host_key(link) != host {
                return None;
            }
            if let Some(stem) = stem.filter(|stem| link.as_str().starts_with(stem)) {
                return Some(SuspectedTrap::new(TrapKind::PathRepetition, &format!("{stem}*")));
            }
            if !stale.is_inherited {
                return None;
            }
            let pattern = pattern::of(link);
            if stale.run.min(self.counter(xxh3_64(pattern.as_bytes())).stale_run) >= stale.limit {
                return Some(SuspectedTrap::new(stale.kind, &pattern));
            }
            (stale.run >= HOST_RUN).then(|| whole_host(stale.kind))
        };
        links.iter().map(reason).collect()
    }

    /// Why different numbers alone do not make this page new.
    fn suspicion(&self, page: &Page<'_>, pages_of_pattern: u32) -> Option<TrapKind> {
        if let Some(suspicion) = suspect(page.url, &self.rules) {
            return Some(suspicion.kind);
        }
        if page.reproduces {
            return Some(TrapKind::PathVariants);
        }
        if pattern::adds_filter(page.referrer, page.url.as_str()) {
            return Some(TrapKind::Facets);
        }
        let endless = page.depth >= SUSPICIOUS_DEPTH || pages_of_pattern >= self.rules.max_path_variants;
        endless.then(|| {
            if page.url.query().is_some() { TrapKind::QueryVariants } else { TrapKind::PathVariants }
        })
    }

    /// Records a content hash of a host and returns whether it was there already.
    fn seen(&self, host: u64, content: u64) -> bool {
        let (hash, at) = slot(host, content);
        let slots = &mut self.state().contents[at..at + 2];
        let seen = slots.contains(&hash);
        if slots[0] != hash {
            slots[1] = std::mem::replace(&mut slots[0], hash);
        }
        seen
    }

    fn has_seen(&self, host: u64, content: u64) -> bool {
        let (hash, at) = slot(host, content);
        self.state().contents[at..at + 2].contains(&hash)
    }

    fn counter(&self, key: u64) -> Counter {
        self.state().counters.peek(&key).copied().unwrap_or_default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
