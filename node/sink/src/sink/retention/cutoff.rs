//! Finds the time before which history is removed. A core.

use std::collections::BTreeMap;

use dolomedes_options::Keep;
use dolomedes_results::Record;

/// What to keep.
#[derive(Clone, Copy)]
pub struct Policy {
    /// The user's choice.
    pub keep: Keep,
    /// Under `--every`, pages are not fetched in rounds.
    pub is_continuous: bool,
    /// In Unix milliseconds.
    pub now_ms: u64,
}

/// The first and last time of each round.
#[derive(Default)]
pub(super) struct Rounds(BTreeMap<u64, (u64, u64)>);

impl Rounds {
    /// Takes a line of pages.jsonl.
    pub(super) fn add(&mut self, line: &[u8]) -> anyhow::Result<()> {
        let record: Record = serde_json::from_slice(line)?;
        let time = record.time_ms();
        // The first round has no number.
        let (start, end) = self.0.entry(record.round.unwrap_or(1)).or_insert((time, time));
        *start = time.min(*start);
        *end = time.max(*end);
        Ok(())
    }

    /// The start of the oldest round that stays; `None` if that is the first.
    pub(super) fn cutoff(mut self, Policy { keep, is_continuous, now_ms }: Policy) -> Option<u64> {
        if is_continuous && let Keep::Age(age_ms) = keep {
            return now_ms.checked_sub(age_ms);
        }

        let last = *self.0.keys().next_back()?;
        self.0.retain(|round, (_, end)| match keep {
            Keep::Rounds(count) => last - round < count.get(),
            Keep::Age(age_ms) => *round == last || now_ms.saturating_sub(*end) <= age_ms,
        });
        if self.0.contains_key(&1) {
            return None;
        }
        self.0.values().map(|(start, _)| *start).min()
    }
}
