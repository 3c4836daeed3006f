//! Moves records from the spool to one `--sink`, on a thread of its own. The next batch is read and decoded while the
//! current one is written.
//!
//! A batch's range is stored before the write and committed after it. After a crash the destination therefore gets the
//! very same batch again, and can recognize or overwrite what it already has.

use std::{
    convert::Infallible,
    panic::{AssertUnwindSafe, catch_unwind},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use dolomedes_storage::spool::{SpoolHold, SpoolReader};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{
    Progress,
    batch::{Batch, Rejection, Stream},
    destination::Destination,
    offset::Offset,
    output::publish,
    spec::Spec,
};

const POLL: Duration = Duration::from_millis(50);
const READ_BYTES: usize = 1 << 20;
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(4);
const MAX_ERROR_CHARS: usize = 600;

pub(super) struct Pipeline {
    pub spec: Spec,
    pub stream: Stream,
    pub destination: Box<dyn Destination>,
    pub offset: Offset,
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
        let mut reader = Reader { spool, spec, stream, progress };
        let state = &self.offset.state;
        let interrupted = (state.begun > state.committed).then_some(state.begun);
        let mut batch = reader.batch(state.committed + 1, interrupted).await?;
        loop {
            let (next, ()) =
                tokio::try_join!(biased; reader.batch(batch.range.end() + 1, None), self.deliver(&batch))?;
            batch = next;
        }
    }

    async fn deliver(&mut self, batch: &Batch) -> anyhow::Result<()> {
        let last = *batch.range.end();
        self.offset.state.begun = last;
        self.offset.store()?;
        let rejected = self.write(batch).await?;
        self.set_aside(batch, &rejected)?;
        self.offset.state.committed = last;
        self.offset.store()?;
        self.hold.release(last)?;
        let mut shared = self.progress.lock();
        let sink = &mut shared.sinks[self.index];
        (sink.committed, sink.rejected, sink.error) = (last, self.offset.state.rejected, None);
        Ok(())
    }

    /// Retries a remote sink until it succeeds. A local error ends the run, since a failed fsync cannot be repeated.
    async fn write(&mut self, batch: &Batch) -> anyhow::Result<Vec<Rejection>> {
        let mut backoff = MIN_BACKOFF;
        loop {
            match self.destination.write(batch, &mut self.offset).await {
                Err(error) if self.spec.is_remote() => {
                    let error = describe(&error);
                    tracing::warn!(sink = self.spec.name, error, "delivery failed; retrying");
                    self.progress.lock().sinks[self.index].error = Some(error);
                }
                result => return result,
            }
            tokio::time::sleep(backoff.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    fn set_aside(&mut self, batch: &Batch, rejected: &[Rejection]) -> anyhow::Result<()> {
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
        if !lines.is_empty() {
            let sink = self.spec.file_stem();
            publish(&self.stream.out, &format!("rejected/{}-{sink}.jsonl", batch.name), &sink, &lines)?;
        }
        Ok(())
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

impl Reader {
    /// Collects records from `first` up to `last`, or else until the batch is due.
    async fn batch(&mut self, first: u64, last: Option<u64>) -> anyhow::Result<Batch> {
        let (mut entries, mut next, mut bytes, mut begun) = (Vec::new(), first, 0, None);
        while last.map_or(bytes < self.spec.batch_bytes, |last| next <= last) {
            let (judged, flush) = {
                let shared = self.progress.lock();
                (shared.judged, shared.flush_upto >= first)
            };
            let upto = judged.min(last.unwrap_or(u64::MAX));
            let read = self.spool.read(next, upto, READ_BYTES.min(self.spec.batch_bytes))?;
            if let Some(newest) = read.last() {
                next = newest.seq + 1;
                bytes += read.iter().map(|entry| entry.body.len()).sum::<usize>();
                begun.get_or_insert_with(Instant::now);
                let shared = self.progress.lock();
                entries.extend(read.into_iter().filter(|entry| !shared.refused.contains(&entry.seq)));
            } else if last.is_none()
                && begun.is_some_and(|begun| flush || begun.elapsed() >= self.spec.interval)
            {
                break;
            } else {
                tokio::time::sleep(POLL).await;
            }
        }
        let (spec, stream) = (self.spec.clone(), self.stream.clone());
        tokio::task::spawn_blocking(move || Batch::decode(first..=next - 1, entries, &spec, &stream)).await?
    }
}
