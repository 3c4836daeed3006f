//! Packs completions into commands.

use std::collections::VecDeque;

use bytes::Bytes;
use dolomedes_raft::command::{Completion, rounds::Visit};

/// The approximate size limit of one `Complete`, well below that of a command. A host's state can take 64 KiB.
const MAX_BYTES: usize = 1 << 20;
/// The maximum number of completions in one `Complete`.
const MAX_COMPLETIONS: usize = 512;
/// An upper estimate of the size of one result.
const RESULT_BYTES: usize = 300;

/// Completions that wait for their command, with the visits of their results.
#[derive(Debug, Default)]
pub(super) struct Completions {
    /// Each with the bytes of its visits.
    waiting: VecDeque<(Completion, usize)>,
    /// By ascending sequence number.
    visits: VecDeque<Visit>,
}

impl Completions {
    /// Appends a completion. `visit` belongs to its only result.
    pub(super) fn push(&mut self, next: Completion, visit: Option<Visit>) {
        let bytes = visit.as_ref().map_or(0, prost::Message::encoded_len);
        self.visits.extend(visit);
        // Only the last one can take it, because sequence numbers must increase throughout a command.
        let fits = |(last, held): &&mut (Completion, usize)| {
            last.lease == next.lease && held + bytes <= MAX_BYTES / 2
        };
        let Some((last, held)) = self.waiting.back_mut().filter(fits) else {
            return self.waiting.push_back((next, bytes));
        };
        *held += bytes;
        last.results.extend(next.results);
        last.release |= next.release;
        if let Some(mut pace) = next.pace {
            // Host state is only sent when it changes, so the earlier one still applies.
            pace.note = pace.note.or_else(|| last.pace.take()?.note);
            last.pace = Some(pace);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn append(&mut self, later: &mut Self) {
        self.waiting.append(&mut later.waiting);
        self.visits.append(&mut later.visits);
    }

    /// Removes as many completions as fit in one command, and their visits.
    pub(super) fn take(&mut self) -> Option<(Vec<Completion>, Vec<Visit>)> {
        self.waiting.front()?;
        let mut bytes = 0;
        let fitting = self.waiting.iter().take(MAX_COMPLETIONS).take_while(|(completion, visits)| {
            let state = completion.pace.as_ref().and_then(|pace| pace.note.as_ref()).map_or(0, Bytes::len);
            bytes +=
                completion.lease.key.len() + state + visits + RESULT_BYTES * (completion.results.len() + 1);
            bytes <= MAX_BYTES
        });
        let count = fitting.count().max(1);
        let completions: Vec<Completion> =
            self.waiting.drain(..count).map(|(completion, _)| completion).collect();
        let last =
            completions.iter().flat_map(|it| &it.results).map(|result| result.sequence).max().unwrap_or(0);
        let visits = self.visits.partition_point(|visit| visit.sequence <= last);
        Some((completions, self.visits.drain(..visits).collect()))
    }
}
