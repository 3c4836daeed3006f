//! Where a [`Publication`] is stored: in the output directory of a standalone
//! crawl, and in checkpoints for a job.

pub mod checkpoints;
pub mod files;

use dolomedes_options::Keep;
use dolomedes_results::publication::Publication;

/// Gives up the history that `--keep` does not cover. Retention removes no item line before that.
pub(crate) fn trim(publication: &mut Publication, keep: Option<Keep>, is_continuous: bool, now_ms: u64) {
    let round = publication.timeline.steps.last().map_or(0, |step| step.round);
    publication.trim(|step| match keep {
        None => false,
        Some(Keep::Rounds(count)) => round.saturating_sub(step.round) >= count.get(),
        Some(Keep::Age(age_ms)) => {
            now_ms.saturating_sub(step.at_ms) > age_ms && (step.round < round || is_continuous)
        }
    });
}
