//! `crawl --apply`: makes a stored crawl's seeds, exclusions and sinks those of this run.

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_options::Usage;

use super::{explain, open::store_seeds, start};
use crate::{
    config::{
        CrawlConfig, JobSpec,
        difference::{Difference, EXCLUSION_REMOVED, SINK_ADDED, SINK_REMOVED, without},
        retired::{Retired, retire},
    },
    seeds::SeedReader,
};

/// The directories of `start` that a crawl remembers.
const MAX_STARTS: usize = 1_000;

/// Only the first seeds of a file are stored, so a longer one cannot show which have gone.
pub(super) fn check_seed_file(config: &CrawlConfig, file: Option<&SeedReader>) -> anyhow::Result<()> {
    ensure!(
        !config.applies || file.is_none_or(|file| file.streaming_notice().is_none()),
        Usage(anyhow!(
            "--apply cannot compare over 5,000 seeds or 256 KiB of them; leave it out, and use --exclude"
        ))
    );
    Ok(())
}

/// Gives a stored spec this run's seeds, `start` and exclusions. Returns the differences if the run has `--apply`.
pub(super) fn update(spec: &mut JobSpec, config: &CrawlConfig) -> anyhow::Result<Vec<Difference>> {
    let starts = Vec::from_iter(start::directories(config.extract.rules.as_deref()));
    let old_starts = std::mem::replace(&mut spec.starts, starts.iter().take(MAX_STARTS).cloned().collect());
    let mut exclusions = Difference::between("exclude", &spec.exclude, &config.job.exclude);
    // Further exclusions apply to the queued URLs too.
    if config.applies || exclusions.removed.is_empty() {
        spec.exclude.clone_from(&config.job.exclude);
    }
    spec.check_resumable(&config.job)?;
    let used = dolomedes_sink::sink::used_sinks(&config.data_dir.join("sinks"))?;
    if !config.applies {
        if !without(&config.sinks.names(), &used).iter().all(|name| name == "stdout") {
            spec.history.write_again();
        }
        store_seeds(spec, &config.job.seeds);
        return Ok(Vec::new());
    }

    let old = [std::mem::take(&mut spec.seeds), Vec::from_iter(old_starts)].concat();
    let new = [&config.job.seeds[..], &starts].concat();
    store_seeds(spec, &config.job.seeds);
    let removed = without(&old, &new);
    removed.iter().for_each(|seed| retire(&mut spec.history.retired, seed));
    let retired = Retired::new(spec.scope, &spec.history.retired, &new);
    let seeds = Difference::of_seeds(&removed, &without(&new, &old), &retired);

    let mut sinks = Difference::between("sink", &used, &config.sinks.names());
    sinks.notes.extend((!sinks.added.is_empty()).then(|| SINK_ADDED.to_owned()));
    sinks.notes.extend((!sinks.removed.is_empty()).then(|| SINK_REMOVED.to_owned()));
    exclusions.notes.extend((!exclusions.removed.is_empty()).then(|| EXCLUSION_REMOVED.to_owned()));
    if !sinks.added.is_empty() || !exclusions.removed.is_empty() {
        spec.history.write_again();
    }
    Ok([seeds, exclusions, sinks].into_iter().filter(|it| !it.is_empty()).collect())
}

/// What a run with this `config` would change. Writes nothing.
pub fn differences(mut config: CrawlConfig) -> anyhow::Result<Vec<Difference>> {
    if let Some(path) = &config.seed_file {
        let mut file = SeedReader::open(path).map_err(Usage)?;
        config.job.seeds.extend(file.scope_seeds().map_err(Usage)?);
        check_seed_file(&config, Some(&file))?;
    }
    let mut spec = explain::spec_in(&config.data_dir)?.with_context(|| {
        format!("`{}` holds no crawl to compare with; check --name or --data-dir", config.data_dir.display())
    })?;

    let mut differences = update(&mut spec, &config)?;
    let before = spec.last_run.clone();
    spec.begin_run(&config);
    for (option, old) in before {
        if let Some(new) = spec.last_run.remove(&option).filter(|new| *new != old) {
            differences.push(Difference::between(&option, &[old], &[new]));
        }
    }
    Ok(differences)
}
