//! Collects the item lines of a job from all its parts, for its changes and for the comparison with a sink's tables.

use std::{
    io::{BufWriter, Write as _},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow, bail, ensure};
use dolomedes_crawl::publication::checkpoints;
use dolomedes_raft::command::shortfalls::{Account, Total};
use dolomedes_results::{
    GONE_FILE, ITEMS_FILE, ItemLog, Lines, publication::Publication, timeline::Timeline,
};
use dolomedes_sink::{part::OUT, sink::heal::ItemLines};
use tokio::time::{Instant, sleep};

use super::{
    Store,
    copies::{Copies, plan::View, reader},
};

const POLL: Duration = Duration::from_millis(200);
/// How long the files and sinks of the nodes may make no progress.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

impl Store {
    /// Waits until the files and the remote sinks have every record that is committed now.
    pub(crate) async fn item_lines(self: Arc<Self>, job: String) -> anyhow::Result<ItemLines> {
        let copies = self.copies();
        let publication = self.publication(&job).await?;
        let results = self.results_of(&job).await?;
        let parts = settled_parts(&copies, &job).await?;

        if let Some(gap) = first_gap(&parts) {
            bail!(gap);
        }

        let records = parts.iter().map(|part| part.best().records).fold(0, u64::saturating_add);
        let is_whole = records >= results && !parts.iter().any(View::is_void);
        let lines = self.copy_items(&copies, job, &parts).await?;
        Ok(ItemLines { log: ItemLog { publication, ..lines.into() }, is_whole })
    }

    /// All lines that are published now. A sink that is behind does not hold it up.
    pub(crate) async fn item_log(self: &Arc<Self>, job: &str) -> anyhow::Result<ItemLog> {
        let copies = self.copies();
        let publication = self.publication(job).await?;
        let audit = self.audit(job).await.map_err(|status| anyhow!("{}", status.message()))?;
        let mut account = Account::default();
        audit.report(&mut account);
        if let Some(Total { example, .. }) = account.totals.first() {
            bail!("{}; {}", example.cause, example.remedy);
        }

        let has_files =
            |part: &View, committed| part.original().is_none() || part.best().sequence >= committed;
        let parts = wait_for_parts(&copies, job, has_files).await?;
        if let Some(gap) = first_gap(&parts).filter(|_| !audit.is_repaired()) {
            bail!(gap);
        }
        let lines = self.copy_items(&copies, job.to_owned(), &parts).await?;
        let log = ItemLog { publication, ..lines.into() };

        let has_same_start = self.timeline(job).await?.steps.first() == log.timeline().steps.first();
        ensure!(has_same_start, "retention has removed lines while they were read");
        Ok(log)
    }

    async fn copy_items(&self, copies: &Copies, job: String, parts: &[View]) -> anyhow::Result<Lines> {
        let mut file = BufWriter::new(tempfile::tempfile_in(&self.dir)?);
        for name in [ITEMS_FILE, GONE_FILE] {
            for part in parts.iter().filter(|part| !part.is_void()) {
                reader(copies, part)
                    .each_line(&format!("{OUT}{name}"), |_, line| Ok(file.write_all(line)?))
                    .await?;
            }
        }
        Ok(Lines::of([(job, file.into_inner()?)])?)
    }

    /// That of a job's publication.
    pub(crate) async fn timeline(&self, job: &str) -> anyhow::Result<Timeline> {
        let get = |name: String| async move { Ok(self.node.checkpoint(&name).await?.unwrap_or_default()) };
        checkpoints::read_timeline(job, get).await
    }

    /// That of a job, if it has had an audit.
    pub(crate) async fn publication(&self, job: &str) -> anyhow::Result<Option<Publication>> {
        let get = |name: String| async move { Ok(self.node.checkpoint(&name).await?.unwrap_or_default()) };
        checkpoints::read(job, get).await
    }

    /// The records that a job has committed in all its rounds.
    pub(super) async fn results_of(&self, job: &str) -> anyhow::Result<u64> {
        let frontiers = self.jobs.frontiers(job).await?.context("the job no longer exists")?;
        let mut results = 0u64;
        for (name, (group, _)) in frontiers.all {
            let frontier = self.jobs.frontier(group, format!("{}{name}", crate::jobs::PREFIX));
            let surveyed = frontier.survey(Default::default()).await?;
            results = results.saturating_add(surveyed.and_then(|it| it.status.results).unwrap_or(u64::MAX));
        }
        Ok(results)
    }
}

fn first_gap(parts: &[View]) -> Option<String> {
    parts.iter().filter(|part| !part.is_void()).find_map(|part| part.gap(true))
}

/// The parts of a job, once they and the remote sinks have every record that is committed now.
pub(super) async fn settled_parts(copies: &Copies, job: &str) -> anyhow::Result<Vec<View>> {
    let has_caught_up = |part: &View, committed: u64| {
        let head = part.best();
        // While a Parquet file waits for more rows, the head does not show how far the remote sinks are.
        head.sequence >= committed && head.cut >= committed.min(head.written)
    };
    wait_for_parts(copies, job, has_caught_up).await
}

/// `has_caught_up` takes a part that has not ended, and the last sequence number that it has committed now.
async fn wait_for_parts(
    copies: &Copies,
    job: &str,
    has_caught_up: impl Fn(&View, u64) -> bool,
) -> anyhow::Result<Vec<View>> {
    let wanted = copies.parts(job, true).await?;
    let is_late = |part: &&View| {
        let before = wanted.iter().find(|it| it.id() == part.id());
        part.record.end.is_none()
            && !has_caught_up(part, before.map_or(0, |it| it.committed).min(part.committed))
    };
    let mut progress = (0, Instant::now());
    loop {
        let parts = copies.parts(job, true).await?;
        let Some(late) = parts.iter().find(is_late) else { return Ok(parts) };
        let reached = parts.iter().map(|part| part.best().cut).fold(0, u64::saturating_add);
        if reached > progress.0 {
            progress = (reached, Instant::now());
        }
        if progress.1.elapsed() > WAIT_TIMEOUT {
            bail!("the last records of node {} have not reached its files and sinks", late.id().origin);
        }
        sleep(POLL).await;
    }
}
