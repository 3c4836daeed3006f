//! `--keep` for an embedded crawl.
//! Under `--every`, the crawl pauses to prune after each eighth of the age to keep, and at least daily.

use std::{collections::HashSet, convert::Infallible, future::pending};

use dolomedes_options::clock::wall_ms;
use dolomedes_results::publication::Publication;
use dolomedes_sink::sink::{
    OutDir,
    retention::{self, Policy},
};
use tokio_util::sync::CancellationToken;

use crate::{
    config::{CrawlConfig, RunConfig},
    publication,
};

/// Removes outdated history while the crawl's files are closed, and returns what to tell the user. `progress` gets a count of lines.
/// The records at the `pinned` offsets stay. Blocks.
pub fn prune(
    config: &CrawlConfig,
    pinned: &HashSet<u64>,
    progress: &mut dyn FnMut(u64),
) -> anyhow::Result<Option<String>> {
    let Some(keep) = config.run.keep else { return Ok(None) };
    trim_timeline(config)?;
    let policy = Policy { keep, is_continuous: config.run.every_ms.is_some(), now_ms: wall_ms() };
    let pruned =
        retention::prune(config.sink_settings(), &config.data_dir.join("sinks"), policy, pinned, progress)?;
    Ok(pruned.message().filter(|_| !config.output.quiet))
}

/// The last publication may be from a run without `--keep`.
fn trim_timeline(config: &CrawlConfig) -> anyhow::Result<()> {
    let out = &config.job.out;
    let _lock = OutDir::lock(out)?;
    let Some(mut publication) = Publication::open(out)? else { return Ok(()) };
    let steps = publication.timeline.steps.len();
    publication::trim(&mut publication, config.run.keep, config.run.every_ms.is_some(), wall_ms());
    if publication.timeline.steps.len() < steps {
        publication::files::store(out, &publication)?;
    }
    Ok(())
}

/// Interrupts a crawl that never ends, when it is time to prune.
pub(super) async fn pause_when_due(
    run: &RunConfig,
    pause: &CancellationToken,
    is_due: &mut bool,
) -> Infallible {
    if let Some((keep, every_ms)) = run.keep.zip(run.every_ms) {
        tokio::time::sleep(keep.interval(every_ms)).await;
        *is_due = true;
        pause.cancel();
    }
    pending().await
}
