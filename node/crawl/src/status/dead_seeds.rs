//! The seeds that cannot be reached. The first few get a warning, because the command may be wrong. Any long list has more,
//! and those only get a count.

use parking_lot::Mutex;

const MAX_NAMED: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct DeadSeeds(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    named: Vec<String>,
    has_unnamed: bool,
    given_up: u64,
}

impl DeadSeeds {
    /// Notes a failed attempt, and returns whether it gets a warning. A seed gets one at most.
    pub(crate) fn names(&self, seed: &str) -> bool {
        let mut state = self.0.lock();
        if state.named.iter().any(|named| named == seed) {
            return false;
        }
        if state.named.len() == MAX_NAMED {
            state.has_unnamed = true;
            return false;
        }
        state.named.push(seed.to_owned());
        true
    }

    /// Counts a seed that has been given up.
    pub(crate) fn count(&self) {
        self.0.lock().given_up += 1;
    }

    /// The warning for the end of a run, unless each seed has had its own.
    pub(crate) fn summary(&self) -> Option<String> {
        let state = self.0.lock();
        let seeds = match state.given_up {
            0 => return None,
            count if !state.has_unnamed && count <= state.named.len() as u64 => return None,
            1 => "1 seed".to_owned(),
            count => format!("{count} seeds"),
        };
        Some(format!("{seeds} could not be reached in this run; the `notes` of each record say why"))
    }
}
