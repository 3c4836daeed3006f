//! The words next to a number that multiply it, such as `million`, `Mio.` and `万`.

use std::sync::LazyLock;

use super::cldr::{self, Entry, Index, PREFIX, SUFFIX, is_currency, is_letter, is_unspaced};

const UNCLEAR: &str = "is abbreviated in an unclear way; set `locale`, or select its digits with `regex`";
/// Characters of the longest magnitude.
const MAX_CHARS: usize = 24;
/// Units that are magnitudes in some language. Elsewhere they are harmless.
const UNITS: [&str; 6] = ["mi", "min", "mm", "ml", "mb", "tr"];
/// The starts of words that change a number, in forms that the table lacks.
const STEMS: [&str; 17] = [
    "million",
    "milliar",
    "miljo",
    "miljar",
    "milion",
    "miliar",
    "milh",
    "millon",
    "billion",
    "trillion",
    "quadrillion",
    "hundred",
    "dozen",
    "миллио",
    "миллиа",
    "тысяч",
    "tausend",
];

static SUFFIXES: LazyLock<Index> = LazyLock::new(|| Index::new(SUFFIX, str::to_owned));
static PREFIXES: LazyLock<Index> = LazyLock::new(|| Index::new(PREFIX, str::to_owned));

/// The text around a number.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub before: &'a str,
    pub after: &'a str,
    /// Empty without a locale.
    pub language: &'a str,
    /// Whether a currency precedes the number.
    pub is_price: bool,
}

/// The power of ten that multiplies the number.
pub(super) fn exponent(context: Context<'_>) -> Result<u32, &'static str> {
    if has_prefix(context) {
        return Err(UNCLEAR);
    }
    let (mut exponent, mut rest) = (0, context.after);
    // Magnitudes multiply, as in `3千万` and `2 mil millones`.
    while let Some((power, after)) = suffix(rest, context)? {
        (exponent, rest) = (exponent + power, after);
    }
    let word = leading_word(rest.trim_start());
    let lower = word.to_lowercase();
    // `TEUR` and `mkr` are thousands of euros and millions of crowns.
    let scales_currency = !is_currency(word)
        && ["k", "K", "T", "t", "M", "m", "md", "Md"].iter().any(|scale| {
            word.strip_prefix(scale)
                .is_some_and(|it| it.len() >= 2 && (it == "kr" || it.len() == 3 && is_currency(it)))
        });
    let has_numeral = rest.starts_with(|c| "〇一二三四五六七八九两半".contains(c));
    let is_informal = lower == "grand"
        || ["т.р", "y medio", "and a half", "et demi", "e meio"]
            .iter()
            .any(|it| rest.trim_start().starts_with(it));
    if scales_currency || has_numeral || is_informal || STEMS.iter().any(|stem| lower.starts_with(stem)) {
        return Err(UNCLEAR);
    }
    Ok(exponent)
}

fn leading_word(text: &str) -> &str {
    &text[..text.find(|c| !is_letter(c)).unwrap_or(text.len())]
}

/// Swahili puts the magnitude first.
fn has_prefix(Context { before, language, .. }: Context<'_>) -> bool {
    let before = before.trim_end().trim_end_matches('-').to_lowercase();
    let starts = before.char_indices().rev().take(MAX_CHARS).map(|(at, _)| at);
    starts.into_iter().any(|at| {
        let (word, is_whole) = (&before[at..], !before[..at].ends_with(is_letter));
        PREFIXES
            .get(word)
            .iter()
            .any(|entry| entry.language == language || language.is_empty() && is_whole && word.len() > 3)
    })
}

/// The magnitude at the start of `text`, and the text after it.
fn suffix<'a>(text: &'a str, context: Context<'_>) -> Result<Option<(u32, &'a str)>, &'static str> {
    // As in `5 € million`.
    let after_currency = text.trim_start().strip_prefix(['€', '$', '£']);
    let trimmed = after_currency.unwrap_or(text).trim_start();
    let ends = trimmed.char_indices().map(|(at, c)| at + c.len_utf8()).take(MAX_CHARS);
    let is_whole = |end: &usize| {
        let (word, rest) = trimmed.split_at(*end);
        // `m²` is a unit.
        word.ends_with(is_unspaced)
            || !word.is_ascii() && rest.starts_with(|c: char| c.is_ascii_uppercase())
            || !rest.starts_with(|c: char| is_letter(c) || c.is_numeric())
            || is_currency(leading_word(rest)) && leading_word(rest).len() >= 3
    };
    let lookup = |end: usize| {
        Some((end, SUFFIXES.preferring(context.language, &trimmed[..end].to_lowercase())))
            .filter(|it| !it.1.is_empty())
    };
    let Some((end, entries)) = ends.filter(is_whole).filter_map(lookup).last() else { return Ok(None) };
    let (word, rest) = trimmed.split_at(end);
    let is_spaced = after_currency.unwrap_or(text).starts_with(' ');
    let is_letter_only = word.len() == 1;
    // As in `T-shirt`, `B&B` and `k.k.`.
    let begins_word =
        is_letter_only && rest.strip_prefix(['-', '&', '.']).is_some_and(|rest| rest.starts_with(is_letter));
    // As in `20 € M` and `$5 L`, which are sizes. A lakh is one of rupees.
    let is_rupees = ["₹", "Rs", "INR"].iter().any(|name| context.before.contains(name));
    if is_spaced
        && (begins_word
            || is_letter_only && after_currency.is_some()
            || word == "L" && !is_rupees && context.language != "hi")
    {
        return Ok(None);
    }
    let rest = rest.trim_prefix('.');
    let currency_follows = || rest.split_whitespace().next().is_some_and(is_currency);
    let is_price = context.is_price || currency_follows();
    let is_followed =
        rest.trim_start().starts_with(|c: char| is_letter(c) || c == '/') && !currency_follows();
    let is_doubtful = is_spaced && is_followed
        || word.eq_ignore_ascii_case("l") && !is_rupees
        || is_spaced && word == "T" && context.is_price;
    if is_letter_only && is_price && (begins_word || is_doubtful) {
        return Err(UNCLEAR);
    }
    Ok(power(word, &entries, is_spaced, Context { is_price, ..context })?.map(|power| (power, rest)))
}

/// `None` if the word is a unit or a currency here.
fn power(
    word: &str,
    entries: &[Entry],
    is_spaced: bool,
    context: Context<'_>,
) -> Result<Option<u32>, &'static str> {
    let Context { language, is_price, .. } = context;
    let lower = word.to_lowercase();
    let english: Vec<Entry> = entries.iter().filter(|entry| entry.language == "en").copied().collect();
    let is_own = entries.iter().any(|entry| entry.language == language);
    // An amount in dollars, pounds or rupees with an English word is in English.
    let is_english = language.is_empty() && !english.is_empty() && context.before.contains(['$', '£', '₹']);
    let meaning = cldr::agreed(if is_english { &english } else { entries });
    let is_mile = lower == "mil" && matches!(language, "sv" | "nb" | "nn" | "no") && !is_price;
    if is_mile || !is_own && (!is_price || lower == "min") && UNITS.contains(&&*lower) && english.is_empty() {
        return Ok(None);
    }
    if word.chars().count() > 2 || word.starts_with(is_unspaced) {
        // `3 Bio Eier` are organic eggs.
        let is_own = is_own && (is_price || lower != "bio");
        // `mil` is a thousand in Spanish, but in English slang a million.
        let is_clear = is_own
            || is_english
            || !word.is_ascii()
            || word.len() > 5
            || matches!(&*lower, "mio" | "mrd" | "tsd" | "mln" | "mld");
        return meaning.filter(|_| is_clear).map(Some).ok_or(UNCLEAR);
    }
    // One or two letters may as well be a unit.
    let in_english = matches!(language, "" | "en");
    match (is_price, is_own) {
        (true, true) => meaning.map(Some).ok_or(UNCLEAR),
        (true, false) if is_english || lower == "k" => meaning.map(Some).ok_or(UNCLEAR),
        (true, false) => Err(UNCLEAR),
        (false, _)
            if in_english && (matches!(word, "mm" | "l" | "t") || is_spaced && matches!(word, "m" | "L")) =>
        {
            Ok(None)
        }
        (false, true) => Err(UNCLEAR),
        (false, false)
            if matches!(word, "k" | "K" | "M" | "B" | "bn") || language.is_empty() && !english.is_empty() =>
        {
            Err(UNCLEAR)
        }
        (false, false) if !language.is_empty() || word.chars().count() == 1 => Ok(None),
        (false, false) => Err(UNCLEAR),
    }
}
