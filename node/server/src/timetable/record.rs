//! The stored times of one job, how they follow its state, and when a round or its deletion is due. A core.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{command::QueueState, machine::read::QueueInfo};

use crate::jobs::Settings;

/// A clock that has gone back further was wrong. After a smaller step, a time that has just passed must not come again.
const MAX_CLOCK_STEP_MS: u64 = 3_600_000;

/// What a listing says about a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observed {
    pub queue: u64,
    pub state: QueueState,
    pub refreshes: u64,
    /// Changes when a URL is visited or comes due.
    pub progress: u64,
    /// Some node crawls it.
    pub is_open: bool,
}

impl Observed {
    pub(super) fn of(info: &QueueInfo, refreshes: u64, is_admitted: bool) -> Self {
        let counters = &info.counters;
        let progress = counters.units.wrapping_add(counters.done).wrapping_add(counters.dead);
        Self {
            queue: info.id,
            state: info.state,
            refreshes,
            progress,
            is_open: counters.leased > 0 || is_admitted && info.state == QueueState::Running,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        !matches!(self.state, QueueState::Running | QueueState::Paused)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub wall_ms: u64,
    /// Of group 0. Expiry counts in log time, so that a wrong clock deletes nothing.
    pub log_ms: u64,
    /// Identifies the cluster, which a restored backup is not the same as.
    pub cluster: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Refresh,
    Delete,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    /// An earlier job may have had the same name.
    #[prost(uint64, tag = "1")]
    queue: u64,
    /// Identifies the round that the next four fields describe.
    #[prost(uint64, tag = "2")]
    refreshes: u64,
    #[prost(bool, tag = "3")]
    has_started: bool,
    #[prost(bool, tag = "4")]
    has_ended: bool,
    #[prost(uint64, optional, tag = "5")]
    started_ms: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    ended_ms: Option<u64>,
    /// [`Observed::progress`] at the last end.
    #[prost(uint64, tag = "7")]
    progress: u64,
    #[prost(message, optional, tag = "8")]
    plan: Option<Plan>,
    #[prost(message, optional, tag = "9")]
    countdown: Option<Countdown>,
    /// The round has ended at least once. It runs again for new seeds, or for pages that were lost with a node.
    #[prost(bool, tag = "10")]
    has_ever_ended: bool,
}

/// The state of `--schedule`.
#[derive(Clone, PartialEq, prost::Message)]
struct Plan {
    #[prost(string, tag = "1")]
    cron: String,
    /// The first time of `cron` after `made_ms`.
    #[prost(uint64, optional, tag = "2")]
    next_ms: Option<u64>,
    #[prost(uint64, tag = "3")]
    made_ms: u64,
    /// A round is due. This is stored before the round starts, and ends when the job has one more refresh, so a new leader
    /// neither skips nor repeats it.
    #[prost(bool, tag = "4")]
    is_due: bool,
    /// Times that came during the latest round.
    #[prost(uint64, tag = "5")]
    skipped: u64,
}

/// The state of `--expire-after`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Countdown {
    #[prost(uint64, tag = "1")]
    after_ms: u64,
    #[prost(uint64, tag = "2")]
    from_log_ms: u64,
    #[prost(fixed64, tag = "3")]
    cluster: u64,
}

impl Countdown {
    fn left_ms(&self, now: Now) -> u64 {
        self.after_ms.saturating_sub(now.log_ms.saturating_sub(self.from_log_ms))
    }
}

impl Record {
    /// The record as it should be now.
    pub(super) fn advanced(&self, job: &Observed, settings: &Settings, now: Now) -> Self {
        let mut next = self.clone();
        if next.queue != job.queue {
            next = Self { queue: job.queue, refreshes: job.refreshes, ..Self::default() };
            if settings.created_ms.is_none() {
                // What it did before the upgrade has no time.
                next.has_started = true;
                next.has_ended = job.has_ended();
                next.progress = job.progress;
            }
        }
        next.follow_state(job, now);
        next.follow_schedule(job, settings, now);
        next.follow_expiry(job, settings, now);
        next
    }

    fn follow_state(&mut self, job: &Observed, now: Now) {
        let has_moved = job.progress != self.progress;
        let is_refreshed = job.refreshes != self.refreshes;
        if is_refreshed {
            self.refreshes = job.refreshes;
            self.has_started = false;
            self.has_ever_ended = false;
            self.started_ms = None;
            if let Some(plan) = &mut self.plan {
                plan.is_due = false;
                plan.skipped = 0;
            }
        }
        if is_refreshed || has_moved || job.state == QueueState::Running {
            self.has_ended = false;
            self.ended_ms = None;
            self.countdown = None;
        }
        let is_finished = job.has_ended() && job.state != QueueState::Cancelled;
        if !self.has_started && (has_moved || job.is_open || is_finished) {
            self.has_started = true;
            self.started_ms = Some(now.wall_ms);
        }
        if job.has_ended() && !self.has_ended {
            self.has_ended = true;
            self.ended_ms = Some(now.wall_ms);
            self.progress = job.progress;
        }
        self.has_ever_ended |= job.has_ended();
    }

    fn follow_schedule(&mut self, job: &Observed, settings: &Settings, now: Now) {
        let Some(cron) = settings.cron.as_ref().filter(|_| job.state != QueueState::Cancelled) else {
            self.plan = None;
            return;
        };
        let text = cron.to_string();
        let is_new = self.plan.as_ref().is_none_or(|plan| plan.cron != text);
        if is_new {
            self.plan = Some(Plan { cron: text, ..Plan::default() });
        }
        let Some(plan) = &mut self.plan else { return };
        let has_come = plan.next_ms.is_some_and(|at| at <= now.wall_ms);
        if has_come && job.state != QueueState::Paused {
            let is_overrun = job.state == QueueState::Running && (plan.is_due || !self.has_ever_ended);
            plan.skipped += u64::from(is_overrun);
            plan.is_due |= !is_overrun;
        }
        if is_new || has_come || plan.made_ms > now.wall_ms.saturating_add(MAX_CLOCK_STEP_MS) {
            plan.next_ms = cron.next_after(now.wall_ms);
            plan.made_ms = now.wall_ms;
        }
    }

    /// A new value, or a restore, gets the whole time again.
    fn follow_expiry(&mut self, job: &Observed, settings: &Settings, now: Now) {
        let Some(after_ms) = settings.expire_after_ms.filter(|_| job.has_ended()) else {
            self.countdown = None;
            return;
        };
        if self.countdown.is_none_or(|it| it.after_ms != after_ms || it.cluster != now.cluster) {
            self.countdown = Some(Countdown { after_ms, from_log_ms: now.log_ms, cluster: now.cluster });
        }
    }

    /// What to do once this record is stored.
    pub(super) fn action(&self, job: &Observed, now: Now) -> Option<Action> {
        if job.has_ended() && self.plan.as_ref().is_some_and(|plan| plan.is_due) {
            return Some(Action::Refresh);
        }
        self.countdown.is_some_and(|it| it.left_ms(now) == 0).then_some(Action::Delete)
    }

    /// How long it stays as it is, unless the job changes.
    pub(super) fn quiet_ms(&self, now: Now) -> u64 {
        let to_round =
            self.plan.as_ref().and_then(|plan| plan.next_ms).map(|at| at.saturating_sub(now.wall_ms));
        let to_expiry = self.countdown.map(|it| it.left_ms(now));
        to_round.into_iter().chain(to_expiry).min().unwrap_or(u64::MAX)
    }

    /// Whether a round of the schedule has not started at its time.
    pub(super) fn is_late(&self, job: &Observed) -> bool {
        let is_overrun = job.state == QueueState::Running && self.skipped_rounds() > 0;
        is_overrun || (job.state != QueueState::Paused && self.plan.as_ref().is_some_and(|plan| plan.is_due))
    }

    pub(super) fn skipped_rounds(&self) -> u64 {
        self.plan.as_ref().map_or(0, |plan| plan.skipped)
    }

    pub(super) fn times(&self, name: &str, settings: &Settings, now: Now) -> v1::JobTimes {
        v1::JobTimes {
            name: name.to_owned(),
            created_ms: settings.created_ms,
            started_ms: self.started_ms,
            ended_ms: self.ended_ms,
            next_round_ms: self.plan.as_ref().and_then(|plan| plan.next_ms),
            skipped_rounds: self.skipped_rounds(),
            expires_ms: self.countdown.map(|it| now.wall_ms.saturating_add(it.left_ms(now))),
        }
    }
}

#[cfg(test)]
mod tests {
    use QueueState::{Cancelled, Finished, Paused, Running};
    use dolomedes_options::Cron;

    use super::*;

    const MINUTE: u64 = 60_000;

    struct World {
        job: Observed,
        settings: Settings,
        now: Now,
        record: Record,
    }

    impl World {
        fn new() -> Self {
            Self {
                job: Observed { queue: 7, state: Running, refreshes: 0, progress: 0, is_open: false },
                settings: Settings { created_ms: Some(0), ..Settings::of(None) },
                now: Now { wall_ms: 0, log_ms: 0, cluster: 1 },
                record: Record::default(),
            }
        }

        fn hourly() -> Self {
            let mut world = Self::new();
            world.settings.cron = Some(Cron::parse("@hourly", "UTC").unwrap());
            world
        }

        fn at(&mut self, minute: u64, state: QueueState) -> Option<Action> {
            self.now.log_ms = minute * MINUTE;
            self.with_clock(minute, state)
        }

        /// Moves only the wall clock.
        fn with_clock(&mut self, minute: u64, state: QueueState) -> Option<Action> {
            self.now.wall_ms = minute * MINUTE;
            self.job.state = state;
            self.record = self.record.advanced(&self.job, &self.settings, self.now);
            assert_eq!(
                self.record.advanced(&self.job, &self.settings, self.now),
                self.record,
                "one write is enough"
            );
            self.record.action(&self.job, self.now)
        }

        fn span(&self) -> [Option<u64>; 2] {
            [self.record.started_ms, self.record.ended_ms].map(|time| time.map(|ms| ms / MINUTE))
        }
    }

    #[test]
    fn the_times_are_those_of_the_latest_round() {
        let mut world = World::new();
        for (minute, state, refreshes, progress, span) in [
            (1, Running, 0, 0, [None, None]),
            (2, Running, 0, 1, [Some(2), None]),
            (3, Finished, 0, 5, [Some(2), Some(3)]),
            (4, Paused, 0, 5, [Some(2), Some(3)]),
            // Added seeds, which were crawled between two looks.
            (5, Finished, 0, 6, [Some(2), Some(5)]),
            (6, Running, 1, 6, [None, None]),
            (7, Running, 1, 3, [Some(7), None]),
            (8, Finished, 1, 6, [Some(7), Some(8)]),
            (9, Finished, 2, 6, [Some(9), Some(9)]),
            (10, Cancelled, 3, 6, [None, Some(10)]),
        ] {
            world.job = Observed { refreshes, progress, ..world.job };
            assert_eq!((world.at(minute, state), world.span()), (None, span), "minute {minute}");
        }
        world.job = Observed { queue: 8, refreshes: 0, progress: 0, ..world.job };
        world.at(11, Running);
        assert_eq!(world.span(), [None, None]);
    }

    #[test]
    fn a_job_from_an_earlier_release_gets_no_invented_times() {
        let mut world = World::new();
        world.settings.created_ms = None;
        world.job.progress = 5;
        world.at(1, Finished);
        assert_eq!(world.span(), [None, None]);
    }

    #[test]
    fn a_round_is_due_until_it_has_started_and_once_after_an_outage() {
        let mut world = World::hourly();
        for (minute, state, refreshes, is_due, skipped) in [
            (1, Running, 0, false, 0),
            (59, Finished, 0, false, 0),
            (60, Finished, 0, true, 0),
            (61, Finished, 0, true, 0),
            (62, Finished, 1, false, 0),
            (500, Finished, 1, true, 0),
            (501, Running, 2, false, 0),
            (540, Running, 2, false, 1),
            (541, Finished, 2, false, 1),
            (600, Paused, 2, false, 1),
            (601, Finished, 2, false, 1),
            (660, Finished, 2, true, 1),
            (661, Running, 3, false, 0),
            (662, Finished, 3, false, 0),
            // A restored backup fetches its pages again, and then catches up.
            (900, Running, 3, false, 0),
            (901, Finished, 3, true, 0),
            (960, Cancelled, 3, false, 0),
        ] {
            world.job.refreshes = refreshes;
            let found = (world.at(minute, state), world.record.skipped_rounds());
            assert_eq!(found, (is_due.then_some(Action::Refresh), skipped), "minute {minute}");
        }
    }

    #[test]
    fn a_clock_that_goes_back_neither_repeats_a_round_nor_stops_the_schedule() {
        let mut world = World::hourly();
        for (minute, is_due) in
            [(1, false), (60, true), (59, false), (60, false), (900_000, true), (70, false), (120, true)]
        {
            assert_eq!(world.with_clock(minute, Finished).is_some(), is_due, "minute {minute}");
            world.job.refreshes += u64::from(is_due);
        }
    }

    #[test]
    fn a_job_expires_only_after_the_whole_time() {
        let restarts: [fn(&mut World); 5] = [
            |world| world.job.progress += 1,
            |world| world.job.refreshes += 1,
            |world| world.now.cluster += 1,
            |world| world.settings.expire_after_ms = Some(10 * MINUTE - 1),
            |world| assert_eq!(world.at(110, Paused), None),
        ];
        let mut world = World::new();
        assert_eq!((world.at(1, Finished), world.at(90, Finished)), (None, None));
        for restart in restarts {
            let mut world = World::new();
            world.settings.expire_after_ms = Some(10 * MINUTE);
            assert_eq!((world.at(1, Running), world.at(100, Finished)), (None, None));
            assert_eq!(world.with_clock(900_000, Finished), None);
            assert_eq!(world.at(110, Finished), Some(Action::Delete));
            restart(&mut world);
            assert_eq!((world.at(110, Finished), world.at(119, Finished)), (None, None));
            assert_eq!(world.at(120, Finished), Some(Action::Delete));
        }
    }
}
