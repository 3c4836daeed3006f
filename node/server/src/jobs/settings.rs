//! Remembers the options that the node's background loops need, so that they do not read every job's spec again and again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_options::{Cron, Keep, cron, location::NodeSelector};
use dolomedes_raft::group::SubmitError;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Catalog, JobId, PREFIX, Spec, job_of};

pub(crate) const DEFAULT_PRIORITY: u32 = 5;
/// How long settings are remembered, in case an update does not reach this node.
const MAX_AGE: Duration = Duration::from_secs(300);

/// A part of a job's spec, with the defaults applied.
#[derive(Debug)]
pub(crate) struct Settings {
    pub priority: u32,
    /// The default depends on the nodes; see [`Self::copies`].
    pub copies: Option<u32>,
    pub per_host: u32,
    pub has_sinks: bool,
    pub notifies: bool,
    pub seeds_from: Option<String>,
    pub changes_to: Option<String>,
    pub nodes: NodeSelector,
    /// Unknown for a job from before cluster version 4.
    pub created_ms: Option<u64>,
    pub cron: Option<Cron>,
    pub expire_after_ms: Option<u64>,
    pub keep: Option<Keep>,
    pub every_ms: Option<u64>,
}

impl Settings {
    /// The copies that each part should have while this many nodes can keep one.
    pub(crate) fn copies(&self, nodes: usize) -> u32 {
        self.copies.unwrap_or(if nodes > 1 { 2 } else { 1 })
    }

    /// A spec that cannot be read gives the defaults. Its job's runs report the error.
    pub(crate) fn of(spec: Option<Spec>) -> Self {
        let created_ms = spec.as_ref().and_then(|spec| spec.created_ms);
        let options = spec.map_or_default(|spec| spec.options);
        Self {
            priority: options.priority.unwrap_or(DEFAULT_PRIORITY),
            copies: options.copies,
            per_host: options.per_host.unwrap_or(1),
            nodes: NodeSelector::of(&options).unwrap_or_default(),
            has_sinks: !options.sink.is_empty(),
            notifies: options.notify.is_some(),
            seeds_from: options.seeds_from.clone(),
            changes_to: options.changes_to.clone(),
            keep: options.keep,
            every_ms: options.every.map(|every| every.min_ms),
            created_ms,
            cron: Cron::of(&options).ok().flatten(),
            expire_after_ms: cron::expire_after_ms(&options).ok().flatten(),
        }
    }
}

/// Has at most one entry for each listed job and shard.
#[derive(Default)]
pub(crate) struct Cache(Mutex<Known>);

#[derive(Default)]
struct Known {
    entries: BTreeMap<JobId, Entry>,
    /// Counts the updates, so that a read which began before one is not remembered.
    updates: u64,
}

struct Entry {
    job: String,
    settings: Arc<Settings>,
    read_at: Instant,
}

impl Cache {
    pub(crate) fn retain(&self, is_listed: impl Fn(JobId) -> bool) {
        self.0.lock().entries.retain(|id, _| is_listed(*id));
    }
}

impl Catalog {
    /// The settings of a job or shard, which may be old if its group is unavailable. `None` if the job has been deleted.
    pub(crate) async fn settings(&self, name: &str, id: JobId) -> Result<Option<Arc<Settings>>, SubmitError> {
        let known = self.settings.0.lock().entries.get(&id).map(|it| (it.settings.clone(), it.read_at));
        match known {
            Some((settings, read_at)) if read_at.elapsed() < MAX_AGE => Ok(Some(settings)),
            Some((settings, _)) => Ok(self.read_settings(name, id).await.unwrap_or(Some(settings))),
            None => self.read_settings(name, id).await,
        }
    }

    /// As [`Self::settings`], but from the leader.
    pub(crate) async fn read_settings(
        &self,
        name: &str,
        id: JobId,
    ) -> Result<Option<Arc<Settings>>, SubmitError> {
        let job = job_of(name);
        let queue = format!("{PREFIX}{job}");
        let updates = self.settings_updates();
        let Some((info, spec)) = self.node.queue(self.node.group_of(&queue), &queue).await? else {
            return Ok(None);
        };
        if job == name && info.id != id.1 {
            return Ok(None);
        }
        let settings = Arc::new(Settings::of(Spec::read(&spec).ok()));
        let mut known = self.settings.0.lock();
        if known.updates == updates {
            let entry = Entry { job: job.to_owned(), settings: settings.clone(), read_at: Instant::now() };
            known.entries.insert(id, entry);
        }
        Ok(Some(settings))
    }

    /// As [`Self::settings`], without a read.
    pub(crate) fn known_settings(&self, id: JobId) -> Option<Arc<Settings>> {
        Some(self.settings.0.lock().entries.get(&id)?.settings.clone())
    }

    /// After a job has been updated or deleted.
    pub(crate) fn forget_settings(&self, job: &str) {
        let mut known = self.settings.0.lock();
        known.entries.retain(|_, entry| entry.job != job);
        known.updates += 1;
    }

    /// Changes with each [`Self::forget_settings`].
    pub(crate) fn settings_updates(&self) -> u64 {
        self.settings.0.lock().updates
    }
}
