//! Counters of a drill's workload, and their sums over several drills.

use std::fmt;

use serde_json::{Value, json};

use super::report::{Report, Verdict};

/// One counter of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Count {
    /// The stable JSON key.
    key: &'static str,
    label: &'static str,
    value: u64,
}

impl Count {
    pub(super) fn new(key: &'static str, label: &'static str, value: u64) -> Self {
        Self { key, label, value }
    }

    pub(super) fn json(counts: &[Self]) -> Value {
        counts.iter().map(|count| (count.key, count.value)).collect()
    }

    pub(super) fn text(counts: &[Self]) -> String {
        counts.iter().map(|count| format!("{} {}", count.value, count.label)).collect::<Vec<_>>().join(", ")
    }
}

/// The sums over several reports.
#[derive(Debug)]
pub struct Totals {
    /// The number of drills by verdict: kept, broken, unknown.
    drills: [usize; 3],
    faults: usize,
    seconds: u64,
    /// In order of first appearance.
    counts: Vec<Count>,
}

impl Totals {
    /// Sums the reports.
    pub fn of(reports: &[Report]) -> Self {
        let mut totals = Self { drills: [0; 3], faults: 0, seconds: 0, counts: Vec::new() };
        for report in reports {
            totals.drills[match report.verdict {
                Verdict::Kept => 0,
                Verdict::Broken(_) => 1,
                Verdict::Unknown(_) => 2,
            }] += 1;
            totals.faults += report.faults();
            totals.seconds += report.ended / 1_000_000;
            for count in report.counts() {
                match totals.counts.iter_mut().find(|sum| sum.key == count.key) {
                    Some(sum) => sum.value += count.value,
                    None => totals.counts.push(*count),
                }
            }
        }
        totals
    }

    /// The totals as printed by `--json`.
    pub fn json(&self) -> Value {
        let [kept, broken, unknown] = self.drills;
        json!({
            "drills": kept + broken + unknown,
            "kept": kept,
            "broken": broken,
            "unknown": unknown,
            "faults": self.faults,
            "seconds": self.seconds,
            "counts": Count::json(&self.counts),
        })
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [kept, broken, unknown] = self.drills;
        let (drills, faults) = (kept + broken + unknown, self.faults);
        writeln!(f, "{drills} drills, {faults} faults: {kept} kept, {broken} broken, {unknown} unknown")?;
        write!(f, "  {}", Count::text(&self.counts))
    }
}
