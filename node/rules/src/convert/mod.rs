//! Field types.

mod date;
mod locale;
mod number;

use serde_json::Value;

pub(super) use date::date_format;
pub(super) use locale::Locale;
pub(super) use number::json_number;

use super::document::Document;
use super::yaml::unknown;

/// Bytes of text in which a number or date is looked for.
const MAX_TEXT: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    String,
    Number,
    Date,
    Url,
    Html,
}

impl Type {
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        let types = [
            ("string", Self::String),
            ("number", Self::Number),
            ("date", Self::Date),
            ("url", Self::Url),
            ("html", Self::Html),
        ];
        let found = types.iter().find(|(known, _)| *known == name);
        found.map(|(_, kind)| *kind).ok_or_else(|| unknown("type", name, &types.map(|(name, _)| name)))
    }
}

#[derive(Debug)]
pub(super) struct Conversion {
    /// Without a type, a value stays as it was selected.
    pub kind: Option<Type>,
    pub locale: Option<Locale>,
    pub format: Option<String>,
}

impl Conversion {
    pub(super) fn apply(&self, value: Value, document: &Document<'_>) -> Result<Value, String> {
        let Some(kind) = self.kind else { return Ok(value) };
        let scalar = value.is_string() || value.is_number();
        let text = match value {
            Value::Number(_) if kind == Type::Number => return Ok(value),
            Value::String(text) => text,
            other => other.to_string(),
        };
        let trimmed = text.trim();
        let converted = match kind {
            Type::String | Type::Html => return Ok(text.into()),
            _ if !scalar => Err("is not a string or number; select one value"),
            Type::Url => {
                document.resolve(trimmed).map(|url| String::from(url).into()).map_err(|_| "is not a URL")
            }
            _ if trimmed.len() > MAX_TEXT => Err("is too long to convert; select a part with `regex`"),
            Type::Number => number::parse(&to_ascii(trimmed), self.locale),
            Type::Date => match &self.format {
                Some(format) => date::with_format(trimmed, format).ok_or("does not match the date `format`"),
                None => date::parse(&to_ascii(trimmed), self.locale),
            }
            .map(Value::String),
        };
        converted.map_err(|cause| {
            let excerpt = &trimmed[..trimmed.floor_char_boundary(60)];
            format!("`{excerpt}{}` {cause}", if excerpt.len() < trimmed.len() { "..." } else { "" })
        })
    }
}

/// Replaces full-width, Arabic, Persian and Devanagari digits, and typographic spaces and signs.
fn to_ascii(text: &str) -> String {
    let shift =
        |c: char, from: char, to: char| char::from_u32(c as u32 - from as u32 + to as u32).unwrap_or(c);
    text.chars()
        .map(|c| match c {
            '\u{ff01}'..='\u{ff5e}' => shift(c, '\u{ff01}', '!'),
            '\u{660}'..='\u{669}' => shift(c, '\u{660}', '0'),
            '\u{6f0}'..='\u{6f9}' => shift(c, '\u{6f0}', '0'),
            '\u{966}'..='\u{96f}' => shift(c, '\u{966}', '0'),
            '\u{66b}' => '.',
            '\u{66c}' | '’' => '\'',
            '\u{2212}' | '\u{2013}' => '-',
            _ if c.is_whitespace() => ' ',
            _ => c,
        })
        .collect()
}
