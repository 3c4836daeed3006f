//! Dates and times, converted to ISO 8601. The result has a time or an offset only if the text has one.

use std::sync::LazyLock;

use chrono::format::StrftimeItems;
use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat};
use regex::{Captures, Regex};

use super::Locale;

const NOT_A_DATE: &str = "is not a recognized date; set `format`, or select the date with `regex`";

/// English, German, French, Spanish, Italian, Portuguese and Dutch.
const MONTHS: [&str; 12] = [
    "january januar jänner janvier enero gennaio janeiro januari",
    "february februar février febrero febbraio fevereiro februari",
    "march märz mars marzo março maart mrt",
    "april avril abril aprile",
    "may mai mayo maggio maio mei",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro",
];

static TIME: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r"([0-9]{1,2}):([0-9]{2})(?::([0-9]{2}))? ?(?:([ap])\.?m\b\.?)? ?((?:z|utc|gmt)\b)?([+-][0-9]{2}:?[0-9]{2})?").ok()
});

/// Validates a field's `format`.
pub(crate) fn date_format(format: &str) -> Result<String, String> {
    if format.contains('%') && StrftimeItems::new(format).parse().is_ok() {
        Ok(format.to_owned())
    } else {
        Err("invalid date format; use strftime syntax, such as '%d/%m/%y'".into())
    }
}

pub(super) fn with_format(text: &str, format: &str) -> Option<String> {
    DateTime::parse_from_str(text, format)
        .map(zoned)
        .or_else(|_| NaiveDateTime::parse_from_str(text, format).map(local))
        .or_else(|_| NaiveDate::parse_from_str(text, format).map(|date| date.to_string()))
        .ok()
}

pub(super) fn parse(text: &str, locale: Option<Locale>) -> Result<String, &'static str> {
    if let Some(standard) = standard(text) {
        return Ok(standard);
    }
    let text = text.to_lowercase();
    let Some(time) = TIME.as_ref().and_then(|pattern| pattern.captures(&text)) else {
        return calendar_date(&text, locale).map(|date| date.to_string());
    };
    let date = calendar_date(&text.replacen(&time[0], " ", 1), locale)?;
    with_time(date, &time).ok_or(NOT_A_DATE)
}

/// Unix time, ISO 8601 and RFC 2822.
fn standard(text: &str) -> Option<String> {
    if let Ok(number) = text.parse() {
        let instant = match text.len() {
            8 => return with_format(text, "%Y%m%d"),
            9 | 10 => DateTime::from_timestamp(number, 0),
            12 | 13 => DateTime::from_timestamp_millis(number),
            _ => None,
        };
        return instant.map(|instant| zoned(instant.fixed_offset()));
    }
    if text.find('-') == Some(4) {
        return text.parse().map(zoned).or_else(|_| text.replacen(' ', "T", 1).parse().map(local)).ok();
    }
    DateTime::parse_from_rfc2822(text).map(zoned).ok()
}

fn calendar_date(text: &str, locale: Option<Locale>) -> Result<NaiveDate, &'static str> {
    let numbers: Vec<_> = text.split(|c: char| !c.is_ascii_digit()).filter(|run| !run.is_empty()).collect();
    let number = |digits: &str| digits.parse::<u32>().map_err(|_| NOT_A_DATE);
    let (year, month, day) = match numbers[..] {
        [year, month, day] if year.len() == 4 => (year, number(month)?, number(day)?),
        [first, second, year] if year.len() == 4 => {
            let dotted = text.contains(&format!("{first}.{second}."));
            let (first, second) = (number(first)?, number(second)?);
            let month_first = match locale.and_then(|locale| locale.month_first) {
                Some(stated) => stated,
                None if first > 12 || second > 12 || first == second || dotted => second > 12,
                None => return Err("is ambiguous; set `locale`, for example to en-US or en-GB"),
            };
            if month_first { (year, first, second) } else { (year, second, first) }
        }
        // The month precedes the last number. Searching backwards skips weekdays such as the French `mar.`.
        [day, year] | [year, day] if year.len() == 4 => {
            let head = text.trim_end_matches(|c: char| !c.is_ascii_digit());
            (year, head.rsplit(|c: char| !c.is_alphabetic()).find_map(month).ok_or(NOT_A_DATE)?, number(day)?)
        }
        _ => return Err(NOT_A_DATE),
    };
    year.parse().ok().and_then(|year| NaiveDate::from_ymd_opt(year, month, day)).ok_or(NOT_A_DATE)
}

/// The month that `word` names or abbreviates.
fn month(word: &str) -> Option<u32> {
    let mut months = (1..)
        .zip(MONTHS)
        .filter(|(_, names)| word.len() >= 3 && names.split(' ').any(|name| name.starts_with(word)));
    months.next().filter(|_| months.next().is_none()).map(|(number, _)| number)
}

fn with_time(date: NaiveDate, time: &Captures<'_>) -> Option<String> {
    let group = |index| time.get(index).map(|found| found.as_str());
    let number = |index| group(index).unwrap_or("0").parse::<u32>().ok();
    let hour = match (number(1)?, group(4)) {
        (12, Some("a")) => 0,
        (hour @ ..12, Some("p")) => hour + 12,
        (hour, _) => hour,
    };
    let moment = date.and_time(NaiveTime::from_hms_opt(hour, number(2)?, number(3)?)?);
    match group(6).or(group(5).and(Some("+00:00"))) {
        Some(offset) => moment.and_local_timezone(offset.parse().ok()?).single().map(zoned),
        None => Some(local(moment)),
    }
}

fn zoned(moment: DateTime<FixedOffset>) -> String {
    moment.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

fn local(moment: NaiveDateTime) -> String {
    format!("{}T{}", moment.date(), moment.time())
}
