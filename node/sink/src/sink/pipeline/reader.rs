//! Collects the decided records of the spool into the batches of one pipeline.

use std::time::{Duration, Instant};

use dolomedes_storage::{
    Error,
    spool::{SpoolEntry, SpoolReader},
};

use super::{
    batch::{Batch, Intake, Stream},
    progress::Progress,
};

/// How often a batch that is not due yet takes in new records.
const POLL: Duration = Duration::from_millis(50);
const READ_BYTES: usize = 1 << 20;

pub(super) struct Reader {
    pub spool: SpoolReader,
    pub intake: Intake,
    pub stream: Stream,
    pub progress: Progress,
    /// The sink's position in `progress`.
    pub index: usize,
    pub pending: Pending,
}

/// A batch that is still being collected.
#[derive(Default)]
pub(super) struct Pending {
    first: u64,
    /// Set if the batch repeats an interrupted one.
    last: Option<u64>,
    next: u64,
    /// The records that have not been handed over in a part.
    entries: Vec<SpoolEntry>,
    part_bytes: usize,
    bytes: usize,
    since: Option<Instant>,
}

impl Pending {
    pub(super) fn new(first: u64, last: Option<u64>) -> Self {
        Self { first, last, next: first, ..Self::default() }
    }
}

impl Reader {
    /// The next batch, or part of one. Reading, decoding and freeing the `delivered` batch happen off the writing thread.
    pub(super) async fn batch(
        mut self: Box<Self>,
        mut delivered: Option<Batch>,
    ) -> anyhow::Result<(Box<Self>, Batch)> {
        let progress = self.progress.clone();
        loop {
            if self.pending.since.is_none() && delivered.is_none() {
                let first = self.pending.first;
                progress.until(|shared| shared.decided >= first).await;
            }

            let (flushed, delivered) = (progress.lock().flush_upto, delivered.take());
            let step = move || {
                drop(delivered);
                (self.collect(), self)
            };
            let batch;
            (batch, self) = tokio::task::spawn_blocking(step).await?;
            if let Some(batch) = batch? {
                return Ok((self, batch));
            }
            let _ = tokio::time::timeout(POLL, progress.until(|shared| shared.flush_upto > flushed)).await;
        }
    }

    /// Reads the records that are available, and returns the batch or a part of it if that is due.
    fn collect(&mut self) -> anyhow::Result<Option<Batch>> {
        let Pending { first, last, next, entries, part_bytes, bytes, since } = &mut self.pending;
        let intake = &self.intake;
        let mut is_partial = false;
        while last.map_or(*bytes < intake.batch_bytes, |last| *next <= last) {
            if *part_bytes >= intake.part_bytes {
                is_partial = since.is_some_and(|since| since.elapsed() < intake.interval);
                break;
            }

            let (available, wait) =
                self.progress.lock().available(self.index, intake.interval, *first, last.is_some());
            let upto = available.min(last.unwrap_or(u64::MAX));
            let read = self.spool.read(*next, upto, READ_BYTES.min(intake.batch_bytes))?;
            if let Some(newest) = read.last() {
                let size = read.iter().map(|entry| entry.body.len()).sum::<usize>();
                (*next, *bytes, *part_bytes) = (newest.seq + 1, *bytes + size, *part_bytes + size);
                since.get_or_insert_with(Instant::now);
                let shared = self.progress.lock();
                entries.extend(read.into_iter().filter(|entry| !shared.refused.contains(&entry.seq)));
            } else if *next <= upto {
                let detail = format!("record {next} was decided, but the spool does not have it");
                return Err(Error::corrupt("the data directory", detail).into());
            } else if last.is_none() && since.is_some_and(|since| since.elapsed() >= wait) {
                break;
            } else {
                return Ok(None);
            }
        }

        let (range, entries) = (*first..=*next - 1, std::mem::take(entries));
        *part_bytes = 0;
        if !is_partial {
            self.pending = Pending::new(*next, None);
        }
        Ok(Some(Batch { is_partial, ..Batch::decode(range, entries, &self.spool, intake, &self.stream)? }))
    }
}
