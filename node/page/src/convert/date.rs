//! Dates and times, converted to ISO 8601. The result has a time or an offset only if the text has one.

use chrono::{
    DateTime, Datelike as _, FixedOffset, NaiveDate, NaiveDateTime, SecondsFormat, format::StrftimeItems,
};

use super::{
    Conversion, JOINT, Locale,
    calendar::{self, NOT_A_DATE},
    time::{Clock, Time},
};
use crate::spelling::unknown;

/// Which year a date without one is in, seen from today.
#[derive(Clone, Copy, Debug)]
pub enum Year {
    Past,
    Future,
    Nearest,
}

impl Year {
    pub fn parse(name: &str) -> Result<Self, String> {
        match name {
            "past" => Ok(Self::Past),
            "future" => Ok(Self::Future),
            "nearest" => Ok(Self::Nearest),
            _ => Err(unknown("year", name, &["past", "future", "nearest"])),
        }
    }

    pub(super) fn complete(self, text: &str, conversion: &Conversion, today: NaiveDate) -> Option<String> {
        let mut best = None;
        // Enough for 29 February.
        for year in today.year() - 4..=today.year() + 4 {
            let parsed = match &conversion.format {
                Some(format) => with_format(&format!("{text} {year}"), &format!("{format} %Y")),
                None if text.contains(['月', '월']) => conversion.date(&format!("{year}年{text}")).ok(),
                None => conversion.date(&format!("{text} {year}")).ok(),
            };
            let Some(date) = parsed else { continue };
            let days = (date.get(..10)?.parse::<NaiveDate>().ok()? - today).num_days();
            // The site's day may be ahead of ours or behind it.
            let fits = match self {
                Self::Past => days <= 1,
                Self::Future => days >= -1,
                Self::Nearest => true,
            };
            if fits && best.as_ref().is_none_or(|(least, _)| days.abs() < *least) {
                best = Some((days.abs(), date));
            }
        }
        best.map(|(_, date)| date)
    }
}

/// Validates a field's `format`.
pub fn date_format(format: &str) -> Result<String, String> {
    if format.contains('%') && StrftimeItems::new(format).parse().is_ok() {
        Ok(format.to_owned())
    } else {
        Err("invalid date format; use strftime syntax, such as '%d/%m/%y'".into())
    }
}

pub(super) fn with_format(text: &str, format: &str) -> Option<String> {
    let date = DateTime::parse_from_str(text, format)
        .map(zoned)
        .or_else(|_| NaiveDateTime::parse_from_str(text, format).map(local))
        .or_else(|_| NaiveDate::parse_from_str(text, format).map(|date| date.to_string()));
    // `%Y` would read `25` as the year 25.
    date.ok().filter(|date| !date.starts_with("00"))
}

pub(super) fn parse(text: &str, locale: Option<Locale>) -> Result<String, &'static str> {
    let text = &text.replace(JOINT, " ");
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return from_digits(text);
    }
    if let Some(standard) = standard(text) {
        return Ok(standard);
    }
    let text = text.to_lowercase();
    let Some(clock) = Clock::find(&text) else {
        return calendar::parse(&text, locale).map(|date| date.to_string());
    };
    let languages = locale.map_or_else(|| calendar::languages(&text), |locale| vec![locale.language]);
    let Time { time, offset, rest } = clock.read(&languages)?;
    let moment = calendar::parse(&rest, locale)?.and_time(time);
    match offset {
        Some(offset) => moment.and_local_timezone(offset).single().map(zoned).ok_or(NOT_A_DATE),
        None => Ok(local(moment)),
    }
}

/// Unix time, or a date and time without separators.
fn from_digits(text: &str) -> Result<String, &'static str> {
    let is_recent = text.starts_with("19") || text.starts_with("20");
    let compact = |text: &str, format| with_format(text, format).filter(|_| is_recent);
    let instant = |time: Option<DateTime<_>>| time.map(|time| zoned(time.fixed_offset()));
    let number = text.parse().map_err(|_| NOT_A_DATE)?;
    let found = match text.len() {
        8 => with_format(text, "%Y%m%d").filter(|date| ("15".."23").contains(&date.as_str())),
        10 if compact(&format!("{text}00"), "%Y%m%d%H%M").is_some() => {
            return Err("may be Unix time or a date with an hour; set `format` to '%s' for Unix time");
        }
        9 | 10 => instant(DateTime::from_timestamp(number, 0)),
        12 => compact(text, "%Y%m%d%H%M").or_else(|| instant(DateTime::from_timestamp_millis(number))),
        13 => instant(DateTime::from_timestamp_millis(number)),
        14 => compact(text, "%Y%m%d%H%M%S"),
        _ => None,
    };
    found.ok_or(NOT_A_DATE)
}

/// RFC 3339 and RFC 2822, which are meant for programs and always Gregorian.
fn standard(text: &str) -> Option<String> {
    let is_iso = text.find('-') == Some(4) && text.get(10..11) == Some("T");
    if is_iso {
        // Seconds are optional.
        let without_seconds = || DateTime::parse_from_str(text, "%FT%R%#z");
        let moment = text
            .parse()
            .or_else(|_| without_seconds())
            .ok()
            .filter(|it: &DateTime<FixedOffset>| it.offset().local_minus_utc().abs() <= 14 * 3_600);
        return moment.map(zoned).or_else(|| text.parse().map(local).ok());
    }
    DateTime::parse_from_rfc2822(text).ok().map(zoned)
}

fn zoned(moment: DateTime<FixedOffset>) -> String {
    moment.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

fn local(moment: NaiveDateTime) -> String {
    format!("{}T{}", moment.date(), moment.time())
}
