//! What the requests of a page say about its progress. The interceptor writes it, and the driver reads it.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use url::Url;

use crate::Request;

/// A request that is made more often than this is polling, which a page never finishes.
const MAX_REPEATS: u32 = 2;
/// Further requests count as polling.
const MAX_DISTINCT: usize = 10_000;

pub(crate) struct Activity(Mutex<State>);

struct State {
    pending: usize,
    /// Open requests that the page is not waited for.
    polls: usize,
    /// When a request last began or ended, or a step acted.
    last: Instant,
    hasher: RandomState,
    repeats: HashMap<u64, u32>,
    navigation: Option<Url>,
    notes: Vec<String>,
    is_partial: bool,
}

impl Activity {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State {
            pending: 0,
            polls: 0,
            last: Instant::now(),
            hasher: RandomState::new(),
            repeats: HashMap::new(),
            navigation: None,
            notes: Vec::new(),
            is_partial: false,
        }))
    }

    /// Returns whether the page is waited for until [`Self::end`], which must follow in either case.
    pub(crate) fn begin(&self, request: &Request) -> bool {
        let mut state = self.0.lock();
        if state.repeats.len() >= MAX_DISTINCT {
            state.polls += 1;
            return false;
        }
        // jQuery and others add `_=TIME` to get past caches.
        let query: Vec<_> = request.url.query_pairs().filter(|(name, _)| name != "_").collect();
        let paging: Vec<_> = request.headers.iter().filter(|(name, _)| selects_page(name.as_str())).collect();
        let key =
            state.hasher.hash_one((&request.url[..url::Position::AfterPath], query, paging, &request.body));
        let count = state.repeats.entry(key).or_default();
        *count = count.saturating_add(1);
        let is_new = *count <= MAX_REPEATS;
        if is_new {
            (state.pending, state.last) = (state.pending + 1, Instant::now());
        } else {
            state.polls += 1;
        }
        is_new
    }

    pub(crate) fn end(&self, is_waited_for: bool) {
        let mut state = self.0.lock();
        if is_waited_for {
            (state.pending, state.last) = (state.pending.saturating_sub(1), Instant::now());
        } else {
            state.polls = state.polls.saturating_sub(1);
        }
    }

    pub(crate) fn polls(&self) -> usize {
        self.0.lock().polls
    }

    /// Whether the page has repeated a request, as one does that asks until its result is ready.
    pub(crate) fn is_polling(&self) -> bool {
        self.0.lock().repeats.values().any(|count| *count > 1)
    }

    /// After a navigation, scroll or click, the same request can bring something new.
    pub(crate) fn restart(&self) {
        let mut state = self.0.lock();
        state.repeats.clear();
        state.last = Instant::now();
    }

    /// `None` while a request is pending.
    pub(crate) fn idle_for(&self) -> Option<Duration> {
        let state = self.0.lock();
        (state.pending == 0).then(|| state.last.elapsed())
    }

    pub(crate) fn navigate(&self, target: Url) {
        self.0.lock().navigation.get_or_insert(target);
    }

    pub(crate) fn wants_to_leave(&self) -> bool {
        self.0.lock().navigation.is_some()
    }

    pub(crate) fn take_navigation(&self) -> Option<Url> {
        self.0.lock().navigation.take()
    }

    /// Each text is kept once. There are a few for each step, and a fixed set of others.
    pub(crate) fn note(&self, text: impl Into<String>) {
        let (text, mut state) = (text.into(), self.0.lock());
        if !state.notes.contains(&text) {
            state.notes.push(text);
        }
    }

    /// A note on content that is probably missing.
    pub(crate) fn lose(&self, text: impl Into<String>) {
        self.note(text);
        self.0.lock().is_partial = true;
    }

    pub(crate) fn is_partial(&self) -> bool {
        self.0.lock().is_partial
    }

    pub(crate) fn take_notes(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().notes)
    }
}

/// Whether a header says which part of a list is wanted. Others, such as trace ids, differ between two polls too.
fn selects_page(header: &str) -> bool {
    ["range", "page", "offset", "cursor", "continuation", "skip", "start"]
        .iter()
        .any(|word| header.contains(word))
}
