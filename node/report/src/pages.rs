//! The pages of a crawl without rules, as the rows of a table.

use std::path::Path;

use serde_json::{Value, json};

use super::records::{self, JsonLines};

const COLUMNS: [&str; 9] =
    ["url", "status", "title", "content_type", "error", "redirect_to", "fetched_at", "metadata", "content"];

/// Visits the latest record of each URL in `out`, with the name and value of each column.
pub fn each(
    out: &Path,
    mut visit: impl FnMut(Vec<(&str, Value)>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut file = JsonLines::open(&out.join("pages.jsonl"))?;
    let mut offsets = Vec::from_iter(records::latest(&mut file, &mut |_, _| {})?.0.into_values());
    offsets.sort_unstable();
    for offset in offsets {
        let mut record: serde_json::Map<String, Value> = file.line_at(offset)?;
        if record.get("outcome") != Some(&json!("sitemap")) {
            visit(COLUMNS.into_iter().filter_map(|name| Some((name, record.remove(name)?))).collect())?;
        }
    }
    Ok(())
}
