//! Answers "why was this URL not fetched?". [`Facts`] come from the frontier, [`Evidence`] from the files of each node, and
//! `answer` combines them.

mod answer;
mod evidence;
mod facts;

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use dolomedes_raft::embedded::Embedded;
use dolomedes_results::PAGES_FILE;
use dolomedes_storage::directory::DataDir;
use url::Url;

pub use self::{answer::Answer, evidence::Evidence, facts::Facts};
use crate::config::JobSpec;

/// A running crawl may delete a file of its database during a read.
const ATTEMPTS: usize = 4;

/// Explains `url` for the embedded crawl in `data_dir`, which may be running. `out` replaces the stored output directory.
pub fn in_data_dir(data_dir: &Path, out: Option<&Path>, url: &Url) -> anyhow::Result<Answer> {
    let shown = data_dir.display();
    ensure!(
        DataDir::look(data_dir)?.is_some(),
        "`{shown}` holds no crawl; pass the --name or --data-dir of the crawl"
    );
    let read = || {
        Embedded::inspect(data_dir, |state| {
            let Some(queue) = state.queue_by_name(crate::model::job::JOB)? else {
                bail!("`{shown}` holds no crawl; for a job on a cluster, use `dolomedes job why NAME URL`");
            };
            let spec: JobSpec = serde_json::from_slice(&state.spec(queue)?.unwrap_or_default())
                .context("this release cannot read the job spec in the data directory")?;
            Ok((Facts::read(state, queue, &spec, url, &|_| None)?, spec.out))
        })?
    };
    let (facts, stored_out) = (1..ATTEMPTS).find_map(|_| read().ok()).map_or_else(read, Ok)?;
    let out = out.unwrap_or(&stored_out);
    let mut evidence =
        Evidence::search(&data_dir.join("sinks"), &[(out.join(PAGES_FILE), 0)], facts.url.as_str())?;
    if !out.join(PAGES_FILE).exists() {
        evidence
            .gaps
            .push(format!("`{}` has no records; if the output was moved, pass --out", out.display()));
    }
    let runner = if is_running(data_dir) { answer::Runner::Crawl } else { answer::Runner::StoppedCrawl };
    Ok(answer::compose(facts, evidence, runner))
}

/// The stored spec of the embedded crawl in `data_dir`, if it holds one.
pub fn spec_in(data_dir: &Path) -> anyhow::Result<Option<JobSpec>> {
    if DataDir::look(data_dir)?.is_none() {
        return Ok(None);
    }
    Embedded::inspect(data_dir, |state| {
        let Some(queue) = state.queue_by_name(crate::model::job::JOB)? else { return Ok(None) };
        Ok(Some(JobSpec::decode(&state.spec(queue)?.unwrap_or_default())?))
    })?
}

/// Explains a URL of a cluster job.
pub fn of_job(name: &str, facts: Facts, evidence: Evidence) -> Answer {
    answer::compose(facts, evidence, answer::Runner::Job(name))
}

/// Looks at the last owner of the lock. Taking the lock to find out could keep a crawl from starting.
fn is_running(data_dir: &Path) -> bool {
    let pid =
        std::fs::read_to_string(data_dir.join("LOCK")).ok().and_then(|text| text.trim().parse::<u32>().ok());
    pid.is_some_and(|pid| Path::new(&format!("/proc/{pid}")).exists())
}
