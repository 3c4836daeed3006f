//! Collects the links of one response that are not followed. A core.

use std::collections::BTreeMap;

use dolomedes_document::{trap::SuspectedTrap, url::action};
use dolomedes_sink::record::{SkipCounts, SkipReason, SkippedLink};

use super::{actions, rules::Source};

/// The maximum size of one response's lines. Further links are only counted.
const MAX_BYTES: usize = 16 << 20;
/// Bytes that are kept of a URL without a canonical form.
const MAX_URL_BYTES: usize = 4_096;

#[derive(Default)]
pub(crate) struct Skips {
    pub counts: SkipCounts,
    /// Lines of skipped.jsonl.
    pub lines: Vec<u8>,
    /// Whether lines were left out.
    pub is_cut: bool,
    /// The skipped actions by pattern.
    pub actions: BTreeMap<String, u64>,
    /// One entry for each link that was skipped as part of a trap.
    pub traps: Vec<SuspectedTrap>,
}

impl Skips {
    /// Adds the absolute URL `link` on `source`.
    pub(crate) fn add(&mut self, source: &Source<'_>, link: &str, reason: SkipReason, detail: Option<&str>) {
        *self.counts.entry(reason).or_default() += 1;
        let action = (reason == SkipReason::Action).then(|| source.rules.parse(link).ok()).flatten();
        let pattern = action.as_ref().map(action::pattern);
        if let Some(pattern) = &pattern {
            *self.actions.entry(pattern.clone()).or_default() += 1;
        }
        let detail = pattern.as_deref().or(detail);
        self.is_cut = self.lines.len() >= MAX_BYTES;
        if self.is_cut || !source.rules.logs_skip(link, reason) {
            return;
        }
        let start = || dolomedes_options::redact::url(&link[..link.floor_char_boundary(MAX_URL_BYTES)]);
        let url =
            source.rules.parse(link).map_or_else(|_| start(), |url| actions::shown(&url, reason)).into();
        let line = SkippedLink {
            url,
            reason,
            detail: detail.map(Into::into),
            referrer: source.task.url.as_str().into(),
        };
        if serde_json::to_writer(&mut self.lines, &line).is_ok() {
            self.lines.push(b'\n');
        }
    }
}
