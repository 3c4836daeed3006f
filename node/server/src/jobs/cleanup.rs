//! Deletes a node's files of deleted jobs. A job counts as deleted when a linearizable listing of its group lacks it, so a
//! node that was down needs no tombstone.

#![expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use dolomedes_raft::{command::QueueId, timer};

use super::{FrontierName, JobId, Jobs, PREFIX, Part, copies, spec::check_name};

const INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The directory of a part.
pub(crate) struct PartDir {
    pub job: FrontierName,
    pub part: Part,
    pub path: PathBuf,
}

impl Jobs {
    /// Stops the crawls of a group's jobs that no longer exist, and forgets those that have ended.
    pub(super) fn forget_deleted(&self, group: u32, existing: &BTreeSet<QueueId>) {
        self.settings.retain(|(of, queue)| of != group || existing.contains(&queue));
        self.table().retain(|Part { job: (of, queue), .. }, entry| {
            if *of != group || existing.contains(queue) {
                return true;
            }
            let Some(working) = &entry.working else { return false };
            working.stop.cancel();
            !working.task.is_finished()
        });
    }

    /// The job directories on this node.
    pub(super) async fn directories(&self) -> io::Result<Vec<PartDir>> {
        let (dir, own) = (self.dir.clone(), self.node.number());
        tokio::task::spawn_blocking(move || parts_in(&dir, own)).await?
    }

    /// The directories of its copies.
    pub(super) async fn copy_directories(&self) -> io::Result<Vec<PartDir>> {
        let dir = self.dir.join(copies::DIR);
        tokio::task::spawn_blocking(move || parts_in(&dir, 0)).await?
    }
}

/// The parts in a directory of the node `own`. Blocks.
pub(super) fn parts_in(dir: &Path, own: u64) -> io::Result<Vec<PartDir>> {
    parts_where(dir, own, |_| true)
}

/// Looks only into the directories that are wanted, because a node can have thousands.
fn parts_where(dir: &Path, own: u64, is_wanted: impl Fn(Part) -> bool) -> io::Result<Vec<PartDir>> {
    let mut found = Vec::new();
    let entries = match fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(found);
        }
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let Some((name, job, origin)) = name.to_str().and_then(parse) else { continue };
        let part = Part { job, origin: origin.unwrap_or(own) };
        if is_wanted(part) && entry.file_type()?.is_dir() && is_part(&entry.path()) {
            found.push(PartDir { job: FrontierName::new(name), part, path: entry.path() });
        }
    }
    Ok(found)
}

/// Runs until the node stops.
pub(super) async fn run(jobs: Arc<Jobs>) {
    let mut pause = INTERVAL;
    while jobs.stopping.run_until_cancelled(timer::next_tick(pause)).await.is_some() {
        pause = INTERVAL;
        if let Err(error) = sweep(&jobs).await {
            tracing::error!(%error, dir = %jobs.dir.display(), "cannot remove the files of deleted jobs");
            pause = RETRY_INTERVAL;
        }
    }
}

/// The directories whose parts have no entry. Blocks.
fn unused_directories(jobs: &Jobs) -> io::Result<Vec<PartDir>> {
    let mut unused = parts_where(&jobs.dir, jobs.node.number(), |part| !jobs.table().contains_key(&part))?;
    let has_no_job = |part: Part| jobs.table().range(Part::all_of(part.job)).next().is_none();
    unused.extend(parts_where(&jobs.dir.join(copies::DIR), 0, has_no_job)?);
    Ok(unused)
}

async fn sweep(jobs: &Arc<Jobs>) -> io::Result<()> {
    // Directories first: the job of each one was then created before the listings below.
    let listing = jobs.clone();
    let unused = tokio::task::spawn_blocking(move || unused_directories(&listing)).await??;
    let groups: BTreeSet<u32> = unused.iter().map(|found| found.part.job.0).collect();
    let mut result = Ok(());
    for group in groups {
        let Ok(existing) = jobs.node.queues(group, PREFIX).await else { continue };
        for PartDir { part: Part { job: (of, queue), .. }, path, .. } in &unused {
            if *of == group && existing.iter().all(|job| job.id != *queue) {
                tracing::info!(dir = %path.display(), "removing the files of a deleted job");
                result = result.and(tokio::fs::remove_dir_all(path).await);
            }
        }
    }
    result
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(parts_in(dir, 0)?.into_iter().map(|found| found.path).collect())
}

/// Whether a directory with the name of a part also has the content of one, which may be half created or half removed.
fn is_part(path: &Path) -> bool {
    ["sinks", "spool", "out", "ca.pem", "checksums", "record"].iter().any(|name| path.join(name).exists())
        || fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

/// Parses `NAME.GROUP.QUEUE`, which `@ORIGIN` may follow.
fn parse(directory: &str) -> Option<(&str, JobId, Option<u64>)> {
    let (directory, origin) = match directory.split_once('@') {
        Some((directory, origin)) => (directory, Some(origin.parse().ok()?)),
        None => (directory, None),
    };
    let (rest, queue) = directory.rsplit_once('.')?;
    let (name, group) = rest.rsplit_once('.')?;
    check_name(super::job_of(name)).ok()?;
    Some((name, (group.parse().ok()?, queue.parse().ok()?), origin))
}

/// For a node's first start. Job files from an earlier node would look like deleted jobs, so they are moved aside.
pub fn keep_leftovers(data_dir: &Path, now_ms: u64) -> io::Result<()> {
    let dir = data_dir.join("jobs");
    let aside = dir.join(format!("earlier-{now_ms}"));
    for path in list(&dir)?.into_iter().chain(Some(dir.join(copies::DIR)).filter(|copies| copies.is_dir())) {
        fs::create_dir_all(&aside)?;
        fs::rename(&path, aside.join(path.file_name().unwrap_or_default()))?;
        dolomedes_telemetry::notice!(
            "moved `{}`, which an earlier node left, into `{}`",
            path.display(),
            aside.display()
        );
    }
    Ok(())
}

/// For a node's first start: whether `snapshot restore` has given it copies.
pub fn has_restored_results(dir: &dolomedes_storage::directory::DataDir) -> bool {
    dir.identity().is_some() && dir.path().join("jobs").join(copies::DIR).is_dir()
}

/// Removes the files of all jobs from a data directory that is not in use.
pub fn remove_directories(data_dir: &Path) -> io::Result<()> {
    list(&data_dir.join("jobs"))?.into_iter().try_for_each(fs::remove_dir_all)
}
