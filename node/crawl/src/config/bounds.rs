//! Range checks of numeric options.

use std::time::Duration;

use anyhow::ensure;

/// Longest deadline that can be set, in milliseconds: a day.
pub(super) const MAX_DEADLINE: u64 = 86_400_000;

pub(super) fn deadline(flag: &str, value: Option<u64>, default: u64) -> anyhow::Result<Duration> {
    let value = value.unwrap_or(default);
    ensure!((1..=MAX_DEADLINE).contains(&value), "{flag} must be 1 to {MAX_DEADLINE} ms, not {value}");
    Ok(Duration::from_millis(value))
}

pub(super) fn positive(flag: &str, value: Option<u64>) -> anyhow::Result<Option<u64>> {
    ensure!(value != Some(0), "{flag} must be at least 1");
    Ok(value)
}

pub(super) fn bounded(flag: &str, value: Option<u32>, default: u32, most: u32) -> anyhow::Result<u32> {
    let value = value.unwrap_or(default);
    ensure!((1..=most).contains(&value), "{flag} must be 1 to {most}, not {value}");
    Ok(value)
}
