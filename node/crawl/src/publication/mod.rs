//! Where a [`Publication`](dolomedes_results::publication::Publication) is stored: in the output directory of a standalone
//! crawl, and in checkpoints for a job.

pub mod checkpoints;
pub mod files;
