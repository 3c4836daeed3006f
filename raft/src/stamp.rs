//! Log time, the timestamp that a leader puts on entries. Pure. Leaders send it to their followers, and a new leader
//! continues from it regardless of its own clock, so a fast clock cannot expire a lease early. It stops while all
//! voters are down. Only a sole voter follows its wall clock.

use crate::command::LogTime;

/// Leaderless time that is not counted, because leases cannot be renewed during it.
const GRACE_MS: u64 = 60_000;

/// A log time and the local clock reading at that moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Known {
    log_time: LogTime,
    clock_ms: u64,
}

impl Known {
    fn at(self, clock_ms: u64) -> LogTime {
        self.log_time.saturating_add(clock_ms.saturating_sub(self.clock_ms))
    }

    /// The log time for a new leader, excluding leaderless time up to the grace period.
    fn without_silence(self, clock_ms: u64) -> LogTime {
        let silent = clock_ms.saturating_sub(self.clock_ms);
        self.log_time.saturating_add(silent.saturating_sub(GRACE_MS))
    }
}

/// A node's view of a group's log time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamps {
    /// The last log time received or issued as leader; `None` if there was none since startup.
    known: Option<Known>,
    /// Whether this node is the leader.
    leads: bool,
    /// The last timestamp issued.
    last: LogTime,
}

impl Stamps {
    /// The timestamp for the next entry, which never decreases. Before [`begin`](Self::begin), a new leader uses the
    /// time that it last received. Using the newest entry's time would make log time jump later, and expire the first
    /// leases early.
    pub fn stamp(&mut self, clock_ms: u64) -> LogTime {
        if let Some(log_time) = self.led_time(clock_ms) {
            self.last = self.last.max(log_time);
        }
        self.last
    }

    /// The log time for a current or newly elected leader.
    fn led_time(&self, clock_ms: u64) -> Option<LogTime> {
        let known = self.known?;
        Some(if self.leads { known.at(clock_ms) } else { known.without_silence(clock_ms) })
    }

    /// The estimated log time, or the local clock if none was received.
    pub fn now(&self, clock_ms: u64) -> LogTime {
        self.known.map_or(clock_ms, |known| known.at(clock_ms)).max(self.last)
    }

    /// The log time to send to followers; `None` if the leader does not know it yet. Also records that the group had a
    /// leader until now.
    pub fn tell(&mut self, clock_ms: u64) -> Option<LogTime> {
        let log_time = self.led_time(clock_ms)?.max(self.last);
        self.known = Some(Known { log_time, clock_ms });
        Some(log_time)
    }

    /// Records the leader's log time. `None` means that the leader resumes from the newest entry, so an earlier
    /// estimate is discarded. Ignored on a leader, where it can only come from a predecessor.
    pub fn hear(&mut self, log_time: Option<LogTime>, clock_ms: u64) {
        if self.leads {
            return;
        }
        *self = Self { known: log_time.map(|log_time| Known { log_time, clock_ms }), leads: false, last: 0 };
    }

    /// Starts leading from the timestamp of the newest entry. Call it again if a newer entry is applied.
    pub fn begin(&mut self, newest: LogTime, clock_ms: u64, others_vote: bool) {
        let log_time = match self.led_time(clock_ms) {
            Some(log_time) => log_time,
            // After a restart the clock may be wrong, so log time resumes from the newest entry.
            None if others_vote => 0,
            None => clock_ms,
        };
        let log_time = log_time.max(newest);
        *self = Self { known: Some(Known { log_time, clock_ms }), leads: true, last: log_time };
    }

    /// Stops leading.
    pub fn end(&mut self) {
        self.leads = false;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn log_time_continues_regardless_of_the_next_leaders_clock() {
        for clock_ms in [5, 1_000_000, 1_000_000_000] {
            let mut stamps = Stamps::default();
            stamps.hear(Some(500_000), clock_ms);
            let now = clock_ms + 3_000;
            assert_eq!(stamps.now(now), 503_000, "{clock_ms}");
            // Entries proposed before `begin` must not be backdated.
            assert_eq!((stamps.stamp(now), stamps.tell(now)), (500_000, Some(500_000)));
            stamps.begin(499_000, now, true);
            assert_eq!(stamps.stamp(now), 500_000, "the time without a leader does not count");
            let now = now + 10;
            assert_eq!((stamps.stamp(now), stamps.tell(now)), (500_010, Some(500_010)));
            stamps.begin(500_005, now + 5, true);
            assert_eq!(stamps.stamp(now + 5), 500_015, "a leader that has caught up continues");
            stamps.end();
            let now = now + 5 + GRACE_MS + 7;
            assert_eq!(stamps.stamp(now), 500_022);
            stamps.begin(500_010, now, true);
            assert_eq!(stamps.stamp(now), 500_022, "but no more than that");
        }
    }

    #[test]
    fn without_a_received_time_a_leader_resumes_from_the_newest_entry_unless_sole_voter() {
        for (newest, others_vote, after) in [
            (1_000, true, 1_000),
            (2_000_000, true, 2_000_000),
            (1_000, false, 1_000_000),
            (2_000_000, false, 2_000_000),
        ] {
            let mut stamps = Stamps::default();
            assert_eq!((stamps.now(1_000_000), stamps.tell(1_000_000)), (1_000_000, None));
            stamps.begin(newest, 1_000_000, others_vote);
            assert_eq!(stamps.stamp(1_000_000), after, "{newest} {others_vote}");
        }
    }

    #[test]
    fn a_received_time_overrides_the_clock_even_for_a_sole_voter() {
        let mut stamps = Stamps::default();
        stamps.hear(Some(500_000), 9_000_000);
        stamps.begin(499_000, 9_000_100, false);
        assert_eq!(stamps.stamp(9_000_100), 500_000);
        stamps.hear(Some(400_000), 9_000_200);
        assert_eq!(stamps.stamp(9_000_200), 500_100, "the previous leader's log time is ignored");
    }

    #[test]
    fn a_stamp_never_goes_back() {
        let mut stamps = Stamps::default();
        stamps.begin(1_000, 50, false);
        assert_eq!((stamps.stamp(60), stamps.stamp(40), stamps.stamp(61)), (1_010, 1_010, 1_011));
        stamps.end();
        stamps.begin(u64::MAX, 1, false);
        assert_eq!(stamps.stamp(5), u64::MAX);
    }

    /// An event in a three-node group whose nodes do not know the true time.
    #[derive(Clone, Copy, Debug)]
    enum Event {
        Pass(u64),
        /// The leader replicates an entry to this follower.
        Write(usize),
        /// The leader sends a heartbeat to this follower.
        Beat(usize),
        /// A node with the newest entry is elected.
        Elect(usize),
        /// The new leader has read its state.
        Begin,
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            3 => (0..5_000_u64).prop_map(Event::Pass),
            1 => (0..200_000_u64).prop_map(Event::Pass),
            4 => (0..3_usize).prop_map(Event::Write),
            4 => (0..3_usize).prop_map(Event::Beat),
            1 => (0..3_usize).prop_map(Event::Elect),
            2 => Just(Event::Begin),
        ]
    }

    proptest! {
        /// Otherwise a lease could expire early. This holds for any leader and clock skew.
        #[test]
        fn log_time_never_goes_faster_than_time(
            clocks in prop::array::uniform3(0..1_000_000_u64),
            events in prop::collection::vec(event(), 1..60),
        ) {
            let mut nodes = [Stamps::default(); 3];
            let (mut time, mut newest, mut leader, mut written) = (0_u64, 7_000, 0, 0_u64);
            let mut holders = [true; 3];
            nodes[0].begin(newest, clocks[0], true);
            let tell = |nodes: &mut [Stamps; 3], leader: usize, follower: usize, time: u64| {
                let told = nodes[leader].tell(time + clocks[leader]);
                if follower != leader {
                    nodes[follower].hear(told, time + clocks[follower]);
                }
            };
            for event in events {
                match event {
                    Event::Pass(ms) => time += ms,
                    Event::Write(follower) => {
                        let log_time = newest.max(nodes[leader].stamp(time + clocks[leader]));
                        prop_assert!(log_time - newest <= time - written, "{log_time} after {newest}, {} ms later", time - written);
                        (newest, written) = (log_time, time);
                        holders = [false; 3];
                        holders[leader] = true;
                        holders[follower] = true;
                        tell(&mut nodes, leader, follower, time);
                    }
                    Event::Beat(follower) if holders[follower] => tell(&mut nodes, leader, follower, time),
                    Event::Beat(_) => {}
                    Event::Elect(next) if holders[next] && next != leader => {
                        nodes[leader].end();
                        leader = next;
                    }
                    Event::Elect(_) => {}
                    Event::Begin => nodes[leader].begin(newest, time + clocks[leader], true),
                }
            }
        }
    }
}
