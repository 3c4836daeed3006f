//! Finds where a redrive has to start.

use dolomedes_storage::Result;

use super::State;
use crate::{
    command::{MessageId, QueueId},
    machine::{
        records::{Key, Queue},
        tables::Table,
    },
};

/// How many dead letters are in memory at once.
const PAGE: usize = 256;

impl State<'_> {
    /// The first dead letter that a redrive with these filters would requeue. Unlike that command, it reads all of them.
    pub fn first_to_redrive(
        &self,
        id: QueueId,
        key: Option<&[u8]>,
        reason: Option<&str>,
    ) -> Result<Option<MessageId>> {
        let Some(queue) = self.record::<Queue>(&self.tables.of_queue(Table::Queue, id))? else {
            return Ok(None);
        };
        // During a review, a key that is marked as exhausted may have budget again.
        let skips_exhausted = queue.exhausted > 0 && queue.review.is_none();
        let mut after = None;
        loop {
            let letters = self.dead_letters(id, after, PAGE)?;
            let Some(last) = letters.last() else { return Ok(None) };
            after = Some(last.id);
            for letter in letters {
                if key.is_some_and(|key| letter.key != key)
                    || reason.is_some_and(|reason| letter.reason != reason)
                {
                    continue;
                }
                let row = self.tables.of_key(Table::Key, id, &letter.key);
                if !skips_exhausted || self.record::<Key>(&row)?.is_none_or(|key| !key.exhausted) {
                    return Ok(Some(letter.id));
                }
            }
        }
    }
}
