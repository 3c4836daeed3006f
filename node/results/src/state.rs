//! The state of a page or item, from its lines in any order. Every reader of results asks this. A core.

use std::{collections::HashMap, num::NonZeroU64};

/// Orders the lines of one page or item. The clocks of nodes may differ, so the time comes second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// A record's round, or an item's version.
    pub epoch: u64,
    /// Its `fetched_at` in Unix milliseconds.
    pub time_ms: u64,
    /// Counts from 1, so that an optional rank takes no more memory.
    position: NonZeroU64,
}

impl Rank {
    /// `place` is any number by which the caller finds the line again, and that grows from line to line.
    pub fn new(epoch: u64, time_ms: u64, place: u64) -> Self {
        Self { epoch, time_ms, position: NonZeroU64::MIN.saturating_add(place) }
    }

    /// See [`Self::new`].
    pub fn place(self) -> u64 {
        self.position.get() - 1
    }
}

/// What one line says about its page or item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observation {
    /// It has this content, which is new or differs.
    Version,
    /// It has this content, which counts as unchanged.
    Repeat,
    /// It still has its last content: a 304.
    Confirmation,
    /// The site does not have it.
    Gone,
    /// It redirects for good.
    Moved,
    /// It redirects for the time being, as during an outage. That says nothing about its content.
    Detour,
    /// The visit has failed or was refused, which says nothing either.
    Failure,
}

/// A line, as far as it matters for a state.
#[derive(Clone, Copy, Debug)]
pub struct Event {
    /// The hash of the page or item.
    pub key: u128,
    /// Its order among the lines with that key.
    pub rank: Rank,
    /// What it says.
    pub observation: Observation,
}

/// The latest lines of one page or item, by what they say. Its methods return their places.
#[derive(Clone, Copy, Debug)]
pub struct State {
    pub(crate) latest: Rank,
    /// That of the latest line.
    pub observation: Observation,
    pub(crate) version: Option<Rank>,
    /// A version or a repeat.
    pub(crate) content: Option<Rank>,
    /// One of those, or a confirmation.
    pub(crate) presence: Option<Rank>,
    pub(crate) removal: Option<Rank>,
}

impl State {
    /// The state after one line.
    pub fn new(event: Event) -> Self {
        let Event { rank: latest, observation, .. } = event;
        let mut state =
            Self { latest, observation, version: None, content: None, presence: None, removal: None };
        state.add(event);
        state
    }

    /// Takes a further line.
    pub fn add(&mut self, Event { rank, observation, .. }: Event) {
        if rank > self.latest {
            self.latest = rank;
            self.observation = observation;
        }

        let raise = |latest: &mut Option<Rank>| *latest = Some(rank).max(*latest);
        match observation {
            Observation::Version => {
                [&mut self.version, &mut self.content, &mut self.presence].into_iter().for_each(raise)
            }
            Observation::Repeat => [&mut self.content, &mut self.presence].into_iter().for_each(raise),
            Observation::Confirmation => raise(&mut self.presence),
            Observation::Gone | Observation::Moved => raise(&mut self.removal),
            Observation::Detour | Observation::Failure => {}
        }
    }

    /// Its latest line, whatever that says.
    pub fn latest(&self) -> u64 {
        self.latest.place()
    }

    /// The line that describes its latest answer. For a 304, that is the line which the 304 confirms.
    pub fn answer(&self) -> u64 {
        match self.content {
            Some(content) if self.observation == Observation::Confirmation => content.place(),
            _ => self.latest(),
        }
    }

    /// The line with its content, unless it has gone or moved since. Failures and detours leave it current.
    pub fn current(&self) -> Option<u64> {
        (self.presence > self.removal).then_some(self.content?.place())
    }

    /// The same, but the line of its last change if that is known.
    pub fn current_version(&self) -> Option<u64> {
        let current = self.current()?;
        Some(self.version.map_or(current, Rank::place))
    }
}

/// The states of many pages or items, at about 200 bytes each.
#[derive(Default)]
pub struct States(HashMap<u128, State>);

impl States {
    /// Takes a line.
    pub fn add(&mut self, event: Event) {
        self.0.entry(event.key).and_modify(|state| state.add(event)).or_insert_with(|| State::new(event));
    }

    /// The state for a key.
    pub fn get(&self, key: u128) -> Option<&State> {
        self.0.get(&key)
    }

    /// All keys and states, in no order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u128, &State)> {
        self.0.iter().map(|(key, state)| (*key, state))
    }

    /// The places that `choose` takes from each state, in order.
    pub fn places(&self, choose: impl Fn(&State) -> Option<u64>) -> Vec<u64> {
        let mut places = Vec::from_iter(self.0.values().filter_map(choose));
        places.sort_unstable();
        places
    }
}
