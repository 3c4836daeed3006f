//! Finds the messages of a put that would only be counted as duplicates, so that they need not enter the log.
//!
//! A fingerprint leaves the seen set only while its message is [dependent](Recurring::dependent), so any other is
//! still a duplicate when the put is applied. If a visit raises its rank in between, the put counts as made before that visit.

use dolomedes_storage::{
    Result,
    engine::{Family, Reader},
};

use super::{
    SeenFilter, limits,
    put::is_valid,
    records::{Queue, Record as _, Tracked},
    tables::Table,
};
use crate::command::{NewMessage, QueueId, rounds::Recurring};

/// The value of a seen row whose message no plain payload can change. It saves reading the [`Tracked`] row, and is written only
/// in queues with rounds. Other rows are empty.
pub(super) const FINAL: &[u8] = &[1];

/// The rank of a plain payload.
pub(super) const PLAIN_RANK: u32 = 1;

impl SeenFilter {
    /// The positions of the messages that may be duplicates. Reads no rows.
    pub fn candidates(&self, queue: QueueId, messages: &[NewMessage]) -> Vec<usize> {
        if messages.len() > limits::PUT_MESSAGES {
            return Vec::new();
        }
        let may_be_known = |message: &NewMessage| {
            message.fingerprint.is_some_and(|it| is_valid(message) && self.may_contain(queue, it))
        };
        (0..).zip(messages).filter(|(_, message)| may_be_known(message)).map(|(at, _)| at).collect()
    }

    /// For each message, whether it is among the `candidates` and putting it would change nothing. `reader` may be the live
    /// engine.
    pub fn duplicates(
        &self,
        reader: &dyn Reader,
        queue: QueueId,
        messages: &[NewMessage],
        candidates: &[usize],
    ) -> Result<Vec<bool>> {
        let mut duplicates = vec![false; messages.len()];
        let Some(record) = reader.get(Family::State, &self.tables.of_queue(Table::Queue, queue))? else {
            return Ok(duplicates);
        };
        let has_rounds = Queue::decode(&record)?.rounds.is_some();
        let mut asked: Vec<(u128, usize)> =
            candidates.iter().filter_map(|&at| Some((messages.get(at)?.fingerprint?, at))).collect();
        asked.sort_unstable();
        let rows = asked.iter().map(|&(fingerprint, _)| self.tables.seen(queue, fingerprint));
        let (found, mut unsure) = (read(reader, Family::Seen, rows)?, Vec::new());
        for ((fingerprint, at), value) in asked.into_iter().zip(found) {
            match value {
                None => {}
                Some(_) if !has_rounds => duplicates[at] = true,
                Some(value) if value == FINAL && !Recurring::is_one(&messages[at].payload) => {
                    duplicates[at] = true;
                }
                Some(_) => unsure.push((fingerprint, at)),
            }
        }
        let rows = unsure.iter().map(|&(fingerprint, _)| self.tables.tracked(queue, fingerprint));
        let found = read(reader, Family::State, rows)?;
        for ((_, at), row) in unsure.into_iter().zip(found) {
            // Without that row, the message may have been deleted between the two reads.
            let row = row.map(Tracked::from_row).transpose()?;
            duplicates[at] = row.is_some_and(|row| !changes(&row, &messages[at]));
        }
        Ok(duplicates)
    }
}

fn read(
    reader: &dyn Reader,
    family: Family,
    rows: impl Iterator<Item = Vec<u8>>,
) -> Result<Vec<Option<Vec<u8>>>> {
    let rows: Vec<_> = rows.collect();
    reader.get_many(family, &rows.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

/// Whether putting `message` again may change its row.
fn changes(row: &Tracked, message: &NewMessage) -> bool {
    let hints = Recurring::of(&message.payload);
    let (rank, modified_ms) = hints.map_or((PLAIN_RANK, 0), |hints| (hints.rank, hints.modified_ms));
    row.dependent || row.waits_for_put || (1..row.rank).contains(&rank) || modified_ms > row.modified_ms
}
