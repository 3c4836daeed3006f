//! The directories of the parts on this node.

#![expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    Store,
    copies::{self, plan::holder, saved_record},
};
use crate::jobs::{FrontierName, JobId, Part, spec::check_name};

/// The directory of a part.
pub(crate) struct PartDir {
    pub job: FrontierName,
    pub part: Part,
    pub path: PathBuf,
}

impl Store {
    /// The directories of the newest job with this name, judged by the disk alone.
    pub(crate) async fn stored(&self, name: &str) -> anyhow::Result<Vec<PathBuf>> {
        let mut found = self.directories().await?;
        found.retain(|found| self.disk(&found.part.id(&found.job)).1);
        let is_held = |copy: &PartDir| {
            saved_record(&copy.path).is_some_and(|record| holder(&record) == self.node.number())
        };
        found.extend(self.copy_directories().await?.into_iter().filter(is_held));
        found.retain(|found| found.job.belongs_to(name));
        let mut dirs = Vec::new();
        for dir in &found {
            let is_newest = found.iter().all(|other| other.job != dir.job || other.part.job <= dir.part.job);
            if is_newest && !self.is_unsettled_copy(&dir.path)? {
                dirs.push(dir.path.clone());
            }
        }
        Ok(dirs)
    }

    /// The job directories on this node.
    pub(crate) async fn directories(&self) -> io::Result<Vec<PartDir>> {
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
pub(crate) fn parts_where(
    dir: &Path,
    own: u64,
    is_wanted: impl Fn(Part) -> bool,
) -> io::Result<Vec<PartDir>> {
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
    check_name(crate::jobs::job_of(name)).ok()?;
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
