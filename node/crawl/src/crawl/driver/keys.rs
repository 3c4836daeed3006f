//! Claims the item keys of many pages in one log entry. A page gives up its request slot while it waits for that.

use dolomedes_raft::command::Command;
use tokio::sync::oneshot;
use url::Url;

use super::{Event, Run};
use crate::{frontier::Answer, schedule::scheduler::HostId, stages::s6_compare::keys::DeferredClaim};

/// A batch is sent when it has this many pages, or after [`LINGER_MS`].
const BATCH_PAGES: usize = 64;
const LINGER_MS: u64 = 50;
/// No request starts while this many pages are without a slot. Each still holds its body.
const MAX_DEFERRED: usize = 2 * BATCH_PAGES;

#[derive(Default)]
pub(super) struct KeyBatch {
    waiting: Vec<(Command, oneshot::Sender<Answer>)>,
    due: Option<u64>,
    /// One batch is in flight at a time, so a slow disk makes them larger.
    is_in_flight: bool,
    /// Pages that have given up their slot, and have no result yet.
    deferred: usize,
}

impl KeyBatch {
    pub(super) fn has_room(&self) -> bool {
        self.deferred < MAX_DEFERRED
    }

    pub(super) fn is_empty(&self) -> bool {
        self.deferred == 0 && !self.is_in_flight
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.due.filter(|_| !self.is_in_flight)
    }

    pub(super) fn on_answered(&mut self) {
        self.is_in_flight = false;
    }

    pub(super) fn on_visited(&mut self) {
        self.deferred -= 1;
    }
}

impl Run {
    pub(super) fn defer(&mut self, host: HostId, url: &Url, claim: DeferredClaim, now: u64) {
        self.driver.scheduler.handle_feedback(host, claim.feedback);
        self.update_breaker(host, claim.is_plain.then_some(url), claim.result, now);
        self.driver.scheduler.handle_response(host, claim.result, now);
        // A page's links wait with it.
        let scheduler = &self.driver.scheduler;
        let is_urgent = claim.has_links && scheduler.is_low(host, now) || !scheduler.is_fast(host);
        let due = if is_urgent { now } else { now + LINGER_MS };
        self.keys.due = Some(self.keys.due.map_or(due, |earlier| earlier.min(due)));
        self.keys.deferred += 1;
        self.keys.waiting.push((claim.command, claim.answer));
    }

    /// Sends the batch if it is due, or if no further page is on its way.
    pub(super) fn claim_keys(&mut self, now: u64) {
        let Some(due) = self.keys.next_timeout() else { return };
        let expects_more = self.driver.scheduler.in_flight() > 0 || self.submitted > 0;
        let count = self.keys.waiting.len().min(BATCH_PAGES);
        if now < due && expects_more && count < BATCH_PAGES {
            return;
        }
        let (commands, senders): (Vec<_>, Vec<_>) = self.keys.waiting.drain(..count).unzip();
        self.keys.due = (!self.keys.waiting.is_empty()).then_some(due);
        self.keys.is_in_flight = true;
        let frontier = self.driver.stages.keys.head.0.clone();
        self.ask(async move {
            for (sender, answer) in senders.into_iter().zip(frontier.submit_all(commands).await) {
                // The visit may have been cancelled.
                let _ = sender.send(answer);
            }
            Event::KeysClaimed
        });
    }
}
