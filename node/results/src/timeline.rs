//! The publications of a crawl or job, in order. With them, the lines of its items are a log of changes. A core.

use std::{fmt, ops::Range, str::FromStr};

use dolomedes_netproto::wire::v1::ReadChangesRequest;
use serde::{Deserialize, Serialize};

/// Every publication stores them all again.
const MAX_STEPS: usize = 4_096;
/// While pages are in flight, the lines of this last stretch may be incomplete, so they are left to the next step.
const IN_FLIGHT_MS: u64 = 60_000;

/// One publication.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// In Unix milliseconds. It rises with each step, and so identifies one.
    pub at_ms: u64,
    /// Counts from 1.
    pub round: u64,
    /// It has the lines up to this version, except those of held sites.
    upto: u64,
    /// The same for the times of a first round's lines, which have no version.
    fetched_ms: u64,
}

/// The steps whose lines are kept. The first has all rows of its time as `new`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timeline {
    /// A cursor with another id is refused.
    pub id: u64,
    /// The oldest first.
    pub steps: Vec<Step>,
    /// Whether the first step stands for earlier ones too.
    is_trimmed: bool,
}

/// A request that the timeline cannot answer.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Refusal {
    /// The text is not from this program.
    #[error("that is no cursor; pass the `cursor` of a change, or none to start with all rows")]
    Malformed,
    /// The cursor is of another timeline, or of a step that is not known.
    #[error(
        "the cursor is from another crawl or job, or from before --fresh, a restore or a loss of records; start again without it"
    )]
    Foreign,
    /// Retention has passed the cursor.
    #[error("the changes after this cursor are no longer kept; start again without it, and raise --keep")]
    Expired,
    /// The request reaches back too far.
    #[error("the history begins with round {}, which was published at {}; ask for a later round or time, or for all that is kept", .0.round, rfc3339(.0.at_ms))]
    TooEarly(Step),
    /// There is no step.
    #[error("there is no history yet; it begins at the end of the next round with rules")]
    Empty,
}

/// A place in the log of changes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cursor {
    timeline: u64,
    at_ms: u64,
    /// `None` at the end of that step.
    pub(crate) within: Option<Position>,
    /// Whether that step was the first. Once retention has made it so, it has other changes.
    was_first: bool,
}

/// Orders the changes of one step, by the time of a line and then by a number of its own.
pub(crate) type Position = (u64, u64);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}", self.timeline, self.at_ms)?;
        let Some((time_ms, order)) = self.within else { return Ok(()) };
        write!(f, "-{:x}-{time_ms:x}-{order:x}", u8::from(self.was_first))
    }
}

impl FromStr for Cursor {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let numbers = text.trim().splitn(6, '-').map(|number| u64::from_str_radix(number, 16).ok());
        match numbers.collect::<Option<Vec<u64>>>().ok_or(Refusal::Malformed)?[..] {
            [timeline, at_ms] => Ok(Self { timeline, at_ms, within: None, was_first: false }),
            [timeline, at_ms, first @ (0 | 1), time_ms, order] => {
                Ok(Self { timeline, at_ms, within: Some((time_ms, order)), was_first: first == 1 })
            }
            _ => Err(Refusal::Malformed),
        }
    }
}

/// The part of the log that a request asks for.
#[derive(Debug, PartialEq)]
pub struct Span {
    /// The positions of its steps.
    pub steps: Range<usize>,
    /// The changes of the first of these are left out up to here.
    pub(crate) after: Option<Position>,
    /// The cursor behind it. It is empty before the first step.
    pub end: String,
}

impl Timeline {
    /// Adds a step, and returns its time. `is_quiet`: no page is in flight.
    pub fn push(&mut self, round: u64, upto: u64, now_ms: u64, is_quiet: bool) -> u64 {
        let mut step = Step { at_ms: now_ms, round, upto, fetched_ms: upto.max(now_ms) };
        if !is_quiet {
            step.upto = upto.saturating_sub(IN_FLIGHT_MS);
            step.fetched_ms = step.upto;
        }

        if let Some(last) = self.steps.last() {
            step.at_ms = step.at_ms.max(last.at_ms.saturating_add(1));
            step.upto = step.upto.max(last.upto);
            step.fetched_ms = step.fetched_ms.max(last.fetched_ms);
        } else {
            self.id = now_ms;
            self.is_trimmed |= round > 1;
        }
        self.steps.push(step);
        step.at_ms
    }

    /// Forgets all steps.
    pub fn restart(&mut self) {
        self.is_trimmed |= !self.steps.is_empty();
        self.steps.clear();
    }

    /// The last outdated step becomes the first, and stands for those before it.
    pub(crate) fn trim(&mut self, is_outdated: impl Fn(&Step) -> bool) {
        let first = self.steps.iter().rposition(is_outdated).unwrap_or(0);
        let first = first.max(self.steps.len().saturating_sub(MAX_STEPS));
        self.is_trimmed |= first > 0;
        self.steps.drain(..first);
    }

    /// The position of the first step that is late enough for a line.
    pub(crate) fn first_with(&self, version: Option<u64>, time_ms: u64) -> Option<usize> {
        let is_too_early =
            |step: &Step| version.map_or(step.fetched_ms < time_ms, |version| step.upto < version);
        Some(self.steps.partition_point(is_too_early)).filter(|at| *at < self.steps.len())
    }

    /// The number of steps before a time.
    pub fn count_before(&self, time_ms: u64) -> usize {
        self.steps.partition_point(|step| step.at_ms < time_ms)
    }

    /// The number of steps before a round.
    pub fn count_before_round(&self, round: u64) -> usize {
        self.steps.partition_point(|step| step.round < round)
    }

    /// The position of the step that readers saw at a time.
    pub fn step_at(&self, time_ms: u64) -> Result<usize, Refusal> {
        let first = *self.steps.first().ok_or(Refusal::Empty)?;
        self.count_before(time_ms.saturating_add(1)).checked_sub(1).ok_or(Refusal::TooEarly(first))
    }

    /// The cursor in the step at this position, or behind it.
    pub(crate) fn cursor(&self, step: usize, within: Option<Position>) -> Cursor {
        Cursor { timeline: self.id, at_ms: self.steps[step].at_ms, within, was_first: step == 0 }
    }

    /// The position of the step that a cursor is in.
    fn locate(&self, cursor: &Cursor) -> Result<usize, Refusal> {
        let first = self.steps.first().filter(|_| cursor.timeline == self.id).ok_or(Refusal::Foreign)?;
        let has_become_first = cursor.at_ms == first.at_ms && cursor.within.is_some() && !cursor.was_first;
        if cursor.at_ms < first.at_ms || has_become_first {
            return Err(Refusal::Expired);
        }
        self.steps.binary_search_by_key(&cursor.at_ms, |step| step.at_ms).map_err(|_| Refusal::Foreign)
    }

    /// These whole steps.
    pub fn span(&self, steps: Range<usize>) -> Span {
        let end = steps.end.checked_sub(1).map_or_default(|last| self.cursor(last, None).to_string());
        Span { steps, after: None, end }
    }

    /// What a request asks for.
    pub fn select(&self, request: &ReadChangesRequest) -> Result<Span, Refusal> {
        let last_round = self.steps.last().filter(|_| request.last_round).map(|step| step.round);
        let round = request.round.or(last_round);
        let mut start = round.map_or(0, |round| self.count_before_round(round));
        let mut end =
            round.map_or(self.steps.len(), |round| self.count_before_round(round.saturating_add(1)));
        start = start.max(request.since_ms.map_or(0, |time| self.count_before(time)));
        end = end.min(request.until_ms.map_or(end, |time| self.count_before(time.saturating_add(1))));

        let mut after = None;
        if !request.cursor.is_empty() {
            let cursor: Cursor = request.cursor.parse()?;
            let next = self.locate(&cursor)? + usize::from(cursor.within.is_none());
            if next >= end {
                return Ok(Span { steps: 0..0, after: None, end: cursor.to_string() });
            }
            after = cursor.within.filter(|_| next >= start);
            start = start.max(next);
        }

        // The rows of a trimmed first step were not new at its time.
        let is_bounded = round.is_some() || request.since_ms.is_some();
        if (end == 0 || start == 0 && self.is_trimmed && is_bounded)
            && let Some(first) = self.steps.first()
        {
            return Err(Refusal::TooEarly(*first));
        }
        if start == 0 && (request.without_first || request.last_round) {
            (start, after) = (1, None);
        }
        Ok(Span { after, ..self.span(start.min(end)..end) })
    }
}

/// With milliseconds, so that `items --at` finds the step again.
pub(crate) fn rfc3339(unix_ms: u64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(unix_ms.cast_signed()).unwrap_or_default();
    time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rounds 1, 2, 2 and 3, at the times 10, 20, 30 and 40.
    fn timeline() -> Timeline {
        let mut timeline = Timeline::default();
        for (round, time) in [(1, 10), (2, 20), (2, 30), (3, 40)] {
            timeline.push(round, time, time, true);
        }
        timeline
    }

    fn steps(timeline: &Timeline, request: ReadChangesRequest) -> Result<Range<usize>, Refusal> {
        timeline.select(&request).map(|span| span.steps)
    }

    #[test]
    fn a_request_selects_steps_by_round_and_time() {
        let all = ReadChangesRequest::default;
        for (request, expected) in [
            (all(), 0..4),
            (ReadChangesRequest { without_first: true, ..all() }, 1..4),
            (ReadChangesRequest { last_round: true, ..all() }, 3..4),
            (ReadChangesRequest { round: Some(2), ..all() }, 1..3),
            (ReadChangesRequest { round: Some(u64::MAX), ..all() }, 4..4),
            (ReadChangesRequest { since_ms: Some(20), until_ms: Some(30), ..all() }, 1..3),
            (ReadChangesRequest { since_ms: Some(35), until_ms: Some(15), ..all() }, 1..1),
            (ReadChangesRequest { cursor: "a-14".into(), ..all() }, 2..4),
            (ReadChangesRequest { cursor: "a-14-0-1-1".into(), ..all() }, 1..4),
            (ReadChangesRequest { cursor: "a-28".into(), ..all() }, 0..0),
        ] {
            assert_eq!(steps(&timeline(), request.clone()), Ok(expected), "{request:?}");
        }
    }

    #[test]
    fn what_retention_has_passed_is_refused() {
        let mut timeline = timeline();
        timeline.trim(|step| step.at_ms <= 20);
        let too_early = || Err(Refusal::TooEarly(timeline.steps[0]));
        for (cursor, expected) in [
            ("", Ok(0..3)),
            ("a-a", Err(Refusal::Expired)),
            ("a-14-0-1-1", Err(Refusal::Expired)),
            ("a-14-1-1-1", Ok(0..3)),
            ("a-14", Ok(1..3)),
            ("b-14", Err(Refusal::Foreign)),
            ("a-32", Err(Refusal::Foreign)),
            ("a-14-2-1-1", Err(Refusal::Malformed)),
            ("ü", Err(Refusal::Malformed)),
        ] {
            let request = ReadChangesRequest { cursor: cursor.into(), ..Default::default() };
            assert_eq!(steps(&timeline, request), expected, "{cursor}");
        }
        assert_eq!(
            steps(&timeline, ReadChangesRequest { round: Some(2), ..Default::default() }),
            too_early()
        );
        assert_eq!(
            steps(&timeline, ReadChangesRequest { since_ms: Some(5), ..Default::default() }),
            too_early()
        );
        assert_eq!(timeline.step_at(19).map(|step| step..step), too_early());
    }

    #[test]
    fn steps_stay_in_order_and_bounded_when_the_clock_goes_back() {
        let mut timeline = Timeline::default();
        for round in 1..=5_000 {
            timeline.push(round, 100_000 - round, 100_000 - round, round % 2 == 0);
            timeline.trim(|_| false);
        }
        assert_eq!(timeline.steps.len(), MAX_STEPS);
        assert!(timeline.steps.is_sorted_by(|a, b| a.at_ms < b.at_ms && a.upto <= b.upto));
    }
}
