//! Moves records from the spool to one `--sink`, on a thread of its own. The next batch is read and decoded while the
//! current one is written.
//!
//! A batch's range is stored before the write and committed after it. After a crash the destination therefore gets the
//! very same batch again, and can recognize or overwrite what it already has.

pub(super) mod batch;
pub(super) mod destination;
pub(super) mod offset;
pub(super) mod progress;

use std::{
    convert::Infallible,
    panic::{AssertUnwindSafe, catch_unwind},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use dolomedes_netproto::backoff::Backoff;
use dolomedes_storage::spool::{SpoolEntry, SpoolHold, SpoolReader};
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use self::{
    batch::{Batch, Rejection, Stream},
    destination::Destination,
    offset::Offset,
};
use super::{Checksums, Progress, files::append::publish, settings::spec::Spec};

const POLL: Duration = Duration::from_millis(50);
const READ_BYTES: usize = 1 << 20;
const BACKOFF: Backoff = Backoff::from_millis(100, 4_000);
const MAX_ERROR_CHARS: usize = 600;

pub(super) struct Pipeline {
    pub spec: Spec,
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
        self,
        spool: SpoolReader,
        cancel: CancellationToken,
    ) -> anyhow::Result<JoinHandle<()>> {
        let (name, progress) = (self.spec.name.clone(), self.progress.clone());
        let run = move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().thread_name("sink").enable_all().build()?;
            let ended = runtime.block_on(cancel.run_until_cancelled(self.run(spool)));
            // A write to a full pipe may never return.
            runtime.shutdown_background();
            ended.transpose()
        };
        let report = move || {
            if let Err(error) =
                catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(anyhow!("internal error")))
            {
                progress.lock().failure = Some(format!("sink {name}: {}", describe(&error)));
            }
        };
        std::thread::Builder::new().name("sink".into()).spawn(report).context("cannot start a sink's thread")
    }

    async fn run(mut self, spool: SpoolReader) -> anyhow::Result<Infallible> {
        let (spec, stream, progress) = (self.spec.clone(), self.stream.clone(), self.progress.clone());
        let reader = Box::new(Reader { spool, spec, stream, progress });
        let state = &self.offset.state;
        let interrupted = (state.begun > state.committed).then_some(state.begun);
        let (mut reader, mut batch) = reader.batch(state.committed + 1, interrupted, None).await?;
        let mut delivered = None;
        loop {
            let last = *batch.range.end();
            let mut next = tokio::spawn(reader.batch(last + 1, None, delivered.take()));
            // Lets the reader start, since a local sink blocks this thread until its write is done.
            tokio::task::yield_now().await;
            if self.offset.state.begun != last {
                self.offset.state.begun = last;
                self.offset.store()?;
            }
            let rejected = self.write(&batch).await?;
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
        let mut shared = self.progress.lock();
        let sink = &mut shared.sinks[self.index];
        sink.altered_cells = self.destination.altered_cells();
        (sink.committed, sink.rejected, sink.error) = (last, self.offset.state.rejected, None);
        Ok(())
    }

    /// Retries a remote sink until it succeeds. A local error ends the run, since a failed fsync cannot be repeated.
    async fn write(&mut self, batch: &Batch) -> anyhow::Result<Vec<Rejection>> {
        let mut backoff = BACKOFF;
        loop {
            match self.destination.write(batch, &mut self.offset).await {
                Err(error) if self.spec.is_remote() => {
                    let error = describe(&error);
                    tracing::warn!(sink = self.spec.name, error, "delivery failed; retrying");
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
                &json!({"sink": self.spec.name, "reason": reason, "record": record}),
            )?;
            lines.push(b'\n');
            self.offset.state.rejected += 1;
        }
        if lines.is_empty() {
            return Ok(None);
        }
        let sink = self.spec.file_stem();
        let name = format!("rejected/{}-{sink}.jsonl", batch.name);
        publish(&self.stream.out, &name, &sink, &lines)?;
        Ok(Some(name))
    }
}

/// One bounded line. Parts of it come from servers.
fn describe(error: &anyhow::Error) -> String {
    let mut messages: Vec<String> = error.chain().map(ToString::to_string).collect();
    messages.dedup_by(|cause, previous| previous.contains(cause.as_str()));
    messages.join(": ").replace(char::is_control, " ").chars().take(MAX_ERROR_CHARS).collect()
}

struct Reader {
    spool: SpoolReader,
    spec: Spec,
    stream: Stream,
    progress: Progress,
}

/// A batch that is still being collected.
#[derive(Default)]
struct Pending {
    first: u64,
    /// Set if the batch repeats an interrupted one.
    last: Option<u64>,
    next: u64,
    entries: Vec<SpoolEntry>,
    bytes: usize,
    since: Option<Instant>,
}

impl Reader {
    /// Collects records from `first` up to `last`, or else until the batch is due. Reading, decoding and freeing the
    /// `delivered` batch happen off the writing thread.
    async fn batch(
        mut self: Box<Self>,
        first: u64,
        last: Option<u64>,
        mut delivered: Option<Batch>,
    ) -> anyhow::Result<(Box<Self>, Batch)> {
        let mut pending = Pending { first, last, next: first, ..Pending::default() };
        loop {
            while pending.since.is_none() && delivered.is_none() && self.progress.lock().decided < first {
                tokio::time::sleep(POLL).await;
            }
            let delivered = delivered.take();
            let step = move || {
                drop(delivered);
                (self.collect(&mut pending), self, pending)
            };
            let batch;
            (batch, self, pending) = tokio::task::spawn_blocking(step).await?;
            match batch? {
                Some(batch) => return Ok((self, batch)),
                None => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Reads the records that are available, and returns the batch if it is due.
    fn collect(&mut self, pending: &mut Pending) -> anyhow::Result<Option<Batch>> {
        let Pending { first, last, next, entries, bytes, since } = pending;
        while last.map_or(*bytes < self.spec.batch_bytes, |last| *next <= last) {
            let (available, wait) = self.progress.lock().available(&self.spec, *first, last.is_some());
            let upto = available.min(last.unwrap_or(u64::MAX));
            let read = self.spool.read(*next, upto, READ_BYTES.min(self.spec.batch_bytes))?;
            if let Some(newest) = read.last() {
                *next = newest.seq + 1;
                *bytes += read.iter().map(|entry| entry.body.len()).sum::<usize>();
                since.get_or_insert_with(Instant::now);
                let shared = self.progress.lock();
                entries.extend(read.into_iter().filter(|entry| !shared.refused.contains(&entry.seq)));
            } else if last.is_none() && since.is_some_and(|since| since.elapsed() >= wait) {
                break;
            } else {
                return Ok(None);
            }
        }
        Batch::decode(*first..=*next - 1, std::mem::take(entries), &self.spool, &self.spec, &self.stream)
            .map(Some)
    }
}
