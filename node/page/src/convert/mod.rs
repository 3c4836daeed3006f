//! Field types.

mod calendar;
mod cldr;
mod date;
mod locale;
mod magnitude;
mod money;
mod number;
mod replace;
mod time;

use serde_json::Value;

pub use date::{Year, date_format};
pub use locale::Locale;
pub(super) use money::{Currency, amount, currency_code, has_mils};
pub use number::json_number;
pub use replace::Replacement;

use super::document::Document;
use crate::spelling::unknown;

/// Bytes of text in which a number or date is looked for.
const MAX_TEXT: usize = 1024;

/// Stands between two digits that are in different elements.
pub(super) const JOINT: char = '\u{2063}';
/// The digits of a `sup` element are replaced by these.
pub(super) const SUPERSCRIPTS: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    String,
    Number,
    Date,
    Url,
    Html,
    Boolean,
    Text,
    Markdown,
}

impl Type {
    pub fn parse(name: &str) -> Result<Self, String> {
        let types = [
            ("string", Self::String),
            ("number", Self::Number),
            ("date", Self::Date),
            ("url", Self::Url),
            ("html", Self::Html),
            ("boolean", Self::Boolean),
            ("text", Self::Text),
            ("markdown", Self::Markdown),
        ];
        let found = types.iter().find(|(known, _)| *known == name);
        found.map(|(_, kind)| *kind).ok_or_else(|| unknown("type", name, &types.map(|(name, _)| name)))
    }
}

#[derive(Debug)]
pub struct Conversion {
    /// Without a type, a value stays as it was selected.
    pub kind: Option<Type>,
    pub locale: Option<Locale>,
    pub format: Option<String>,
    /// How to complete a date without one.
    pub year: Option<Year>,
}

impl Conversion {
    fn date(&self, text: &str) -> Result<String, &'static str> {
        match &self.format {
            Some(format) => {
                date::with_format(&text.replace(JOINT, ""), format).ok_or("does not match the date `format`")
            }
            None => date::parse(&to_ascii(text), self.locale),
        }
    }

    /// The number in a text of JSON-LD, which has a decimal point in every country.
    pub fn json_ld_number(&self, value: &Value) -> Option<Value> {
        let text = value.as_str().filter(|_| self.kind == Some(Type::Number))?.trim();
        let is_plain = text.contains('.')
            && text.trim_start_matches('-').bytes().all(|it| it == b'.' || it.is_ascii_digit());
        json_number(text.parse().ok().filter(|_| is_plain)?)
    }

    pub fn apply(&self, value: Value, document: &Document<'_>) -> Result<Value, String> {
        let Some(kind) = self.kind else { return Ok(value) };
        let scalar = value.is_string() || value.is_number();
        let text = match value {
            Value::Number(_) if kind == Type::Number => return Ok(value),
            Value::Bool(_) if kind == Type::Boolean => return Ok(value),
            Value::String(text) => text,
            other => other.to_string(),
        };
        let trimmed = text.trim();
        let converted = match kind {
            Type::String | Type::Html | Type::Text | Type::Markdown => return Ok(text.into()),
            _ if !scalar => Err("is not a string or number; select one value"),
            Type::Url => {
                document.resolve(trimmed).map(|url| String::from(url).into()).map_err(|_| "is not a URL")
            }
            _ if trimmed.len() > MAX_TEXT => Err("is too long to convert; select a part with `regex`"),
            Type::Boolean => boolean(trimmed),
            Type::Number => number::parse(&to_ascii(trimmed), self.locale),
            Type::Date => match (self.date(trimmed), self.year, document.today) {
                (Err(cause), Some(year), Some(today)) => year.complete(trimmed, self, today).ok_or(cause),
                (parsed, ..) => parsed,
            }
            .map(Value::String),
        };
        converted.map_err(|cause| {
            let trimmed = trimmed.replace(JOINT, " ");
            let excerpt = &trimmed[..trimmed.floor_char_boundary(60)];
            format!("`{excerpt}{}` {cause}", if excerpt.len() < trimmed.len() { "..." } else { "" })
        })
    }
}

/// The number in a text, as `type: number` reads it.
pub fn number(text: &str, locale: Option<Locale>) -> Option<Value> {
    if text.len() > MAX_TEXT {
        return None;
    }
    number::parse(&to_ascii(text), locale).ok()
}

/// Whether a text has nothing but digits, their separators and a currency.
pub fn is_money(text: &str) -> bool {
    let rest = text.trim_matches(|c: char| c.is_numeric() || c.is_whitespace() || ".,'-".contains(c));
    Currency::parse(rest).is_some_and(|currency| currency.is_certain)
}

/// A date in metadata, where numeric dates have no known order.
pub fn date(text: &str) -> Option<String> {
    Some(text.trim())
        .filter(|text| text.len() <= MAX_TEXT)
        .and_then(|text| date::parse(&to_ascii(text), None).ok())
}

/// The same in the order of a locale.
pub(super) fn local_date(text: &str, locale: Locale) -> Option<String> {
    date::parse(&to_ascii(text), Some(locale)).ok()
}

fn boolean(text: &str) -> Result<Value, &'static str> {
    let lower = text.trim_end_matches('\u{fe0f}').to_lowercase();
    match lower.trim_start_matches("https://schema.org/").trim_start_matches("http://schema.org/") {
        "true" | "y" | "✅" | "yes" | "on" | "1" | "ja" | "oui" | "sí" | "sì" | "sim" | "да" | "✓" | "✔" => {
            Ok(true.into())
        }
        "false" | "n" | "❌" | "no" | "off" | "0" | "nein" | "nee" | "non" | "não" | "нет" | "✗" | "✘" => {
            Ok(false.into())
        }
        _ => Err("is neither true nor false; to test for a text or an element, use `xpath: boolean(...)`"),
    }
}

/// Replaces the digits of other scripts, and typographic spaces and signs. Removes the marks of the writing direction.
fn to_ascii(text: &str) -> String {
    /// Arabic, Persian, the scripts of India, and Thai.
    const ZEROS: [u32; 12] =
        [0x660, 0x6f0, 0x966, 0x9e6, 0xa66, 0xae6, 0xb66, 0xbe6, 0xc66, 0xce6, 0xd66, 0xe50];
    let digit = |c: char| ZEROS.iter().find_map(|zero| char::from_digit((c as u32).checked_sub(*zero)?, 10));
    text.chars()
        .filter(|c| !matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}'))
        .map(|c| match c {
            _ if c.is_ascii_graphic() => c,
            '\u{ff01}'..='\u{ff5e}' => char::from_u32(c as u32 - 0xff01 + '!' as u32).unwrap_or(c),
            '\u{66c}' | '’' => '\'',
            '\u{2010}'..='\u{2012}' | '\u{2212}' | '\u{fe63}' => '-',
            _ if c.is_whitespace() => ' ',
            _ => digit(c).unwrap_or(c),
        })
        .collect()
}
