//! Finds the amounts of money in a shown text.

use std::ops::Range;

use crate::content::tag;
use crate::convert::{self, Currency, JOINT};
use crate::html::attribute;
use crate::shown::Shown;

/// Characters of a currency's symbol, and digits of an amount.
const MAX_SYMBOL: usize = 5;
const MAX_DIGITS: usize = 12;

/// A number that may be money.
pub(super) struct Amount {
    pub value: f64,
    /// The offset of its first digit.
    pub start: usize,
    /// With its currency.
    pub range: Range<usize>,
    pub currency: Option<Currency>,
}

/// The numbers in a part of the text, in order. `declared` is the currency of those whose own symbol names none.
pub(super) fn in_text(
    shown: &Shown<'_>,
    within: Range<usize>,
    declared: Option<&str>,
) -> impl Iterator<Item = Amount> {
    let text = shown.text.as_str();
    let mut at = within.start;
    // The end of the last amount, whose symbol the next one must not take.
    let mut taken = within.start;
    std::iter::from_fn(move || {
        loop {
            let start = at + text.get(at..within.end)?.find(|c: char| c.is_ascii_digit())?;
            let (mut digits, mut end) = number_at(text, start);
            if let Some(cents) = cents_apart(shown, &digits, start..end) {
                digits = format!("{digits}{}{cents}", if digits.contains('.') { ',' } else { '.' });
                end += 1 + cents.len();
            }
            at = end;

            // In `Pump 2 €20`, the symbol belongs to the number that it touches.
            let before = symbol_before(text, start).filter(|(symbol, _)| *symbol >= taken);
            let is_detached = text[end..].starts_with(char::is_whitespace);
            let touches_next = |symbol: usize| is_detached && count_digits(&text[symbol..]) > 0;
            let after =
                symbol_after(text, end).filter(|(symbol, _)| before.is_none() && !touches_next(*symbol));
            let is_in_word = text[..start].ends_with(|c: char| c.is_ascii_alphabetic())
                || text[end..].starts_with(|c: char| c.is_ascii_alphabetic() || c == '%');
            if is_in_word && before.is_none() && after.is_none() || digits.len() > MAX_DIGITS + 4 {
                continue;
            }
            if let Some((symbol, _)) = &after {
                end = *symbol;
                // French shops write `19€99`.
                if let Some(cents) = cents_at(text, end).filter(|_| !digits.contains([',', '.'])) {
                    digits = format!("{digits}.{cents}");
                    end += cents.len();
                }
                at = end;
            }

            let range = before.as_ref().map_or(start, |(symbol, _)| *symbol)..end;
            let currency = before.or(after).map(|(_, currency)| currency);
            let code = currency.as_ref().and_then(|it| it.code.as_deref()).or(declared);
            let has_mils = code.is_some_and(convert::has_mils);
            if let Some(value) = convert::amount(&digits, has_mils) {
                taken = end;
                return Some(Amount { value, start, range, currency });
            }
        }
    })
}

/// The digits and separators of the number that begins at `start`, and its end.
fn number_at(text: &str, start: usize) -> (String, usize) {
    let mut digits = String::new();
    let mut end = start;
    loop {
        let length = count_digits(&text[end..]);
        digits += &text[end..end + length];
        end += length;

        let Some(separator) = text[end..].chars().next() else { break };
        let mut next = end + separator.len_utf8();
        let has_fraction = digits.rfind([',', '.']).is_some_and(|at| digits.len() - at <= 3);
        // The cents may be in an element of their own, with white space before or after their separator.
        let mut separator = separator;
        let is_gap = matches!(separator, ' ' | '\n');
        if is_gap && text[next..].starts_with([',', '.']) {
            let cents = next + 1 + usize::from(text[next + 1..].starts_with([' ', '\n']));
            if cents_at(text, cents).is_none() {
                break;
            }
            separator = char::from(text.as_bytes()[next]);
            next = cents;
        } else if matches!(separator, ',' | '.')
            && text[next..].starts_with([' ', '\n'])
            && is_priced_cents(text, next + 1)
        {
            next += 1;
        }
        match (separator, count_digits(&text[next..])) {
            (_, 0) => break,
            _ if has_fraction && length < 3 && separator != ',' && separator != '.' => break,
            (',' | '.' | '\'' | '’', _) => digits.push(separator),
            (' ', 3) if length <= 3 => {}
            (JOINT, 2) if !text[next + 2..].starts_with('%') => {
                digits.push(if digits.contains('.') { ',' } else { '.' })
            }
            (JOINT, 3) if length <= 3 => {}
            _ => break,
        }
        end = next;
    }
    (digits, end)
}

/// Two digits in an element of their own after a whole amount, as in `€ 47 <sup>95</sup>`.
fn cents_apart<'s>(shown: &'s Shown<'_>, digits: &str, whole: Range<usize>) -> Option<&'s str> {
    let (text, at) = (shown.text.as_str(), whole.end + 1);
    let has_fraction = digits.rfind([',', '.']).is_some_and(|it| digits.len() - it <= 3);
    if has_fraction
        || !text[whole.end..].starts_with([' ', '\n'])
        || cents_at(text, at).is_none() && !is_priced_cents(text, at)
    {
        return None;
    }
    let (first, second) = (shown.node_at(whole.start)?, shown.node_at(at)?);
    let is_alone = second.value().as_text().is_some_and(|it| it.trim().chars().count() <= 4);
    let are_close = second.ancestors().take(3).any(|it| first.ancestors().take(3).any(|other| other == it));
    // On lines of their own, or before further words, two numbers may be a price and a count.
    let is_raised = || {
        let element = second.parent().map(|it| it.value());
        let class = element.and_then(|it| attribute(it, "class")).unwrap_or_default().to_ascii_lowercase();
        element.is_some_and(|it| tag(it) == "sup")
            || ["cent", "decimal", "fraction"].iter().any(|word| class.contains(word))
    };
    let is_on_line = text[whole.end..].starts_with(' ') && is_priced_cents(text, at);
    (first != second && is_alone && are_close && (is_on_line || is_raised())).then(|| &text[at..at + 2])
}

fn count_digits(text: &str) -> usize {
    text.bytes().take_while(u8::is_ascii_digit).count()
}

/// Two digits that do not begin another number.
fn cents_at(text: &str, at: usize) -> Option<&str> {
    let rest = text.get(at..).filter(|rest| count_digits(rest) == 2)?;
    let (cents, after) = rest.split_at(2);
    let continues = after.starts_with([',', '.']) && count_digits(&after[1..]) > 0;
    (!continues && !after.starts_with(['€', '%'])).then_some(cents)
}

/// Two digits that end their line or stand before a currency.
fn is_priced_cents(text: &str, at: usize) -> bool {
    let is_end =
        || text[at + 2..].starts_with('\n') || text.len() == at + 2 || symbol_after(text, at + 2).is_some();
    text.get(at..).is_some_and(|rest| count_digits(rest) == 2) && is_end()
}

/// The currency that ends before a number, and its offset. One on a line of its own counts too.
fn symbol_before(text: &str, number: usize) -> Option<(usize, Currency)> {
    let before = text[..number].strip_suffix([' ', '\n', '\t']).unwrap_or(&text[..number]);
    let is_on_other_line = text[..number].ends_with('\n');
    let starts = before
        .char_indices()
        .rev()
        .take(MAX_SYMBOL)
        .take_while(|(_, c)| !c.is_whitespace() && !c.is_ascii_digit());
    let mut longest = None;
    for (start, first) in starts {
        let rest = &before[..start];
        // A label in another element may touch it, as in `priceRs.99`.
        let begins_word = first.is_uppercase() && rest.ends_with(char::is_lowercase);
        let is_whole = begins_word || !(first.is_alphabetic() && rest.ends_with(char::is_alphabetic));
        if is_whole && (!is_on_other_line || rest.ends_with('\n')) {
            longest = Currency::parse(&before[start..]).map(|currency| (start, currency)).or(longest);
        }
    }
    longest
}

/// The currency that begins after a number, and its end.
fn symbol_after(text: &str, number: usize) -> Option<(usize, Currency)> {
    // `20,-` has no cents.
    let after = [",-", ".-", ",–", ".–"]
        .iter()
        .find_map(|dash| text[number..].strip_prefix(dash))
        .unwrap_or(&text[number..]);
    let dash = (after.len() < text.len() - number).then(|| (text.len() - after.len(), Currency::UNNAMED));
    let is_on_other_line = after.starts_with('\n');
    let after = after.trim_prefix([' ', '\n', '\t']);
    let ends =
        after.char_indices().take(MAX_SYMBOL).take_while(|(_, c)| !c.is_whitespace() && !c.is_ascii_digit());
    let mut longest = None;
    for (at, last) in ends {
        let (symbol, rest) = after.split_at(at + last.len_utf8());
        let is_whole = !(last.is_alphabetic() && last < '\u{3000}' && rest.starts_with(char::is_alphabetic));
        if is_whole
            && (!is_on_other_line
                || rest.is_empty()
                || rest.starts_with('\n') && count_digits(&rest[1..]) == 0)
        {
            longest = Currency::parse(symbol).map(|currency| (text.len() - rest.len(), currency)).or(longest);
        }
    }
    longest.or(dash)
}
