//! The last step of a reconciliation: makes the tables of the sinks equal to the current items.

use std::time::Duration;

use anyhow::{Context as _, bail};
use dolomedes_raft::command::shortfalls::Account;
use dolomedes_results::ItemLog;
use dolomedes_sink::sink::heal::{Healer, ItemLines, Repairs};
use tokio::time::{Instant, sleep};

use super::Reconciler;
use crate::{frontier::Frontier, model::shortfall::Kind};

const POLL: Duration = Duration::from_millis(20);
/// How long a scheduled crawl waits for its sinks.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// While a crawl goes on, a row of this age may be from a line that the comparison has not seen.
const MARGIN_MS: u64 = 60 * 60 * 1_000;

pub(super) struct Tables(pub Healer);

impl Tables {
    /// `is_idle`: no page has been in flight since `began_ms`.
    pub(super) async fn heal(
        &self,
        own: &Reconciler,
        began_ms: u64,
        is_idle: bool,
        account: &mut Account,
    ) -> anyhow::Result<()> {
        own.output.sinks.progress.flush();
        let reporter = &own.reporter;
        let lines = match &own.frontier {
            Frontier::Embedded(_) => Self::own_lines(own).await,
            Frontier::Cluster(shared) => {
                shared.items.clone().context("this node cannot read the job's items")?(reporter.job.clone())
                    .await
            }
        };
        let is_whole = lines.as_ref().is_ok_and(|lines| lines.is_whole);
        let settled_ms = if is_idle { began_ms } else { began_ms.saturating_sub(MARGIN_MS) };
        let counters = own.frontier.info(own.queue).await?.counters;
        let has_items = account.totals.iter().all(|total| total.example.kind != Kind::ItemCount.name());
        let has_all_pages = has_items && counters.dead == 0 && (counters.ready == 0 || !is_idle);
        let healed = match lines {
            Ok(lines) => self.0.run(lines, began_ms, settled_ms, has_all_pages).await,
            Err(error) => Err(error),
        };
        let all = healed.unwrap_or_else(|error| {
            let cause = format!("the database could not be compared with the items: {error:#}");
            account.add(1, Kind::TableUnchecked.at("", &cause));
            Vec::new()
        });

        for Repairs { table, written, deleted, remaining, cause, unknown, notes } in all {
            for note in notes {
                reporter.warn("sinks", format!("{table} {note}"));
            }
            if written + deleted > 0 {
                let mut text = format!("repaired {table}: {written} rows written, {deleted} deleted");
                if !is_whole {
                    text += "; records were lost with a node, so some rows may still differ";
                }
                reporter.watch.announce(&reporter.job, reporter.now_ms(), text);
            }
            if unknown > 0 && is_idle {
                let origin = if !has_all_pages {
                    "pages that this round has not got, or another crawl"
                } else if is_whole {
                    "another crawl or job of this name"
                } else {
                    "records that were lost with a node"
                };
                reporter.warn("sinks", format!("{table} has {unknown} rows without a current item; they stay, because they may be from {origin}; delete them if they are outdated"));
            }
            if remaining > 0 {
                account.add(
                    remaining,
                    Kind::TableDiffers.at("", &format!("{table} differs from the items: {cause}")),
                );
            }
        }
        Ok(())
    }

    /// The files of an embedded crawl, once they and the sinks have every record.
    async fn own_lines(own: &Reconciler) -> anyhow::Result<ItemLines> {
        let last = own.frontier.judged_upto(own.worker).await?.unwrap_or(0);
        let started = Instant::now();
        while own.output.sinks.progress.released() < last {
            let outputs = own.output.sinks.clone();
            tokio::task::spawn_blocking(move || outputs.flush()).await??;
            if own.run.every_ms.is_some() && started.elapsed() > WAIT_TIMEOUT {
                bail!("a sink is behind");
            }
            sleep(POLL).await;
        }

        let out = own.output.dir.clone();
        let log = tokio::task::spawn_blocking(move || ItemLog::open(&out)).await??;
        Ok(ItemLines { log: log.context("the output has no items.jsonl")?, is_whole: true })
    }
}
