//! Collects the links of one response that are not followed. A core.

use dolomedes_sink::record::{SkipCounts, SkipReason, SkippedLink};

use super::link_rules::Source;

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
}

impl Skips {
    /// Adds the absolute URL `link` on `source`.
    pub(crate) fn add(&mut self, source: &Source<'_>, link: &str, reason: SkipReason, detail: Option<&str>) {
        *self.counts.entry(reason).or_default() += 1;
        self.is_cut = self.lines.len() >= MAX_BYTES;
        if self.is_cut || !source.rules.logs_skip(link, reason) {
            return;
        }
        let mut url = source.rules.parse(link).ok();
        // The query of a logout link often holds a token.
        url.iter_mut().filter(|_| reason == SkipReason::Logout).for_each(|url| url.set_query(None));
        let start = || dolomedes_options::redact::url(&link[..link.floor_char_boundary(MAX_URL_BYTES)]);
        let url = url.map_or_else(start, String::from).into();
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
