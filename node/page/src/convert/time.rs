//! Finds the time of day in a date's text, with its day period and offset. The text is in lower case.

use std::sync::LazyLock;

use chrono::{FixedOffset, NaiveTime};
use regex::{Captures, Regex};

use super::cldr::{self, Entry, PERIOD, is_letter, is_unspaced};

const INVALID: &str = "has an invalid time; set `format`, or select the date with `regex`";
const RANGE: &str = "contains more than one time; select one with `regex`";
const UNCLEAR_PERIOD: &str = "has an unclear time of day; set `locale`";
/// Abbreviations with one common meaning, and their offsets in hours.
const ZONES: [(&str, i32); 25] = [
    ("z", 0),
    ("utc", 0),
    ("gmt", 0),
    ("est", -5),
    ("edt", -4),
    ("cdt", -5),
    ("mst", -7),
    ("mdt", -6),
    ("pst", -8),
    ("pdt", -7),
    ("cet", 1),
    ("mez", 1),
    ("cest", 2),
    ("mesz", 2),
    ("eet", 2),
    ("eest", 3),
    ("msk", 3),
    ("hkt", 8),
    ("sgt", 8),
    ("jst", 9),
    ("kst", 9),
    ("aest", 10),
    ("aedt", 11),
    ("nzst", 12),
    ("nzdt", 13),
];

/// These give no offset.
const AMBIGUOUS_ZONES: [&str; 8] = ["cst", "ist", "bst", "ast", "et", "ct", "mt", "pt"];

/// Each alternative captures the hour, and then the minute, second and fraction if it has them.
static CLOCK: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let alternatives = [
        r"([0-9]{1,2}):([0-9]{2})(?::([0-9]{2})(\.[0-9]{1,9})?)?",
        r"([0-9]{1,2}) ?[時时點点시](?: ?([0-9]{1,2}) ?[分분](?: ?([0-9]{1,2}) ?[秒초])?)?",
        r"([0-9]{1,2}) ?h(?: ?([0-9]{2})(?: ?min)?)?\b",
        r"([0-9]{1,2})(?:\.([0-9]{2}))? ?(?:uhr|uur|o'clock|[ap]\.? ?m)\b",
    ];
    Regex::new(&format!("(?:^|[^0-9])(?:{})", alternatives.join("|"))).ok()
});
static OFFSET: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^ ?\(?(utc|gmt)? ?([+\-\u{2013}])([0-9]{1,2})(?:[:.]?([0-9]{2}))?\b").ok());
static PERIODS: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let mut periods: Vec<Entry> = cldr::entries(PERIOD).collect();
    periods.sort_by_key(|entry| std::cmp::Reverse(entry.key.len()));
    periods
});

/// A time as it is written, and the text around it.
pub(super) struct Clock<'a> {
    /// The hour, minute, second and nanosecond.
    parts: [u32; 4],
    has_seconds: bool,
    before: &'a str,
    after: &'a str,
}

/// A time of day, and the text without it.
pub(super) struct Time {
    pub time: NaiveTime,
    pub offset: Option<FixedOffset>,
    pub rest: String,
}

impl<'a> Clock<'a> {
    pub(super) fn find(text: &'a str) -> Option<Self> {
        let found = CLOCK.as_ref()?.captures(text)?;
        let groups: Vec<_> = found.iter().skip(1).flatten().collect();
        let number = |at: usize| groups.get(at).and_then(|group| group.as_str().parse().ok()).unwrap_or(0);
        let nanos = groups.get(3).and_then(|group| format!("{:0<9}", &group.as_str()[1..]).parse().ok());
        // `am` and `pm` are read with the other day periods.
        let end = if found.get_match().as_str().ends_with('m') {
            groups.last()?.end()
        } else {
            found.get_match().end()
        };
        let parts = [number(0), number(1), number(2), nanos.unwrap_or(0)];
        Some(Self {
            parts,
            has_seconds: groups.len() > 2,
            before: &text[..groups.first()?.start()],
            after: &text[end..],
        })
    }

    /// `languages`: those that the text may be in, besides English.
    pub(super) fn read(&self, languages: &[&str]) -> Result<Time, &'static str> {
        let [hour, minute, second, nano] = self.parts;
        let (hour, before, after) = self.with_period(hour, languages)?;
        let (offset, after) = self.offset(&after)?;
        if Clock::find(after).is_some() || after.starts_with([':', '半']) {
            return Err(RANGE);
        }
        let time = NaiveTime::from_hms_nano_opt(hour, minute, second, nano).ok_or(INVALID)?;
        Ok(Time { time, offset, rest: format!("{before} ; {after}") })
    }

    /// The hour from 0 to 23, and the text before and after the time without the day period.
    fn with_period(&self, hour: u32, languages: &[&str]) -> Result<(u32, String, String), &'static str> {
        let is_expected = |entry: &&Entry| entry.language == "en" || languages.contains(&entry.language);
        let found =
            PERIODS.iter().filter(is_expected).find_map(|entry| Some((entry.key, self.without(entry.key)?)));
        let is_foreign = found.is_none();
        // A short word of another language may mean anything here, as the Hungarian `de` does in Spanish.
        let may_apply = |entry: &&Entry| languages.is_empty() || !entry.key.is_ascii();
        let found = found.or_else(|| {
            PERIODS.iter().filter(may_apply).find_map(|entry| Some((entry.key, self.without(entry.key)?)))
        });
        let Some((key, (before, after))) = found else {
            return Ok((hour, self.before.into(), self.after.into()));
        };
        if hour > 12 {
            return Ok((hour, before, after));
        }
        if is_foreign && key.is_ascii() {
            return Err(UNCLEAR_PERIOD);
        }
        let meanings =
            || PERIODS.iter().filter(|entry| entry.key == key && (is_foreign || is_expected(entry)));
        // People stretch an evening or a night by a few hours.
        let distance = |hour: u32| {
            (0..4).find(|by| {
                meanings()
                    .any(|it| [hour + by, hour + 24 - by].iter().any(|near| includes(it.value, near % 24)))
            })
        };
        let (early, late) = (hour % 12, hour % 12 + 12);
        match (distance(early), distance(late)) {
            (Some(0), Some(1..)) | (Some(_), None) => Ok((early, before, after)),
            (Some(1..), Some(0)) | (None, Some(_)) => Ok((late, before, after)),
            _ => Err(UNCLEAR_PERIOD),
        }
    }

    /// The text before and after the time without `period`, if that stands next to it.
    fn without(&self, period: &str) -> Option<(String, String)> {
        let is_whole = |next: Option<char>| period.ends_with(is_unspaced) || !next.is_some_and(is_letter);
        // `3:30p` has no space.
        if matches!(period, "a" | "p") {
            let rest = self
                .after
                .strip_prefix(period)
                .filter(|rest| !rest.starts_with(|c| is_letter(c) || c == '.'))?;
            return Some((self.before.into(), rest.into()));
        }
        // Bulgarian puts its word for "hours" in between.
        let after = self.after.trim_start();
        let after = after.trim_prefix("ч.").trim_start();
        // The German `am` begins a date.
        let begins_date = |rest: &str| {
            period == "am"
                && rest.trim_start().trim_start_matches(|c: char| c.is_ascii_digit()).starts_with(". ")
                && rest.starts_with(' ')
        };
        if let Some(rest) =
            after.strip_prefix(period).filter(|rest| is_whole(rest.chars().next()) && !begins_date(rest))
        {
            return Some((self.before.into(), rest.into()));
        }
        let rest =
            self.before.trim_end().strip_suffix(period).filter(|rest| is_whole(rest.chars().last()))?;
        Some((rest.into(), self.after.into()))
    }

    fn offset<'t>(&self, after: &'t str) -> Result<(Option<FixedOffset>, &'t str), &'static str> {
        let after = after.trim_start_matches('.');
        let after = ["uhr", "uur", "ч.", "น.", "h", "hrs"]
            .iter()
            .find_map(|word| {
                after.strip_prefix(' ')?.strip_prefix(word).filter(|rest| !rest.starts_with(is_letter))
            })
            .unwrap_or(after);
        if let Some(found) = OFFSET.as_ref().and_then(|pattern| pattern.captures(after)) {
            return self
                .numeric_offset(&found)
                .map(|offset| (Some(offset), &after[found.get_match().end()..]));
        }
        let named = after.trim_start_matches([' ', '(']);
        let (name, rest) = named.split_at(named.find(|c| !is_letter(c)).unwrap_or(named.len()));
        let zone = ZONES.iter().find(|(known, _)| *known == name);
        // The `date` command puts the zone between the time and the year.
        let after = if zone.is_some() || AMBIGUOUS_ZONES.contains(&name) { rest } else { after };
        Ok((zone.and_then(|(_, hours)| FixedOffset::east_opt(hours * 3_600)), after))
    }

    fn numeric_offset(&self, found: &Captures<'_>) -> Result<FixedOffset, &'static str> {
        let text = |group| found.get(group).map_or("", |found| found.as_str());
        let (is_named, is_east) = (!text(1).is_empty(), text(2) == "+");
        let (hours, minutes): (i32, i32) = (text(3).parse().unwrap_or(0), text(4).parse().unwrap_or(0));
        // `09:00-11:00` is a range of times.
        let is_plain =
            text(2) == "-" && !text(4).is_empty() && (self.has_seconds || !text(0).contains([':', '.']));
        if !(is_named || is_east || is_plain) || hours > 14 || minutes % 15 != 0 || minutes > 45 {
            return Err(RANGE);
        }
        FixedOffset::east_opt((hours * 3_600 + minutes * 60) * if is_east { 1 } else { -1 }).ok_or(INVALID)
    }
}

/// Whether the range `FROM-BEFORE`, which may pass midnight, includes `hour`.
fn includes(range: &str, hour: u32) -> bool {
    let bounds = range
        .split_once('-')
        .and_then(|(from, before)| from.parse::<u32>().ok().zip(before.parse::<u32>().ok()));
    bounds.is_some_and(|(from, before)| {
        if from < before { (from..before).contains(&hour) } else { hour >= from || hour < before }
    })
}
