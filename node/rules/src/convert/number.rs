//! Numbers as shops write them. A wrong price is worse than a missing one, so unclear text is an error.

use serde_json::Value;

use super::Locale;

/// Currencies without minor units, whose amounts have no decimal separator.
const WHOLE_CURRENCIES: [&str; 11] = ["¥", "￥", "円", "JPY", "₩", "원", "KRW", "₫", "VND", "CLP", "ISK"];
const MULTIPLIERS: [&str; 11] =
    ["k", "K", "M", "B", "bn", "thousand", "million", "billion", "Tsd", "Mio", "Mrd"];
const NOT_A_NUMBER: &str = "is not a number";

/// A finite number, written without a fraction if it has none.
pub(crate) fn json_number(number: f64) -> Option<Value> {
    const MAX_EXACT: f64 = (1_u64 << 53) as f64;
    if number.fract() == 0.0 && number.abs() <= MAX_EXACT {
        return Some((number as i64).into());
    }
    serde_json::Number::from_f64(number).map(Value::Number)
}

pub(super) fn parse(text: &str, locale: Option<Locale>) -> Result<Value, &'static str> {
    if text.contains(['e', 'E'])
        && let Ok(number) = text.parse()
    {
        return json_number(number).ok_or(NOT_A_NUMBER);
    }
    let mut start = text.find(|c: char| c.is_ascii_digit()).ok_or(NOT_A_NUMBER)?;
    let end = text.rfind(|c: char| c.is_ascii_digit()).ok_or(NOT_A_NUMBER)? + 1;
    // The point belongs to the number in `$.99`, but not in `Rs.99`.
    if text[..start]
        .strip_suffix(['.', ','])
        .is_some_and(|rest| !rest.ends_with(|c: char| c.is_alphabetic() || matches!(c, '.' | '/')))
    {
        start -= 1;
    }
    let (before, digits, after) = (&text[..start], &text[start..end], text[end..].trim_start());
    if digits.contains(|c| !matches!(c, '0'..='9' | '.' | ',' | ' ' | '\'')) {
        return Err("contains more than one number; select one with `regex`");
    }
    let unit = after.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
    if MULTIPLIERS.contains(&unit) || unit.starts_with(['万', '萬', '億', '亿', '만']) {
        return Err("is abbreviated; select its digits with `regex`");
    }
    let decimal = match locale {
        Some(locale) => Some(locale.decimal),
        None => infer_decimal(digits, text)?,
    };
    let (whole, fraction) = decimal.and_then(|decimal| digits.split_once(decimal)).unwrap_or((digits, ""));
    if !is_grouped(whole) || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("has unexpected separators; check `locale`, or select one number with `regex`");
    }
    let sign = if is_negative(before) { "-" } else { "" };
    let whole = format!("{sign}0{}", whole.replace(|c: char| !c.is_ascii_digit(), ""));
    match whole.parse::<i64>() {
        Ok(integer) if fraction.is_empty() => Ok(integer.into()),
        Ok(_) => format!("{whole}.{fraction}").parse().ok().and_then(json_number).ok_or(NOT_A_NUMBER),
        Err(_) => Err("is too large; use `type: string`"),
    }
}

fn infer_decimal(digits: &str, text: &str) -> Result<Option<char>, &'static str> {
    let Some(at) = digits.rfind(['.', ',']) else { return Ok(None) };
    let (whole, last) = (&digits[..at], char::from(digits.as_bytes()[at]));
    let may_group = digits.len() - at == 4 && (1..=3).contains(&whole.len()) && !whole.starts_with('0');
    if whole.contains(last) || (may_group && WHOLE_CURRENCIES.iter().any(|currency| text.contains(currency)))
    {
        Ok(None)
    } else if may_group {
        Err("is ambiguous; set `locale`, for example to en or de")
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

/// True before `-5`, `-$5` and `- 5`; false before `SKU-5` and `Sale - $5`.
fn is_negative(before: &str) -> bool {
    let Some((label, gap)) = before.rsplit_once('-') else { return false };
    let only_currency = !gap.contains(char::is_lowercase) && gap.trim().chars().count() <= 3;
    only_currency && (label.is_empty() || !(label.ends_with(char::is_alphabetic) || gap.starts_with(' ')))
}
