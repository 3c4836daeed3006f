//! Decides after a restart which spooled records to deliver:
//!
//! 1. Find the records whose completions are [`undecided`].
//! 2. Submit their [`resubmissions`].
//! 3. Attach as a new incarnation, which ends the old leases, and pass the receipt's [`verdicts`] to the sinks.

use std::ops::RangeInclusive;

use bytes::Bytes;
use dolomedes_raft::{
    codec::decode_entry,
    command::{Attached, Command, rounds::CompleteVisits},
};
use dolomedes_sink::record::Envelope;

use super::{completions::Completions, outbox::Outbox};

/// The spool has lost records that were durable.
#[derive(Debug, thiserror::Error)]
#[error("records up to {decided_upto} were acknowledged, but the spool ends at {last_sequence}")]
pub struct TruncatedSpool {
    decided_upto: u64,
    last_sequence: u64,
}

/// The sequence numbers of the spooled records that the state machine has neither accepted nor rejected.
pub fn undecided(decided_upto: u64, last_sequence: u64) -> Result<RangeInclusive<u64>, TruncatedSpool> {
    if decided_upto > last_sequence {
        return Err(TruncatedSpool { decided_upto, last_sequence });
    }
    Ok(decided_upto + 1..=last_sequence)
}

/// The commands that complete consecutive spool records under their original fencing tokens. They are batched, because an
/// fsync for each record would slow every restart. The links that the records carry are put first, so submit the commands in order.
///
/// The replies can be ignored. A command from a superseded incarnation is refused as a whole; the receipt then does not cover
/// its records, and they are skipped.
pub fn resubmissions(
    records: impl IntoIterator<Item = (u64, Bytes)>,
) -> dolomedes_storage::Result<Vec<Command>> {
    let mut envelopes = Vec::new();
    let mut carried = Vec::new();
    for (sequence, body) in records {
        let (envelope, extras) = Envelope::decode(&body)?;
        if !extras.links.is_empty() {
            for put in decode_entry(extras.links)?.commands {
                if let Command::Put { queue, messages } = put {
                    carried.push((queue, messages));
                }
            }
        }
        envelopes.push((sequence, envelope, extras.visit));
    }
    let mut commands = Vec::new();
    for run in carried.chunk_by(|(a, _), (b, _)| a == b) {
        let Some(&(queue, _)) = run.first() else { continue };
        let links = run.iter().flat_map(|(_, links)| links).cloned().collect();
        commands.extend(Outbox::new(links).into_puts().map(|messages| Command::Put { queue, messages }));
    }
    for run in envelopes.chunk_by(|(_, a, _), (_, b, _)| (a.queue, a.consumer) == (b.queue, b.consumer)) {
        let Some(&(_, Envelope { queue, consumer, .. }, _)) = run.first() else { continue };
        let mut pending = Completions::default();
        for (sequence, envelope, visit) in run {
            pending.push(envelope.completion(*sequence), visit.clone());
        }
        while let Some((completions, visits)) = pending.take() {
            let complete = Command::Complete { queue, consumer, completions, released_upto: 0 };
            commands.push(CompleteVisits::command(complete, visits));
        }
    }
    Ok(commands)
}

/// Whether to deliver each record after the sinks' committed offset, `released_upto`.
pub fn verdicts(receipt: &Attached, released_upto: u64, last_sequence: u64) -> Vec<(u64, bool)> {
    let accepted =
        |sequence| sequence <= receipt.judged_upto && receipt.refused.binary_search(&sequence).is_err();
    (released_upto + 1..=last_sequence).map(|sequence| (sequence, accepted(sequence))).collect()
}
