//! Diffs of texts. The library's code is generic and large, so it is compiled here alone.

use std::time::Duration;

use serde_json::{Value, json};
use similar::TextDiff;

/// After this time, the diff of a page is no longer the shortest possible.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// A unified diff without a header, and with one line of context.
pub(crate) fn of_pages(old: &str, new: &str) -> String {
    TextDiff::configure()
        .timeout(PAGE_TIMEOUT)
        .diff_lines(old, new)
        .unified_diff()
        .context_radius(1)
        .to_string()
}

/// A unified diff, as `patch` reads it.
pub fn of_files(old_name: &str, old: &str, new_name: &str, new: &str) -> String {
    TextDiff::from_lines(old, new).unified_diff().header(old_name, new_name).to_string()
}

/// The `diff` of Firecrawl's `changeTracking`: a unified diff as `text`, and its parts as `json`.
pub fn for_firecrawl(old: &str, new: &str) -> Value {
    let [old, new] = [old, new].map(|text| format!("{}\n", text.trim_end()));
    let diff = TextDiff::configure().timeout(PAGE_TIMEOUT).diff_lines(&old, &new);
    let unified = diff.unified_diff();
    let mut chunks = Vec::new();
    for hunk in unified.iter_hunks() {
        let changes = hunk.iter_changes().map(|change| {
            let content = format!("{}{}", change.tag(), change.value().trim_suffix("\n"));
            match [change.old_index(), change.new_index()].map(|index| index.map(|index| index + 1)) {
                [Some(old), Some(new)] => {
                    json!({"type": "normal", "normal": true, "ln1": old, "ln2": new, "content": content})
                }
                [Some(old), None] => json!({"type": "del", "del": true, "ln": old, "content": content}),
                [None, new] => json!({"type": "add", "add": true, "ln": new, "content": content}),
            }
        });
        chunks.push(json!({"content": hunk.header().to_string(), "changes": Vec::from_iter(changes)}));
    }
    json!({"text": unified.to_string(), "json": {"files": [{"from": "previous", "to": "current", "chunks": chunks}]}})
}
