//! Reads `--schedule`, `--timezone` and `--expire-after`. A core.
//!
//! If daylight saving time skips a fixed time, its round starts at the end of the gap. If the time occurs twice, only the first counts.

use std::fmt;

use anyhow::{anyhow, bail, ensure};
use chrono::{DateTime, Utc};
use chrono_tz::{GapInfo, TZ_VARIANTS, Tz};
use croner::parser::{CronParser, Seconds, Year};

use crate::{JobOptions, redact::excerpt, units};

const MAX_BYTES: usize = 512;

/// The times of a cron expression in a time zone.
#[derive(Clone, Debug)]
pub struct Cron {
    expression: String,
    parsed: croner::Cron,
    zone: Tz,
}

impl Cron {
    /// The schedule of a job, if it has one.
    pub fn of(options: &JobOptions) -> anyhow::Result<Option<Self>> {
        let Some(expression) = &options.schedule else {
            ensure!(
                options.timezone.is_none(),
                "--timezone applies to a schedule; add --schedule, or remove both"
            );
            return Ok(None);
        };
        ensure!(
            options.every.is_none(),
            "--schedule and --every both start rounds; keep only one of them (`job update` has --unset)"
        );
        Self::parse(expression, options.timezone.as_deref().unwrap_or("UTC")).map(Some)
    }

    /// Takes five fields or a name such as `@daily`. Tools disagree on what a sixth field means.
    pub fn parse(expression: &str, zone: &str) -> anyhow::Result<Self> {
        ensure!(expression.len() <= MAX_BYTES, "--schedule is longer than {MAX_BYTES} bytes");
        let expression = expression.split_whitespace().collect::<Vec<_>>().join(" ");
        let shown = expression.escape_debug().to_string();
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        let parsed = parser.parse(&expression).map_err(|error| {
            anyhow!(
                "--schedule `{shown}` is not a cron expression ({}); give minute, hour, day, month and weekday, with rising \
                 ranges, such as '30 6 * * MON-FRI', or use --every for an interval",
                error.to_string().trim_end_matches('.')
            )
        })?;
        let Some(&zone) = TZ_VARIANTS.iter().find(|known| known.name().eq_ignore_ascii_case(zone.trim()))
        else {
            bail!("--timezone `{}` is unknown; use a name such as Europe/Berlin or UTC", excerpt(zone));
        };
        let cron = Self { expression, parsed, zone };
        ensure!(
            cron.next_after(0).is_some(),
            "--schedule `{shown}` matches no date; check its day and month"
        );
        Ok(cron)
    }

    /// The first time after `unix_ms`.
    pub fn next_after(&self, unix_ms: u64) -> Option<u64> {
        let time = DateTime::from_timestamp(i64::try_from(unix_ms / 1_000).ok()?, 0)?;
        let next = self.parsed.find_next_occurrence(&time.with_timezone(&self.zone), false).ok()?;
        u64::try_from(self.next_in_gap(time, next.to_utc()).timestamp_millis()).ok()
    }

    /// The end of a daylight-saving gap after `time` that swallows a run, if that is before `next`.
    fn next_in_gap(&self, time: DateTime<Utc>, next: DateTime<Utc>) -> DateTime<Utc> {
        let on_the_wall = time.with_timezone(&self.zone).naive_local().and_utc();
        let wanted = self.parsed.find_next_occurrence(&on_the_wall, false).ok();
        let end = wanted.and_then(|wanted| GapInfo::new(&wanted.naive_utc(), &self.zone)?.end);
        end.map(|end| end.to_utc()).filter(|end| *end > time).map_or(next, |end| end.min(next))
    }
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.expression, self.zone)
    }
}

/// A job's `--expire-after`. It is kept as text, because a bare number in a file could be meant in any unit.
pub fn expire_after_ms(options: &JobOptions) -> anyhow::Result<Option<u64>> {
    let Some(text) = &options.expire_after else { return Ok(None) };
    ensure!(
        options.every.is_none() && options.schedule.is_none(),
        "--expire-after deletes a whole job after its end, and one with --every or --schedule does not end; keep only one of them (`job update` has --unset)"
    );
    // Elsewhere `3M` is read as minutes, which here would delete months of retention.
    ensure!(
        !text.trim().ends_with('M'),
        "--expire-after `{}` is ambiguous; use m for minutes or d for days",
        excerpt(text)
    );
    let ms = units::duration(text).map_err(|error| anyhow!("--expire-after: {error}"))?;
    ensure!(ms >= 1_000, "--expire-after must be at least 1s; leave it out to keep the job");
    Ok(Some(ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::rfc3339_ms;

    #[test]
    fn times_follow_the_zone_and_its_clock_changes() {
        for (expression, zone, after, expected) in [
            ("@daily", "UTC", "2027-01-01T00:00:00Z", ["01-02T00:00", "01-03T00:00"]),
            (
                " 30  6 * * mon-fri\r\n",
                "europe/berlin",
                "2027-01-01T05:29:59.999Z",
                ["01-01T05:30", "01-04T05:30"],
            ),
            ("*/20 * * * *", "Asia/Kathmandu", "2027-01-01T00:00:00Z", ["01-01T00:15", "01-01T00:35"]),
            // 02:30 does not exist on 28 March, and exists twice on 31 October.
            ("30 2 * * *", "Europe/Berlin", "2027-03-27T12:00:00Z", ["03-28T01:00", "03-29T00:30"]),
            ("30 2 * * *", "Europe/Berlin", "2027-10-30T12:00:00Z", ["10-31T00:30", "11-01T01:30"]),
            ("30 2 * * *", "Europe/Berlin", "2027-10-31T01:10:00Z", ["11-01T01:30", "11-02T01:30"]),
            ("30 2,14 * * *", "Europe/Berlin", "2027-03-27T20:00:00Z", ["03-28T01:00", "03-28T12:30"]),
            ("15 1-2 * * *", "America/New_York", "2027-03-14T00:00:00Z", ["03-14T06:15", "03-14T07:00"]),
            ("*/30 * * * *", "Europe/Berlin", "2027-10-31T01:10:00Z", ["10-31T01:30", "10-31T02:00"]),
            ("0 0 1 * 1", "UTC", "2027-03-28T00:00:00Z", ["03-29T00:00", "04-01T00:00"]),
        ] {
            let cron = Cron::parse(expression, zone).unwrap();
            let mut time = DateTime::parse_from_rfc3339(after).unwrap().timestamp_millis() as u64;
            for expected in expected {
                time = cron.next_after(time).unwrap();
                assert_eq!(rfc3339_ms(time), format!("2027-{expected}:00.000Z"), "{cron} after {after}");
            }
        }
        assert_eq!(Cron::parse("@daily", "UTC").unwrap().next_after(u64::MAX), None);
    }

    #[test]
    fn mistakes_name_their_remedy() {
        for (options, says) in [
            (r#"{"schedule": "0 6 * * * *"}"#, "give minute, hour"),
            (r#"{"schedule": "24h"}"#, "not a cron expression"),
            (r#"{"schedule": ""}"#, "not a cron expression"),
            (r#"{"schedule": "*/0 * * * *"}"#, "not a cron expression"),
            (r#"{"schedule": "0 6 * * ä"}"#, "not a cron expression"),
            (r#"{"schedule": "@reboot"}"#, "not a cron expression"),
            (r#"{"schedule": "0 0 30 2 *"}"#, "matches no date"),
            (r#"{"schedule": "@daily", "timezone": "Berlin"}"#, "Europe/Berlin"),
            (r#"{"timezone": "UTC"}"#, "add --schedule"),
            (r#"{"schedule": "@daily", "every": "1h"}"#, "keep only one"),
            (r#"{"schedule": "@daily", "expire-after": "30d"}"#, "does not end"),
            (r#"{"expire-after": "3600"}"#, "not a duration"),
            (r#"{"expire-after": "3M"}"#, "ambiguous"),
            (r#"{"expire-after": "0"}"#, "leave it out"),
        ] {
            let options: JobOptions = serde_json::from_str(options).unwrap();
            let error = Cron::of(&options).and_then(|_| expire_after_ms(&options)).unwrap_err().to_string();
            assert!(error.contains(says), "{error}");
        }
    }
}
