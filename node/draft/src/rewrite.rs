//! Replaces one value in the text of a rule file, and keeps all other lines and comments.

use dolomedes_rules::yaml::Yaml;
use serde_json::Value;

/// `text` with `mapping` as the value at `path` in the rule at `position`. `None` if its layout allows no such edit, as
/// with an anchor.
pub(super) fn replace(text: &str, position: usize, path: &[&str], mapping: &str) -> Option<String> {
    let file = Yaml::parse(text).ok()?;
    let rules = file.get("rules")?;
    let (key, outer) = path.split_last()?;
    let mut owner = rules.list().ok()?.get(position)?;
    for name in outer {
        owner = owner.get(name)?;
    }
    let (line, column) = owner.key_position(key)?;
    let line_start: usize = text.split_inclusive('\n').take(line - 1).map(str::len).sum();
    let key_start = line_start + text[line_start..].char_indices().nth(column - 1)?.0;
    let key_end = key_start + text[key_start..].find(key)? + key.len();
    let start = key_end + text[key_end..].find(':')? + 1;
    let end = start + flow_length(&text[start..]).unwrap_or_else(|| block_length(&text[start..], column));
    let edited = format!("{} {mapping}{}", &text[..start], &text[end..]);

    let mut expected = file.json();
    let mut place = if rules.is_list() { &mut expected["rules"][position] } else { &mut expected["rules"] };
    for name in path {
        place = place.get_mut(name)?;
    }
    *place = Yaml::parse(mapping).ok()?.json();
    (Yaml::parse(&edited).ok()?.json() == expected).then_some(edited)
}

/// The bytes up to the bracket that closes the first, if the text starts with one.
fn flow_length(text: &str) -> Option<usize> {
    if !text.trim_start().starts_with(['{', '[']) {
        return None;
    }
    let mut depth = 0;
    let mut quote = None;
    let mut previous = ' ';
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        match (quote, char) {
            (Some('"'), '\\') => _ = chars.next(),
            (Some(open), _) => quote = (char != open).then_some(open),
            (None, '"' | '\'') if " [{,:'".contains(previous) => quote = Some(char),
            (None, '{' | '[') => depth += 1,
            (None, '}' | ']') if depth == 1 => return Some(at + 1),
            (None, '}' | ']') => depth -= 1,
            _ => {}
        }
        previous = char;
    }
    None
}

/// The bytes of the rest of a key's line, and of the lines below it that are indented beyond its `column`.
fn block_length(text: &str, column: usize) -> usize {
    let mut end = 0;
    let mut offset = 0;
    for line in text.split_inclusive('\n') {
        let indent = line.len() - line.trim_start().len();
        let is_inside =
            offset == 0 || indent >= column || indent + 1 == column && line.trim_start().starts_with("- ");
        if !line.trim().is_empty() && !is_inside {
            break;
        }
        if !line.trim().is_empty() {
            end = offset + line.trim_end().len();
        }
        offset += line.len();
    }
    end
}

/// A value in YAML's flow style.
pub(super) fn flow(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), super::outline::word)
}
