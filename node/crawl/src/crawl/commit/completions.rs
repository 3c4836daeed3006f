//! Packs completions into commands.

use std::collections::VecDeque;

use bytes::Bytes;
use dolomedes_raft::command::Completion;

/// The approximate size limit of one `Complete`, well below that of a command. A host's state can take 64 KiB.
const MAX_BYTES: usize = 1 << 20;
/// The maximum number of completions in one `Complete`.
const MAX_COMPLETIONS: usize = 512;
/// An upper estimate of the size of one result.
const RESULT_BYTES: usize = 300;

/// Appends a completion, merging it into the last one if the lease is the same. Earlier ones cannot take it, because sequence
/// numbers must increase throughout a command.
pub(super) fn push(completions: &mut VecDeque<Completion>, next: Completion) {
    let Some(last) = completions.back_mut().filter(|last| last.lease == next.lease) else {
        return completions.push_back(next);
    };
    last.results.extend(next.results);
    last.release |= next.release;
    if let Some(mut pace) = next.pace {
        // Host state is only sent when it changes, so the earlier one still applies.
        pace.note = pace.note.or_else(|| last.pace.take()?.note);
        last.pace = Some(pace);
    }
}

/// Removes as many completions as fit in one command.
pub(super) fn take(completions: &mut VecDeque<Completion>) -> Option<Vec<Completion>> {
    let mut bytes = 0;
    let fitting = completions.iter().take(MAX_COMPLETIONS).take_while(|completion| {
        let state = completion.pace.as_ref().and_then(|pace| pace.note.as_ref()).map_or(0, Bytes::len);
        bytes += completion.lease.key.len() + state + RESULT_BYTES * (completion.results.len() + 1);
        bytes <= MAX_BYTES
    });
    let count = fitting.count().max(1);
    (!completions.is_empty()).then(|| completions.drain(..count).collect())
}
