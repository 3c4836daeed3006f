//! What the gauges say about the rounds of one job. A core.

use std::time::Duration;

use dolomedes_raft::command::QueueState;
use tokio::time::Instant;

use super::record::Observed;

/// How often the results of a job that does not change are checked again. A node may have gone down since.
const CHECK_INTERVAL: Duration = Duration::from_secs(45);

/// What the alerts need to know about a round.
#[derive(Clone, Copy)]
pub(crate) struct Verdict {
    pub is_incomplete: bool,
    /// When the oldest hold of a site began, in Unix milliseconds.
    pub held_since_ms: Option<u64>,
}

#[derive(Clone)]
pub(crate) struct RoundWatch {
    pub job: String,
    /// The verdict on the last round that has ended.
    pub verdict: Option<Verdict>,
    /// Whether a scheduled round is due and has not started, or was skipped.
    pub is_late: bool,
    last: Observed,
    moved_at: Instant,
    checked_at: Option<Instant>,
    is_continuous: bool,
}

impl RoundWatch {
    pub(super) fn new(job: &str, last: Observed, now: Instant) -> Self {
        Self {
            job: job.to_owned(),
            verdict: None,
            is_late: false,
            last,
            moved_at: now,
            checked_at: None,
            is_continuous: false,
        }
    }

    /// Returns whether it is time to check the job's results. Those of a job without further rounds need no alert.
    pub(super) fn observe(
        &mut self,
        job: Observed,
        is_scheduled: bool,
        is_continuous: bool,
        now: Instant,
    ) -> bool {
        let last = std::mem::replace(&mut self.last, job);
        self.is_continuous = is_continuous;
        if (last.state, last.progress, last.refreshes) != (job.state, job.progress, job.refreshes) {
            self.moved_at = now;
            self.checked_at.take_if(|_| !is_continuous);
        }
        if job.state == QueueState::Cancelled {
            self.verdict = None;
            return false;
        }

        let has_verdict = job.has_ended() && (is_scheduled || job.refreshes > 0);
        let is_due =
            (has_verdict || is_continuous) && self.checked_at.is_none_or(|at| now >= at + CHECK_INTERVAL);
        if is_due {
            self.checked_at = Some(now);
        }
        is_due
    }

    /// How long a round has been running without finishing a URL.
    pub(crate) fn stalled(&self, now: Instant) -> Duration {
        if self.last.state != QueueState::Running || self.is_continuous {
            return Duration::ZERO;
        }
        now.saturating_duration_since(self.moved_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_checked_at_its_end_and_stalls_only_while_it_runs() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let job = |state, progress| Observed { queue: 1, state, refreshes: 1, progress, is_open: true };
        let mut watch = RoundWatch::new("shop", job(QueueState::Running, 0), start);
        for (seconds, state, progress, is_due, stalled) in [
            (10, QueueState::Running, 0, false, 10),
            (20, QueueState::Running, 1, false, 0),
            (90, QueueState::Running, 1, false, 70),
            (95, QueueState::Finished, 2, true, 0),
            (99, QueueState::Finished, 2, false, 0),
            (155, QueueState::Finished, 2, true, 0),
            (999, QueueState::Paused, 2, false, 0),
        ] {
            assert_eq!(watch.observe(job(state, progress), true, false, at(seconds)), is_due, "{seconds}");
            assert_eq!(watch.stalled(at(seconds)).as_secs(), stalled, "{seconds}");
        }
    }
}
