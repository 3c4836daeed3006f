//! Applies `--keep` to the parts that this node writes: after each round, or at intervals under `--every`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_options::{Keep, clock::wall_ms};
use dolomedes_sink::{
    part::Disk,
    sink::retention::{Policy, Pruned, prune_sinks},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::Supervisor;
use crate::jobs::{FrontierName, PREFIX, Part, Spec};

const POLL: Duration = Duration::from_secs(2);
/// The delay after a failure doubles so often.
const MAX_DOUBLINGS: u32 = 10;
/// Nodes prune at the same time, so the first failures are usually a copy that is a moment behind.
const QUIET_FAILURES: u32 = 4;

/// What decides whether there may be more to remove: the option, the end of the last round, and the size of the part.
type Occasion = (Keep, Option<Instant>, u64);

#[derive(Default)]
struct Attempts {
    done: Option<Occasion>,
    not_before: Option<Instant>,
    failures: u32,
}

/// Runs until the node stops.
pub(super) async fn run(supervisor: Arc<Supervisor>) {
    let mut attempts = BTreeMap::new();
    let work = async {
        loop {
            sleep(POLL).await;
            let mut parts = Vec::new();
            for (part, entry) in supervisor.table.lock().iter().filter(|(_, entry)| entry.held) {
                parts.push((*part, entry.name.clone(), entry.job_ended_at.filter(|_| entry.is_done())));
            }
            attempts.retain(|part, _| supervisor.table.lock().contains_key(part));
            for (part, name, ended_at) in parts {
                supervisor.prune_if_due(&name, part, ended_at, attempts.entry(part).or_default()).await;
            }
        }
    };
    supervisor.jobs.stopping.run_until_cancelled(Box::pin(work)).await;
}

impl Supervisor {
    async fn prune_if_due(
        &self,
        name: &FrontierName,
        part: Part,
        ended_at: Option<Instant>,
        attempts: &mut Attempts,
    ) {
        let settings = match self.jobs.known_settings(part.job) {
            Some(known) => Some(known),
            None => self.jobs.settings(name, part.job).await.ok().flatten(),
        };
        let Some((Some(keep), every_ms)) = settings.map(|it| (it.keep, it.every_ms)) else { return };
        let disk = Disk(self.store.place(name, part));
        let occasion = (keep, ended_at, disk.head().map_or(0, |head| head.sequence));
        let is_due = every_ms.is_some() || ended_at.is_some() && attempts.done != Some(occasion);
        if !is_due || !disk.has_log() || self.node.is_draining() || Some(Instant::now()) < attempts.not_before
        {
            return;
        }

        let message = match self.prune(name, part, disk).await {
            Ok(pruned) => {
                *attempts = Attempts {
                    done: Some(occasion),
                    not_before: every_ms.map(|every| Instant::now() + keep.interval(every)),
                    failures: 0,
                };
                pruned.message()
            }
            Err(error) => {
                attempts.not_before =
                    Some(Instant::now() + POLL * (1 << attempts.failures.min(MAX_DOUBLINGS)));
                attempts.failures += 1;
                (attempts.failures > QUIET_FAILURES)
                    .then(|| format!("warning: --keep has failed, and is tried again later: {error:#}"))
            }
        };
        if let Some((message, entry)) = message.zip(self.table.lock().get(&part)) {
            entry.watch.say(name.job(), self.clock.now_ms(), message);
        }
    }

    async fn prune(&self, name: &FrontierName, part: Part, disk: Disk) -> anyhow::Result<Pruned> {
        // The remembered settings may lack an update that has turned retention off.
        let job = name.job().to_owned();
        let queue = format!("{PREFIX}{job}");
        let Some((_, spec)) = self.node.queue(self.node.group_of(&queue), &queue).await? else {
            return Ok(Pruned::default());
        };
        let spec = Spec::read(&spec)?;
        let Some(keep) = spec.options.keep else { return Ok(Pruned::default()) };

        let policy = Policy { keep, is_continuous: spec.options.every.is_some(), now_ms: wall_ms() };
        let mut bytes = 0;
        let config = spec.config(&disk.0)?;
        if let Some(plan) = self.store.plan_retention(&job, part, policy, config.run.warc_size).await? {
            let closed = self.begin_transit(name, part).await?;
            let disk = disk.clone();
            bytes = plan.bytes;
            spawn_blocking(move || plan.apply(&disk).map(|()| drop(closed))).await??;
        }

        self.policy.admit(
            &job,
            &dolomedes_options::JobOptions { sink: spec.options.sink.clone(), ..Default::default() },
        )?;
        spawn_blocking(move || {
            let cutoff_ms = disk.base()?.cutoff_ms;
            if cutoff_ms == 0 {
                return Ok(Pruned::default());
            }
            Ok(Pruned {
                bytes,
                ..prune_sinks(config.sink_settings(), &disk.0.join("sinks"), Some(&job), cutoff_ms)?
            })
        })
        .await?
    }
}
