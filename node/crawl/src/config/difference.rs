//! What a change does to one option of a crawl or job, as the user is shown it. A core.

use std::{collections::HashSet, fmt};

use dolomedes_options::redact;
use serde::Serialize;

use super::retired::Retired;

/// The values of one option that are shown.
const MAX_SHOWN: usize = 20;

/// The notes on lists that have changed.
pub const SINK_ADDED: &str = "a new sink gets no earlier records, so the next round writes every page and item again; those that it cannot fetch reach only a PostgreSQL table";
#[expect(missing_docs, reason = "as above")]
pub const SINK_REMOVED: &str =
    "a removed sink keeps its data, and gets no further record, not even one that waits for it";
#[expect(missing_docs, reason = "as above")]
pub const EXCLUSION_REMOVED: &str =
    "the next round reads every page again for the links that were skipped, and writes every item";

/// One option's change. It has no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// Its flag without the dashes, or `seeds`.
    pub option: String,
    /// The values that it loses.
    pub removed: Vec<String>,
    /// Those that it gains.
    pub added: Vec<String>,
    /// What else follows from it.
    pub notes: Vec<String>,
}

impl Difference {
    /// Ignores the order of the values.
    pub fn between(option: &str, old: &[String], new: &[String]) -> Self {
        Self {
            option: option.to_owned(),
            removed: without(old, new),
            added: without(new, old),
            notes: Vec::new(),
        }
    }

    /// That of the seeds. `retired` are the sites that are retired afterwards.
    pub fn of_seeds(removed: &[String], added: &[String], retired: &Retired) -> Self {
        let mut notes = Vec::new();
        if removed.iter().any(|seed| retired.covers_text(seed)) {
            notes.push(
                "the site of a removed seed gets no further request; its items stay until a round has --drop-excluded"
                    .to_owned(),
            );
        }
        if let Some(seed) = removed.iter().find(|seed| !retired.covers_text(seed)) {
            notes.push(format!(
                "the known pages of {} are still visited, because another seed has its site; --exclude stops those that are links",
                redact::url(seed)
            ));
        }

        let shown = |seeds: &[String]| seeds.iter().map(|seed| redact::url(seed)).collect();
        Self { option: "seeds".to_owned(), removed: shown(removed), added: shown(added), notes }
    }

    /// Whether the option stays as it is.
    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.added.is_empty() && self.notes.is_empty()
    }
}

/// The values that `other` lacks.
pub fn without(values: &[String], other: &[String]) -> Vec<String> {
    let mut known: HashSet<&String> = other.iter().collect();
    values.iter().filter(|value| known.insert(value)).cloned().collect()
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.option)?;
        for (sign, values) in [('-', &self.removed), ('+', &self.added)] {
            for value in values.iter().take(MAX_SHOWN) {
                write!(f, "\n  {sign} {value}")?;
            }
            if values.len() > MAX_SHOWN {
                write!(f, "\n  {sign} and {} more", values.len() - MAX_SHOWN)?;
            }
        }
        self.notes.iter().try_for_each(|note| write!(f, "\n  {note}"))
    }
}
