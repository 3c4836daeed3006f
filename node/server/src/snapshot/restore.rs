//! Restores a snapshot, or a part of it, as a node of a new cluster. Files are prefetched, and their checksums are
//! verified before use.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use dolomedes_netproto::wire::v1;
use dolomedes_options::{Usage, clock::Clock};
use dolomedes_raft::{
    cluster::{GroupCut, META, NewCluster, Restore},
    command::{
        Command, QueueState, Reply,
        placement::RestorePart,
        shards::{Action, Query, split_name},
    },
};
use dolomedes_storage::Error;
use tokio::sync::mpsc;

use super::{
    file,
    manifest::{FileInfo, Manifest},
    part::Part,
    results::Index,
    store::SnapshotStore,
};
use crate::{
    jobs::losses::Losses,
    jobs::{PREFIX, Spec, job_of},
    keys::{Keys, random},
    results::{keep_leftovers, requeue},
};

/// Number of files to prefetch.
const AHEAD: usize = 2;

/// The options of `snapshot restore`.
#[derive(clap::Args, Clone, Copy)]
pub struct RestoreOptions {
    /// Restore as a cluster without TLS or tokens (loopback addresses only)
    #[arg(long)]
    pub insecure: bool,
    /// Pause all jobs, so that the restored cluster fetches nothing until `job resume`
    #[arg(long)]
    paused: bool,
    /// The old cluster's records are already exported, so do not fetch their pages again
    #[arg(long)]
    exported: bool,
    /// Restore only part I of N, for a snapshot that does not fit one disk; restore each part on a machine of its own
    #[arg(long, value_name = "I/N")]
    pub part: Option<Part>,
}

/// The result of a restore.
pub struct Restored {
    /// The new cluster's id and the number of its first node; `None` for a part that has to join it.
    pub founded: Option<(u128, u64)>,
    /// The queue groups in the directory.
    pub groups: Vec<u32>,
    /// URLs that were requeued because their records were on the old cluster's nodes.
    pub recalled: u64,
    /// The restored records of jobs.
    pub records: u64,
    /// Jobs that were paused.
    pub paused: u64,
    /// Where the access token is; `None` in an insecure cluster.
    pub token: Option<PathBuf>,
}

/// Restores the snapshot `name` into the data directory `dir`, which must not contain a node.
pub async fn restore(
    store: &SnapshotStore,
    name: String,
    mut manifest: Manifest,
    dir: &Path,
    options: RestoreOptions,
) -> anyhow::Result<Restored> {
    let part = options.part.unwrap_or(Part::WHOLE);
    let most = manifest.groups.len().saturating_sub(1).max(1);
    ensure!(
        part.count as usize <= most,
        Usage(anyhow!(
            "--part: the snapshot has {most} queue groups, so it cannot be divided into more parts"
        ))
    );
    let own = part.groups(manifest.groups.iter().map(|group| (group.group, group.bytes())));
    // Every part reads the old nodes from group 0.
    manifest.groups.retain(|group| group.group == META || own.contains(&group.group));
    let flags = [(options.paused, " --paused"), (options.exported, " --exported")];
    let flags: String = flags.into_iter().filter_map(|(given, flag)| given.then_some(flag)).collect();
    let source = format!("{name} of cluster {}{flags}", manifest.cluster);
    let part = RestorePart { source, number: part.number, count: part.count };
    let (sender, receiver) = mpsc::channel(AHEAD);
    let files: Vec<FileInfo> = manifest.groups.iter().flat_map(|group| group.files.clone()).collect();
    let results = Index::load(store, &name, &manifest).await?;
    let packs = store.clone();
    let store = store.clone();
    let fetching = tokio::spawn(async move {
        for file in files {
            let fetched = fetch(&store, &name, &file).await;
            let last = fetched.is_err();
            if sender.send(fetched).await.is_err() || last {
                return;
            }
        }
    });
    let dir = dir.to_owned();
    let built =
        tokio::task::spawn_blocking(move || build(&manifest, receiver, &dir, options, part, results, &packs))
            .await;
    fetching.abort();
    built.context("the restore was interrupted")?
}

pub(super) async fn fetch(store: &SnapshotStore, name: &str, file: &FileInfo) -> anyhow::Result<Bytes> {
    let bytes = store.get(name, &file.name).await?;
    ensure!(
        bytes.len() as u64 == file.bytes && blake3::hash(&bytes).to_hex().as_str() == file.blake3,
        "`{}` is damaged: its checksum does not match; use another snapshot",
        store.shown(name, &file.name)
    );
    Ok(bytes)
}

type Files = mpsc::Receiver<anyhow::Result<Bytes>>;

fn build(
    manifest: &Manifest,
    mut files: Files,
    dir: &Path,
    options: RestoreOptions,
    part: RestorePart,
    results: Index,
    packs: &SnapshotStore,
) -> anyhow::Result<Restored> {
    let RestoreOptions { insecure, paused, exported, .. } = options;
    let keys = Keys::of(dir);
    ensure!(
        !insecure || !keys.are_there(),
        "`{}` has the keys of a secure node; pass an empty directory as --data-dir",
        dir.display()
    );
    let mut restore = Restore::begin(dir)?;
    for group in &manifest.groups {
        let cut = GroupCut { group: group.group, term: group.term, index: group.index };
        let mut chunks =
            Chunks { files: &mut files, left: group.files.len(), file: Bytes::new(), failure: None };
        let installed = restore.install(cut, &mut chunks);
        if let Some(failure) = chunks.failure {
            return Err(failure);
        }
        installed?;
    }
    restore.end_claims()?;
    renumber_shards(&mut restore)?;
    plan_repairs(&mut restore, &results.records(), exported, part.count > 1)?;
    let recalled = if exported { 0 } else { requeue::restored(&mut restore, &results.records())? };
    let paused = if paused { pause_jobs(&mut restore)? } else { 0 };
    let groups = restore.queue_groups();
    if part.number > 1 {
        restore.finish_later_part(&part, Clock::start().now_ms())?;
        return Ok(Restored { founded: None, groups, recalled, paused, token: None, records: 0 });
    }
    let (cluster, node) = (random()?, restore.next_node()?);
    keep_leftovers(dir, Clock::start().now_ms())?;
    let records = results.restore(packs, &manifest.cluster, &mut restore, node)?;
    let (mut uuid, mut access, mut token) = (random()?, None, None);
    if !insecure {
        uuid = keys.key()?.uuid();
        keys.begin(cluster, node)?;
        access = keys.operator_hash()?;
        token = Some(keys.operator_token());
    }
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let new = NewCluster { cluster, uuid, version, access, now_ms: Clock::start().now_ms() };
    restore.finish_first_part(node, new, part)?;
    Ok(Restored { founded: Some((cluster, node)), groups, recalled, paused, token, records })
}

/// See [`Action::Restored`].
fn renumber_shards(restore: &mut Restore) -> anyhow::Result<()> {
    for group in restore.queue_groups() {
        for job in restore.read(group, |state| state.queues_named(PREFIX, usize::MAX))? {
            let report = restore.read(group, |state| state.shard_report(&Query::of(&job.name), 0))?;
            if let Some(head) = report.head.map(|head| head.id).or(report.shard.map(|shard| shard.head)) {
                let reply = restore.apply(group, Action::Restored(()).to_command(&job.name, head))?;
                ensure!(reply == Reply::Done, "cannot restore `{}`: {reply:?}", job.name);
            }
        }
    }
    Ok(())
}

/// Has each job whose records the snapshot lacks write them again. `is_partial`: other directories may have shards of these jobs.
fn plan_repairs(
    restore: &mut Restore,
    saved: &[v1::PartRecord],
    exported: bool,
    is_partial: bool,
) -> anyhow::Result<()> {
    let mut lacking = BTreeSet::new();
    let mut delivered = BTreeSet::new();
    for (name, tail) in requeue::missing_in(restore, saved)? {
        lacking.insert(job_of(&name).to_owned());
        if tail.is_in_sinks(restore)? {
            delivered.insert(job_of(&name).to_owned());
        }
    }

    for group in restore.queue_groups() {
        for job in restore.read(group, |state| state.queues_named(PREFIX, usize::MAX))? {
            let name = job.name.trim_start_matches(PREFIX);
            let stored = restore.read(group, |state| state.spec(job.id))?.unwrap_or_default();
            // The job reports a spec that this release cannot read. A shard gets the spec of its job.
            let Some(mut spec) = Spec::read(&stored).ok().filter(|_| split_name(&job.name).is_none()) else {
                continue;
            };
            let has_results = saved.iter().flat_map(|record| &record.id).any(|id| job_of(&id.job) == name);
            if !lacking.contains(name)
                && (has_results || (spec.losses.is_empty() && !(is_partial && job.is_head())))
            {
                continue;
            }

            // The last visits are repeated at once. That is all that a job needs in its first round, or if it has kept nothing.
            let round = restore.read(group, |state| state.rounds(job.id))?.map_or(0, |rounds| rounds.round);
            let lacks_history = !exported && has_results && round > 0;
            let is_elsewhere = exported || delivered.contains(name);
            if is_elsewhere || round > 0 {
                spec.repair_in(
                    round + u64::from(is_elsewhere || lacks_history),
                    Losses::of_restore(lacks_history),
                );
                let reply = restore.apply(group, spec.to_command(&job)?)?;
                ensure!(reply == Reply::Done, "cannot restore `{}`: {reply:?}", job.name);
            }
        }
    }
    Ok(())
}

/// Pauses finished jobs too, because a schedule or new seeds could start them again.
fn pause_jobs(restore: &mut Restore) -> anyhow::Result<u64> {
    let mut paused = 0;
    for group in restore.queue_groups() {
        let jobs = restore.read(group, |state| state.queues_named(PREFIX, usize::MAX))?;
        for job in jobs.iter().filter(|job| job.state != QueueState::Cancelled) {
            let reply =
                restore.apply(group, Command::SetQueueState { queue: job.id, state: QueueState::Paused })?;
            ensure!(reply == Reply::Done, "cannot pause `{}`: {reply:?}", job.name);
            paused += u64::from(split_name(&job.name).is_none());
        }
    }
    Ok(paused)
}

/// Iterates over the chunks of one group.
struct Chunks<'a> {
    files: &'a mut Files,
    /// Files of the group that are still to be received.
    left: usize,
    /// The unread part of the current file.
    file: Bytes,
    /// The error that ended the iteration.
    failure: Option<anyhow::Error>,
}

impl Chunks<'_> {
    fn chunk(&mut self) -> anyhow::Result<Option<Bytes>> {
        while self.file.is_empty() {
            if self.left == 0 {
                return Ok(None);
            }
            self.left -= 1;
            self.file = self.files.blocking_recv().context("the snapshot download was interrupted")??;
        }
        file::take_first(&mut self.file).map(Some)
    }
}

impl Iterator for Chunks<'_> {
    type Item = dolomedes_storage::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        self.chunk().transpose().map(|chunk| {
            chunk.map_err(|error| {
                let text = format!("{error:#}");
                self.failure = Some(error);
                Error::Engine(text)
            })
        })
    }
}
