//! Decides whether a URL is requested as it was written, or in canonical form.

use dolomedes_document::url::{CanonicalRules, canonicalize};

use super::{
    Visitor,
    changes::Tracking,
    repeats::{Reason, Repeat},
};
use crate::crawl::{LeasedTask, recrawl::Revisit};

impl Visitor {
    /// Drops a spelling that has failed, and returns a note for the record. Also drops the session id of an earlier round.
    pub(super) fn choose_spelling(&self, work: &LeasedTask, revisit: &mut Revisit) -> Option<String> {
        let written = revisit.written.as_ref()?;
        if self.repeats.contains(self.spelling_repeat(work, revisit.granted.round)) {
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
        tracking.written().is_some()
            && tracking.request().method.is_none()
            && (400..500).contains(&status)
            && self.repeats.allow(work, self.spelling_repeat(work, tracking.round()))
    }

    fn spelling_repeat(&self, work: &LeasedTask, round: u64) -> Repeat {
        Repeat::new(Reason::Spelling, self.rules.fingerprint(&work.task.url), round)
    }
}
