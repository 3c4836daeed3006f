//! The times of a recipe, in minutes. Of a range, the longer end counts.

use crate::declared::Value;
use crate::shown::{Shown, letters};

pub(super) fn declared(value: Value<'_>) -> Option<u64> {
    let end = value
        .entity()
        .and_then(|range| ["maxValue", "value", "minValue"].iter().find_map(|it| range.text(it)));
    minutes(&end.or_else(|| value.text())?)
}

/// The time after one of these labels, on its line or the next. The labels are [`letters`].
pub(super) fn under_label(shown: &Shown<'_>, labels: &[&str]) -> Option<u64> {
    const MAX_LINE: usize = 48;
    let mut lines = shown.text.split(['\n', '\t']).peekable();
    while let Some(line) = lines.next() {
        let (label, time) = line.split_at(line.find(|c: char| c.is_ascii_digit()).unwrap_or(line.len()));
        if line.len() > MAX_LINE || label.len() < 7 || !labels.contains(&letters(label).as_str()) {
            continue;
        }
        let time = if time.is_empty() { lines.peek()? } else { time };
        return minutes(time).filter(|_| time.len() <= MAX_LINE && time.contains(char::is_alphabetic));
    }
    None
}

/// A duration in ISO 8601, or in English words. `None` for zero, which templates write for an unknown time.
fn minutes(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let is_iso = text.starts_with('p') && !text.starts_with("pre");
    // A dash with no number before it is a sign.
    let range = text.split_once(['-', '–']).or_else(|| text.split_once(" to "));
    let range =
        range.filter(|ends| [ends.0, ends.1].iter().all(|it| it.contains(|c: char| c.is_ascii_digit())));
    let mut rest = range.map_or(text.as_str(), |(_, longer)| longer);

    let mut total = 0.0;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let length =
            rest[start..].find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len() - start);
        let number: f64 = rest[start..start + length].parse().ok()?;
        rest = rest[start + length..].trim_start();
        // Before the `T` of ISO 8601, an `M` is a month.
        let is_date = is_iso
            && rest.get(1..).is_some_and(|after| {
                after.starts_with(|c: char| c == 't' || c.is_ascii_digit()) && after.contains('t')
            });
        total += number
            * match rest.chars().next() {
                Some('y' | 'm') if is_date && number == 0.0 => 0.0,
                Some('d') => 1_440.0,
                Some('h') => 60.0,
                Some('m') | None if !is_date => 1.0,
                Some('s') if is_iso || rest.starts_with("sec") => 1.0 / 60.0,
                _ => return None,
            };
    }
    Some(total.round() as u64).filter(|minutes| (1..1_000_000).contains(minutes))
}
