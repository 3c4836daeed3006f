//! Duration arguments that require a unit, and approximate durations for display.

use dolomedes_options::units;

const UNITS: [(&str, u64); 4] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];

/// Parses a duration such as `24h` into milliseconds.
///
/// # Errors
/// If it is invalid, has no unit, or is zero.
pub fn time(text: &str) -> Result<u64, String> {
    match time_or_none(text)? {
        0 => Err("the duration must be greater than zero".to_owned()),
        ms => Ok(ms),
    }
}

/// As [`time`], but accepts zero.
pub(super) fn time_or_none(text: &str) -> Result<u64, String> {
    if text.parse::<u64>().is_ok_and(|number| number > 0) {
        return Err(format!("the duration `{text}` needs a unit; add ms, s, m, h or d, as in {text}s"));
    }
    units::duration(text)
}

/// Formats a duration, rounded down, in the largest unit that fits at least twice.
pub(super) fn span(ms: u64) -> String {
    let (unit, factor) = UNITS.into_iter().find(|(_, factor)| ms >= 2 * factor).unwrap_or(("s", 1_000));
    format!("{} {unit}", ms / factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_the_first_release_keeps_its_meaning() {
        for (unit, factor) in UNITS.into_iter().chain([("ms", 1)]) {
            for number in [1, 1_000, u64::MAX / factor] {
                for prefix in ["", "+", "00"] {
                    let text = format!("{prefix}{number}{unit}");
                    assert_eq!(time(&text), Ok(number * factor), "{text}");
                }
            }
        }
    }

    #[test]
    fn durations_are_parsed_and_formatted() {
        for (text, ms, shown) in [
            ("1s", 1_000, "1 s"),
            ("1500ms", 1_500, "1 s"),
            ("90s", 90_000, "90 s"),
            ("30m", 1_800_000, "30 m"),
            ("24h", 86_400_000, "24 h"),
            ("1w", 604_800_000, "7 d"),
            ("1.5h", 5_400_000, "90 m"),
            ("7d", 604_800_000, "7 d"),
        ] {
            assert_eq!((time(text), span(ms)), (Ok(ms), shown.to_owned()));
        }
        for text in ["", "h", "24", "0s", "-1h", "1x", "1us", "99999999999999999d", "ä", "ms"] {
            assert!(time(text).is_err(), "{text}");
        }
        assert_eq!(time_or_none("0"), Ok(0));
        assert_eq!(time_or_none("0s"), Ok(0));
    }
}
