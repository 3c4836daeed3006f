//! `crawl --keep`: removes outdated history after a round.

use anyhow::Context as _;
use dolomedes_crawl::config::CrawlConfig;
use dolomedes_options::clock::wall_ms;
use dolomedes_sink::sink::retention::{Keep, Pruned, prune};
use dolomedes_telemetry::notice;
use indicatif::HumanBytes;

use super::running::Ended;
use crate::cli::{Exit, progress::counter};

pub(super) fn apply(keep: Keep, config: &CrawlConfig, ended: &Ended) -> anyhow::Result<()> {
    if ended.exit(false) != Exit::Done {
        notice!("--keep removed nothing, because the crawl has stopped or failed");
        return Ok(());
    }
    let offsets = config.data_dir.join("sinks");
    let Pruned { bytes, rows, mut unaffected } =
        prune(config.sink_settings(), &offsets, keep, wall_ms(), &mut counter("lines read"))
            .context("the crawl has ended, but --keep has failed")?;
    if bytes + rows == 0 || config.output.quiet {
        return Ok(());
    }

    let mut text = format!("--keep removed {} of outdated lines", HumanBytes(bytes));
    if rows > 0 {
        text += &format!(" and {rows} rows of the pages table");
    }
    for name in ["warc", "files", "screenshots", "skipped.jsonl"] {
        if config.job.out.join(name).exists() {
            unaffected.push(name.to_owned());
        }
    }
    if !unaffected.is_empty() {
        text += &format!("; it does not apply to {}", unaffected.join(", "));
    }
    notice!("{text}");
    Ok(())
}
