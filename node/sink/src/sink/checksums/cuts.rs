//! Finds the *cuts* of a part: sequence numbers at which every local sink has committed, and which every remote sink has passed.
//! The files up to a cut hold exactly the records up to it, so later pages can be fetched again without a duplicate. A core.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::part::log::Point;

/// While a sink is down, older candidates make way.
const MAX_CANDIDATES: usize = 4_096;

pub(super) struct Cuts {
    /// The `--sink`s that write files.
    local: BTreeSet<String>,
    /// Earlier runs may have left the files at different records up to here.
    floor: u64,
    /// The commits of the default files, each with the local sinks that have committed there too.
    candidates: VecDeque<(Point, BTreeSet<String>)>,
}

impl Cuts {
    pub(super) fn new(local: BTreeSet<String>, floor: u64) -> Self {
        Self { local, floor, candidates: VecDeque::new() }
    }

    /// The last record that all local files have.
    pub(super) fn written(&self, files: Point, sinks: &BTreeMap<String, u64>) -> u64 {
        self.local.iter().filter_map(|name| sinks.get(name).copied()).fold(files.0, u64::min)
    }

    /// Takes the committed offsets after each commit, and returns the latest cut.
    pub(super) fn observe(&mut self, files: Point, sinks: &BTreeMap<String, u64>) -> Option<Point> {
        if files.0 >= self.floor && self.candidates.back().is_none_or(|(last, _)| *last != files) {
            if self.candidates.len() == MAX_CANDIDATES {
                self.candidates.pop_front();
            }
            self.candidates.push_back((files, BTreeSet::new()));
        }
        for (point, reached) in &mut self.candidates {
            reached.extend(self.local.iter().filter(|name| sinks.get(*name) == Some(&point.0)).cloned());
        }
        let lowest = sinks.values().copied().fold(files.0, u64::min);
        let at = self
            .candidates
            .iter()
            .rposition(|(point, reached)| point.0 <= lowest && *reached == self.local)?;
        self.candidates.drain(..at);
        self.candidates.front().map(|(point, _)| *point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_needs_the_local_sinks_exactly_and_the_remote_ones_at_least() {
        let mut cuts = Cuts::new(["csv".to_owned()].into(), 5);
        for (files, csv, s3, cut) in [
            (3, 3, 3, None),
            (10, 3, 3, None),
            (20, 10, 3, None),
            (30, 25, 12, Some(10)),
            (30, 25, 30, Some(10)),
            (30, 30, 30, Some(30)),
        ] {
            let sinks = [("csv".to_owned(), csv), ("s3".to_owned(), s3)].into();
            assert_eq!(cuts.observe(Point(files, files), &sinks).map(|point| point.0), cut);
        }
    }
}
