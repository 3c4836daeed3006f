//! The items and filled fields of a job's last rounds, as JSON in the checkpoint `job/NAME/rounds`. Only charts use it.

use std::collections::BTreeMap;

use dolomedes_recrawl::RuleRound;
use serde::{Deserialize, Serialize};

use crate::frontier::Frontier;

const MAX_ROUNDS: usize = 60;
const MAX_BYTES: usize = 64 << 10;

/// What one reconciliation has counted.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Round {
    pub round: u64,
    pub at_ms: u64,
    pub rules: BTreeMap<String, RuleRound>,
}

/// The name of a job's checkpoint.
pub fn rounds_checkpoint(job: &str) -> String {
    format!("job/{job}/rounds")
}

/// A round that is reconciled again replaces its entry. Under `--every`, all passes have the same number.
fn append(stored: &[u8], latest: Round, is_scheduled: bool) -> serde_json::Result<Vec<u8>> {
    // Any client with write access can spoil a checkpoint.
    let mut rounds: Vec<Round> = serde_json::from_slice(stored).unwrap_or_default();
    rounds.pop_if(|last| last.round == latest.round && !is_scheduled);
    rounds.push(latest);
    let mut first = rounds.len().saturating_sub(MAX_ROUNDS);
    loop {
        let encoded = serde_json::to_vec(&rounds[first..])?;
        if encoded.len() <= MAX_BYTES {
            return Ok(encoded);
        }
        first += 1;
    }
}

/// The caller holds the lease of reconciliation, so there is no other writer.
pub(super) async fn record(
    frontier: &Frontier,
    job: &str,
    latest: Round,
    is_scheduled: bool,
) -> anyhow::Result<()> {
    let name = rounds_checkpoint(job);
    let stored = frontier.checkpoint(&name).await?.unwrap_or_default();
    let value = bytes::Bytes::from(append(&stored, latest, is_scheduled)?);
    Ok(frontier.set_checkpoint(&name, value).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_is_bounded_and_has_each_round_once() {
        for (numbers, name_bytes, is_scheduled, expected) in [
            (vec![1, 1, 2], 1, false, vec![1, 2]),
            (vec![1, 1], 1, true, vec![1, 1]),
            ((1..=100).collect(), 1, false, (41..=100).collect()),
            (vec![1, 2, 3], 30_000, false, vec![2, 3]),
            (vec![1], 70_000, false, vec![]),
        ] {
            let mut stored = b"spoilt".to_vec();
            for round in numbers {
                let rules =
                    [("r".repeat(name_bytes), RuleRound { items: 1, filled: BTreeMap::new() })].into();
                stored = append(&stored, Round { round, at_ms: 0, rules }, is_scheduled).unwrap();
            }
            let kept: Vec<Round> = serde_json::from_slice(&stored).unwrap();
            assert_eq!(kept.iter().map(|it| it.round).collect::<Vec<_>>(), expected);
        }
    }
}
