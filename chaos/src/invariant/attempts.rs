//! Promise 7: attempts are numbered consecutively across crashes, and only an accepted retry counts as a failure.

use std::collections::BTreeMap;

use dolomedes_raft::command::{Command, MessageId, Outcome, Reply};

use super::{Violation, violation};

/// Checks the attempt and failure counts of each delivery.
#[derive(Debug, Default)]
pub struct Attempts {
    /// Deliveries and failed attempts of each message.
    messages: BTreeMap<MessageId, (u32, u32)>,
}

impl Attempts {
    /// Observes a command and its reply, in log order.
    pub fn applied(&mut self, command: &Command, reply: &Reply) -> Result<(), Violation> {
        match (command, reply) {
            (Command::Claim { .. }, Reply::Claimed(claimed)) => {
                for message in claimed.grants.iter().flat_map(|grant| &grant.messages) {
                    let (deliveries, failures) = self.messages.entry(message.id).or_default();
                    *deliveries += 1;
                    if (message.attempt, message.failures) != (*deliveries, *failures) {
                        return Err(violation(
                            "7: attempts",
                            format!(
                                "{:?} was delivered as attempt {} after {} failures; expected {deliveries} after {failures}",
                                message.id, message.attempt, message.failures
                            ),
                        ));
                    }
                }
            }
            (Command::Complete { completions, .. }, Reply::Completed(verdicts)) => {
                for (completion, verdict) in completions.iter().zip(verdicts) {
                    for (result, accepted) in completion.results.iter().zip(&verdict.accepted) {
                        if let (Outcome::Retry { free: false, .. }, true) = (&result.outcome, accepted) {
                            self.messages.entry(result.id).or_default().1 += 1;
                        }
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
