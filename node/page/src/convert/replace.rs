//! A field's `replace`.

use regex_automata::util::interpolate;
use serde_json::Value;

use crate::budget::Budget;
use crate::pattern::Regex;

/// Bytes of a result.
const MAX_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub struct Replacement {
    regex: Regex,
    /// With `$1` or `${name}` for a group.
    with: String,
}

impl Replacement {
    /// Refuses a reference to a group that does not exist, which the library would take for an empty one.
    pub fn new(regex: Regex, with: String) -> Result<Self, String> {
        let groups = regex.group_info();
        let mut is_valid = true;
        let index_of =
            |name: &str| Some(groups.to_index(regex_automata::PatternID::ZERO, name).unwrap_or(usize::MAX));
        interpolate::string(
            &with,
            |index, _| is_valid &= index < groups.all_group_len(),
            index_of,
            &mut String::new(),
        );
        let has_backslash_group =
            with.as_bytes().windows(2).any(|pair| pair[0] == b'\\' && pair[1].is_ascii_digit());
        if !is_valid || has_backslash_group {
            return Err("`with` names a group that the regex lacks; write a group as `${1}`, and a dollar sign as `$$`".into());
        }
        Ok(Self { regex, with })
    }

    /// Replaces every match in a text, or in the text of a number.
    pub fn apply(&self, value: Value, work: &Budget) -> Result<Value, String> {
        let text = match value {
            Value::String(text) => text,
            Value::Number(number) => number.to_string(),
            other => return Ok(other),
        };
        work.spend(text.len())?;
        let mut replaced = String::new();
        let mut end = 0;
        for groups in self.regex.captures_iter(&text) {
            let Some(found) = groups.get_match() else { continue };
            work.spend(self.with.len() + 16)?;
            if replaced.len() + self.with.matches('$').count().saturating_mul(found.len()) > MAX_BYTES {
                return Err("the result of `replace` is larger than 16 MiB".into());
            }
            replaced.push_str(&text[end..found.start()]);
            groups.interpolate_string_into(&text, &self.with, &mut replaced);
            end = found.end();
        }
        replaced.push_str(&text[end..]);
        Ok(replaced.into())
    }
}
