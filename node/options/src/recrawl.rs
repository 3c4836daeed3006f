//! The values of the recrawl options.

use std::{num::NonZeroU64, str::FromStr, time::Duration};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::units;

/// `--every`: one interval, or the bounds of an adaptive one. In milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub struct Every {
    /// The shortest interval.
    pub min_ms: u64,
    /// The longest.
    pub max_ms: u64,
}

impl Every {
    /// An interval that does not adapt.
    pub fn fixed(ms: u64) -> Self {
        Self { min_ms: ms, max_ms: ms }
    }

    /// Parses `24h` or `1h..7d`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let Some((min, max)) = text.split_once("..") else { return units::duration(text).map(Self::fixed) };
        let (min_ms, max_ms) = (units::duration(min.trim())?, units::duration(max.trim())?);
        if min_ms > max_ms {
            return Err(format!("`{text}` starts with the longer interval; write it as in 1h..7d"));
        }
        Ok(Self { min_ms, max_ms })
    }
}

impl TryFrom<Value> for Every {
    type Error = String;

    /// In a file, a bare number is milliseconds.
    fn try_from(value: Value) -> Result<Self, String> {
        match value {
            Value::String(text) if text.contains("..") => Self::parse(&text),
            Value::String(text) => units::millis(&text).map(Self::fixed),
            other => units::millis(&other.to_string()).map(Self::fixed),
        }
    }
}

impl From<Every> for Value {
    fn from(Every { min_ms, max_ms }: Every) -> Self {
        if min_ms == max_ms { min_ms.into() } else { format!("{min_ms}ms..{max_ms}ms").into() }
    }
}

/// What makes a page count as changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeBy {
    /// Any byte of the body
    #[default]
    Body,
    /// The content that --content and --main-content select, or else the visible text
    Content,
    /// The items that the rules extract
    Items,
}

/// How much history stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub enum Keep {
    /// The last rounds.
    Rounds(NonZeroU64),
    /// The rounds that have a record of at most this age in milliseconds, and the last one.
    Age(u64),
}

impl FromStr for Keep {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.ends_with(['m', 'M']) {
            return Err("`m` could be minutes or months; give the age in days, such as 180d");
        }
        let keep = if text.ends_with(char::is_alphabetic) {
            units::duration(text).ok().map(Self::Age)
        } else {
            text.parse().ok().map(Self::Rounds)
        };
        keep.ok_or("expected a number of rounds from 1, such as 30, or an age, such as 90d")
    }
}

impl TryFrom<Value> for Keep {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        match value {
            Value::String(text) => text.parse(),
            other => other.to_string().parse(),
        }
    }
}

impl From<Keep> for Value {
    fn from(keep: Keep) -> Self {
        const DAY_MS: u64 = 86_400_000;
        match keep {
            Keep::Rounds(count) => count.get().into(),
            Keep::Age(ms) if ms % DAY_MS == 0 => format!("{}d", ms / DAY_MS).into(),
            Keep::Age(ms) => format!("{ms}ms").into(),
        }
    }
}

impl Keep {
    /// How often it is applied under `--every`, where no round ends.
    pub fn interval(self, every_ms: u64) -> Duration {
        let age_ms = if let Self::Age(ms) = self { ms } else { 0 };
        Duration::from_millis((age_ms / 8).max(every_ms))
            .clamp(Duration::from_secs(5), Duration::from_hours(24))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_or_a_range_survives_storage() {
        for (text, min_ms, max_ms) in
            [("2s", 2_000, 2_000), ("1.5s..1m", 1_500, 60_000), ("1h .. 1h", 3_600_000, 3_600_000)]
        {
            let every = Every::parse(text).unwrap();
            assert_eq!(every, Every { min_ms, max_ms });
            assert_eq!(Every::try_from(Value::from(every)), Ok(every));
        }
        assert_eq!(Value::from(Every::fixed(5)), 5);
        for text in ["", "5", "1h..", "..1h", "2h..1h", "1h..2h..3h", "1h-7d"] {
            assert!(Every::parse(text).is_err(), "{text}");
        }
    }
}
