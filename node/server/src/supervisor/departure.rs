//! Decides whether a node's disk can be discarded without losing a record.

use std::{path::Path, time::Duration};

use anyhow::{bail, ensure};
use dolomedes_raft::machine::read::QueueInfo;

use super::Supervisor;
use crate::jobs::{PREFIX, Part, Spec, worker};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Supervisor {
    /// Stops all crawls and waits for their sinks, without a timeout. Fails if some record exists only on this node.
    pub(crate) async fn deliver_all(&self) -> anyhow::Result<()> {
        self.jobs.stopping.cancel();
        while self.any_working() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let directories = self.store.directories().await?;
        for group in self.node.queue_groups() {
            let existing = loop {
                match self.node.queues(group, PREFIX).await {
                    Ok(existing) => break existing,
                    Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
                }
            };
            for found in &directories {
                if let Some(info) = existing.iter().find(|info| (group, info.id) == found.part.job) {
                    self.check_delivered(found.part, info, &found.path).await?;
                }
            }
        }
        Ok(())
    }

    fn any_working(&self) -> bool {
        let mut table = self.table.lock();
        for entry in table.values_mut() {
            if let Some(ended) = entry.working.take_if(|working| working.task.is_finished()) {
                self.conclude(entry, ended);
            }
        }
        table.values().any(|entry| entry.working.is_some())
    }

    async fn check_delivered(&self, part: Part, info: &QueueInfo, dir: &Path) -> anyhow::Result<()> {
        let name = info.name.trim_start_matches(PREFIX);
        let frontier = self.jobs.frontier(part.job.0, info.name.clone());
        let undelivered = match self.table.lock().get(&part) {
            Some(entry) if entry.is_done() => None,
            Some(entry) if !entry.trouble.is_empty() => Some(entry.trouble.clone()),
            _ => Some("the node has not opened it since it started".to_owned()),
        };
        if frontier.judged_upto(worker(part.origin, part.job)).await?.unwrap_or(0) == 0 {
            return Ok(());
        }
        let config = Spec::read(&frontier.described(info.id).await?.1)?.config(dir)?;
        ensure!(
            config.sinks.covers(config.extract.rules.is_some(), config.job.warc),
            "it holds records of job {name} that go to no remote sink"
        );
        ensure!(
            config.sinks.covers_files()
                || config.extract.rules.is_none() && config.sinks.covers_screenshots()
                || !config.job.out.join(dolomedes_sink::record::FILES_DIR).exists(),
            "it holds downloads of job {name} that go to no remote sink"
        );
        if let Some(reason) = undelivered {
            bail!("job {name} is not fully delivered: {reason}");
        }
        let rejected = config.job.out.join("rejected");
        let mut files = std::fs::read_dir(&rejected).into_iter().flatten().flatten();
        ensure!(
            files.all(|file| file.metadata().is_ok_and(|file| file.len() == 0)),
            "`{}` holds records that a sink rejected",
            rejected.display()
        );
        Ok(())
    }
}
