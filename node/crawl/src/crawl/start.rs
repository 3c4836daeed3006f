//! The `start` requests of the rules. Like seeds, they define the scope, and each run queues them again.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead as _, BufReader},
    path::Path,
    time::Duration,
};

use anyhow::Context as _;
use dolomedes_raft::command::QueueId;
use dolomedes_rules::{NaiveDate, RuleSet};

use crate::{
    frontier::Frontier,
    links::rules::LinkRules,
    stages::{s5_extract::extractor::Extractor, s7_commit::finisher::enqueue},
    status::watch::Watch,
};

const BATCH: usize = 4_096;
const BATCH_BYTES: usize = 4 << 20;
/// How often a crawl whose rules use `today` looks for a new round.
const POLL: Duration = Duration::from_secs(1);

/// The directories of the requests, which stand for them in the scope.
pub(super) fn roots(rules: &RuleSet, today: Option<NaiveDate>) -> BTreeSet<String> {
    rules
        .start_on(today)
        .flatten()
        .filter_map(|planned| planned.url.join("./").ok())
        .map(String::from)
        .collect()
}

/// The same for the text of rules, on a day that stands for any.
pub fn directories(rules: Option<&str>) -> BTreeSet<String> {
    let rules = rules.and_then(|text| RuleSet::parse(text).ok());
    rules.map_or_default(|rules| roots(&rules, Some(NaiveDate::default())))
}

pub(super) async fn add(
    frontier: &Frontier,
    queue: QueueId,
    links: &LinkRules,
    rules: &RuleSet,
    today: Option<NaiveDate>,
) -> anyhow::Result<()> {
    let mut requests = rules.start_on(today);
    loop {
        let batch =
            requests.by_ref().take(BATCH).map(|planned| links.start(&planned.map_err(anyhow::Error::msg)?));
        let batch = batch.collect::<anyhow::Result<Vec<_>>>().context("in the rules' `start`")?;
        if batch.is_empty() {
            return Ok(());
        }
        enqueue(frontier, queue, batch, |known| links.known.insert(known)).await?;
    }
}

/// Queues the lines of a file that continue the rules' `requests`.
pub(super) async fn add_file(
    frontier: &Frontier,
    queue: QueueId,
    links: &LinkRules,
    rules: &RuleSet,
    path: &Path,
    watch: &Watch,
) -> anyhow::Result<()> {
    let mut lines = BufReader::new(File::open(path).context("cannot read the first requests")?).lines();
    let mut count = 0;
    loop {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH
            && bytes < BATCH_BYTES
            && let Some(line) = lines.next().transpose()?
        {
            let planned =
                rules.first_request(&line).map_err(anyhow::Error::msg).context("in the first requests")?;
            batch.push(links.start(&planned)?);
            bytes += line.len();
        }
        if batch.is_empty() {
            watch.set_seeds_read(0);
            return Ok(());
        }
        count += batch.len() as u64;
        links.add_starts(&batch);
        enqueue(frontier, queue, batch, |_| {}).await?;
        watch.set_seeds_read(count);
    }
}

/// Queues the requests again whenever a round begins on another day. Ends only with an error.
pub(super) async fn follow_days(
    frontier: &Frontier,
    queue: QueueId,
    links: &LinkRules,
    extractor: &Extractor,
    mut queued: Option<NaiveDate>,
) -> anyhow::Error {
    loop {
        tokio::time::sleep(POLL).await;
        let today = match extractor.day_of_current_round().await {
            Ok(today) => today,
            Err(error) => return error,
        };
        let Some(version) = extractor.current().filter(|_| today != queued) else { continue };
        links.set_starts(version.rules.start_on(today).flatten());
        if let Err(error) = add(frontier, queue, links, &version.rules, today).await {
            return error;
        }
        queued = today;
    }
}
