//! The approximate encoded size of a command, by which queues of commands and their entries are bounded.

use super::extension::{self, extension};
use crate::command::{Command, Compare, NewMessage, Outcome, RegistryOp};

const OVERHEAD: usize = 64;

/// About as many bytes as the command has in an entry.
pub fn weight(command: &Command) -> usize {
    OVERHEAD + arguments_weight(command)
}

fn arguments_weight(command: &Command) -> usize {
    match command {
        Command::CreateQueue { name, spec, .. } => name.len() + spec.len(),
        Command::ConfigureQueue { spec, .. } => spec.as_ref().map_or(0, |spec| spec.len()),
        Command::Put { messages, .. } => messages.iter().map(message_weight).sum(),
        Command::Claim { more, .. } => more.iter().map(|more| 16 + more.lease.key.len()).sum(),
        Command::Renew { leases, .. } => leases.iter().map(|lease| 16 + lease.key.len()).sum(),
        Command::Complete { completions, .. } => completions
            .iter()
            .map(|completion| {
                let results = completion.results.iter().map(|result| match &result.outcome {
                    Outcome::Done { .. } => 32,
                    Outcome::Retry { reason, .. } | Outcome::Dead { reason, .. } => 32 + reason.len(),
                });
                let note = completion.pace.as_ref().and_then(|pace| pace.note.as_ref());
                32 + completion.lease.key.len() + note.map_or(0, |note| note.len()) + results.sum::<usize>()
            })
            .sum(),
        Command::Redrive { key, reason, .. } => {
            key.as_ref().map_or(0, |key| key.len()) + reason.as_ref().map_or(0, String::len)
        }
        Command::SetCheckpoint { name, value, .. } => {
            name.len() + value.as_ref().map_or(0, |value| value.len())
        }
        Command::Replay { key, after, .. } | Command::Purge { key, after, .. } => {
            key.iter().chain(after).map(|bytes| bytes.len()).sum()
        }
        Command::ForgetKeys { keys, .. } => keys.iter().map(|key| 2 + key.len()).sum(),
        Command::KeepAlive { sessions } => sessions.len() * 8,
        Command::Acquire { lock, .. } | Command::Release { lock, .. } => lock.len(),
        Command::Txn { compare, ops } => {
            let compared = compare.iter().map(|compare| match compare {
                Compare::Revision { key, .. } => 16 + key.len(),
                Compare::Value { key, value } => 16 + key.len() + value.len(),
                Compare::Held(guard) => 16 + guard.lock.len(),
            });
            let written = ops.iter().map(|op| match op {
                RegistryOp::Set { key, value, .. } => 32 + key.len() + value.len(),
                RegistryOp::Delete { key, .. } => 16 + key.len(),
            });
            compared.chain(written).sum()
        }
        Command::Bootstrap { first, .. } => first.address.len() + first.version.len(),
        Command::EnrolNode { address, version, .. } => address.len() + version.len(),
        Command::SetNode { address, version, .. } => {
            address.as_ref().map_or(0, String::len) + version.as_ref().map_or(0, String::len)
        }
        Command::SetVoters { nodes, .. } => nodes.len() * 8,
        Command::MakeToken { label, .. } => label.len(),
        Command::Once { command, .. } => weight(command),
        extension!() => extension::message_len(command),
        Command::SetQueueState { .. }
        | Command::DropQueue { .. }
        | Command::Attach { .. }
        | Command::Tick
        | Command::ClaimBounded { .. }
        | Command::Recall { .. }
        | Command::Delivered { .. }
        | Command::OpenSession { .. }
        | Command::CloseSession { .. }
        | Command::ConfigureFeed { .. }
        | Command::OpenClient { .. }
        | Command::RemoveNode { .. }
        | Command::RevokeToken { .. } => 0,
    }
}

fn message_weight(message: &NewMessage) -> usize {
    32 + message.key.len() + message.payload.len()
}
