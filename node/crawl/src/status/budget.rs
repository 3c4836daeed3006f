//! Whether a budget that has ended a round was meant to. One within which an earlier round has ended is only a safeguard, and the
//! site has outgrown it. The checkpoint `job/NAME/budget` has the budgets of the last such round.

use dolomedes_raft::{
    command::{QueueConfig, QueueState, shortfalls::Shortfall},
    group::SubmitError,
    machine::read::QueueInfo,
};

use crate::{frontier::Frontier, model::shortfall::Kind};

fn name(job: &str) -> String {
    format!("job/{job}/budget")
}

/// `None` without any.
fn budgets(config: &QueueConfig) -> Option<String> {
    let all = [config.unit_budget, config.byte_budget, config.key_unit_budget, config.key_byte_budget];
    all.iter().any(Option::is_some).then(|| serde_json::json!(all).to_string())
}

/// Whether a budget has left URLs out of a round that has ended. Those beyond a host's budget count as dead.
pub fn is_reached(info: &QueueInfo) -> bool {
    info.state == QueueState::BudgetReached || info.exhausted_keys > 0 && info.counters.dead > 0
}

/// Call it before a further round begins. `last` is the job's queue.
pub async fn remember(frontier: &Frontier, job: &str, last: &QueueInfo) -> Result<(), SubmitError> {
    match budgets(&last.config) {
        Some(budgets) if last.state == QueueState::Finished && !is_reached(last) => {
            frontier.set_checkpoint(&name(job), budgets.into()).await
        }
        _ => Ok(()),
    }
}

/// The shortfall of a round that a budget has ended.
pub async fn shortfall(frontier: &Frontier, job: &str, info: &QueueInfo) -> Result<Shortfall, SubmitError> {
    let fitting = frontier.checkpoint(&name(job)).await?;
    Ok(if fitting.is_some_and(|fitting| Some(fitting) == budgets(&info.config).map(Into::into)) {
        Kind::BudgetOutgrown
            .at("", "a budget has ended the round, although an earlier one has ended within it")
    } else {
        Kind::Budget.at("", "a budget has ended the round before all URLs were visited")
    })
}
