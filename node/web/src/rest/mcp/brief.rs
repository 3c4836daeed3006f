//! Fits pages, items and lists into the size of a tool's result. A core.

use serde_json::{Value, json};

/// Of the text or the list in one result. A widely used client refuses more than 25,000 tokens.
pub(super) const PAGE_BYTES: usize = 24_000;

pub(super) fn brief(line: &Value, keys: &[&str]) -> Value {
    let kept = keys.iter().filter(|key| !line[key].is_null() && line[key] != json!([]));
    kept.map(|key| ((*key).to_owned(), line[key].clone())).collect()
}

pub(super) fn brief_item(line: &Value) -> Value {
    brief(line, &["url", "rule", "data", "errors", "change"])
}

pub(super) fn brief_page(line: &Value) -> Value {
    brief(line, &["url", "status", "error", "redirect_to", "title", "content", "notes", "change"])
}

/// Cuts the texts of a row that alone is larger than a result, and says so.
pub(super) fn fit(row: &mut Value) {
    let mut limit = PAGE_BYTES;
    while row.to_string().len() > PAGE_BYTES && limit > 0 {
        limit /= 2;
        shorten(row, limit);
    }
}

pub(super) fn shorten(value: &mut Value, limit: usize) {
    const CUT: &str = " [cut; `scrape` gives the whole page]";
    match value {
        Value::String(text) if text.len() > limit + CUT.len() => {
            text.truncate(text.floor_char_boundary(limit));
            text.push_str(CUT);
        }
        Value::Array(values) => {
            if values.len() > limit + 1 {
                values.truncate(limit);
                values.push(CUT.trim().into());
            }
            values.iter_mut().for_each(|value| shorten(value, limit));
        }
        Value::Object(members) => members.values_mut().for_each(|value| shorten(value, limit)),
        _ => {}
    }
}

pub(super) fn page_of_text(text: &str, offset: usize) -> Value {
    let start = text.floor_char_boundary(offset);
    let end = text.floor_char_boundary(start + PAGE_BYTES);
    json!({"content": &text[start..end], "next_offset": (end < text.len()).then_some(end)})
}

pub(super) fn page_of_list(key: &str, list: Vec<Value>, offset: usize) -> Value {
    let total = list.len();
    let mut rows = Vec::new();
    let mut bytes = 0;
    for mut row in list.into_iter().skip(offset) {
        fit(&mut row);
        bytes += row.to_string().len();
        if bytes > PAGE_BYTES && !rows.is_empty() {
            break;
        }
        rows.push(row);
    }
    let end = offset.saturating_add(rows.len());
    json!({key: rows, "total": total, "next_offset": (end < total).then_some(end)})
}
