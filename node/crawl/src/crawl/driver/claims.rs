//! Sends the scheduler's claims, and hands it their grants.

use anyhow::{Context as _, bail};
use dolomedes_raft::{
    command::{Command, Reply},
    group::SubmitError,
};

use super::{Event, Run};
use crate::schedule::host_state;
use crate::{
    frontier::{Answer, Frontier},
    stages::s7_commit::Finished,
};

impl Run {
    /// Sends the completion and the claim that are due, in this order.
    pub(super) fn complete_and_claim(&mut self, now: u64) {
        let Some(plan) = self.driver.scheduler.claim_plan(now) else {
            self.driver.finisher.send_completion(None);
            return;
        };
        let claim = Command::Claim {
            queue: self.driver.queue,
            consumer: self.driver.consumer,
            keys: plan.keys,
            per_key: plan.per_key,
            more: plan.more,
            ttl_ms: self.driver.scheduler.lease_ms(),
        };
        self.submitted += 1;
        self.claimed_at = now;
        // The local replica may lack this run's last change.
        let is_poll = !std::mem::take(&mut self.has_changed_queue);
        let Some(claim) = self.driver.finisher.send_completion(Some(claim)) else { return };
        let frontier = self.driver.frontier.clone();
        let urgency = self.driver.finisher.urgency();
        self.ask(async move {
            let answer = if is_poll {
                frontier.poll_claim(urgency, claim).await
            } else {
                frontier.submit_with(urgency, claim).await
            };
            Event::Claimed(answer)
        });
    }

    pub(super) fn handle_claimed(&mut self, answer: Answer, now: u64) -> anyhow::Result<()> {
        self.submitted -= 1;
        if answer == Err(SubmitError::Unknown) {
            // The claim may have created leases. Commit what is in flight and attach again, which ends them.
            tracing::info!("the outcome of a claim is unknown; attaching again");
            self.driver.scheduler.handle_claimed(false, None, now);
            if self.stopping_since.is_none() {
                self.begin_stop();
            }
            return Ok(());
        }
        let claimed = match answer.context("cannot claim work")? {
            Reply::Claimed(claimed) => claimed,
            Reply::Refused(refusal) => bail!("cannot claim work: {refusal}"),
            other => bail!("cannot claim work: unexpected reply {other:?}"),
        };
        self.state = Some(claimed.state);
        let got = !claimed.grants.is_empty();
        self.has_changed_queue |= got;
        if got && let Frontier::Cluster(shared) = &self.driver.frontier {
            self.driver.scheduler.set_round_trip(shared.node.paths().distance().as_millis() as u64);
        }
        if !got
            && self.outstanding == 0
            && self.driver.scheduler.is_empty()
            && std::mem::take(&mut self.has_committed)
        {
            self.idle.notify_one();
        }
        for mut grant in claimed.grants {
            let lease = grant.lease.clone();
            let stages = &self.driver.stages;
            if stages.links.walks && !stages.requester.has_credentials() {
                host_state::end_last_session(&mut grant);
            }
            if let Some(note) = &grant.note {
                stages.requester.restore_cookies(note);
            }
            let unreadable = self.driver.scheduler.handle_grant(grant, self.claimed_at, now);
            for id in unreadable {
                self.finish(Finished::unreadable(lease.clone(), id));
            }
        }
        self.driver.scheduler.handle_claimed(got, claimed.next_due_ms, now);
        Ok(())
    }
}
