//! The filters for dates, which are texts in ISO 8601.

use std::fmt::Write as _;

use chrono::{DateTime, Months, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta};
use minijinja::{Environment, Error, ErrorKind, Value};

use super::invalid;

const MAX_FORMAT: usize = 256;

pub(super) fn register(environment: &mut Environment<'static>) {
    environment.add_filter("add_days", |date: &Value, days: i64| {
        moved(date, |day| day.checked_add_signed(TimeDelta::try_days(days)?))
    });
    environment.add_filter("add_months", |date: &Value, count: i32| {
        let months = Months::new(count.unsigned_abs());
        moved(
            date,
            |day| if count < 0 { day.checked_sub_months(months) } else { day.checked_add_months(months) },
        )
    });
    environment.add_filter("days_since", |date: &Value, earlier: &Value| {
        Ok::<_, Error>((split(date)?.0 - split(earlier)?.0).num_days())
    });
    environment.add_filter("strftime", strftime);
}

/// The day, and the text after it.
fn split(date: &Value) -> Result<(NaiveDate, &str), Error> {
    if date.is_undefined() || date.is_none() {
        return Err(ErrorKind::UndefinedError.into());
    }
    let parts = date.as_str().and_then(|text| text.split_at_checked(10));
    let parsed = parts.and_then(|(day, time)| Some((day.parse().ok()?, time)));
    parsed.ok_or_else(|| {
        invalid("the value is not a date such as 2026-01-31; give its field `type: date`".into())
    })
}

fn moved(date: &Value, change: impl Fn(NaiveDate) -> Option<NaiveDate>) -> Result<String, Error> {
    let (day, time) = split(date)?;
    let day = change(day).ok_or_else(|| invalid("the date is out of range".into()))?;
    Ok(format!("{day}{time}"))
}

/// A time without an offset is taken for UTC.
fn strftime(date: &Value, format: &str) -> Result<String, Error> {
    let (day, _) = split(date)?;
    let text = date.as_str().unwrap_or_default();
    let local = text.parse::<NaiveDateTime>().unwrap_or(day.and_time(NaiveTime::MIN));
    let moment = DateTime::parse_from_rfc3339(text).unwrap_or(local.and_utc().fixed_offset());
    let mut formatted = String::new();
    if format.len() > MAX_FORMAT || write!(formatted, "{}", moment.format(format)).is_err() {
        return Err(invalid("invalid date format; use strftime syntax, such as '%d.%m.%Y'".into()));
    }
    Ok(formatted)
}
