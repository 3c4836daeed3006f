//! All sinks of a job on one node: the default files, and a pipeline for each `--sink`.

use std::{path::PathBuf, thread::JoinHandle};

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_storage::spool::{Spool, SpoolOptions};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{
    Catalog, Checksums, CommittedOffsets, Delivery, DeliveryHandle, DeliveryOptions, Progress, Sink,
    SinkConfig, SinkSettings,
    files::append,
    heal::Healer,
    ownership::owner,
    pipeline::{
        Pipeline,
        batch::Stream,
        offset::{Offset, State},
        progress::{Boundary, SinkProgress},
    },
    settings::check,
};
use crate::totals::Totals;

/// The job and node that produce the records.
pub struct Origin {
    /// The job's name.
    pub job: String,
    /// Tells the job from others of its name.
    pub id: u32,
    /// `JOB-nNODE` in a cluster.
    pub node: Option<String>,
    /// The directory of the spool.
    pub spool: PathBuf,
    /// In a cluster.
    pub checksums: Option<Checksums>,
}

/// Dropping it stops all delivery, as a crash would.
pub struct Outputs {
    /// How far each sink has come.
    pub progress: Progress,
    /// The sinks that are new or take more in this run, and lack the records of earlier ones.
    pub late: Vec<String>,
    /// Whether one of those has tables that a reconciliation fills.
    pub has_new_table: bool,
    healer: Healer,
    files: DeliveryHandle,
    spool: PathBuf,
    cancel: CancellationToken,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Outputs {
    /// Opens the spool and starts delivering from it. Every record above [`Progress::released`] needs its verdict.
    pub fn open(
        settings: SinkSettings<'_>,
        origin: Origin,
        file_offsets: &CommittedOffsets,
        mut files: Vec<Box<dyn Sink>>,
    ) -> anyhow::Result<(Self, Spool)> {
        let defaults = SpoolOptions::default();
        let max_bytes = settings.sinks.spool_bytes.unwrap_or(defaults.max_bytes);
        let (mut spool, recovered) = Spool::open(&origin.spool, SpoolOptions { max_bytes, ..defaults })?;
        if recovered.cut_bytes > 0 {
            tracing::info!(bytes = recovered.cut_bytes, "truncated a torn write in the spool");
        }
        if let Some(checksums) = &origin.checksums {
            files.push(Box::new(checksums.clone()));
        }
        let files = DeliveryHandle::spawn(Delivery::new(
            spool.reader(),
            files,
            file_offsets,
            DeliveryOptions::default(),
        )?)?;
        let specs = &settings.sinks.specs;
        let mut offsets = load_offsets(settings.sinks, file_offsets, files.released())?;
        let (mut late, mut sinks) = (Vec::new(), Vec::new());
        let mut has_new_table = false;
        for (spec, Offset { state, .. }) in specs.iter().zip(&mut offsets) {
            let (name, committed) = (spec.name.clone(), state.committed);
            ensure!(
                committed + 1 >= recovered.first_seq && committed.max(state.begun) <= recovered.last_seq,
                "the data directory is damaged: the sink {name} is at record {committed}, but the spool holds {} to {}",
                recovered.first_seq,
                recovered.last_seq
            );
            let is_wider = state.omits_pages && spec.pages || state.omits_items && spec.items;
            state.omits_pages = !spec.pages;
            state.omits_items = !spec.items && settings.rules.is_some();
            if (std::mem::replace(&mut state.name, name.clone()).is_empty() || is_wider) && committed > 0 {
                has_new_table |= spec.has_current_items();
                if spec.pages || !spec.has_current_items() {
                    late.push(name.clone());
                }
            }
            sinks.push(SinkProgress {
                name,
                remote: spec.is_remote(),
                committed,
                altered_cells: 0,
                rejected: state.rejected,
                error: None,
            });
        }
        let progress = Progress::new(spool.reader(), files.offset(), sinks);
        if let Some(checksums) = &origin.checksums {
            let local = || specs.iter().zip(&offsets).filter(|(spec, _)| !spec.is_remote());
            checksums.follow(
                &offsets,
                local().map(|(_, offset)| offset.stem()).collect(),
                recovered.last_seq,
            )?;
            progress.lock().boundary = local().map(|(spec, _)| spec.interval).max().map(Boundary::every);
        }
        let (cancel, threads) = (CancellationToken::new(), Mutex::default());
        let ca = check::read_ca(settings)?;
        let healer = Healer { sinks: Vec::new(), ca: ca.clone() };
        let mut outputs =
            Self { progress, late, has_new_table, healer, files, spool: origin.spool, cancel, threads };
        for (index, (spec, offset)) in specs.iter().cloned().zip(offsets).enumerate() {
            let stream = Stream {
                id: offset.state.stream,
                job: origin.job.clone(),
                job_id: origin.id,
                node: origin.node.clone(),
                out: settings.out.to_owned(),
                catalog: Catalog::new(file_offsets.dir()),
            };
            if spec.has_current_items() {
                outputs.healer.sinks.push((spec.clone(), stream.clone()));
            }
            let destination =
                spec.target.open(&stream, &offset, &ca).with_context(|| format!("--sink `{}`", spec.name))?;
            offset.truncate_batches(&stream.out, "rejected/", &format!("-{}.jsonl", spec.file_stem()))?;
            offset.store()?;
            let (hold, progress) = (spool.hold(offset.state.committed), outputs.progress.clone());
            let pipeline = Pipeline {
                spec,
                stream,
                destination,
                offset,
                checksums: origin.checksums.clone(),
                hold,
                progress,
                index,
            };
            let thread = pipeline.spawn(spool.reader(), outputs.cancel.clone())?;
            outputs.threads.lock().push(thread);
        }
        // The default files release only when they advance, which a spool that is already full would prevent.
        spool.release(outputs.files.released())?;
        Ok((outputs, spool))
    }

    /// Passes on whether the state machine accepted each record, in order and without gaps.
    pub fn decide(&self, verdicts: Vec<(u64, bool)>) -> anyhow::Result<()> {
        let released = self.progress.released();
        let mut shared = self.progress.lock();
        shared.refused = shared.refused.split_off(&released);
        for &(seq, accepted) in &verdicts {
            ensure!(
                seq == shared.decided + 1,
                "internal error: record {seq} was decided right after {}; restart to resume",
                shared.decided
            );
            shared.decided = seq;
            shared.refused.extend((!accepted).then_some(seq));
        }
        drop(shared);
        self.files.decide(verdicts)?;
        self.failure().map_or(Ok(()), Err)
    }

    /// The error that has ended delivery, if any.
    pub fn failure(&self) -> Option<anyhow::Error> {
        let of_files = self.files.failure().filter(|failure| !matches!(**failure, super::SinkError::Stopped));
        of_files
            .map(anyhow::Error::new)
            .or_else(|| self.progress.lock().failure.clone().map(|text| anyhow!(text)))
    }

    /// Present if a sink has tables of current items.
    pub fn healer(&self) -> Option<Healer> {
        (!self.healer.sinks.is_empty()).then(|| self.healer.clone())
    }

    /// Syncs the default files, and has the other sinks deliver what they have. Blocks.
    pub fn flush(&self) -> anyhow::Result<()> {
        self.progress.flush();
        self.files.flush()?;
        self.failure().map_or(Ok(()), Err)
    }

    /// The totals of the records in the default files.
    pub fn totals(&self) -> Totals {
        self.files.totals()
    }

    /// Flushes and closes the default files; see [`DeliveryHandle::close`]. Blocks.
    pub fn close_files(&self, finished: bool) -> anyhow::Result<()> {
        let released = self.files.close(finished)?;
        let mut shared = self.progress.lock();
        shared.files_closed = released == shared.spool.synced_upto();
        Ok(())
    }

    /// Stops the pipelines where they are. Blocks.
    pub fn stop(&self) {
        self.cancel.cancel();
        for thread in self.threads.lock().drain(..) {
            // The thread reports its own panic.
            let _ = thread.join();
        }
    }

    /// Deletes the delivered records, including those in the last segment. Nothing may append any more. Blocks.
    pub fn trim_spool(&self) -> anyhow::Result<()> {
        let (mut spool, _) = Spool::open(&self.spool, SpoolOptions::default())?;
        spool.trim(self.progress.released())?;
        self.progress.lock().spool = spool.reader();
        Ok(())
    }
}

impl Drop for Outputs {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The offset of each spec. A new sink starts after record `start` and has no name yet.
fn load_offsets(
    sinks: &SinkConfig,
    file_offsets: &CommittedOffsets,
    start: u64,
) -> anyhow::Result<Vec<Offset>> {
    let mut stored = Offset::load_all(file_offsets.dir())?;
    let mut offsets = Vec::new();
    for spec in &sinks.specs {
        let path = Offset::path(file_offsets.dir(), spec);
        // The path changes when a second server with the same database is added.
        let by_name = stored.iter().position(|offset| offset.state.name == spec.name);
        offsets.push(match by_name.or_else(|| stored.iter().position(|offset| offset.path == path)) {
            Some(at) => stored.swap_remove(at),
            None => {
                let stream = owner::stream_id(file_offsets)?;
                let earlier = Offset::earlier_state(&path)?.unwrap_or(State { stream, ..State::default() });
                Offset { path, state: State { name: String::new(), committed: start, begun: 0, ..earlier } }
            }
        });
    }
    for offset in stored {
        if offset.state.name == "stdout" {
            append::remove(&offset.path)?;
            continue;
        }
        ensure!(
            sinks.allows_removal,
            "this crawl delivers to {}; resume it with that --sink, or pass --apply to drop the sink",
            offset.state.name
        );
        offset.set_aside()?;
    }
    Ok(offsets)
}
