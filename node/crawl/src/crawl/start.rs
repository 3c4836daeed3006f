//! The `start` requests of the rules. Like seeds, they define the scope, and each run queues them again.

use std::collections::BTreeSet;

use anyhow::Context as _;
use dolomedes_raft::command::QueueId;
use dolomedes_rules::RuleSet;

use crate::{frontier::Frontier, links::rules::LinkRules, stages::s7_commit::finisher::enqueue};

const BATCH: usize = 4_096;

/// The directories of the requests, which stand for them in the scope.
pub(super) fn roots(rules: &RuleSet) -> BTreeSet<String> {
    rules.start().filter_map(|planned| planned.url.join("./").ok()).map(String::from).collect()
}

pub(super) async fn add(
    frontier: &Frontier,
    queue: QueueId,
    links: &LinkRules,
    rules: &RuleSet,
) -> anyhow::Result<()> {
    let mut requests = rules.start();
    loop {
        let batch = requests.by_ref().take(BATCH).map(|planned| links.start(&planned));
        let batch = batch.collect::<Result<Vec<_>, _>>().context("in the rules' `start`")?;
        if batch.is_empty() {
            return Ok(());
        }
        enqueue(frontier, queue, batch, |known| links.known.insert(known)).await?;
    }
}
