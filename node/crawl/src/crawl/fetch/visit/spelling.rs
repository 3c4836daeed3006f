//! Decides whether a URL is requested as it was written, or in canonical form.

use dolomedes_document::url::{CanonicalRules, canonicalize};

use super::{Visitor, changes::Tracking};
use crate::crawl::{
    LeasedTask,
    commit::known::{KnownCache, entry},
    recrawl::Revisit,
};

/// A URL whose entry is evicted or lost in a crash tries its spelling again, up to this attempt.
const MAX_ATTEMPTS: u32 = 8;

/// The URLs whose spelling got a client error, each with the round.
pub(crate) struct FailedSpellings(KnownCache);

impl Default for FailedSpellings {
    fn default() -> Self {
        Self(KnownCache::with_bytes(1 << 20))
    }
}

impl Visitor {
    /// Drops a spelling that has failed, and returns a note for the record. Also drops the session id of an earlier round.
    pub(super) fn choose_spelling(&self, work: &LeasedTask, revisit: &mut Revisit) -> Option<String> {
        let written = revisit.written.as_ref()?;
        if self.failed_spellings.0.contains(self.spelling_entry(work, revisit.granted.round)) {
            return revisit
                .written
                .take()
                .map(|url| format!("it was requested in canonical form, because {url} failed"));
        }
        let with_session = || {
            canonicalize(
                written.clone(),
                &CanonicalRules { strip_session_ids: false, ..self.rules.canonical.clone() },
            )
        };
        if revisit.granted.scheduled
            && with_session()
                .is_ok_and(|url| url[url::Position::BeforePath..] != work.url[url::Position::BeforePath..])
        {
            revisit.written = None;
        }
        None
    }

    /// Whether to try the canonical form after this status. Another link may have had that form, and counts as a duplicate.
    pub(super) fn retries_canonical(&self, work: &LeasedTask, tracking: &Tracking, status: u16) -> bool {
        let retries = tracking.written().is_some()
            && tracking.request().method.is_none()
            && (400..500).contains(&status)
            && work.attempt < MAX_ATTEMPTS;
        if retries {
            self.failed_spellings.0.insert(self.spelling_entry(work, tracking.round()));
        }
        retries
    }

    fn spelling_entry(&self, work: &LeasedTask, round: u64) -> u128 {
        entry(self.rules.fingerprint(&work.task.url), round as u32)
    }
}
