//! Moves records from the spool to one destination, on a thread of its own. The next batch is read and decoded while the
//! current one is written.
//!
//! A batch's range is stored before the write and committed after it. After a crash the destination therefore gets the
//! very same batch again, and can recognize or overwrite what it already has.

pub(super) mod batch;
pub(super) mod destination;
pub(super) mod offset;
pub(super) mod progress;
mod reader;

use std::{
    convert::Infallible,
    panic::{AssertUnwindSafe, catch_unwind},
    thread::JoinHandle,
};

use anyhow::{Context as _, anyhow};
use dolomedes_netproto::backoff::Backoff;
use dolomedes_storage::spool::{SpoolHold, SpoolReader};
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use self::{
    batch::{Batch, Intake, Rejection, Stream},
    destination::Destination,
    offset::Offset,
    progress::FILES,
    reader::{Pending, Reader},
};
use super::{Checksums, Progress, files::append::publish};

const BACKOFF: Backoff = Backoff::from_millis(100, 4_000);
const MAX_ERROR_CHARS: usize = 600;

pub(super) struct Pipeline {
    pub intake: Intake,
    /// Names the files of its rejected lines.
    pub file_stem: String,
    pub stream: Stream,
    pub destination: Box<dyn Destination>,
    pub offset: Offset,
    pub checksums: Option<Checksums>,
    pub hold: SpoolHold,
    pub progress: Progress,
    /// The sink's position in `progress`.
    pub index: usize,
}

impl Pipeline {
    /// Delivers until `cancel` is cancelled, which is as safe as a crash.
    pub(super) fn spawn(
        mut self,
        spool: SpoolReader,
        cancel: CancellationToken,
    ) -> anyhow::Result<JoinHandle<()>> {
        let (progress, index) = (self.progress.clone(), self.index);
        let run = move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().thread_name("sink").enable_all().build()?;
            let ended = runtime.block_on(async move {
                cancel.run_until_cancelled(self.run(spool)).await.transpose()?;
                let is_finished = self.progress.lock().is_finished;
                if is_finished { self.destination.finish() } else { Ok(()) }
            });
            // A write to a full pipe may never return.
            runtime.shutdown_background();
            ended
        };
        let report = move || {
            let ended =
                catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(anyhow!("internal error")));
            progress.update(index, |sink| {
                let prefix = if index == FILES { String::new() } else { format!("sink {}: ", sink.name) };
                sink.failure = ended.err().map(|error| prefix + &describe(&error));
                sink.has_stopped = true;
            });
        };
        std::thread::Builder::new().name("sink".into()).spawn(report).context("cannot start a sink's thread")
    }

    async fn run(&mut self, spool: SpoolReader) -> anyhow::Result<Infallible> {
        let state = &self.offset.state;
        let interrupted = (state.begun > state.committed).then_some(state.begun);
        let reader = Box::new(Reader {
            spool,
            intake: self.intake.clone(),
            stream: self.stream.clone(),
            progress: self.progress.clone(),
            index: self.index,
            pending: Pending::new(state.committed + 1, interrupted),
        });
        let (mut reader, mut batch) = reader.batch(None).await?;
        let mut delivered = None;
        loop {
            let last = *batch.range.end();
            let mut next = tokio::spawn(reader.batch(delivered.take()));
            // Lets the reader start, since a local sink blocks this thread until its write is done.
            tokio::task::yield_now().await;
            if self.offset.state.begun != last {
                self.offset.state.begun = last;
                self.offset.store()?;
            }
            let rejected = self.write(&batch).await?;
            if batch.is_partial {
                delivered = Some(batch);
                (reader, batch) = next.await??;
                continue;
            }

            let mut files = self.destination.files_of(&batch);
            files.extend(self.set_aside(&batch, &rejected)?);
            (reader, batch) = if let Some(ready) = (&mut next).now_or_never() {
                // Under load, one write of the offset commits this batch and begins the next.
                let (reader, following) = ready??;
                self.offset.state.begun = *following.range.end();
                self.commit(last, &files)?;
                delivered = Some(batch);
                (reader, following)
            } else {
                self.commit(last, &files)?;
                drop(batch);
                next.await??
            };
        }
    }

    fn commit(&mut self, last: u64, files: &[String]) -> anyhow::Result<()> {
        self.offset.state.committed = last;
        self.offset.store()?;
        if let Some(checksums) = &self.checksums {
            checksums.add_batch(&self.offset, files)?;
        }
        self.hold.release(last)?;
        self.progress.update(self.index, |sink| {
            (sink.altered_cells, sink.totals) = (self.destination.altered_cells(), self.destination.totals());
            (sink.committed, sink.rejected, sink.error) = (last, self.offset.state.rejected, None);
        });
        Ok(())
    }

    /// Retries a remote sink until it succeeds. A local error ends the run, since a failed fsync cannot be repeated.
    async fn write(&mut self, batch: &Batch) -> anyhow::Result<Vec<Rejection>> {
        let is_remote = self.progress.lock().sinks[self.index].remote;
        let mut backoff = BACKOFF;
        loop {
            match self.destination.write(batch, &mut self.offset).await {
                Err(error) if is_remote => {
                    let error = describe(&error);
                    tracing::warn!(sink = self.offset.state.name, error, "delivery failed; retrying");
                    self.progress.lock().sinks[self.index].error = Some(error);
                }
                result => return result,
            }
            tokio::time::sleep(backoff.next_delay().mul_f64(0.5 + fastrand::f64() / 2.0)).await;
        }
    }

    /// Returns the file that has the rejected lines, if there are any.
    fn set_aside(&mut self, batch: &Batch, rejected: &[Rejection]) -> anyhow::Result<Option<String>> {
        let mut lines = Vec::new();
        for Rejection { line, reason } in batch.rejected.iter().chain(rejected) {
            let record: Value =
                serde_json::from_slice(line).unwrap_or_else(|_| String::from_utf8_lossy(line).into());
            serde_json::to_writer(
                &mut lines,
                &json!({"sink": self.offset.state.name, "reason": reason, "record": record}),
            )?;
            lines.push(b'\n');
            self.offset.state.rejected += 1;
        }
        if lines.is_empty() {
            return Ok(None);
        }
        let sink = &self.file_stem;
        let name = format!("rejected/{}-{sink}.jsonl", batch.name);
        publish(&self.stream.out, &name, sink, &lines)?;
        Ok(Some(name))
    }
}

/// One bounded line. Parts of it come from servers.
fn describe(error: &anyhow::Error) -> String {
    let mut messages: Vec<String> = error.chain().map(ToString::to_string).collect();
    messages.dedup_by(|cause, previous| previous.contains(cause.as_str()));
    messages.join(": ").replace(char::is_control, " ").chars().take(MAX_ERROR_CHARS).collect()
}
