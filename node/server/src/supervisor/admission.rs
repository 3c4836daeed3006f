//! Decides which running jobs a node opens: none that has nothing due for long, and the others by priority and in turns. A core.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::jobs::settings::DEFAULT_PRIORITY;

/// A job sleeps if nothing is due for this long. It is not shorter, because each run logs in and starts new output files.
const MIN_SLEEP: Duration = Duration::from_secs(300);
/// How long that must have been so. The shards of a job are not listed at one moment.
const LINGER: Duration = Duration::from_secs(5);
/// A job is opened this long before it has work.
const LEAD: Duration = Duration::from_secs(2);
/// While others wait, a job makes room if it has nothing due for this long, or has been open for a whole turn.
const MAX_IDLE: Duration = Duration::from_secs(10);
const TURN: Duration = Duration::from_secs(300);

/// Whether a node has a job open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It has nothing due.
    Asleep,
    /// It has no slot, or the node may not crawl it.
    Waiting,
    /// It is open.
    Admitted,
}

/// A running job, with all its shards.
#[derive(Debug)]
pub struct Job {
    /// When it has work in each group that lists it.
    pub due: BTreeMap<u32, Option<Instant>>,
    /// See `--priority`.
    pub priority: u32,
    /// A sink lacks some records. A run that is closing would wait for it, and fetch nothing meanwhile.
    pub is_delivering: bool,
    /// Its run has failed, and is not tried again yet.
    pub is_backing_off: bool,
    /// Why this node may not crawl it.
    pub refusal: Option<String>,
    /// What was decided.
    pub phase: Phase,
    since: Instant,
    /// When it last had something due within [`MIN_SLEEP`].
    busy_at: Instant,
}

impl Job {
    /// A job that was first listed `now`.
    pub fn new(now: Instant) -> Self {
        Self {
            due: BTreeMap::new(),
            priority: DEFAULT_PRIORITY,
            is_delivering: false,
            is_backing_off: false,
            refusal: None,
            phase: Phase::Waiting,
            since: now,
            busy_at: now,
        }
    }

    /// Adds a queue of `group`. A head and one of its shards can be in the same group.
    pub fn note_due(&mut self, group: u32, due_at: Option<Instant>) {
        let earliest = self.due.entry(group).or_default();
        *earliest = earliest.iter().copied().chain(due_at).min();
    }

    pub(super) fn due_at(&self) -> Option<Instant> {
        self.due.values().flatten().min().copied()
    }

    fn is_due_by(&self, time: Instant) -> bool {
        self.due_at().is_some_and(|at| at <= time)
    }

    fn enter(&mut self, phase: Phase, now: Instant) {
        if std::mem::replace(&mut self.phase, phase) != phase {
            self.since = now;
        }
    }

    /// Whether it sleeps, and [`Self::wake_or_sleep`] would not change that.
    pub(super) fn stays_asleep(&self, now: Instant) -> bool {
        self.phase == Phase::Asleep && !self.is_due_by(now + LEAD)
    }

    /// Call it after each listing, and then [`admit`].
    pub fn wake_or_sleep(&mut self, now: Instant) {
        if self.is_due_by(now + MIN_SLEEP) || self.is_delivering {
            self.busy_at = now;
        }
        match self.phase {
            Phase::Asleep if self.is_due_by(now + LEAD) => self.enter(Phase::Waiting, now),
            Phase::Waiting if !self.is_due_by(now + MIN_SLEEP) => self.enter(Phase::Asleep, now),
            Phase::Admitted if now >= self.busy_at + LINGER => self.enter(Phase::Asleep, now),
            _ => {}
        }
    }

    /// The highest go first.
    fn rank(&self, now: Instant) -> impl Ord + use<> {
        let is_admitted = self.phase == Phase::Admitted;
        let has_work = self.is_due_by(now + MAX_IDLE) && !self.is_backing_off;
        let age = now - self.since;
        let has_turn = is_admitted && age < TURN;
        let waited = (!is_admitted).then_some(age);
        (self.refusal.is_none(), has_work, self.priority, has_turn, waited, Reverse(age))
    }
}

/// Admits up to `slots` of the jobs that are awake.
pub fn admit<'a>(jobs: impl Iterator<Item = &'a mut Job>, slots: usize, now: Instant) {
    let mut awake: Vec<&mut Job> = jobs.filter(|job| job.phase != Phase::Asleep).collect();
    awake.sort_by_cached_key(|job| Reverse(job.rank(now)));
    for (place, job) in awake.into_iter().enumerate() {
        job.enter(if place < slots && job.refusal.is_none() { Phase::Admitted } else { Phase::Waiting }, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the one slot changes hands. `script` sets a job up for a second, and returns when it is due.
    fn holders(count: usize, script: fn(usize, u64, &mut Job) -> u64) -> Vec<(u64, Option<usize>)> {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut jobs: Vec<Job> = (0..count).map(|_| Job::new(start)).collect();
        let mut holders = Vec::new();
        for second in 0..1_000 {
            for (number, job) in jobs.iter_mut().enumerate() {
                let due = script(number, second, job);
                job.due.insert(1, Some(at(due)));
                job.wake_or_sleep(at(second));
            }
            admit(jobs.iter_mut(), 1, at(second));
            holders.push((second, jobs.iter().position(|job| job.phase == Phase::Admitted)));
        }
        holders.dedup_by_key(|(_, holder)| *holder);
        holders
    }

    #[test]
    fn a_job_sleeps_through_long_pauses_only() {
        assert_eq!(holders(1, |_, now, _| now.next_multiple_of(200)), [(0, Some(0))]);
        assert_eq!(
            holders(1, |_, now, _| now.next_multiple_of(900)),
            [(0, Some(0)), (5, None), (898, Some(0)), (905, None)]
        );
    }

    #[test]
    fn busy_jobs_take_turns() {
        assert_eq!(holders(3, |_, _, _| 0), [(0, Some(0)), (300, Some(1)), (600, Some(2)), (900, Some(0))]);
    }

    #[test]
    fn a_higher_priority_goes_first_while_it_has_work() {
        let found = holders(2, |number, now, job| {
            job.priority = number as u32;
            if number == 0 || (10..700).contains(&now) { now } else { now + 60 }
        });
        assert_eq!(found, [(0, Some(0)), (10, Some(1)), (700, Some(0))]);
    }

    #[test]
    fn a_job_stays_awake_for_its_sink() {
        let found = holders(1, |_, now, job| {
            job.is_delivering = now <= 100;
            now.next_multiple_of(9_000)
        });
        assert_eq!(found, [(0, Some(0)), (105, None)]);
    }

    #[test]
    fn a_failing_job_makes_room() {
        let found = holders(2, |number, now, job| {
            job.is_backing_off = number == 0 && now >= 7;
            0
        });
        assert_eq!(found, [(0, Some(0)), (7, Some(1))]);
    }
}
