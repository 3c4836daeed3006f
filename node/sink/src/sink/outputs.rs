//! All sinks of a job on one node: a pipeline for the default files, and one for each `--sink`.

use std::{path::PathBuf, thread::JoinHandle};

use anyhow::{Context as _, ensure};
use dolomedes_storage::spool::{Spool, SpoolOptions};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{
    Catalog, Checksums, CommittedOffsets, Progress, Sink, SinkConfig, SinkSettings,
    files::{
        append,
        destination::{Files, INTAKE},
    },
    heal::Healer,
    ownership::owner,
    pipeline::{
        Pipeline,
        batch::Stream,
        destination::Destination as _,
        offset::{Offset, State},
        progress::{Boundary, FILES, SinkProgress},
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
    /// Whether readers still see rows from before `--fresh`.
    pub keeps_earlier: bool,
}

/// The thread of a pipeline, and what stops it.
type Running = (CancellationToken, JoinHandle<()>);

/// Dropping it stops all delivery, as a crash would.
pub struct Outputs {
    /// How far each sink has come.
    pub progress: Progress,
    /// The sinks that are new or take more in this run, and lack the records of earlier ones.
    pub late: Vec<String>,
    /// Whether one of those has tables that a reconciliation fills.
    pub has_new_table: bool,
    healer: Healer,
    spool: PathBuf,
    /// The threads of the pipelines, that of the default files first.
    threads: Mutex<Vec<Option<Running>>>,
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
        let files = Files::new(&spool.reader(), files, file_offsets)?;
        let (delivered, totals) = (files.committed(), files.totals());
        let specs = &settings.sinks.specs;
        let mut offsets = load_offsets(settings.sinks, file_offsets, delivered)?;
        let mut late = Vec::new();
        let mut sinks = vec![SinkProgress {
            name: "files".to_owned(),
            committed: delivered,
            totals,
            ..SinkProgress::default()
        }];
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
                rejected: state.rejected,
                ..SinkProgress::default()
            });
        }
        let progress = Progress::new(spool.reader(), sinks);
        if let Some(checksums) = &origin.checksums {
            let local = || specs.iter().zip(&offsets).filter(|(spec, _)| !spec.is_remote());
            checksums.follow(
                &offsets,
                local().map(|(_, offset)| offset.stem()).collect(),
                recovered.last_seq,
            )?;
            progress.lock().boundary = local().map(|(spec, _)| spec.interval).max().map(Boundary::every);
        }
        let ca = check::read_ca(settings)?;
        let healer = Healer { sinks: Vec::new(), ca: ca.clone() };
        let mut outputs =
            Self { progress, late, has_new_table, healer, spool: origin.spool, threads: Mutex::default() };
        let stream = |id| Stream {
            id,
            job: origin.job.clone(),
            job_id: origin.id,
            node: origin.node.clone(),
            out: settings.out.to_owned(),
            catalog: Catalog::new(file_offsets.dir()),
            is_staged: origin.keeps_earlier,
        };
        let mut pipelines = vec![Pipeline {
            intake: INTAKE,
            file_stem: String::new(),
            stream: stream(0),
            destination: Box::new(files),
            offset: Offset::in_memory(delivered),
            checksums: None,
            hold: spool.hold(delivered),
            progress: outputs.progress.clone(),
            index: FILES,
        }];
        for (spec, mut offset) in specs.iter().zip(offsets) {
            let mut stream = stream(offset.state.stream);
            if offset.state.job.is_empty() {
                offset.state.job = settings.sinks.row_jobs.get(&spec.name).cloned().unwrap_or_default();
            }
            if !offset.state.job.is_empty() {
                stream.job.clone_from(&offset.state.job);
            }
            if spec.has_current_items() {
                outputs.healer.sinks.push((spec.clone(), stream.clone()));
            }
            let destination =
                spec.target.open(&stream, &offset, &ca).with_context(|| format!("--sink `{}`", spec.name))?;
            offset.truncate_batches(&stream.out, "rejected/", &format!("-{}.jsonl", spec.file_stem()))?;
            offset.store()?;
            pipelines.push(Pipeline {
                intake: spec.intake(),
                file_stem: spec.file_stem(),
                stream,
                destination,
                hold: spool.hold(offset.state.committed),
                offset,
                checksums: origin.checksums.clone(),
                progress: outputs.progress.clone(),
                index: pipelines.len(),
            });
        }

        // A pipeline releases only when it advances, which a spool that is already full would prevent.
        spool.release(delivered)?;
        for pipeline in pipelines {
            let cancel = CancellationToken::new();
            let thread = pipeline.spawn(spool.reader(), cancel.clone())?;
            outputs.threads.get_mut().push(Some((cancel, thread)));
        }
        Ok((outputs, spool))
    }

    /// Passes on whether the state machine accepted each record, in order and without gaps.
    pub fn decide(&self, verdicts: Vec<(u64, bool)>) -> anyhow::Result<()> {
        self.progress.decide(&verdicts)?;
        self.failure().map_or(Ok(()), Err)
    }

    /// The error that has ended delivery, if any.
    pub fn failure(&self) -> Option<anyhow::Error> {
        self.progress.failure()
    }

    /// Present if a sink has tables of current items.
    pub fn healer(&self) -> Option<Healer> {
        (!self.healer.sinks.is_empty()).then(|| self.healer.clone())
    }

    /// Syncs the default files, and has the other sinks deliver what they have. Blocks.
    pub fn flush(&self) -> anyhow::Result<()> {
        self.progress.sync_files()?;
        self.failure().map_or(Ok(()), Err)
    }

    /// The last record that the default files have.
    pub fn in_files(&self) -> u64 {
        self.progress.lock().sinks[FILES].committed
    }

    /// The totals of the records in the default files.
    pub fn totals(&self) -> Totals {
        self.progress.lock().sinks[FILES].totals
    }

    /// Syncs and closes the default files, and completes them if the job `is_finished`. Blocks.
    pub fn close_files(&self, is_finished: bool) -> anyhow::Result<()> {
        let synced = self.progress.sync_files();
        self.progress.lock().is_finished = is_finished && synced.is_ok();
        stop(&mut self.threads.lock()[FILES..=FILES]);
        // Completing the files may have failed too.
        synced.and(self.progress.wait_for_files(0))?;

        let mut shared = self.progress.lock();
        shared.files_closed = shared.sinks[FILES].committed == shared.spool.synced_upto();
        Ok(())
    }

    /// Stops the pipelines where they are. Blocks.
    pub fn stop(&self) {
        stop(&mut self.threads.lock());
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

fn stop(threads: &mut [Option<Running>]) {
    for (cancel, _) in threads.iter().flatten() {
        cancel.cancel();
    }
    for (_, thread) in threads.iter_mut().filter_map(Option::take) {
        // The thread reports its own panic.
        let _ = thread.join();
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
