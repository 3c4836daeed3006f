//! What a value alone cannot always reveal: its language, its decimal separator and the order of a date.

use super::cldr::{self, REGION};

#[derive(Clone, Copy, Debug)]
pub struct Locale {
    pub(super) language: &'static str,
    pub(super) decimal: char,
    /// Whether 03/04/2025 is in March. `None` if both orders are in use.
    pub(super) month_first: Option<bool>,
}

impl Locale {
    pub fn parse(tag: &str) -> Result<Self, String> {
        let lower = tag.to_ascii_lowercase();
        let mut subtags = lower.split('.').next().unwrap_or_default().split(['-', '_']);
        let language = subtags.next().unwrap_or_default();
        let is_region =
            |subtag: &&str| subtag.len() == 2 || subtag.len() == 3 && subtag.parse::<u16>().is_ok();
        let region = subtags.find(is_region).unwrap_or_default();
        let find = |region: &str| {
            cldr::entries(REGION).find(|entry| entry.language == language && entry.key == region)
        };
        let entry = find(region).or_else(|| find("*")).ok_or_else(|| {
            format!("unknown locale `{tag}`; use a language tag such as `en-US`, `de` or `pt-BR`")
        })?;
        let month_first = match (language, region, entry.value.chars().last()) {
            ("en", "" | "ca", _)
            | ("es", "us" | "pa" | "pr", _)
            | ("hu" | "ja" | "ko" | "zh", _, Some('y')) => None,
            (.., first) => Some(first == Some('m')),
        };
        let decimal = if entry.value.starts_with(',') { ',' } else { '.' };
        Ok(Self { language: entry.language, decimal, month_first })
    }
}
