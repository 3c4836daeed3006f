//! The size of values as JSON, which counts against the budget of a page's output.

use serde_json::Value;

/// An upper bound on the length of `value` as JSON.
pub fn json_size(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) => 5,
        Value::Number(_) => 24,
        Value::String(text) => string_size(text),
        Value::Array(values) => 2 + values.iter().map(|value| json_size(value) + 1).sum::<usize>(),
        // The surcharge bounds memory, since even a small map allocates a whole B-tree node.
        Value::Object(map) => {
            64 + map.iter().map(|(key, value)| string_size(key) + json_size(value) + 2).sum::<usize>()
        }
    }
}

pub fn string_size(text: &str) -> usize {
    // Without an early exit, this loop is vectorized.
    let has_escapes =
        text.bytes().fold(false, |any, byte| any | (byte < 0x20) | (byte == b'"') | (byte == b'\\'));
    2 + if has_escapes { text.bytes().map(escaped_size).sum() } else { text.len() }
}

pub(super) fn escaped_size(byte: u8) -> usize {
    match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..0x20 => 6,
        _ => 1,
    }
}
