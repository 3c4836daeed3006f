//! Trap detection from fetched pages. A core.
//!
//! A page is *stale* if it yields neither text nor items that are new on its host. As stale pages of a URL pattern follow each
//! other, links to the pattern first wait behind the others, are then sampled, and are finally skipped. A trap sustains itself
//! through the links on its stale pages, so only those links are ever skipped. One page that yields something ends the run.

use std::{
    collections::HashSet,
    num::NonZeroUsize,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use lru::LruCache;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{SuspectedTrap, TrapKind, TrapRules, filters, pattern, shape, signature, suspect};
use crate::url::host_key;

/// Hosts and patterns with counters. The least recently used are evicted; ordinary hosts need few or none.
const MAX_COUNTERS: NonZeroUsize = NonZeroUsize::MIN.saturating_add((1 << 18) - 1);
/// Slots of the table of content hashes (4 MiB). An overwritten hash makes one stale page look new.
const CONTENT_SLOTS: usize = 1 << 19;
/// Stale pages in a row after which a URL may no longer grow by the same suffix. One is enough if its path repeats.
const GROWTH_RUN: u32 = 3;
/// Stale or secondary pages of a pattern in a row after which its links wait behind the others.
const WAITING_RUN: u32 = 8;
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
    /// See [`super::is_secondary`]. Such a page may be the only way to others, so this changes only the order of a crawl.
    pub is_secondary: bool,
}

/// In what sense a page is not new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Likeness {
    /// Its host has served the same content.
    Duplicate,
    /// Its URL is suspicious, and it differs from another page only in numbers and in words of that URL. Or it is a day or
    /// month, and does not differ at all.
    Template,
    /// It is a filtered listing of what its host has shown already.
    Selection,
    /// It is a day or month that differs from another only in its date.
    EmptyDate,
}

/// The stale pages in a row from which links are skipped. The weaker the evidence, the more it takes.
struct Allowance {
    /// From here on, a page keeps only one of its links to the pattern.
    sampled: u32,
    pattern: u32,
    /// From here on, links to any pattern of the host are skipped.
    host: u32,
}

/// Evidence that a page is part of a trap.
pub struct Stale {
    /// Stale pages in a row on its host.
    run: u32,
    likeness: Likeness,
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
    /// Whether any pattern has reached [`WAITING_RUN`].
    has_waiting: AtomicBool,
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

/// Counts a stale page, and returns the length of the run.
fn extend_run(counters: &mut LruCache<u64, Counter>, key: u64) -> u32 {
    let counter = counters.get_or_insert_mut(key, Counter::default);
    counter.stale_run = counter.stale_run.saturating_add(1);
    counter.stale_run
}

fn repeats(suspicion: Option<TrapKind>) -> bool {
    matches!(suspicion, Some(TrapKind::PathRepetition | TrapKind::PathDepth))
}

impl Detector {
    /// A detector that has seen no page.
    pub fn new(rules: TrapRules) -> Self {
        let mut counters = LruCache::unbounded();
        // Bounded without allocating for the bound up front.
        counters.resize(MAX_COUNTERS);
        let state = Mutex::new(State { counters, contents: vec![0; CONTENT_SLOTS] });
        Self { rules, state, has_waiting: AtomicBool::new(false) }
    }

    /// Whether a link on `page` should wait behind the other URLs of its host.
    pub fn should_wait(&self, page: &Url, link: &Url) -> bool {
        self.is_suspicious(link) || filters::is_view_of(page, link)
    }

    /// Whether any pattern [is spent](Self::is_spent). Until then, links need no lookup.
    pub fn has_spent_patterns(&self) -> bool {
        self.has_waiting.load(Relaxed)
    }

    /// Whether the pattern of a link has stopped yielding, so that it should wait too. Ask after its page is observed, which
    /// may revive the pattern.
    pub fn is_spent(&self, link: &Url) -> bool {
        self.counter(pattern::with_names(link, &pattern::of(link))).stale_run >= WAITING_RUN
    }

    fn is_suspicious(&self, url: &Url) -> bool {
        suspect(url, &self.rules).is_some()
    }

    /// Counts a page, and returns the evidence against it if its links need to be [checked](Self::check).
    pub fn observe(&self, page: &Page<'_>) -> Option<Stale> {
        let host = xxh3_64(host_key(page.url).as_bytes());
        let pattern = pattern::of(page.url);
        let key = pattern.contains('*').then(|| xxh3_64(pattern.as_bytes()));
        let suspicion = self.suspicion(page, key.map_or(0, |key| self.counter(key).pages));
        let likeness = self.likeness(page, host, suspicion);

        let mark = |url: &str| xxh3_64_with_seed(url.as_bytes(), 2);
        let is_inherited = likeness.is_some() && self.has_seen(host, mark(page.referrer));
        if likeness.is_some() {
            self.seen(host, mark(page.url.as_str()));
        }

        let counters = &mut self.state().counters;
        if let Some(key) = key {
            let counter = counters.get_or_insert_mut(key, Counter::default);
            counter.pages = counter.pages.saturating_add(1);
            counter.stale_run = if likeness.is_some() { counter.stale_run.saturating_add(1) } else { 0 };

            let with_names = pattern::with_names(page.url, &pattern);
            if likeness.is_none() && !page.is_secondary {
                counters.pop(&with_names);
            } else if extend_run(counters, with_names) >= WAITING_RUN {
                self.has_waiting.store(true, Relaxed);
            }
        }
        let Some(likeness) = likeness else {
            counters.pop(&host);
            return None;
        };
        let run = extend_run(counters, host);
        let kind = match likeness {
            Likeness::Selection => TrapKind::Facets,
            Likeness::EmptyDate => TrapKind::Calendar,
            Likeness::Duplicate | Likeness::Template => suspicion.unwrap_or(TrapKind::SameContent),
        };
        (repeats(suspicion) || run >= GROWTH_RUN).then_some(Stale { run, likeness, kind, is_inherited })
    }

    /// For each new link of a stale page, the reason to skip it, if there is one.
    pub fn check(&self, page: &Page<'_>, stale: &Stale, links: &[Url]) -> Vec<Option<SuspectedTrap>> {
        let host = host_key(page.url);
        let allowance = self.allowance(stale.likeness);
        let stem = links
            .iter()
            .find_map(|link| pattern::repeated_growth(page.referrer, page.url.as_str(), link.as_str()))
            // `/2020/01/01/` grows like a trap.
            .filter(|_| matches!(stale.likeness, Likeness::Duplicate | Likeness::Template));
        let mut sampled = HashSet::new();
        let mut reason = |link: &Url| {
            if host_key(link) != host {
                return None;
            }
            if let Some(stem) = stem.filter(|stem| link.as_str().starts_with(stem)) {
                return Some(SuspectedTrap::new(TrapKind::PathRepetition, &format!("{stem}*")));
            }
            // The next page of a selection, or a single filter, may still show something else.
            if !stale.is_inherited
                || stale.likeness == Likeness::Selection && !filters::recombines(page.url, link)
            {
                return None;
            }
            let pattern = pattern::of(link);
            let key = xxh3_64(pattern.as_bytes());
            let run = stale.run.min(self.counter(key).stale_run);
            if run >= allowance.pattern || run >= allowance.sampled && !sampled.insert(key) {
                return Some(SuspectedTrap::new(stale.kind, &pattern));
            }
            (stale.run >= allowance.host).then(|| SuspectedTrap::new(stale.kind, &format!("{host}/*")))
        };
        links.iter().map(&mut reason).collect()
    }

    fn allowance(&self, likeness: Likeness) -> Allowance {
        let same_content = self.rules.max_same_content;
        match likeness {
            Likeness::Duplicate => Allowance { sampled: same_content, pattern: same_content, host: 2_000 },
            Likeness::Template => Allowance { sampled: 500, pattern: 500, host: 2_000 },
            Likeness::Selection => Allowance { sampled: 100, pattern: 500, host: 10_000 },
            Likeness::EmptyDate => Allowance { sampled: 750, pattern: 1_500, host: 10_000 },
        }
    }

    /// Records what a page of `host` shows. `None` if it yields new text or items.
    fn likeness(&self, page: &Page<'_>, host: u64, suspicion: Option<TrapKind>) -> Option<Likeness> {
        let known_data = page.data.map(|data| self.seen(host, data));
        let is_duplicate = match known_data {
            // An API reply differs in its cursor even when it is empty.
            Some(known) if !page.is_html => known,
            // Most pages have a new title, which saves the pass over their text.
            _ => {
                self.seen(host, xxh3_64_with_seed(page.title.as_bytes(), 1))
                    && self.seen(host, signature::content(page.content))
            }
        };
        // New items count as new content, except where they may just repeat the date or path in the URL.
        if known_data == Some(false) && !self.is_suspicious(page.url) {
            return None;
        }
        if !page.is_html {
            return is_duplicate.then_some(Likeness::Duplicate);
        }
        if let Some(year) = shape::calendar_year(page.url) {
            let is_empty = self.seen(host, signature::undated(page.content, year));
            // An archive may have nothing for years, so even its identical pages are no mere duplicates.
            match (is_duplicate, self.is_suspicious(page.url)) {
                (false, false) if is_empty => return Some(Likeness::EmptyDate),
                (false, true) if is_empty => return Some(Likeness::Template),
                (true, false) => return Some(Likeness::Template),
                _ => {}
            }
        }
        if is_duplicate {
            return Some(Likeness::Duplicate);
        }
        let is_selection = self.is_selection(page, host);
        // A tracking pixel must not keep a growing path alive.
        let is_template = suspicion.is_some()
            && self.seen(host, signature::template(page.content, page.url.as_str(), !repeats(suspicion)));
        if is_selection && matches!(suspicion, None | Some(TrapKind::Facets)) {
            return Some(Likeness::Selection);
        }
        (is_selection || is_template).then_some(Likeness::Template)
    }

    /// Records the phrases of what may be a listing, and returns whether it combines filters and has no new phrase.
    fn is_selection(&self, page: &Page<'_>, host: u64) -> bool {
        if page.url.query().is_none() {
            return false;
        }
        let filters = filters::named(page.url);
        let chosen = filters.iter().map(|(_, value)| value.to_lowercase()).collect();
        for phrase in signature::phrases(page.title, &chosen) {
            if !self.seen(host, phrase.rotate_left(1)) {
                return false;
            }
        }
        let phrases = signature::phrases(page.content, &chosen);
        let mut is_known = phrases.len() < signature::MAX_PHRASES;
        for phrase in phrases {
            is_known &= self.seen(host, phrase);
        }
        is_known && filters.len() >= 2
    }

    /// Why different numbers alone do not make this page new.
    fn suspicion(&self, page: &Page<'_>, pages_of_pattern: u32) -> Option<TrapKind> {
        if let Some(suspicion) = suspect(page.url, &self.rules) {
            return Some(suspicion.kind);
        }
        if page.reproduces {
            return Some(TrapKind::PathVariants);
        }
        if filters::adds_parameter(page.referrer, page.url.as_str()) {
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
