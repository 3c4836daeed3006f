//! Decides which lines a state at the cutoff still needs. They may come from several nodes, in any order of time. A core.
//!
//! A *tombstone* says that a page or item is gone. It stays as long as a line that it hides cannot be removed with it.

use std::collections::HashMap;

use crate::{
    publication::Publication,
    record::Change,
    state::{Observation, Rank, State},
    stored::{Item, Record},
};

/// What may happen to a line.
#[derive(Clone, Copy, PartialEq)]
pub enum Access {
    /// It stays, because it belongs to another node or is being read.
    Fixed,
    /// It may go.
    Removable,
    /// A reader may just have read what a tombstone hides.
    RemovableUnlessTombstone,
}

/// Whether a record or an item says `gone`.
pub fn is_gone(line: &[u8]) -> serde_json::Result<bool> {
    #[derive(serde::Deserialize)]
    struct Line {
        change: Option<Change>,
    }
    Ok(serde_json::from_slice::<Line>(line)?.change == Some(Change::Gone))
}

/// The lines of one request or item. The PostgreSQL sink keeps the same rows.
#[derive(Default)]
struct Past {
    /// As of the cutoff.
    state: Option<State>,
    /// While the request still fails, the report compares this with the changes of its referrer.
    first_failure: Option<Rank>,
    /// Of the lines after the cutoff that are no tombstones.
    first_recent: Option<Rank>,
    still_fails: bool,
    needs_tombstone: bool,
}

impl Past {
    fn needed(&self) -> Vec<Option<Rank>> {
        let Some(state) = self.state else { return Vec::new() };
        let mut needed = Vec::new();

        // After the clock was set back, a tombstone can be older than the line that it hides.
        if self.needs_tombstone || self.first_recent.is_some_and(|recent| recent < state.latest) {
            needed.extend([Some(state.latest), state.removal]);
            needed
                .push(state.presence.filter(|_| state.current().is_some() && state.content < state.removal));
        } else if state.observation != Observation::Gone {
            needed.push(Some(state.latest));
        }

        if state.current().is_some() {
            needed.extend([state.content, state.version]);
        }
        if self.still_fails {
            needed.push(self.first_failure);
        }
        needed
    }
}

/// The lines of a job's records, or of its items.
pub struct History<'a> {
    cutoff_ms: u64,
    publication: Option<&'a Publication>,
    pasts: HashMap<u128, Past>,
    /// Whether each line is removable and before the cutoff.
    is_candidate: Vec<bool>,
    is_recent: Vec<bool>,
}

impl<'a> History<'a> {
    /// Lines from `cutoff_ms` on stay. So do those of a held site, and the last ones that it has published.
    pub fn new(cutoff_ms: u64, publication: Option<&'a Publication>) -> Self {
        Self {
            cutoff_ms,
            publication,
            pasts: HashMap::new(),
            is_candidate: Vec::new(),
            is_recent: Vec::new(),
        }
    }

    /// The number of lines so far.
    pub fn count(&self) -> usize {
        self.is_candidate.len()
    }

    /// Takes a record or an item.
    pub fn add(&mut self, line: &[u8], is_page: bool, access: Access) -> anyhow::Result<()> {
        let number = self.count() as u64;
        let (event, has_failed, is_settled) = if is_page {
            let record: Record = serde_json::from_slice(line)?;
            (record.request_event(number), record.error.is_some(), true)
        } else {
            let item = Item::parse(line)?;
            let event = item.event(number);
            // Only the first step of a timeline can do without the lines that it has replaced.
            let is_settled = self.publication.is_none_or(|it| {
                it.is_settled(&item)
                    && (it.timeline.steps.is_empty() || it.step_of(&item, event.rank.time_ms) == Some(0))
            });
            (event, false, is_settled)
        };
        anyhow::ensure!(event.rank.time_ms > 0, "its `fetched_at` is not a time");
        let is_old = event.rank.time_ms < self.cutoff_ms && is_settled;
        let is_tombstone = event.observation == Observation::Gone;
        self.is_recent.push(!is_old);
        self.is_candidate.push(is_old && access != Access::Fixed);

        let past = self.pasts.entry(event.key).or_default();
        if !is_old {
            past.still_fails |= has_failed;
            if !is_tombstone {
                lower(&mut past.first_recent, event.rank);
            }
            return Ok(());
        }

        past.needs_tombstone |=
            access == if is_tombstone { Access::RemovableUnlessTombstone } else { Access::Fixed };
        past.state.get_or_insert(State::new(event)).add(event);
        if has_failed {
            lower(&mut past.first_failure, event.rank);
        }
        Ok(())
    }

    /// Whether an archive still needs each record's response: it is recent, or a later 304 may refer to it.
    pub fn needed_responses(&self) -> Vec<bool> {
        let mut needed = self.is_recent.clone();
        for state in self.pasts.values().filter_map(|past| past.state) {
            if let Some(content) = state.content.filter(|_| state.observation != Observation::Gone) {
                needed[content.place() as usize] = true;
            }
        }
        needed
    }

    /// Whether each line goes, in the order in which they were added.
    pub fn outdated(self) -> Vec<bool> {
        let mut outdated = self.is_candidate;
        for past in self.pasts.into_values() {
            for rank in past.needed().into_iter().flatten() {
                outdated[rank.place() as usize] = false;
            }
        }
        outdated
    }
}

fn lower(least: &mut Option<Rank>, rank: Rank) {
    *least = Some(least.map_or(rank, |least| least.min(rank)));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word is a line of one item: its version, its second, and `g` for gone, `f` for fixed or `t` for a young tombstone. The cutoff is 5.
    #[test]
    fn a_tombstone_stays_while_it_hides_a_line() {
        for (lines, kept) in [
            ("11 22 37", "22 37"),
            ("22f 11", "22f"),
            ("11 22g", ""),
            ("11f 22g", "11f 22g"),
            ("11 22gt", "22gt"),
            ("11 22gf", "22gf"),
            ("17 22g", "17 22g"),
            ("11 22g 37", "37"),
        ] {
            let mut history = History::new(5_000, None);
            for word in lines.split(' ') {
                let line = serde_json::json!({"id": "a", "version": word.as_bytes()[0], "fetched_at": format!("1970-01-01T00:00:0{}Z", &word[1..2]),
                    "change": word.contains('g').then_some("gone")});
                let access = match word.chars().last() {
                    Some('f') => Access::Fixed,
                    Some('t') => Access::RemovableUnlessTombstone,
                    _ => Access::Removable,
                };
                history.add(line.to_string().as_bytes(), false, access).unwrap();
            }
            let left = lines.split(' ').zip(history.outdated()).filter(|(_, goes)| !goes);
            assert_eq!(Vec::from_iter(left.map(|(word, _)| word)).join(" "), kept, "{lines}");
        }
    }
}
