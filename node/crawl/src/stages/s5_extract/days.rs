//! The `today` of rules: the day in UTC on which a round began. A checkpoint keeps it, so that it is the same after
//! midnight, after a restart and on every node.

use dolomedes_options::clock::{Clock, rfc3339_ms};
use dolomedes_raft::{command::reconcile::Survey, group::SubmitError};
use dolomedes_rules::NaiveDate;
use tokio::sync::Mutex;

use crate::frontier::Frontier;

pub(super) struct Days {
    frontier: Frontier,
    checkpoint: String,
    clock: Clock,
    /// The latest round that is known, with its day.
    latest: Mutex<Option<(u64, NaiveDate)>>,
}

impl Days {
    pub(super) fn new(frontier: Frontier, job: &str, clock: Clock) -> Self {
        Self { frontier, checkpoint: format!("job/{job}/today"), clock, latest: Mutex::default() }
    }

    pub(super) async fn current_round(&self) -> anyhow::Result<u64> {
        let surveyed = match self.frontier.poll_survey().await {
            Some(local) if self.latest.lock().await.is_some() => Some(local),
            _ => self.frontier.survey(Survey::default()).await?,
        };
        Ok(surveyed.map_or(0, |it| it.status.round))
    }

    /// A straggler of an earlier round gets the day of the latest.
    pub(super) async fn of_round(&self, round: u64) -> Result<NaiveDate, SubmitError> {
        let mut latest = self.latest.lock().await;
        let mut version = 0;
        loop {
            if let Some((_, day)) = latest.filter(|(known, _)| *known >= round) {
                return Ok(day);
            }
            *latest = self.frontier.checkpoint(&self.checkpoint).await?.and_then(|value| decode(&value));
            if latest.is_some_and(|(known, _)| known >= round) {
                continue;
            }
            let day = rfc3339_ms(self.clock.now_ms());
            let value = format!("{round} {}", day.get(..10).unwrap_or_default());
            // A failed swap tells the version, and the next turn sees whether another node was first.
            version = self
                .frontier
                .swap_checkpoint(&self.checkpoint, version, Some(value.into()))
                .await?
                .unwrap_or(0);
        }
    }
}

fn decode(value: &[u8]) -> Option<(u64, NaiveDate)> {
    let (round, day) = str::from_utf8(value).ok()?.split_once(' ')?;
    Some((round.parse().ok()?, day.parse().ok()?))
}
