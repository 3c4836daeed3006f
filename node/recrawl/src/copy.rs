//! The deletion guard of `download`, which has only the records of its pages to go by.

use std::collections::{HashMap, HashSet};

use dolomedes_results::{Observation, Record};

use crate::checks::is_collapse;

/// A body that has replaced so many different ones is a notice.
const MIN_REPLACED: usize = 3;

/// Decides whether a site's 404s and redirects are believed. An outage may give them for a whole site, or for a part of it.
pub struct Guard {
    has_live_seed: bool,
    files: Count,
    /// Their assets stay when they go, and would hide that.
    pages: Count,
}

#[derive(Default)]
struct Count {
    all: u64,
    missing: u64,
}

impl Count {
    fn add(&mut self, observation: Observation) {
        self.all += 1;
        self.missing += u64::from(matches!(observation, Observation::Gone | Observation::Detour));
    }
}

impl Guard {
    /// `files` has the latest observation of each file in the copy, and whether it is a page.
    pub fn new(has_live_seed: bool, files: impl IntoIterator<Item = (Observation, bool)>) -> Self {
        let mut guard = Self { has_live_seed, files: Count::default(), pages: Count::default() };
        for (observation, is_page) in files {
            guard.files.add(observation);
            if is_page {
                guard.pages.add(observation);
            }
        }
        guard
    }

    /// Whether the site works.
    pub fn is_sound(&self) -> bool {
        self.has_live_seed && [&self.files, &self.pages].iter().all(|it| !is_collapse(it.missing, it.all))
    }

    /// Whether it keeps any file.
    pub fn is_outage(&self) -> bool {
        !self.is_sound() && self.files.missing > 0
    }
}

/// The bodies that stand in for other pages: a ban notice, or one that has replaced several different ones.
#[derive(Default)]
pub struct Notices {
    digests: HashSet<String>,
    /// By URL, its first digest. Only that counts, so that a page which comes back again and again replaces just one.
    firsts: HashMap<String, String>,
    replaced: HashMap<String, HashSet<String>>,
}

impl Notices {
    /// Takes the records in their order.
    pub fn add(&mut self, record: Record) {
        let Some(digest) = record.digest.filter(|_| matches!(record.status, Some(200..300))) else { return };
        let mut is_notice = record.error.as_deref() == Some("host_blocked");
        let first = self.firsts.entry(record.url).or_insert_with(|| digest.clone());
        if *first != digest && record.charset.is_some() {
            let others = self.replaced.entry(digest.clone()).or_default();
            others.insert(first.clone());
            is_notice |= others.len() >= MIN_REPLACED;
        }
        if is_notice {
            self.digests.insert(digest);
        }
    }

    /// Whether the record's body is one of them.
    pub fn include(&self, record: &Record) -> bool {
        record.digest.as_ref().is_some_and(|digest| self.digests.contains(digest))
    }
}
