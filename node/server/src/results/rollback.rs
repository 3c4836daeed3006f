//! Detects a part whose files do not match the frontier, as after a lost directory or an old disk image.

use dolomedes_sink::sink::SinkError;
use dolomedes_storage::{
    Error,
    spool::{Spool, SpoolOptions},
};

use super::Store;
use crate::jobs::{Part, worker};

#[derive(Debug, thiserror::Error)]
#[error(
    "this node's files of the job are lost, damaged or from another time: {0}; replace the node with `dolomedes cluster remove`"
)]
pub(crate) struct RolledBack(String);

impl Store {
    /// The part must not be running. It passes if the frontier cannot be read.
    pub(crate) async fn check_spool(&self, job: &str, part: Part) -> Result<(), RolledBack> {
        let Ok(consumer) = self.node.consumer(part.job.0, worker(part.origin, part.job)).await else {
            return Ok(());
        };
        let committed = consumer.map_or(0, |consumer| consumer.judged_upto);
        let dir = self.place(job, part).join("spool");
        let open =
            move || dir.exists().then(|| Spool::open(&dir, SpoolOptions::default()).map(|(_, found)| found));
        let held = match tokio::task::spawn_blocking(open).await {
            Ok(None) => 0..=0,
            Ok(Some(Ok(found))) => found.first_seq.saturating_sub(1)..=found.last_seq,
            Ok(Some(Err(error @ Error::Corrupt { .. }))) => return Err(RolledBack(error.to_string())),
            _ => return Ok(()),
        };
        if held.contains(&committed) {
            return Ok(());
        }
        Err(RolledBack(format!("the cluster knows of {committed} records, but the spool of {}", held.end())))
    }

    /// The cause of a failed run. Output files that do not match their offsets may be repaired before the next.
    pub(crate) async fn diagnose(&self, job: &str, part: Part, error: anyhow::Error) -> anyhow::Error {
        if error.is::<SinkError>() {
            self.suspect(&part.id(job));
        }
        self.check_spool(job, part).await.map_or_else(anyhow::Error::new, |()| error)
    }
}
