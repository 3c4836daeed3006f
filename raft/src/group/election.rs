//! Gives an election the time that its disks need, and counts the recent ones.
//!
//! A vote takes one sync on the candidate and one on the voter, but openraft's timeouts are fixed. On slow disks each node
//! would start the next election before the last could end. So a node takes no part in pre-votes, with which every
//! timed-out election starts, while it syncs a vote and for a multiple of that time. On fast disks that is milliseconds.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::Group;

/// How long a voter may take to answer. It waits for a running sync and then its own, each of up to the three seconds that
/// count as a stall.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(7);
/// Why a pre-vote is refused.
pub(super) const IN_PROGRESS: &str = "an election is in progress";
/// The wait for the result, in multiples of this node's own sync.
const WAIT_FACTOR: u32 = 3;
/// How long an election is remembered.
const HISTORY: Duration = Duration::from_secs(300);
/// Requests for votes within this time are rounds of one election.
const ONE_ELECTION: Duration = Duration::from_secs(3);

/// Whether a replica waits for the result of an election. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct Election {
    waits_until: Arc<Mutex<Option<Instant>>>,
    history: Arc<Mutex<Vec<Instant>>>,
}

impl Election {
    pub(super) fn is_in_progress(&self) -> bool {
        self.waits_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Awaits the sync of a vote.
    pub(super) async fn while_voting<T>(&self, sync: impl Future<Output = T>) -> T {
        let started = Instant::now();
        *self.waits_until.lock() = Some(started + VOTE_TIMEOUT);
        let synced = sync.await;
        let wait = (started.elapsed() * WAIT_FACTOR).min(VOTE_TIMEOUT);
        *self.waits_until.lock() = Some(Instant::now() + wait);
        synced
    }

    /// Ends the wait, because the term has a leader.
    pub(super) fn on_decided(&self) {
        *self.waits_until.lock() = None;
    }

    /// Counts an election that a timeout has started.
    pub(super) fn on_vote_request(&self, is_transfer: bool) {
        let mut history = self.history();
        if !is_transfer && history.last().is_none_or(|last| last.elapsed() > ONE_ELECTION) {
            history.push(Instant::now());
        }
    }

    fn history(&self) -> MutexGuard<'_, Vec<Instant>> {
        let mut history = self.history.lock();
        history.retain(|at| at.elapsed() < HISTORY);
        history
    }
}

impl Group {
    /// How often this replica has seen a silent leader replaced in the last five minutes.
    pub fn recent_elections(&self) -> usize {
        self.inner.endpoint.election.history().len()
    }
}
