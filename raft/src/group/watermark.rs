//! Advances the durable watermark ([`dolomedes_storage::watermark`]) to a group's synced log position, so that a store
//! that has lost acknowledged writes is rejected at startup.

use std::{sync::Arc, time::Duration};

use dolomedes_storage::{
    Result,
    log::LogStore,
    watermark::{Position, Watermark},
};
use parking_lot::Mutex;

use super::{format, runtime::blocking};

/// Each update syncs a small file. The loss of writes newer than this is not detected.
const INTERVAL: Duration = Duration::from_secs(10);

/// One group's part of the watermark.
#[derive(Clone)]
pub(super) struct GroupWatermark {
    watermark: Option<Arc<Mutex<Watermark>>>,
    log: LogStore,
    group: u32,
}

impl GroupWatermark {
    /// Checks the log against the watermark.
    ///
    /// # Errors
    /// If the log has lost durable entries.
    pub(super) fn open(watermark: Option<Arc<Mutex<Watermark>>>, log: LogStore, group: u32) -> Result<Self> {
        let mark = Self { watermark, log, group };
        if let Some(watermark) = &mark.watermark {
            watermark.lock().check(group, mark.position()?)?;
        }
        Ok(mark)
    }

    fn position(&self) -> Result<Position> {
        let vote = self.log.read_vote()?.map(|vote| format::decode_vote(&vote)).transpose()?;
        let last = self.log.last_index().or(self.log.purged().map(|(upto, _)| upto));
        Ok(Position {
            term: vote.map_or(0, |vote| vote.leader_id.term),
            log_end: last.map_or(0, |last| last + 1),
        })
    }

    /// The position that the log cannot fall below. A leader may replace the entries of earlier terms, but not those in
    /// front of one of its own.
    fn lasting_position(&self) -> Result<Position> {
        let term = self.position()?.term;
        if let Some((index, entry)) = self.log.last()?
            && format::decode_entry(index, entry)?.log_id.leader_id.term == term
        {
            return Ok(Position { term, log_end: index + 1 });
        }
        Ok(Position { term, log_end: self.log.purged().map_or(0, |(upto, _)| upto + 1) })
    }

    /// Syncs the log and records its position. Blocks.
    pub(super) fn raise(&self) -> Result<()> {
        let Some(watermark) = &self.watermark else { return Ok(()) };
        let position = self.lasting_position()?;
        let lock = || watermark.lock();
        if lock().get(self.group) == Some(position) {
            return Ok(());
        }
        self.log.sync().wait()?;
        lock().record([(self.group, position)])
    }

    /// Advances the watermark periodically.
    pub(super) async fn keep_raised(self) {
        loop {
            let mark = self.clone();
            match blocking(move || mark.raise()).await {
                Ok(Ok(())) => {}
                // Not fatal for the group: the watermark only stays lower than it could be.
                Ok(Err(error)) => tracing::warn!(%error, "cannot advance the durable watermark"),
                Err(_) => return,
            }
            crate::timer::next_tick(INTERVAL).await;
        }
    }
}
