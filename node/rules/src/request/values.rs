//! The values of one variable of `for`.

use chrono::{Days, Months, NaiveDate};
use dolomedes_page::{budget::Budget, convert::json_number};
use serde_json::Value;

use crate::template::{Template, Variables};

#[derive(Debug)]
pub(crate) enum Values {
    List(Vec<Value>),
    /// An expression that gives the list.
    Computed(Template),
    /// Of numbers or dates, with both ends.
    Range {
        from: End,
        to: End,
        step: Step,
    },
}

#[derive(Debug)]
pub(crate) enum End {
    Constant(Value),
    Computed(Template),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// For dates, in days.
    Integer(i64),
    Decimal(f64),
    Months(u32),
}

impl Step {
    /// Reads `7`, `0.25`, `2 weeks` or `1 month`.
    pub(crate) fn parse(value: &Value) -> Option<Self> {
        let text = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned());
        let (amount, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let count = amount.trim().parse::<u32>().ok().filter(|count| *count > 0);
        match unit.trim_end_matches('s') {
            "" => match amount.parse::<i64>() {
                Ok(step) => (step > 0).then_some(Self::Integer(step)),
                Err(_) => amount.parse().ok().filter(|step: &f64| *step > 0.0).map(Self::Decimal),
            },
            "day" => Some(Self::Integer(count?.into())),
            "week" => Some(Self::Integer(7 * i64::from(count?))),
            "month" => Some(Self::Months(count?)),
            "year" => Some(Self::Months(count?.checked_mul(12)?)),
            _ => None,
        }
    }
}

impl End {
    fn evaluate(&self, variables: &Variables<'_>, work: &Budget) -> Result<Value, String> {
        match self {
            Self::Constant(value) => Ok(value.clone()),
            Self::Computed(template) => {
                template.evaluate(variables, work)?.ok_or("an end of the range is missing".into())
            }
        }
    }
}

impl Values {
    /// Only the first `limit` of a list or range. An expression has limits of its own.
    pub(crate) fn evaluate(
        &self,
        limit: usize,
        variables: &Variables<'_>,
        work: &Budget,
    ) -> Result<Vec<Value>, String> {
        match self {
            Self::List(values) => Ok(values.iter().take(limit).cloned().collect()),
            Self::Computed(template) => match template.evaluate(variables, work)? {
                Some(Value::Array(values)) => Ok(values),
                other => Ok(Vec::from_iter(other)),
            },
            Self::Range { from, to, step } => {
                range(&from.evaluate(variables, work)?, &to.evaluate(variables, work)?, *step, limit)
            }
        }
    }
}

fn range(from: &Value, to: &Value, step: Step, limit: usize) -> Result<Vec<Value>, String> {
    let text = |end: &Value| end.as_str().map_or_else(|| end.to_string(), |text| text.trim().to_owned());
    let (from, to) = (text(from), text(to));
    let positions = (0..u32::MAX).take(limit);
    if let (Ok(from), Ok(to)) = (from.parse::<NaiveDate>(), to.parse::<NaiveDate>()) {
        let nth = |n: u32| match step {
            Step::Integer(days) => {
                from.checked_add_days(Days::new(days.unsigned_abs().checked_mul(n.into())?))
            }
            Step::Months(months) => from.checked_add_months(Months::new(months.checked_mul(n)?)),
            Step::Decimal(_) => None,
        };
        if matches!(step, Step::Decimal(_)) {
            return Err("the step between dates is a number of days, weeks, months or years".into());
        }
        return Ok(positions
            .map_while(nth)
            .take_while(|day| *day <= to)
            .map(|day| day.to_string().into())
            .collect());
    }
    if let (Ok(from), Ok(to), Step::Integer(step)) = (from.parse::<i64>(), to.parse::<i64>(), step) {
        let nth = |n: u32| from.checked_add(step.checked_mul(n.into())?);
        return Ok(positions.map_while(nth).take_while(|number| *number <= to).map(Value::from).collect());
    }
    let (from, to, step) = match (from.parse::<f64>(), to.parse::<f64>(), step) {
        (Ok(from), Ok(to), Step::Integer(step)) => (from, to, step as f64),
        (Ok(from), Ok(to), Step::Decimal(step)) => (from, to, step),
        _ => return Err("a range runs between two numbers, or between two dates such as 2026-01-31".into()),
    };
    // Otherwise 0.1 three times would be 0.30000000000000004.
    let nth = |n: u32| ((from + step * f64::from(n)) * 1e9).round() / 1e9;
    Ok(positions.map(nth).take_while(|number| *number <= to).map_while(json_number).collect())
}
