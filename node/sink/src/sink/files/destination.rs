//! The default files as one destination, which writes each record to all of them and syncs them together.

use std::time::Duration;

use async_trait::async_trait;
use dolomedes_storage::{Error, spool::SpoolReader};

use crate::{
    sink::{
        CommittedOffsets, Record, Result, Sink,
        pipeline::{
            batch::{Batch, Intake, Rejection},
            destination::{Destination, Input},
            offset::Offset,
        },
    },
    totals::Totals,
};

/// Small parts keep little in memory, and large batches need few syncs.
pub(in crate::sink) const INTAKE: Intake = Intake {
    input: Input { records: true, columns: None, warc: false },
    pages: true,
    items: true,
    batch_bytes: 128 << 20,
    interval: Duration::from_secs(1),
    part_bytes: 1 << 20,
};

pub(in crate::sink) struct Files(Vec<Box<dyn Sink>>);

impl Files {
    /// Deactivates the offsets of all other files. Fails if a file has records that the spool never had, or the spool has lost
    /// records that a file still needs.
    pub(in crate::sink) fn new(
        spool: &SpoolReader,
        sinks: Vec<Box<dyn Sink>>,
        offsets: &CommittedOffsets,
    ) -> Result<Self> {
        let (first, last) = (spool.first_seq(), spool.synced_upto());
        for sink in &sinks {
            let (name, delivered) = (sink.name(), sink.delivered_upto());
            if delivered > last || delivered + 1 < first {
                let detail = format!(
                    "the sink {name} has delivered up to record {delivered}, but the spool holds {first} to {last}"
                );
                return Err(Error::corrupt("the data directory", detail).into());
            }
        }

        offsets.deactivate_others(&Vec::from_iter(sinks.iter().map(|sink| sink.name())))?;
        Ok(Self(sinks))
    }

    /// Every record up to this one is durable in every file, or was refused.
    pub(in crate::sink) fn committed(&self) -> u64 {
        self.0.iter().map(|sink| sink.delivered_upto()).min().unwrap_or(0)
    }

    pub(in crate::sink) fn append(&mut self, record: &Record) -> Result<()> {
        // A crash between the syncs of two files leaves one of them ahead.
        for sink in self.0.iter_mut().filter(|sink| record.seq > sink.delivered_upto()) {
            sink.write(record)?;
        }
        Ok(())
    }

    pub(in crate::sink) fn sync(&mut self, upto: u64) -> Result<()> {
        self.0.iter_mut().try_for_each(|sink| sink.sync(upto))
    }
}

#[async_trait]
impl Destination for Files {
    async fn write(&mut self, batch: &Batch, _: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        for record in &batch.records {
            self.append(record)?;
        }
        if !batch.is_partial {
            self.sync(*batch.range.end())?;
        }
        Ok(Vec::new())
    }

    fn totals(&self) -> Totals {
        self.0.iter().find_map(|sink| sink.totals()).unwrap_or_default()
    }

    fn finish(&mut self) -> anyhow::Result<()> {
        Ok(self.0.iter_mut().try_for_each(|sink| sink.finish())?)
    }
}
