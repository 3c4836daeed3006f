//! Lets a node that starts leave its delivered parts closed.
//!
//! After a clean run, the file `SEAL` gets a digest of the part's file sizes and dates, the job's options, and the last sequence
//! number in the frontier. If any of them differs later, the part is opened and recovered as usual. So nothing has to remove a
//! seal, and a lost or damaged one only costs time.

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use dolomedes_crawl::crawl::{End, Frontier};
use dolomedes_options::JobOptions;
use dolomedes_raft::command::QueueState;
use dolomedes_sink::{record::FILES_DIR, sink::SinkStatus};
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::timeout};

use super::Supervisor;
use crate::jobs::{Part, Spec, election::despite_election, worker};

const FILE: &str = "SEAL";
/// A part with more files, downloads aside, gets no seal.
const MAX_FILES: usize = 100_000;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A node that stops may have no quorum.
const READ_TIMEOUT_AT_STOP: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Seal {
    digest: String,
    /// Each with the number of records that it has rejected.
    sinks: Vec<(String, u64)>,
}

impl Supervisor {
    /// For a part whose run has just ended with these `sinks`.
    pub(super) async fn seal(
        &self,
        job: &str,
        part: Part,
        options: &JobOptions,
        end: End,
        sinks: Vec<SinkStatus>,
    ) {
        if sinks.is_empty() || sinks.iter().any(|sink| sink.lag > 0 || sink.error.is_some()) {
            return;
        }
        let Some(digest) = self.digest(job, part, options, end == End::Finished).await else { return };
        let seal = Seal { digest, sinks: sinks.into_iter().map(|sink| (sink.name, sink.rejected)).collect() };
        let Ok(bytes) = serde_json::to_vec(&seal) else { return };
        let path = self.store.place(job, part).join(FILE);
        #[expect(clippy::disallowed_methods, reason = "a file in the job's directory")]
        let written = spawn_blocking(move || fs::write(path, bytes)).await;
        if let Ok(Err(error)) = written {
            tracing::debug!(job, %error, "cannot seal the job's files");
        }
    }

    /// The sinks of the part, if nothing has changed since it was sealed.
    pub(super) async fn sealed_sinks(
        &self,
        job: &str,
        part: Part,
        frontier: &Frontier,
    ) -> Option<Vec<SinkStatus>> {
        let bytes = tokio::fs::read(self.store.place(job, part).join(FILE)).await.ok()?;
        let seal: Seal = serde_json::from_slice(&bytes).ok()?;
        let (info, spec) = frontier.described(part.job.1).await.ok()?;
        let options = Spec::read(&spec).ok()?.options;
        if self.digest(job, part, &options, info.state == QueueState::Finished).await? != seal.digest {
            return None;
        }
        let status = |(name, rejected)| SinkStatus { name, rejected, ..SinkStatus::default() };
        Some(seal.sinks.into_iter().map(status).collect())
    }

    /// `is_finished` counts because only the run of a finished job completes its files.
    async fn digest(&self, job: &str, part: Part, options: &JobOptions, is_finished: bool) -> Option<String> {
        let read = despite_election(|| self.node.consumer(part.job.0, worker(part.origin, part.job)));
        let stopped = async {
            self.jobs.stopping.cancelled().await;
            tokio::time::sleep(READ_TIMEOUT_AT_STOP).await;
        };
        let consumer = tokio::select! {
            found = timeout(self.node.extend(READ_TIMEOUT), read) => found.ok()?.ok()??,
            () = stopped => return None,
        };
        // Another release may have something to migrate.
        let context = (
            env!("CARGO_PKG_VERSION"),
            self.node.cluster_version(),
            consumer.judged_upto,
            options,
            is_finished,
        );
        let mut hasher = blake3::Hasher::new();
        hasher.update(&serde_json::to_vec(&context).ok()?);
        let dir = self.store.place(job, part);
        let hash_files = move || add_files(&dir, &mut hasher).map(|()| hasher.finalize().to_string());
        spawn_blocking(hash_files).await.ok()?.ok()
    }
}

/// Hashes the name, size and date of every file of a part. Blocks.
fn add_files(part: &Path, hasher: &mut blake3::Hasher) -> io::Result<()> {
    let downloads = part.join("out").join(FILES_DIR);
    let mut files = Vec::new();
    let mut dirs = vec![part.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            let path = entry.path();
            if !metadata.is_dir() {
                files.push((path, metadata.len(), metadata.mtime(), metadata.mtime_nsec()));
            } else if path != downloads {
                dirs.push(path);
            }
            if files.len() > MAX_FILES {
                return Err(io::Error::other("too many files"));
            }
        }
    }
    files.retain(|(path, ..)| *path != part.join(FILE));
    files.sort();
    for file in files {
        hasher.update(&serde_json::to_vec(&file)?);
    }
    Ok(())
}
