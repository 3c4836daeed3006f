//! Detects a stalled disk on a sole voter. Consensus reports one only where another voter could take over. A core.

use dolomedes_raft::group::GroupMetrics;

/// Observations in a row without progress. A busy disk can take a second for one write.
const LIMIT: u32 = 3;

/// Notices when writes to a directory hang.
#[derive(Default)]
pub struct StallDetector {
    applied: Option<u64>,
    stuck: u32,
}

impl StallDetector {
    /// Whether commands keep waiting although they need no other node. Call it once per [`super::INTERVAL`].
    pub fn observe(&mut self, group: &GroupMetrics) -> bool {
        let waiting = group.leads && group.voters.len() == 1 && group.queued_bytes > 0;
        self.stuck = if waiting && group.applied == self.applied { self.stuck.saturating_add(1) } else { 0 };
        self.applied = group.applied;
        self.stuck >= LIMIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waiting_commands_of_a_sole_voter_are_a_stall() {
        let mut detector = StallDetector::default();
        for (times, voters, applied, queued_bytes, stalled) in [
            (9, 1, 5, 0, false),
            (LIMIT - 1, 1, 5, 10, false),
            (1, 1, 5, 10, true),
            (1, 1, 6, 10, false),
            (9, 3, 6, 10, false),
        ] {
            let (voters, applied) = ((0..voters).collect(), Some(applied));
            let group = GroupMetrics { leads: true, voters, applied, queued_bytes, ..Default::default() };
            assert_eq!((0..times).fold(false, |_, _| detector.observe(&group)), stalled, "{group:?}");
        }
    }
}
