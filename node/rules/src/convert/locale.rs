//! The two conventions that a value alone cannot always reveal: the decimal separator and the order of a date.

const DECIMAL_POINT: &str = "ar bn cy en fa fil ga gu he hi ja kn ko ml mr ms mt sw ta te th ur zh";
const DECIMAL_COMMA: &str = "af az be bg bs ca cs da de el es et eu fi fr gl hr hu hy id is it ka kk lt lv mk nb nl \
                             nn no pl pt ro ru sk sl sq sr sv tr uk uz vi";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Locale {
    pub(super) decimal: char,
    /// Whether 03/04/2025 is in March. `None` if both orders are in use.
    pub(super) month_first: Option<bool>,
}

impl Locale {
    pub(crate) fn parse(tag: &str) -> Result<Self, String> {
        let lower = tag.to_ascii_lowercase();
        let mut subtags = lower.split(['-', '_', '.']);
        let language = subtags.next().unwrap_or_default();
        let region = subtags.find(|subtag| subtag.len() == 2).unwrap_or_default();
        let listed = |list: &str| list.split(' ').any(|known| known == language);
        let decimal = match (language, region) {
            ("de" | "it", "ch" | "li")
            | ("es", "do" | "gt" | "hn" | "mx" | "ni" | "pa" | "pe" | "pr" | "sv" | "us") => '.',
            ("en", "za") => ',',
            _ if listed(DECIMAL_POINT) => '.',
            _ if listed(DECIMAL_COMMA) => ',',
            _ => {
                return Err(format!(
                    "unknown locale `{tag}`; use a language tag such as `en-US`, `de` or `pt-BR`"
                ));
            }
        };
        let month_first = match (language, region) {
            ("en", "us" | "ph") | ("fil", _) => Some(true),
            ("en", "" | "ca") | ("es", "us" | "pa" | "pr") | ("hu" | "ja" | "ko" | "zh", _) => None,
            _ => Some(false),
        };
        Ok(Self { decimal, month_first })
    }
}
