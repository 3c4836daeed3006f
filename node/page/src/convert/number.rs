//! Numbers as shops write them. A wrong price is worse than a missing one, so unclear text is an error.

use serde_json::Value;

use super::cldr::is_currency;
use super::magnitude::{self, Context};
use super::{JOINT, Locale, SUPERSCRIPTS};

/// Currencies without minor units, whose amounts have no decimal separator.
const WHOLE_CURRENCIES: [&str; 11] = ["¥", "￥", "円", "JPY", "₩", "원", "KRW", "₫", "VND", "CLP", "ISK"];
const FRACTIONS: [(char, &str); 9] = [
    ('½', "5"),
    ('¼', "25"),
    ('¾', "75"),
    ('⅛', "125"),
    ('⅜', "375"),
    ('⅝', "625"),
    ('⅞', "875"),
    ('⅓', THIRD),
    ('⅔', TWO_THIRDS),
];
const THIRD: &str = "33333333333333333";
const TWO_THIRDS: &str = "66666666666666667";
const ARABIC_DECIMAL: char = '\u{66b}';
const NOT_A_NUMBER: &str = "is not a number";
pub(super) const AMBIGUOUS: &str = "is ambiguous; set `locale`, for example to en or de";
const SEVERAL: &str = "contains more than one number; select one with `regex`";
const UNCLEAR_SIGN: &str = "may be negative; select its digits with `regex`";

/// A finite number, written without a fraction if it has none.
pub fn json_number(number: f64) -> Option<Value> {
    const MAX_EXACT: f64 = (1_u64 << 53) as f64;
    if number.fract() == 0.0 && number.abs() <= MAX_EXACT {
        return Some((number as i64).into());
    }
    serde_json::Number::from_f64(number).map(Value::Number)
}

pub(super) fn parse(text: &str, locale: Option<Locale>) -> Result<Value, &'static str> {
    let stated = text.contains(ARABIC_DECIMAL).then_some('.').or(locale.map(|locale| locale.decimal));
    let mut text = text.replace(ARABIC_DECIMAL, ".").replace(['\u{2013}', '\u{2014}'], "-");
    if text.contains(['e', 'E'])
        && let Ok(number) = text.parse()
    {
        return json_number(number).ok_or(NOT_A_NUMBER);
    }
    if !text.contains(|c: char| c.is_ascii_digit()) {
        let at = text.find(|c| FRACTIONS.iter().any(|(fraction, _)| *fraction == c));
        text.insert(at.ok_or(NOT_A_NUMBER)?, '0');
    }
    let (before, digits, after) = split(&text)?;
    let is_price = currency_at_end(before.trim_end_matches(['-', '+', ' '])).is_some();
    let (digits, minor, after) = minor_part(digits, after, is_price)?;
    if has_numeral(before) || has_numeral(after) {
        return Err(SEVERAL);
    }
    let decimal = match stated {
        // With cents after it, a separator can only group.
        None if minor.is_some() => None,
        None => infer_decimal(digits, &text)?,
        stated => stated,
    };
    let (whole, fraction) = decimal.and_then(|decimal| digits.split_once(decimal)).unwrap_or((digits, ""));
    if !is_grouped(whole)
        || !fraction.bytes().all(|byte| byte.is_ascii_digit())
        || minor.is_some() && !fraction.is_empty()
    {
        return Err("has unexpected separators; check `locale`, or select one number with `regex`");
    }
    let fraction = minor.as_deref().unwrap_or(fraction);
    let language = locale.map_or("", |locale| locale.language);
    let exponent = magnitude::exponent(Context { before, after, language, is_price })?;
    let sign = if is_negative(before, fraction, after)? { "-" } else { "" };
    let whole = format!("{sign}0{}", whole.replace(|c: char| !c.is_ascii_digit(), ""));
    match whole.parse::<i64>() {
        Ok(integer) if fraction.is_empty() && exponent == 0 => Ok(integer.into()),
        Ok(_) => {
            format!("{whole}.{fraction}e{exponent}").parse().ok().and_then(json_number).ok_or(NOT_A_NUMBER)
        }
        Err(_) => Err("is too large; use `type: string`"),
    }
}

/// The text before the number, its digits with their separators, and the text after it.
fn split(text: &str) -> Result<(&str, &str, &str), &'static str> {
    let mut start = text.find(|c: char| c.is_ascii_digit()).ok_or(NOT_A_NUMBER)?;
    let end = text.rfind(|c: char| c.is_ascii_digit()).ok_or(NOT_A_NUMBER)? + 1;
    // The point belongs to the number in `$.99`, but not in `Rs.99`.
    if text[..start]
        .strip_suffix(['.', ','])
        .is_some_and(|rest| !rest.ends_with(|c: char| super::cldr::is_letter(c) || matches!(c, '.' | '/')))
    {
        start -= 1;
    }
    let digits = &text[start..end];
    if digits.contains(JOINT) {
        return Err("has digits in several elements; select one of them, or set `trim: false` to join them");
    }
    if digits.contains(|c| !matches!(c, '0'..='9' | '.' | ',' | ' ' | '\'')) {
        return Err(SEVERAL);
    }
    Ok((&text[..start], digits, &text[end..]))
}

/// Takes a fraction such as `½`, or raised cents, from the start of `after`. Returns it as decimal places.
fn minor_part<'a>(
    digits: &'a str,
    after: &'a str,
    is_price: bool,
) -> Result<(&'a str, Option<String>, &'a str), &'static str> {
    let next = after.trim_start();
    if let Some((rest, places)) =
        FRACTIONS.iter().find_map(|(sign, places)| Some((next.strip_prefix(*sign)?, places)))
    {
        return Ok((digits, Some((*places).to_owned()), rest));
    }
    let (raised, has_point) = next.strip_prefix(['.', ',']).map_or((next, false), |rest| (rest, true));
    let digit =
        |c| SUPERSCRIPTS.iter().position(|it| *it == c).and_then(|at| char::from_digit(at as u32, 10));
    let cents: String = raised.chars().map_while(digit).collect();
    let rest = raised.trim_start_matches(SUPERSCRIPTS);
    if cents.is_empty() {
        return Ok((digits, None, after));
    }
    if cents.len() == 2 && (has_point || is_price || rest.split_whitespace().next().is_some_and(is_currency))
    {
        return Ok((digits, Some(cents), rest));
    }
    Err("has a superscript that may be cents, a power or a footnote; select its parts separately")
}

/// Whether there is a numeral other than a superscript on a word, as in `m²`.
fn has_numeral(text: &str) -> bool {
    let words = text.split(' ');
    words.into_iter().any(|word| {
        let starts_with_letter = word.starts_with(|c: char| c.is_alphabetic() || c == '/' || c == '€');
        word.chars().any(|c| c.is_numeric() && !(starts_with_letter && SUPERSCRIPTS.contains(&c)))
    })
}

/// The text before the currency that ends `text`.
fn currency_at_end(text: &str) -> Option<&str> {
    let starts = text.char_indices().rev().take(10).map(|(at, _)| at);
    let is_whole = |at: &usize| {
        !text[..*at].ends_with(char::is_alphabetic) || !text[*at..].starts_with(char::is_alphabetic)
    };
    starts.filter(is_whole).filter(|at| is_currency(&text[*at..])).last().map(|at| &text[..at])
}

fn infer_decimal(digits: &str, text: &str) -> Result<Option<char>, &'static str> {
    let Some(at) = digits.rfind(['.', ',']) else { return Ok(None) };
    let (whole, last) = (&digits[..at], char::from(digits.as_bytes()[at]));
    let may_group = digits.len() - at == 4 && (1..=3).contains(&whole.len()) && !whole.starts_with('0');
    let ends_in_dash = [",-", ".-"].iter().any(|dash| text.contains(&format!("{digits}{dash}")));
    if whole.contains(last)
        || may_group && (ends_in_dash || WHOLE_CURRENCIES.iter().any(|currency| text.contains(currency)))
    {
        Ok(None)
    } else if may_group {
        Err(AMBIGUOUS)
    } else {
        Ok(Some(last))
    }
}

/// Whether the digits have no separators, or one kind between groups of three. India also uses groups of two.
fn is_grouped(whole: &str) -> bool {
    let Some(separator) = whole.chars().find(|c| !c.is_ascii_digit()) else { return true };
    let lengths: Vec<_> = whole.split(separator).map(str::len).collect();
    let [1..=3, middle @ .., 3] = lengths.as_slice() else { return false };
    !whole.starts_with('0')
        && whole.chars().all(|c| c.is_ascii_digit() || c == separator)
        && middle.iter().all(|length| *length == 3 || (*length == 2 && separator == ','))
}

fn is_negative(before: &str, fraction: &str, after: &str) -> Result<bool, &'static str> {
    let (opening, closing) = (before.trim_end(), after.trim_start());
    // Accountants write a loss in parentheses, and shops a price or a count of reviews.
    if let Some(((_, prefix), (suffix, _))) = opening.rsplit_once('(').zip(closing.split_once(')')) {
        let parts = [prefix.trim(), suffix.trim()];
        let is_bare = parts.iter().all(|part| part.is_empty() || is_currency(part));
        if is_bare && (fraction.len() == 2 || parts != ["", ""]) {
            return Err(UNCLEAR_SIGN);
        }
    }
    let label = currency_at_end(opening).unwrap_or(opening).trim_end().to_lowercase();
    let in_words = ["minus", "negative", "moins", "menos", "▲", "△"].iter().any(|word| label.ends_with(word));
    if in_words || ["CR", "DR"].contains(&closing) {
        return Err(UNCLEAR_SIGN);
    }
    // `50 - free delivery`, `50-year` and `50,-` have no sign.
    let is_last = |rest: &str| !rest.starts_with(|c: char| c.is_alphabetic() || c == '-');
    match after.split_once('-') {
        Some(("", rest)) if is_last(rest) && !fraction.is_empty() && !has_minus(before)? => Ok(true),
        Some((gap, rest))
            if gap.is_empty() && is_last(rest) || rest.is_empty() && (gap == " " || is_currency(gap)) =>
        {
            Err(UNCLEAR_SIGN)
        }
        _ => has_minus(before),
    }
}

/// True before `-5`, `-$5`, `kr-5` and `- 5`; false before `SKU-5` and `Sale - $5`.
fn has_minus(before: &str) -> Result<bool, &'static str> {
    let Some((label, gap)) = before.rsplit_once('-') else { return Ok(false) };
    let is_adjacent = gap.trim().is_empty() || is_currency(gap);
    if label.is_empty() && !gap.starts_with(' ') && !is_adjacent {
        return Err(UNCLEAR_SIGN);
    }
    let label = if gap.trim().is_empty() && currency_at_end(label.trim_end()).is_some() {
        label.trim_end()
    } else {
        label
    };
    // As in `K-12` and `TOP-10`.
    let is_word = |code: &str| {
        code.len() == 1 && code != "$"
            || ["ALL", "AMD", "CUP", "GEL", "MAD", "PEN", "SOS", "TOP"].contains(&code)
    };
    let follows_currency = currency_at_end(label).is_some_and(|rest| !is_word(label[rest.len()..].trim()));
    let follows_word = label.ends_with(super::cldr::is_letter);
    if is_adjacent && follows_word && !follows_currency && currency_at_end(label).is_some() {
        return Err(UNCLEAR_SIGN);
    }
    Ok(is_adjacent
        && (label.is_empty()
            || follows_currency && gap.trim().is_empty()
            || !(follows_word || gap.starts_with(' '))))
}
