//! The pages of a crawl without rules, as the rows of a table.

use std::path::Path;

use serde_json::{Value, json};

const COLUMNS: [&str; 9] =
    ["url", "status", "title", "content_type", "error", "redirect_to", "fetched_at", "metadata", "content"];

/// Visits the latest record of each URL in `out`, with the name and value of each column.
pub fn each(
    out: &Path,
    mut visit: impl FnMut(Vec<(&str, Value)>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let file = super::open(out)?;
    for place in file.pages()?.places(|state| Some(state.answer())) {
        let mut record: serde_json::Map<String, Value> = serde_json::from_slice(&file.text_at(place)?)?;
        if record.get("outcome") != Some(&json!("sitemap")) {
            visit(COLUMNS.into_iter().filter_map(|name| Some((name, record.remove(name)?))).collect())?;
        }
    }
    Ok(())
}
