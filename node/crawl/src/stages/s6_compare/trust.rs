//! Learns from a visit what the [validators](crate::model::validators) of its page and host are worth.

use dolomedes_document::url::host_key;
use dolomedes_options::ChangeBy;

use super::Comparer;
use crate::{
    model::{memory::Body, shortfall::Kind, validators::Doubt},
    stages::{Draft, s1_plan::Plan},
};

impl Comparer {
    /// Dates a downloaded body, and ends the trust in its host if a 304 has hidden it, or would have.
    pub(super) fn review_download(
        &self,
        plan: &mut Plan<'_>,
        new: &mut Body,
        last: Option<&Body>,
        draft: &mut Draft,
    ) {
        new.set_downloaded(last, plan.doubt, plan.revisit.granted.modified_ms, self.reporter.now_ms());
        let (Some(doubt), Some(last)) = (plan.doubt, last) else { return };
        if let Some(reason) = doubt.reason() {
            draft.diagnostics.note(format!("it was downloaded in full, because {reason}"));
        }
        let was_hidden = doubt == Doubt::Contradicted || new.passes_for(last);
        // A weak ETag allows other bytes, such as a timestamp, so without other evidence only the results count.
        let is_weak = doubt == Doubt::Sampled
            || doubt == Doubt::Expired && new.etag.as_ref().is_some_and(|tag| tag.starts_with("W/"));
        let has_changed = match (is_weak, &new.items, new.content) {
            (false, ..) => new.differs(last, self.change_by),
            (true, Some(_), _) => new.differs(last, ChangeBy::Items),
            (true, None, content) => content != last.content,
        };
        if !was_hidden || !has_changed {
            return;
        }
        let host = host_key(&plan.work.url);
        let text = format!(
            "{host} has changed a page that its ETag or Last-Modified shows as unchanged, so its 304s are stale; its pages are downloaded in full from now on"
        );
        self.reporter.warn("stale answers", text);
        let was_lost = std::mem::replace(&mut plan.revisit.trust.is_lost, true);
        if !was_lost && plan.revisit.trust.used_in == Some(plan.round()) {
            draft.diagnostics.lose(
                Kind::Stale,
                format!("the pages of {host} that answered 304 earlier in this round may have changed too"),
            );
        }
    }
}
