//! Decides whether a node starts or stops the run of a part. A core, which the simulator runs too.

use dolomedes_raft::command::QueueState;

use super::admission::Phase;

/// What the runs of a part on this node have come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// Every record is in every sink, or the part has none yet.
    Delivered,
    /// The last run has failed, or the node has not opened the part's files since it started.
    Undelivered,
    /// A run is in progress.
    Running,
    /// The part is being handed over, or its last run has only just failed.
    Blocked,
    /// Another node has the part now.
    HeldElsewhere,
}

/// What the cluster wants of a part on this node.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The state of its job or shard.
    pub job: QueueState,
    /// The job's admission on this node, if it is running.
    pub phase: Option<Phase>,
    /// False for a shard that other nodes crawl.
    pub is_assigned: bool,
    /// False for a part that another node has fetched.
    pub is_own: bool,
    /// Whether the node is about to leave.
    pub is_draining: bool,
}

/// What to do about a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start a run that fetches pages.
    Crawl,
    /// Start a run that learns from the frontier how the job has ended, and completes its files accordingly.
    Finish,
    /// Start a run that only delivers earlier records.
    Deliver,
    /// Have the run release its hosts, deliver its records and end.
    Stop,
}

impl Demand {
    /// Whether a running job sleeps, or waits for a slot.
    pub(super) fn is_held_back(self) -> bool {
        self.job == QueueState::Running && self.phase != Some(Phase::Admitted)
    }
}

/// `None` if the part is as it should be.
pub fn decide(state: RunState, demand: Demand) -> Option<Action> {
    let may_work = demand.is_own && demand.is_assigned && !demand.is_draining && !demand.is_held_back();
    let may_crawl = may_work && demand.job == QueueState::Running;
    let is_halted = matches!(demand.job, QueueState::Paused | QueueState::Cancelled);

    match state {
        RunState::Running if is_halted || !may_work => Some(Action::Stop),
        RunState::Delivered | RunState::Undelivered if may_crawl => Some(Action::Crawl),
        RunState::Undelivered if may_work => Some(Action::Finish),
        RunState::Undelivered => Some(Action::Deliver),
        // The run of a finished job ends by itself.
        RunState::Running | RunState::Delivered | RunState::Blocked | RunState::HeldElsewhere => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Action::*, *};

    #[test]
    fn records_are_always_delivered_and_pages_are_fetched_only_on_demand() {
        let phase = Some(Phase::Admitted);
        let active =
            Demand { job: QueueState::Running, phase, is_assigned: true, is_own: true, is_draining: false };
        let inactive = |job| Demand { job, phase: None, ..active };
        let closing = [None, Some(Deliver), Some(Stop)];
        for (demand, expected) in [
            (active, [Some(Crawl), Some(Crawl), None]),
            (inactive(QueueState::Finished), [None, Some(Finish), None]),
            (inactive(QueueState::BudgetReached), [None, Some(Finish), None]),
            (inactive(QueueState::Paused), [None, Some(Finish), Some(Stop)]),
            (inactive(QueueState::Cancelled), [None, Some(Finish), Some(Stop)]),
            (Demand { phase: Some(Phase::Asleep), ..active }, closing),
            (Demand { phase: Some(Phase::Waiting), ..active }, closing),
            (Demand { is_assigned: false, ..active }, closing),
            (Demand { is_own: false, ..active }, closing),
            (Demand { is_draining: true, ..active }, closing),
        ] {
            let states = [RunState::Delivered, RunState::Undelivered, RunState::Running];
            assert_eq!(states.map(|state| decide(state, demand)), expected, "{demand:?}");
            assert_eq!(decide(RunState::Blocked, demand), None);
            assert_eq!(decide(RunState::HeldElsewhere, demand), None);
        }
    }
}
