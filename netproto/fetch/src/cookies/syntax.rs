//! What browsers accept in `Set-Cookie` and the cookie parser does not: loose dates, and bytes that are not UTF-8.

use std::{borrow::Cow, time::SystemTime};

/// The private-use characters from here on stand for the bytes of a value that is not UTF-8.
const RAW_BYTES: u32 = 0x10_FF00;
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The text of a header, from which [`to_bytes`] restores it.
pub(super) fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) if text.chars().all(|c| u32::from(c) < RAW_BYTES) => text.into(),
        _ => bytes
            .iter()
            .filter_map(|&byte| char::from_u32(u32::from(byte) + if byte.is_ascii() { 0 } else { RAW_BYTES }))
            .collect(),
    }
}

pub(super) fn to_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match u32::from(c).checked_sub(RAW_BYTES) {
            Some(byte) => bytes.push(byte as u8),
            None => bytes.extend(c.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

/// Rewrites each `Expires` attribute as an HTTP date, and removes those that are none.
pub(super) fn with_standard_dates(text: &str) -> String {
    let mut parts = text.split(';');
    let mut standard = parts.next().unwrap_or_default().to_owned();
    for attribute in parts {
        match attribute.split_once('=').filter(|(name, _)| name.trim().eq_ignore_ascii_case("expires")) {
            Some((_, value)) => {
                standard.extend(date(value).map(|at| format!("; Expires={}", httpdate::fmt_http_date(at))))
            }
            None => standard.extend([";", attribute]),
        }
    }
    standard
}

/// The number of `digits` at the start of a token, which no further digit follows.
fn number(token: &str, digits: std::ops::RangeInclusive<usize>) -> Option<u32> {
    let length = token.bytes().take_while(u8::is_ascii_digit).count();
    token[..length].parse().ok().filter(|_| digits.contains(&length))
}

/// RFC 6265, section 5.1.1. Times before 1970 count as its start.
fn date(text: &str) -> Option<SystemTime> {
    let (mut time, mut day, mut month, mut year) = (None, None, None, None);
    for token in text.split(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && c != ':') {
        let clock = || {
            let mut fields = token.splitn(3, ':').map(|field| number(field, 1..=2));
            Some((fields.next()??, fields.next()??, fields.next()??))
        };
        let name = || {
            MONTHS
                .into_iter()
                .find(|name| token.get(..3).is_some_and(|start| start.eq_ignore_ascii_case(name)))
        };
        if time.is_none() && clock().is_some() {
            time = clock();
        } else if day.is_none() && number(token, 1..=2).is_some() {
            day = number(token, 1..=2);
        } else if month.is_none() && name().is_some() {
            month = name();
        } else if year.is_none() {
            year = number(token, 2..=4);
        }
    }
    let ((hour, minute, second), day, month) = (time?, day?, month?);
    let year = match year? {
        year @ ..70 => year + 2000,
        year @ ..100 => year + 1900,
        1601..1970 => return Some(SystemTime::UNIX_EPOCH),
        year => year,
    };
    // The parser checks the whole date, including the day of the week.
    ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"].into_iter().find_map(|weekday| {
        httpdate::parse_http_date(&format!(
            "{weekday}, {day:02} {month} {year} {hour:02}:{minute:02}:{second:02} GMT"
        ))
        .ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_as_browsers_read_them() {
        for (text, seconds) in [
            ("Fri, 02 Jan 1970 00:00:01 GMT", Some(86_401)),
            ("Mon, 2-jan-70 0:0:1 UTC", Some(86_401)),
            ("2 January 1970 00:00:01 -0000", Some(86_401)),
            ("Jan  2 00:00:01 1970", Some(86_401)),
            ("31 Dec 1969 23:59:59", Some(0)),
            ("1 Jan 00 00:00:00", Some(946_684_800)),
            ("31 Feb 2001 00:00:00", None),
            ("1 Jan 1600 00:00:00", None),
            ("1 Jan 2001 24:00:00", None),
            ("1 Jan 2001", None),
            ("é", None),
        ] {
            assert_eq!(
                date(text).map(|at| at.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()),
                seconds,
                "{text}"
            );
        }
    }

    #[test]
    fn any_bytes_survive() {
        for bytes in [&b"a=b"[..], "é".as_bytes(), b"\xe9\xff=\x80", "\u{10ffe9}".as_bytes()] {
            assert_eq!(to_bytes(&to_text(bytes)), bytes);
        }
    }
}
