//! Chooses among candidates, such as the amounts on a page, by the sum of their clues' weights.
//!
//! This is a conditional logit model, in which "none of them" has the sum 0. `tests/python/scores` fits `weights.tsv`.

use std::cell::RefCell;
use std::fmt::Display;
use std::hash::Hasher as _;
use std::sync::LazyLock;

use rustc_hash::{FxHashMap, FxHasher};
use serde::Serialize;

use crate::document::Document;

/// The weight of each clue, by its hash.
pub struct Weights(FxHashMap<u64, f32>);

impl Weights {
    /// Each line has a question, a group of clues, a clue and its weight, with tabs between them.
    pub fn parse(text: &str) -> Self {
        let entry = |line: &str| {
            let [question, group, clue, weight] = Vec::from_iter(line.split('\t'))[..] else { return None };
            Some((hash(question, group, clue), weight.parse().ok()?))
        };
        Self(text.lines().filter_map(entry).collect())
    }
}

fn hash(question: &str, group: &str, clue: &str) -> u64 {
    let mut hasher = FxHasher::default();
    hasher.write(question.as_bytes());
    hasher.write(group.as_bytes());
    for byte in clue.bytes() {
        hasher.write_u8(byte.to_ascii_lowercase());
    }
    hasher.finish()
}

/// Keeps all candidates of a page, for fitting.
#[derive(Default)]
pub struct Study {
    /// They replace the built-in ones.
    pub weights: Option<Weights>,
    pub candidates: RefCell<Vec<Candidate>>,
}

#[derive(Serialize)]
pub struct Candidate {
    question: &'static str,
    value: String,
    /// Each after its group and a tab.
    clues: Vec<String>,
}

/// The candidates for one question.
pub(crate) struct Scale<'d> {
    question: &'static str,
    weights: &'d Weights,
    study: Option<&'d Study>,
    sums: Vec<f32>,
    /// Those of the last candidate. A clue counts once.
    clues: Vec<u64>,
}

impl<'d> Scale<'d> {
    pub(crate) fn new(document: &Document<'d>, question: &'static str) -> Self {
        static FITTED: LazyLock<Weights> = LazyLock::new(|| Weights::parse(include_str!("weights.tsv")));
        let study = document.study;
        let weights = study.and_then(|study| study.weights.as_ref()).unwrap_or(&FITTED);
        Self { question, weights, study, sums: Vec::new(), clues: Vec::new() }
    }

    /// Adds a candidate, to which the next clues belong.
    pub(crate) fn add(&mut self, value: impl Display) {
        self.sums.push(0.0);
        self.clues.clear();
        if let Some(study) = self.study {
            let candidate =
                Candidate { question: self.question, value: value.to_string(), clues: Vec::new() };
            study.candidates.borrow_mut().push(candidate);
        }
        self.note("is", "candidate");
    }

    pub(crate) fn note(&mut self, group: &str, clue: &str) {
        let hash = hash(self.question, group, clue);
        if self.clues.contains(&hash) {
            return;
        }
        self.clues.push(hash);
        if let (Some(sum), Some(weight)) = (self.sums.last_mut(), self.weights.0.get(&hash)) {
            *sum += weight;
        }
        if let Some(study) = self.study
            && let Some(candidate) = study.candidates.borrow_mut().last_mut()
        {
            candidate.clues.push(format!("{group}\t{}", clue.to_ascii_lowercase()));
        }
    }

    pub(crate) fn flag(&mut self, clue: &str, holds: bool) {
        if holds {
            self.note("is", clue);
        }
    }

    /// Notes each of 1, 2, 4, 8 and so on that a count reaches, so that similar counts share most of their weights.
    pub(crate) fn count(&mut self, group: &str, count: usize) {
        const STEPS: [&str; 14] =
            ["1", "2", "4", "8", "16", "32", "64", "128", "256", "512", "1024", "2048", "4096", "8192"];
        for step in STEPS.iter().take(count.bit_width() as usize) {
            self.note(group, step);
        }
    }

    /// The first candidate with the likeliest of their `values`, and the probability of that value.
    pub(crate) fn likeliest<T: PartialEq>(self, values: &[T]) -> Option<(usize, f32)> {
        let probabilities = self.probabilities();
        let of = |value: &T| {
            values.iter().zip(&probabilities).filter(|(it, _)| *it == value).map(|(_, it)| it).sum::<f32>()
        };
        values.iter().map(of).enumerate().rev().max_by(|(_, a), (_, b)| a.total_cmp(b))
    }

    /// The probability of each candidate. What is missing from 1 is that of none.
    pub(crate) fn probabilities(self) -> Vec<f32> {
        let highest = self.sums.iter().copied().fold(0.0, f32::max);
        let total = (-highest).exp() + self.sums.iter().map(|sum| (sum - highest).exp()).sum::<f32>();
        self.sums.iter().map(|sum| (sum - highest).exp() / total).collect()
    }
}
