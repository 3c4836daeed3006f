//! Finds the one calendar date in a text in lower case. Every number must belong to it, and only known words may stand between
//! its parts.

use std::sync::LazyLock;

use chrono::NaiveDate;

use super::Locale;
use super::cldr::{self, Entry, Index, MONTH, is_letter};

pub(super) const NOT_A_DATE: &str = "is not a recognized date; set `format`, or select the date with `regex`";
const OTHER_CALENDAR: &str = "may be in another calendar than the Gregorian; select it as a string";
/// Years from the Buddhist era of Thai dates to the common era.
const BUDDHIST_OFFSET: i32 = 543;
/// Words between the parts of a date: ordinal endings, particles, eras, and the words for day, month and year.
const FILLERS: &str = "st nd rd th er re e è o º ª of the day de del d ta p r г год года ж жыл yil y й йил m mėn ko eko ren aren \
                       a an 年 月 日 년 월 일 ngày thg tháng năm พ ศ ค n ին թ წ წლის का";
/// Languages whose month names may be cut anywhere after three letters.
const ABBREVIATING: [&str; 7] = ["en", "de", "fr", "es", "it", "pt", "nl"];

static MONTHS: LazyLock<Index> =
    LazyLock::new(|| Index::new(MONTH, |name| words(name).collect::<Vec<_>>().join(" ")));
static ABBREVIABLE: LazyLock<Vec<Entry>> =
    LazyLock::new(|| cldr::entries(MONTH).filter(|entry| ABBREVIATING.contains(&entry.language)).collect());

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c| !is_letter(c)).filter(|word| !word.is_empty())
}

fn is_filler(word: &str) -> bool {
    FILLERS.split(' ').any(|filler| filler == word)
}

/// The meanings of the words as a month's name.
fn month_named(words: &[&str], language: &str) -> Vec<Entry> {
    let name = words.join(" ");
    // Hebrew joins the preposition to the name.
    let found = [Some(&*name), name.strip_prefix('ב')]
        .into_iter()
        .flatten()
        .map(|name| MONTHS.preferring(language, name))
        .find(|it| !it.is_empty());
    let abbreviated = || {
        ABBREVIABLE.iter().filter(|entry| name.len() >= 3 && entry.key.starts_with(&name)).copied().collect()
    };
    found.unwrap_or_else(abbreviated)
}

/// Where in a text the month may stand.
#[derive(Clone, Copy)]
enum Side {
    /// The text is between two numbers.
    Whole,
    Start,
    End,
}

/// The longest name of a month that only fillers separate from the numbers.
fn month_in(text: &str, side: Side, language: &str) -> Vec<Entry> {
    const MAX_WORDS: usize = 3;
    let all: Vec<&str> = words(text).collect();
    let (leading, trailing) = (
        all.iter().take_while(|it| is_filler(it)).count(),
        all.iter().rev().take_while(|it| is_filler(it)).count(),
    );
    for length in (1..=MAX_WORDS.min(all.len())).rev() {
        for (start, name) in all.windows(length).enumerate() {
            let (is_first, is_last) = (start <= leading, all.len() - start - length <= trailing);
            let fits = match side {
                Side::Whole => is_first && is_last,
                Side::Start => is_first,
                Side::End => is_last,
            };
            let found = if fits { month_named(name, language) } else { Vec::new() };
            if !found.is_empty() {
                return found;
            }
        }
    }
    Vec::new()
}

/// The languages that have a month's name in the text.
pub(super) fn languages(text: &str) -> Vec<&'static str> {
    words(text)
        .filter(|word| word.len() >= 3)
        .flat_map(|word| MONTHS.get(word))
        .map(|entry| entry.language)
        .collect()
}

pub(super) fn parse(text: &str, locale: Option<Locale>) -> Result<NaiveDate, &'static str> {
    let numbers: Vec<&str> =
        text.split(|c: char| !c.is_ascii_digit()).filter(|run| !run.is_empty()).collect();
    let mut gaps: Vec<&str> =
        text.split(|c: char| c.is_ascii_digit()).filter(|gap| !gap.is_empty()).collect();
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        gaps.insert(0, "");
    }
    gaps.resize(numbers.len() + 1, "");
    let language = locale.map_or("", |locale| locale.language);
    let number = |digits: &str| digits.parse::<u32>().ok().filter(|_| digits.len() <= 2).ok_or(NOT_A_DATE);
    let is_plain = |gap: &str| words(gap).all(is_filler) && !gap.contains(['\u{2013}', '\u{2014}', '~']);
    let (year, month, day, is_numeric) = match (&numbers[..], &gaps[..]) {
        (&[first, second, third], &[before, one, two, _]) if is_plain(one) && is_plain(two) => {
            // As in `May 3-5, 2026`.
            let is_range = one.trim() != two.trim()
                && (one.contains('-') || !month_in(before, Side::End, language).is_empty());
            match (first.len(), third.len()) {
                _ if is_range => return Err(NOT_A_DATE),
                (4, _) => (first, number(second)?, number(third)?, true),
                (_, 4) => {
                    let (month, day) =
                        order(number(first)?, number(second)?, one == "." && two.starts_with('.'), locale)?;
                    (third, month, day, true)
                }
                _ => return Err(NOT_A_DATE),
            }
        }
        (&[first, second], &[before, between, after]) => {
            let (year, day, outer) = if first.len() == 4 {
                (first, second, (after, Side::Start))
            } else {
                (second, first, (before, Side::End))
            };
            let mut found = month_in(between, Side::Whole, language);
            if found.is_empty() && is_plain(between) {
                found = month_in(outer.0, outer.1, language);
            }
            (year, cldr::agreed(&found).ok_or(NOT_A_DATE)?, number(day)?, false)
        }
        _ => return Err(NOT_A_DATE),
    };
    let year = year.parse().ok().filter(|_| year.len() == 4).ok_or(NOT_A_DATE)?;
    NaiveDate::from_ymd_opt(gregorian(year, text, language, is_numeric)?, month, day).ok_or(NOT_A_DATE)
}

/// The month and day of a numeric date that ends in its year.
fn order(
    first: u32,
    second: u32,
    is_dotted: bool,
    locale: Option<Locale>,
) -> Result<(u32, u32), &'static str> {
    let month_first = match locale.and_then(|locale| locale.month_first) {
        Some(stated) => stated,
        None if first > 12 || second > 12 || first == second || is_dotted => second > 12,
        None => return Err("is ambiguous; set `locale`, for example to en-US or en-GB"),
    };
    Ok(if month_first { (first, second) } else { (second, first) })
}

/// The year of the common era.
pub(super) fn gregorian(
    year: i32,
    text: &str,
    language: &str,
    is_numeric: bool,
) -> Result<i32, &'static str> {
    let is_thai = language == "th" || text.contains(|c| matches!(c, '\u{e01}'..='\u{e5b}'));
    match year {
        _ if words(text).any(|word| matches!(word, "bc" | "bce" | "ah")) => Err(OTHER_CALENDAR),
        2_300..2_700 if is_thai => Ok(year - BUDDHIST_OFFSET),
        // Databases write the last possible day for "never".
        9_999 => Ok(year),
        2_300.. => Err(OTHER_CALENDAR),
        // The current years of the Persian, Hijri and Bengali calendars.
        ..1_500 if is_numeric || !text.is_ascii() => Err(OTHER_CALENDAR),
        _ => Ok(year),
    }
}
