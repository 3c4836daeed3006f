//! Trap detection from fetched pages. A core.
//!
//! A page is *stale* if it has neither [content](super::content) nor items that are new on its host. As stale pages of a URL pattern follow each
//! other, links to the pattern first wait behind the others, are then sampled, and are finally skipped. A trap sustains itself
//! through the links on its stale pages, so only those links are ever skipped. One page that yields something ends the run.

use std::{
    collections::HashSet,
    num::NonZeroUsize,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use lru::LruCache;
use parking_lot::Mutex;
use url::Url;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    SuspectedTrap, TrapKind, TrapRules,
    content::{Sample, Volatile},
    filters, pattern, shape,
    signature::{self, Reader},
    suspect,
};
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

/// Suspect pages of a pattern after which one is fetched twice.
const FIRST_SAMPLE: u32 = 32;

/// Pages that await their second fetch, and hosts with volatile places.
const MAX_SAMPLES: NonZeroUsize = NonZeroUsize::new(128).unwrap();
const MAX_VOLATILE_HOSTS: NonZeroUsize = NonZeroUsize::new(16_384).unwrap();

/// For a page that only echoes its suspicious URL.
const ECHO: Allowance = Allowance { sampled: 500, pattern: 500, host: 2_000, kind: None };

/// For a day or month, because an archive may have nothing for years.
const ARCHIVE: Allowance =
    Allowance { sampled: 750, pattern: 1_500, host: 10_000, kind: Some(TrapKind::Calendar) };

/// For a filtered listing of what its host has shown already.
const SELECTION: Allowance =
    Allowance { sampled: 100, pattern: 500, host: 10_000, kind: Some(TrapKind::Facets) };

/// For such a listing that the site itself marks as not worth having.
const SECONDARY_SELECTION: Allowance = Allowance { sampled: 10, pattern: 100, ..SELECTION };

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
    /// Whether it has links that are not known yet.
    pub leads_on: bool,
    /// See [`super::is_secondary`]. Such a page may be the only way to others, so this alone skips no link.
    pub is_secondary: bool,
}

/// The stale pages in a row from which links are skipped. The weaker the evidence, the more it takes.
#[derive(Clone, Copy)]
struct Allowance {
    /// From here on, a page keeps only one of its links to the pattern.
    sampled: u32,
    pattern: u32,
    /// From here on, links to any pattern of the host are skipped.
    host: u32,
    /// The trap that such pages are typical of.
    kind: Option<TrapKind>,
}

/// Evidence that a page is part of a trap.
pub struct Stale {
    /// Stale pages in a row on its host.
    run: u32,
    allowance: Allowance,
    kind: TrapKind,
    /// Whether its referrer was stale too. Until then, nothing shows that such pages lead only to more of them.
    is_inherited: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    pages: u32,
    stale_run: u32,
    suspects: u32,
}

#[derive(Debug)]
struct State {
    counters: LruCache<u64, Counter>,
    contents: Vec<u64>,
    samples: LruCache<u64, Sample>,
    unannounced: LruCache<u64, ()>,
    volatile: LruCache<u64, Volatile>,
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
        let state = Mutex::new(State {
            counters,
            contents: vec![0; CONTENT_SLOTS],
            samples: LruCache::sparse(MAX_SAMPLES),
            unannounced: LruCache::sparse(MAX_SAMPLES),
            volatile: LruCache::sparse(MAX_VOLATILE_HOSTS),
        });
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
        let (allowance, is_alike) = self.allowance(page, host, suspicion);
        if allowance.is_none() && is_alike && page.leads_on {
            self.count_suspect(page, key.unwrap_or(host.rotate_left(1)));
        }

        let mark = |url: &str| xxh3_64_with_seed(url.as_bytes(), 2);
        let is_inherited = allowance.is_some() && self.has_seen(host, mark(page.referrer));
        if allowance.is_some() {
            self.seen(host, mark(page.url.as_str()));
        }

        let counters = &mut self.state.lock().counters;
        if let Some(key) = key {
            let counter = counters.get_or_insert_mut(key, Counter::default);
            counter.pages = counter.pages.saturating_add(1);
            counter.stale_run = if allowance.is_some() { counter.stale_run.saturating_add(1) } else { 0 };

            let with_names = pattern::with_names(page.url, &pattern);
            if allowance.is_none() && !page.is_secondary {
                counters.pop(&with_names);
            } else if extend_run(counters, with_names) >= WAITING_RUN {
                self.has_waiting.store(true, Relaxed);
            }
        }
        let Some(allowance) = allowance else {
            counters.pop(&host);
            return None;
        };
        let run = extend_run(counters, host);
        let kind = allowance.kind.or(suspicion).unwrap_or(TrapKind::SameContent);
        (repeats(suspicion) || run >= GROWTH_RUN).then_some(Stale { run, allowance, kind, is_inherited })
    }

    /// For each new link of a stale page, the reason to skip it, if there is one.
    pub fn check(&self, page: &Page<'_>, stale: &Stale, links: &[Url]) -> Vec<Option<SuspectedTrap>> {
        let host = host_key(page.url);
        let allowance = stale.allowance;
        let stem = links
            .iter()
            .find_map(|link| pattern::repeated_growth(page.referrer, page.url.as_str(), link.as_str()))
            // `/2020/01/01/` grows like a trap.
            .filter(|_| allowance.kind.is_none());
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
                || allowance.kind == Some(TrapKind::Facets) && !filters::recombines(page.url, link)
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

    /// Records what a page of `host` shows. `None` if it has new content or items. The flag says whether it looks like others.
    fn allowance(
        &self,
        page: &Page<'_>,
        host: u64,
        suspicion: Option<TrapKind>,
    ) -> (Option<Allowance>, bool) {
        let known_data = page.data.map(|data| self.seen(host, data));
        let same_content = self.rules.max_same_content;
        let is_view = page.is_secondary && page.url.query().is_some();
        let duplicate = Allowance {
            sampled: if is_view { SECONDARY_SELECTION.sampled } else { same_content },
            pattern: same_content,
            ..ECHO
        };
        // New items count as new content, except where they may just repeat the date or path in the URL.
        let has_new_items = known_data == Some(false) && !self.is_suspicious(page.url);
        if !page.is_html {
            // An API reply differs in its cursor even when it is empty.
            let is_known = known_data.unwrap_or_else(|| self.seen(host, xxh3_64(page.content.as_bytes())));
            return (is_known.then_some(duplicate), false);
        }

        // Most pages have a new title and a plain URL, which saves the pass over their content.
        let has_known_title = self.seen(host, xxh3_64_with_seed(page.title.as_bytes(), 1));
        let is_date = shape::calendar_year(page.url).is_some();
        let is_alike = has_known_title || is_date || suspicion.is_some();
        if has_new_items || !is_alike && page.url.query().is_none() {
            return (None, false);
        }

        let volatile = self.state.lock().volatile.get(&host).cloned().unwrap_or_default();
        let reader = Reader::new(page.url, volatile);
        let is_duplicate = has_known_title && self.seen(host, reader.whole(page.content));
        // A tracking pixel must not keep a growing path alive.
        let is_echo = (is_date || suspicion.is_some())
            && self.seen(host, reader.without_echo(page.content, !repeats(suspicion)));
        let is_archive = is_date && !self.is_suspicious(page.url);
        let allowance = if is_duplicate {
            Some(if is_archive { ECHO } else { duplicate })
        } else if is_echo && is_archive {
            Some(ARCHIVE)
        } else if self.is_selection(page, &reader, host) {
            Some(match suspicion {
                None | Some(TrapKind::Facets) if page.is_secondary => SECONDARY_SELECTION,
                None | Some(TrapKind::Facets) => SELECTION,
                Some(_) => ECHO,
            })
        } else {
            is_echo.then_some(ECHO)
        };
        (allowance, is_alike)
    }

    /// Whether the page that was just observed should be fetched again for [`Self::compare`]. It says so once.
    pub fn wants_second_fetch(&self, url: &Url) -> bool {
        self.state.lock().unannounced.pop(&xxh3_64(url.as_str().as_bytes())).is_some()
    }

    /// Learns from the second fetch of a page what is volatile on its host.
    pub fn compare(&self, url: &Url, html: &str) {
        let second = Sample::of(html);
        let mut state = self.state.lock();
        if let Some(first) = state.samples.pop(&xxh3_64(url.as_str().as_bytes())) {
            let host = xxh3_64(host_key(url).as_bytes());
            state.volatile.get_or_insert_mut(host, Volatile::default).learn(&first, &second);
        }
    }

    /// Counts a page that leads on, and may be new only in what is volatile.
    fn count_suspect(&self, page: &Page<'_>, key: u64) {
        let mut state = self.state.lock();
        let counter = state.counters.get_or_insert_mut(key, Counter::default);
        counter.suspects = counter.suspects.saturating_add(1);
        // A clock may not tick between two fetches, so a growing pattern is sampled again.
        if counter.suspects >= FIRST_SAMPLE && counter.suspects.is_power_of_two() {
            let url = xxh3_64(page.url.as_str().as_bytes());
            state.samples.put(url, Sample::of(page.content));
            state.unannounced.put(url, ());
        }
    }

    /// Records the phrases of what may be a listing, and returns whether it combines filters or is secondary, and has no new phrase.
    fn is_selection(&self, page: &Page<'_>, reader: &Reader<'_>, host: u64) -> bool {
        if page.url.query().is_none() {
            return false;
        }
        let filters = filters::named(page.url);
        let chosen = filters.iter().map(|(_, value)| value.to_lowercase()).collect();
        for phrase in reader.phrases(page.title, &chosen) {
            if !self.seen(host, phrase.rotate_left(1)) {
                return false;
            }
        }
        let phrases = reader.phrases(page.content, &chosen);
        let mut is_known = phrases.len() < signature::MAX_PHRASES;
        for phrase in phrases {
            is_known &= self.seen(host, phrase);
        }
        is_known && (filters.len() >= 2 || page.is_secondary)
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
        let slots = &mut self.state.lock().contents[at..at + 2];
        let seen = slots.contains(&hash);
        if slots[0] != hash {
            slots[1] = std::mem::replace(&mut slots[0], hash);
        }
        seen
    }

    fn has_seen(&self, host: u64, content: u64) -> bool {
        let (hash, at) = slot(host, content);
        self.state.lock().contents[at..at + 2].contains(&hash)
    }

    fn counter(&self, key: u64) -> Counter {
        self.state.lock().counters.peek(&key).copied().unwrap_or_default()
    }
}
