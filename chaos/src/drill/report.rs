//! The result of a drill, as text and JSON.

use std::fmt;

use serde_json::{Value, json};

use super::{
    Plan, Stop,
    load::Kind,
    rig::{Event, EventKind, Outcome, Timeline},
    totals::Count,
};
use crate::{
    history::Micros,
    invariant::{Violation, promise},
};

/// The promise that a drill breaks if one of its expectations fails.
const RECOVERS: &str = "the cluster recovers by itself";
/// The promises that drills check: the number, and the stable identifier used in JSON. Text and HTML show [`promise::title`].
const CHECKED: [(&str, &str); 10] = [
    (RECOVERS, RECOVERS),
    ("1", "what was acknowledged is there, and all see the same"),
    ("2", "nothing is lost, and counters add up"),
    ("4", "hosts are left in peace"),
    ("5", "who is late changes nothing"),
    ("6", "each record is there once"),
    ("7", "attempts are counted"),
    ("8", "a lock has one holder"),
    ("9", "watches have no gaps"),
    ("11", "damage is found, and only damage"),
];

/// The verdict, timeline and statistics of one drill.
#[derive(Debug)]
pub struct Report {
    /// The drill's name.
    pub drill: String,
    about: String,
    rounds: u32,
    /// The overall result.
    pub verdict: Verdict,
    /// The verdict on each entry of [`CHECKED`].
    verdicts: Vec<&'static str>,
    pub(super) events: Vec<Event>,
    pub(super) acknowledged: Vec<(Micros, Kind)>,
    pub(super) ended: Micros,
    /// The recovery times of each fault.
    gaps: Vec<Gap>,
    counts: Vec<Count>,
}

/// Whether the promises were kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All of them.
    Kept,
    /// These were not.
    Broken(Vec<Violation>),
    /// A fault could not be injected or the history could not be checked, for this reason.
    Unknown(String),
}

/// Recovery times after a fault, in microseconds.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// Time to the first election, if any.
    noticed: Option<Micros>,
    /// Time to the first leader change, if any.
    elected: Option<Micros>,
    message: Micros,
    key: Micros,
}

/// The distribution of one recovery time.
pub(super) struct Figure {
    /// The stable JSON key.
    key: &'static str,
    pub(super) label: &'static str,
    /// The median, 99th percentile and maximum, in milliseconds.
    pub(super) ms: [u64; 3],
}

impl Report {
    pub(super) fn new(
        plan: &Plan,
        rounds: u32,
        ended: Result<Outcome, Stop>,
        Timeline { events, acknowledged, ended: until }: Timeline,
    ) -> Self {
        let mut report = Self {
            drill: plan.name.clone(),
            about: plan.about.clone(),
            rounds,
            verdict: Verdict::Kept,
            verdicts: Vec::new(),
            gaps: gaps(&events, &acknowledged, until),
            events,
            acknowledged,
            ended: until,
            counts: Vec::new(),
        };
        let undecided = match ended {
            Ok(outcome) => report.check(outcome),
            Err(Stop::Unavailable(reason)) => {
                report.verdict = Verdict::Unknown(reason);
                CHECKED.iter().map(|(number, _)| *number).collect()
            }
            Err(Stop::Broken(text)) => {
                report.verdict = Verdict::Broken(vec![Violation { promise: RECOVERS, text }]);
                CHECKED.iter().map(|(number, _)| *number).filter(|number| *number != RECOVERS).collect()
            }
        };
        report.verdicts = CHECKED
            .iter()
            .map(|(number, _)| {
                let is_this = |found: &Violation| found.promise.split(':').next() == Some(number);
                match &report.verdict {
                    Verdict::Broken(found) if found.iter().any(is_this) => "broken",
                    _ if undecided.contains(number) => "unknown",
                    _ => "kept",
                }
            })
            .collect();
        report
    }

    /// Checks the histories. Returns the numbers of the promises that could not be checked.
    fn check(&mut self, Outcome { seen, crawled, violations: found }: Outcome) -> Vec<&'static str> {
        let (mut violations, undecided) = seen.check();
        violations.extend(found);
        violations.extend(crawled.iter().flat_map(|crawled| crawled.violations.iter().cloned()));
        let mut unknown = Vec::new();
        if !undecided.is_empty() {
            unknown.push("1");
        }
        self.verdict = match (violations.is_empty(), undecided.is_empty()) {
            (false, _) => Verdict::Broken(violations),
            (true, true) => Verdict::Kept,
            (true, false) => Verdict::Unknown(undecided.join("; ")),
        };
        let late = seen.queue.completions.iter().filter(|one| one.accepted == Some(false)).count() as u64;
        let guarded = seen.guarded.iter().filter(|write| write.version.is_some()).count() as u64;
        let refused =
            seen.guarded.iter().filter(|write| write.late && write.version.is_none()).count() as u64;
        self.counts = vec![
            Count::new("messages_put", "messages enqueued", seen.queue.acknowledged()),
            Count::new("of_them_lost", "messages lost", seen.queue.lost().len() as u64),
            Count::new("messages_delivered", "deliveries", seen.queue.deliveries.len() as u64),
            Count::new("late_results_refused", "stale completions rejected", late),
            Count::new("writes_under_a_lock", "writes under a lock", guarded),
            Count::new("late_writers_refused", "stale writes rejected", refused),
            Count::new(
                "reads_and_writes_of_registers",
                "registry operations",
                seen.ops.iter().map(Vec::len).sum::<usize>() as u64,
            ),
            Count::new(
                "changes_watched",
                "watch events",
                seen.watched.iter().map(Vec::len).sum::<usize>() as u64,
            ),
        ];
        match crawled {
            Some(crawled) => self.counts.extend([
                Count::new("pages_crawled", "pages crawled", crawled.pages),
                Count::new("pages_fetched_again", "repeated fetches", crawled.repeated),
            ]),
            // An external cluster runs no crawl, and the exit status of its nodes is not visible.
            None => unknown.extend(["4", "6", "11"]),
        }
        unknown
    }

    /// The report as printed by `--json`.
    pub fn json(&self) -> Value {
        let (verdict, found) = match &self.verdict {
            Verdict::Kept => ("kept", Vec::new()),
            Verdict::Broken(found) => {
                let to_json = |found: &Violation| json!({ "promise": found.promise, "text": found.text });
                ("broken", found.iter().map(to_json).collect())
            }
            Verdict::Unknown(reason) => ("unknown", vec![json!({ "text": reason })]),
        };
        let figures = self.figures().into_iter().map(|Figure { key, ms: [p50, p99, worst], .. }| {
            (key.to_owned(), json!({ "p50_ms": p50, "p99_ms": p99, "worst_ms": worst }))
        });
        let promises = CHECKED
            .iter()
            .zip(&self.verdicts)
            .map(|((number, id), verdict)| json!({ "promise": id, "number": number.parse::<u32>().ok(), "verdict": verdict }));
        json!({
            "drill": self.drill,
            "rounds": self.rounds,
            "verdict": verdict,
            "found": found,
            "promises": promises.collect::<Vec<_>>(),
            "seconds": self.ended / 1_000_000,
            "faults": self.faults(),
            "gaps": Value::Object(figures.collect()),
            "counts": Count::json(&self.counts),
        })
    }

    /// Renders reports as a self-contained HTML page.
    pub fn page(reports: &[Self]) -> String {
        super::page::page(reports)
    }

    /// Recovery times over all faults.
    pub(super) fn figures(&self) -> Vec<Figure> {
        let of = |key, label, pick: fn(&Gap) -> Option<Micros>| {
            let mut values: Vec<Micros> = self.gaps.iter().filter_map(pick).collect();
            values.sort_unstable();
            let at = |hundredths: usize| {
                let place = (values.len() * hundredths).div_ceil(100).max(1) - 1;
                values.get(place).map_or(0, |value| value / 1_000)
            };
            (!values.is_empty()).then(|| Figure { key, label, ms: [at(50), at(99), at(100)] })
        };
        [
            of("until_an_election_began", "time to election", |gap| gap.noticed),
            of("until_another_node_led", "time to new leader", |gap| gap.elected),
            of("without_a_new_message", "longest gap in queue writes", |gap| Some(gap.message)),
            of("without_a_new_key", "longest gap in registry writes", |gap| Some(gap.key)),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    /// The title and verdict of each promise.
    pub(super) fn promises(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        CHECKED.iter().zip(&self.verdicts).map(|((number, _), verdict)| (promise::title(number), *verdict))
    }

    /// The words for [`Verdict::Kept`].
    pub(super) fn kept(&self) -> &'static str {
        match self.verdicts.iter().all(|verdict| *verdict == "kept") {
            true => "every promise was kept",
            false => "the promises that were checked were kept",
        }
    }

    pub(super) fn faults(&self) -> usize {
        self.gaps.len()
    }

    pub(super) fn counts(&self) -> &[Count] {
        &self.counts
    }

    pub(super) fn about(&self) -> &str {
        &self.about
    }
}

/// Measures recovery in the interval from each fault to the next.
fn gaps(events: &[Event], acknowledged: &[(Micros, Kind)], ended: Micros) -> Vec<Gap> {
    let faults: Vec<Micros> =
        events.iter().filter(|event| event.what == EventKind::Fault).map(|event| event.at).collect();
    let gap = |(number, &from): (usize, &Micros)| {
        let until = faults.get(number + 1).copied().unwrap_or(ended);
        let longest = |kind| {
            let times = acknowledged.iter().filter(|(_, one)| *one == kind).map(|(at, _)| *at);
            let times = times.filter(|at| (from..until).contains(at)).chain([until]);
            times.fold((from, 0), |(last, longest), at| (at, longest.max(at - last))).1
        };
        let first = |what| {
            let times = events.iter().filter(|event| event.what == what).map(|event| event.at);
            times.filter(|at| (from..until).contains(at)).min().map(|at| at - from)
        };
        let (noticed, elected) = (first(EventKind::Election), first(EventKind::Leader));
        Gap { noticed, elected, message: longest(Kind::Message), key: longest(Kind::Key) }
    };
    faults.iter().enumerate().map(gap).collect()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.verdict {
            Verdict::Kept => {
                writeln!(f, "{}: {}", self.drill, self.kept())?;
                for (title, _) in self.promises().filter(|(_, verdict)| *verdict != "kept") {
                    writeln!(f, "  not checked: {title}")?;
                }
            }
            Verdict::Unknown(reason) => {
                return write!(f, "{}: unknown: {reason}", self.drill);
            }
            Verdict::Broken(found) => {
                writeln!(f, "{}: BROKEN", self.drill)?;
                for violation in found {
                    writeln!(f, "  {violation}")?;
                }
            }
        }
        for Figure { label, ms: [p50, p99, worst], .. } in self.figures() {
            writeln!(f, "  {label} after a fault: p50 {p50} ms, p99 {p99} ms, max {worst} ms")?;
        }
        if self.counts.is_empty() {
            return Ok(());
        }
        write!(f, "  {}", Count::text(&self.counts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_identifiers_while_text_and_html_show_titles() {
        let mut plan = crate::drill::plans().unwrap().remove(0);
        plan.name = "a<b".to_owned();
        let violations = vec![Violation { promise: "5: late workers change nothing", text: "x".to_owned() }];
        let outcome = Outcome { seen: Default::default(), crawled: None, violations };
        let events = vec![Event { at: 1_000, what: EventKind::Fault, text: String::new() }];
        let report =
            Report::new(&plan, 1, Ok(outcome), Timeline { events, acknowledged: Vec::new(), ended: 9_000 });

        let json = report.json();
        assert_eq!(json["found"][0]["promise"], "5: late workers change nothing");
        assert_eq!(
            json["promises"][4],
            json!({ "promise": "who is late changes nothing", "number": 5, "verdict": "broken" })
        );
        assert_eq!(json["gaps"]["without_a_new_key"]["worst_ms"], 8);
        assert_eq!(json["counts"]["of_them_lost"], 0);
        let (text, html) = (report.to_string(), Report::page(&[report]));
        assert!(html.contains("a&lt;b") && !html.contains("a<b"), "{html}");
        for shown in [text, html] {
            assert!(shown.contains("5: stale fencing tokens are rejected: x"), "{shown}");
        }
    }

    #[test]
    fn a_gap_is_the_longest_silence_after_its_fault() {
        let event = |at, what| Event { at, what, text: String::new() };
        let (noticed, led) = (event(170, EventKind::Election), event(180, EventKind::Leader));
        let events = [event(100, EventKind::Fault), noticed, led, event(500, EventKind::Fault)];
        let writes = [90, 110, 300, 310, 600, 620].map(|at| (at, Kind::Message));
        let found = gaps(&events, &writes, 650);
        assert_eq!((found[0].noticed, found[1].noticed), (Some(70), None));
        assert_eq!((found[0].elected, found[0].message, found[0].key), (Some(80), 190, 400));
        assert_eq!((found[1].elected, found[1].message, found[1].key), (None, 100, 150));
    }
}
