//! The jobs whose turn in a pass has failed for a cause that should pass, such as an election. A core.
//!
//! Such a failure ends the pass, because the group's other jobs would probably wait as long. In case the cause is that job's own,
//! it goes last in the next pass.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::jobs::JobId;

/// No election takes this long.
const MAX_UNREPORTED: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Stalls(BTreeMap<JobId, Stall>);

struct Stall {
    first: Instant,
    last: Instant,
}

impl Stalls {
    /// The key that sorts jobs into the order of a pass.
    pub(super) fn rank(&self, job: JobId) -> Option<Instant> {
        self.0.get(&job).map(|stall| stall.last)
    }

    /// Returns whether the job has been failing for so long that the operator should know.
    pub(super) fn add(&mut self, job: JobId, now: Instant) -> bool {
        let stall = self.0.entry(job).or_insert(Stall { first: now, last: now });
        stall.last = now;
        now >= stall.first + MAX_UNREPORTED
    }

    pub(super) fn remove(&mut self, job: JobId) {
        self.0.remove(&job);
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&JobId) -> bool) {
        self.0.retain(|job, _| exists(job));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_that_keep_failing_hold_up_no_others_and_are_reported() {
        let (mut stalls, start) = (Stalls::default(), Instant::now());
        let (mut followed, mut reported) = (Vec::new(), BTreeMap::new());
        for second in 0..70 {
            let mut jobs = [(1, 1), (1, 2), (1, 3), (1, 4)];
            jobs.sort_by_key(|job| stalls.rank(*job));
            for job in jobs {
                let fails = matches!(job.1, 1 | 3) || (job.1, second) == (4, 10);
                if fails {
                    if stalls.add(job, start + Duration::from_secs(second)) {
                        reported.entry(job.1).or_insert(second);
                    }
                    break;
                }
                stalls.remove(job);
                followed.push((job.1, second));
            }
        }

        assert!((13..70).all(|second| followed.contains(&(2, second)) && followed.contains(&(4, second))));
        assert_eq!(Vec::from_iter(reported.keys().copied()), [1, 3]);
        assert!(reported.values().all(|second| (60..64).contains(second)), "{reported:?}");
    }
}
