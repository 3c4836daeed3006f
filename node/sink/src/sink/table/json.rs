//! Reads a JSON object into a row without building a tree. Our own lines have their keys in the order of the columns, so most keys
//! only need to be confirmed.

use std::borrow::Cow;

use serde_json::value::RawValue;

use super::{Cell, Column, convert, schema::DATA};

/// A row that is being filled.
pub(super) struct Row<'a> {
    pub columns: &'a [Column],
    pub cells: &'a mut [Cell],
    pub text: &'a mut String,
    /// The column that probably comes next.
    pub next: usize,
}

impl Row<'_> {
    /// Sets the cells of the columns below `parent` from the object at the start of `json`, and returns what follows it. `None` if
    /// there is no object.
    pub(super) fn read<'j>(&mut self, parent: &'static str, json: &'j str) -> Option<&'j str> {
        let mut rest = after('{', json)?;
        if let Some(end) = after('}', rest) {
            return Some(end);
        }
        loop {
            let (member, value) = self.expected_key(parent, rest).or_else(|| self.any_key(parent, rest))?;
            rest = self.read_value(member, value)?;
            match after(',', rest) {
                Some(next) => rest = next,
                None => return after('}', rest),
            }
        }
    }

    #[inline]
    fn read_value<'j>(&mut self, member: Member, json: &'j str) -> Option<&'j str> {
        if let Member::Nested(parent) = member {
            return self.read(parent, json);
        }
        let (value, rest) = split_value(json)?;
        if let Member::Column(at) | Member::Data(Some(at)) = member {
            self.cells[at] = convert(value, &self.columns[at], self.text);
            self.next = at + 1;
        }
        if matches!(member, Member::Data(_)) && value.starts_with('{') {
            self.read(DATA, value)?;
        }
        Some(rest)
    }

    /// Reads the key of the next column. The name of a rule's field may need escapes, so it does not qualify.
    #[inline]
    fn expected_key<'j>(&self, parent: &str, json: &'j str) -> Option<(Member, &'j str)> {
        let column = self
            .columns
            .get(self.next)
            .filter(|it| is_below(it, parent) && !it.is_field() && it.key != DATA)?;
        let value = json.strip_prefix('"')?.strip_prefix(&column.key)?.strip_prefix("\":")?;
        Some((Member::Column(self.next), value))
    }

    fn any_key<'j>(&self, parent: &str, json: &'j str) -> Option<(Member, &'j str)> {
        let (key, rest) = split_value(json).filter(|(key, _)| key.starts_with('"'))?;
        Some((self.member(parent, &text(key)), after(':', rest)?))
    }

    fn member(&self, parent: &str, key: &str) -> Member {
        let matches = |column: &Column| column.key == key && is_below(column, parent);
        if parent.is_empty() && key == DATA {
            return Member::Data(self.columns.iter().position(matches));
        }
        for at in (self.next..self.columns.len()).chain(0..self.next) {
            let column = &self.columns[at];
            if matches(column) {
                return Member::Column(at);
            }
            if parent.is_empty() && !key.is_empty() && column.parent == key {
                return Member::Nested(column.parent);
            }
        }
        Member::Unknown
    }
}

/// Saves the call to `memcmp` at the top level.
#[inline]
fn is_below(column: &Column, parent: &str) -> bool {
    if parent.is_empty() { column.parent.is_empty() } else { column.parent == parent }
}

/// The content of a JSON string, or the JSON text of any other value.
pub(super) fn text(value: &str) -> Cow<'_, str> {
    match value.strip_circumfix('"', '"') {
        Some(inner) if memchr::memchr(b'\\', inner.as_bytes()).is_none() => inner.into(),
        Some(inner) => serde_json::from_str(value).map_or(inner.into(), Cow::Owned),
        None => value.into(),
    }
}

/// The elements of an array. Any other value counts as one element.
pub(super) fn elements(value: &str) -> Vec<&str> {
    match serde_json::from_str::<Vec<&RawValue>>(value) {
        Ok(elements) => elements.into_iter().map(RawValue::get).collect(),
        Err(_) => vec![value],
    }
}

/// Where the value of a key goes.
#[derive(Clone, Copy)]
enum Member {
    Column(usize),
    /// An object whose members have columns.
    Nested(&'static str),
    /// An item's fields, which may also have one column for all of them.
    Data(Option<usize>),
    Unknown,
}

/// What follows `symbol` at the start of `json`.
#[inline]
fn after(symbol: char, json: &str) -> Option<&str> {
    json.strip_prefix(symbol).or_else(|| json.trim_ascii_start().strip_prefix(symbol))
}

/// Splits off the value at the start of `json`. Strings with escapes, arrays and objects are left to serde_json.
#[inline]
fn split_value(json: &str) -> Option<(&str, &str)> {
    let bytes = json.as_bytes();
    let length = match bytes {
        [b'n', b'u', b'l', b'l', ..] | [b't', b'r', b'u', b'e', ..] => Some(4),
        [b'f', b'a', b'l', b's', b'e', ..] => Some(5),
        [b'[', b']', ..] => Some(2),
        [b'0'..=b'9', ..] => {
            bytes.iter().position(|byte| !matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'))
        }
        [b'"', rest @ ..] => {
            memchr::memchr2(b'"', b'\\', rest).filter(|&at| rest[at] == b'"').map(|at| at + 2)
        }
        _ => None,
    };
    if let Some(length) = length {
        return json.split_at_checked(length);
    }
    let mut values = serde_json::Deserializer::from_str(json).into_iter::<&RawValue>();
    let value = values.next()?.ok()?.get();
    Some((value, json.get(values.byte_offset()..)?))
}

#[cfg(test)]
mod tests {
    use crate::sink::table::{Cell, Schema, Source, Table};

    fn cells(line: &str) -> Option<Vec<String>> {
        let mut table = Table::new(Schema::pages(), "job");
        table.push(Source { key: [0; 3], line: line.to_owned().into() }).ok()?;
        let filled = table.schema.columns.iter().zip(table.row(0)).filter_map(|(column, cell)| match cell {
            Cell::Text(range) => Some(format!("{}={}", column.key, table.text(range))),
            Cell::Integer(0) | Cell::Null => None,
            other => Some(format!("{}={other:?}", column.key)),
        });
        Some(filled.collect())
    }

    #[test]
    fn order_spaces_and_escapes_do_not_change_a_row_and_a_cut_line_has_none() {
        let line = r#"{"url":"é","urls":1,"status":200,"title":"a\"}\\","truncated":false,"cap":null,"timings":{"dns":1.5e-1,"tls":-2},"links":{},"x":[{"url":"]"}],"notes":[]}"#;
        let row = [
            "url=é",
            "status=Integer(200)",
            r#"title=a"}\"#,
            "truncated=Bool(false)",
            "dns=Number(0.15)",
            "tls=Number(-2.0)",
            "notes=List([])",
        ];
        let pretty = format!("{:#}", line.parse::<serde_json::Value>().unwrap());
        for same in [line, &pretty, &line.replace("status", r"st\u0061tus")] {
            assert_eq!(cells(same).unwrap(), row, "{same}");
        }
        for (cut, _) in line.char_indices() {
            assert_eq!(cells(&line[..cut]), None);
        }
        for wrong in ["[]", "{1:2}", r#"{"url":nope}"#, r#"{"url":"a",}"#] {
            assert_eq!(cells(wrong), None, "{wrong}");
        }
    }
}
