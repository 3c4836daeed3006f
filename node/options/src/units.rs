//! Durations and sizes with units. Each parser is named after the unit of its result, which is also the unit of a bare
//! number.

use bytesize::ByteSize;

/// Parses a duration such as `1.5s` or `1h 30m` into milliseconds. Only 0 may lack a unit.
pub fn duration(text: &str) -> Result<u64, String> {
    let invalid = || format!("`{text}` is not a duration; use a number and ms, s, m, h or d, such as 30s");
    // 0.1.0 accepted a plus sign and any `u64` of milliseconds. humantime rejects both.
    if let Some(Ok(ms)) = text.strip_suffix("ms").map(str::parse) {
        return Ok(ms);
    }
    let unsigned = text.trim_prefix('+');
    // To humantime `M` means months, which is never what the author of `5M` wants.
    let parsed = humantime::parse_duration(&unsigned.trim().to_lowercase()).map_err(|_| invalid())?;
    if !parsed.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(format!("`{text}` is not a whole number of milliseconds"));
    }
    u64::try_from(parsed.as_millis()).map_err(|_| invalid())
}

/// Parses a duration into milliseconds. A bare number is milliseconds.
pub fn millis(text: &str) -> Result<u64, String> {
    text.trim().parse().or_else(|_| duration(text))
}

/// Parses a duration into seconds. A bare number is seconds.
pub fn seconds(text: &str) -> Result<u64, String> {
    text.trim().parse().or_else(|_| match duration(text)? {
        ms if ms.is_multiple_of(1_000) => Ok(ms / 1_000),
        _ => Err(format!("`{text}` is not a whole number of seconds")),
    })
}

/// Parses a time in RFC 3339, a date for its start in UTC, or an age such as `7d`, into Unix milliseconds.
pub fn time(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let date =
        || text.parse::<chrono::NaiveDate>().ok().map(|date| date.and_time(chrono::NaiveTime::MIN).and_utc());
    if let Some(time) = text.parse::<chrono::DateTime<chrono::Utc>>().ok().or_else(date) {
        return Ok(time.timestamp_millis().max(0).unsigned_abs());
    }

    let age = duration(text).map_err(|_| {
        "expected a date such as 2027-01-05, a time with its zone such as 2027-01-05T06:00:00Z, or an age such as 7d"
    })?;
    Ok(crate::clock::wall_ms().saturating_sub(age))
}

/// Parses a size into bytes.
pub fn bytes(text: &str) -> Result<u64, String> {
    text.trim().parse().or_else(|_| match text.trim().parse() {
        // The parser saturates.
        Ok(ByteSize(u64::MAX)) => Err(format!("`{text}` is too large")),
        // It would also round `0.5` to whole bytes, although its author has forgotten the unit.
        Ok(ByteSize(bytes)) if text.contains(char::is_alphabetic) => Ok(bytes),
        _ => Err(format!("`{text}` is not a size; use a number and a unit, such as 500kB or 1GiB")),
    })
}

/// As [`bytes`], for a value that must lie in `range`.
pub fn bytes_in(text: &str, range: std::ops::RangeInclusive<u32>) -> Result<u32, String> {
    let size = u32::try_from(bytes(text)?).ok().filter(|size| range.contains(size));
    size.ok_or_else(|| format!("expected {} to {} bytes", range.start(), range.end()))
}

/// Rounds up to whole MiB.
pub fn mebibytes(text: &str) -> Result<u64, String> {
    text.trim().parse().or_else(|_| Ok(bytes(text)?.div_ceil(1 << 20)))
}

/// The same parsers for `#[serde(deserialize_with)]`. They accept a number or a string.
pub mod de {
    use serde::{Deserialize as _, Deserializer, de::Error as _};
    use serde_json::Value;

    type Parser = fn(&str) -> Result<u64, String>;

    fn with<'de, D: Deserializer<'de>>(from: D, parse: Parser) -> Result<Option<u64>, D::Error> {
        let parsed = match Value::deserialize(from)? {
            Value::Null => return Ok(None),
            Value::String(text) => parse(&text),
            other => parse(&other.to_string()),
        };
        parsed.map(Some).map_err(D::Error::custom)
    }

    /// A duration in milliseconds.
    pub fn millis<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        with(from, super::millis)
    }

    /// A size in bytes.
    pub fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        with(from, super::bytes)
    }

    /// A size in MiB.
    pub fn mebibytes<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        with(from, super::mebibytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_converted_and_bare_numbers_are_kept() {
        assert_eq!(["7", "0s", "1.5s", "1m 1s", "5M"].map(millis), [7, 0, 1_500, 61_000, 300_000].map(Ok));
        assert_eq!(["7", "2m"].map(seconds), [7, 120].map(Ok));
        assert_eq!(["7", "2kB", "1.5 KiB", "1gib"].map(bytes), [7, 2_000, 1_536, 1 << 30].map(Ok));
        assert_eq!(["7", "1GiB", "1GB", "1kB"].map(mebibytes), [7, 1_024, 954, 1].map(Ok));
    }

    #[test]
    fn ambiguous_and_unrepresentable_values_are_refused() {
        for text in ["", "0.5", "-1", "1,5s", "1us", "soon", "99999999999999999d", "99999999EiB"] {
            assert!(millis(text).is_err() && bytes(text).is_err(), "{text}");
        }
        assert!(seconds("1500ms").is_err() && millis("1GiB").is_err() && bytes("1s").is_err());
    }
}
