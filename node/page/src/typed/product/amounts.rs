//! Finds the amounts of money in a shown text.

use std::ops::Range;

use crate::convert::{self, Currency, JOINT};

/// Characters of a currency's symbol, and digits of an amount.
const MAX_SYMBOL: usize = 5;
const MAX_DIGITS: usize = 12;
/// Currencies with three decimal places.
const WITH_MILS: [&str; 7] = ["BHD", "IQD", "JOD", "KWD", "LYD", "OMR", "TND"];

/// A number that may be money.
pub(super) struct Amount {
    pub value: f64,
    /// The offset of its first digit.
    pub start: usize,
    /// With its currency.
    pub range: Range<usize>,
    pub currency: Option<Currency>,
}

/// The numbers in a part of the text, in order.
pub(super) fn in_text(text: &str, within: Range<usize>) -> impl Iterator<Item = Amount> {
    let mut at = within.start;
    // The end of the last amount, whose symbol the next one must not take.
    let mut taken = within.start;
    std::iter::from_fn(move || {
        loop {
            let start = at + text.get(at..within.end)?.find(|c: char| c.is_ascii_digit())?;
            let (mut digits, mut end) = number_at(text, start);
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
            let has_mils = currency
                .as_ref()
                .and_then(|it| it.code.as_deref())
                .is_some_and(|code| WITH_MILS.contains(&code));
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
        if separator == ' ' && text[next..].starts_with([',', '.']) && cents_at(text, next + 1).is_some() {
            separator = char::from(text.as_bytes()[next]);
            next += 1;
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
        let is_whole = !(first.is_alphabetic() && rest.ends_with(char::is_alphabetic));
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
    longest
}
