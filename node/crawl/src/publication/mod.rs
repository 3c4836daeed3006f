//! Where a [`Publication`] is stored: in the output directory of a standalone
//! crawl, and in checkpoints for a job.

pub mod checkpoints;
pub mod files;

use dolomedes_options::Keep;
use dolomedes_results::publication::Publication;

use crate::config::RunConfig;

/// Gives up the history that `--keep` does not cover. Retention removes no item line before that.
pub(crate) fn trim(publication: &mut Publication, run: &RunConfig, now_ms: u64) {
    let round = publication.timeline.steps.last().map_or(0, |step| step.round);
    publication.trim(|step| match run.keep {
        None => false,
        Some(Keep::Rounds(count)) => round.saturating_sub(step.round) >= count.get(),
        Some(Keep::Age(age_ms)) => {
            now_ms.saturating_sub(step.at_ms) > age_ms && (step.round < round || run.every_ms.is_some())
        }
    });
}
