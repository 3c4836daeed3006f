//! Fast failover when the leader's process exits. The kernel closes its connections and refuses new ones, so followers
//! can start an election without waiting for the timeout. Power and network failures give no such signal.
//!
//! This affects only timing, not safety. Votes are requested as in a leadership transfer, so voters grant them before
//! the leader's lease expires (Raft thesis, section 4.2.3).

use std::{sync::Arc, time::Duration};

use dolomedes_netproto::peer::{Lane, Transport};
use futures_util::future::join_all;
use openraft::{
    async_runtime::watch::WatchReceiver,
    raft::{TransferLeaderRequest, VoteRequest, VoteResponse},
};
use tokio::time::sleep;

use super::{
    super::{
        Consensus,
        contact::Contact,
        types::{LogId, Types, Vote},
    },
    wire::{self, Request},
};

/// An exiting process closes its sockets one by one, so its port is probed several times.
const PROBES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(15);
/// Timeout for asking another voter for its last log id.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(50);
/// Delay between candidates, longest log first, to avoid split votes.
const CANDIDATE_DELAY: Duration = Duration::from_millis(100);

/// Runs the failover of one group.
#[derive(Clone)]
pub(super) struct Failover {
    pub(super) group: u32,
    pub(super) raft: Consensus,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) contact: Arc<Contact>,
}

impl Failover {
    /// Call this when the stream from `leader` closes. Does nothing unless that node is the current leader.
    pub(super) async fn on_stream_closed(&self, leader: u64) {
        for _ in 0..PROBES {
            if !self.follows(leader) {
                return;
            }
            if self.transport.is_gone(leader).await {
                self.contact.on_lease_ended();
                return self.campaign(leader).await;
            }
            sleep(PAUSE).await;
        }
    }

    fn follows(&self, leader: u64) -> bool {
        self.raft.metrics().borrow_watched().current_leader == Some(leader)
    }

    async fn campaign(&self, dead: u64) {
        let (own, voters) = {
            let metrics = self.raft.metrics();
            let seen = metrics.borrow_watched();
            let voters: Vec<u64> = seen.membership_config.membership().voter_ids().collect();
            (seen.id, voters)
        };
        if !voters.contains(&own) {
            return;
        }
        let Ok(vote) = self.raft.with_raft_state(|state| *state.vote_ref()).await else { return };
        let ask = |last| VoteRequest::new(Vote::new(vote.leader_id.term + 1, own), last);
        // A local pre-vote gives a comparable log id, which includes unflushed entries.
        let Ok(VoteResponse { last_log_id: last, .. }) = self.raft.pre_vote(ask(None)).await else { return };
        let asked = ask(last);
        let others = voters.iter().filter(|voter| **voter != own && **voter != dead);
        let longer = others.map(|voter| self.comes_before(*voter, own, &asked));
        let before = join_all(longer).await.into_iter().filter(|before| *before).count();
        let turn = CANDIDATE_DELAY + 2 * self.contact.round_trip();
        sleep(turn * u32::try_from(before).unwrap_or(u32::MAX)).await;
        if self.follows(dead) {
            tracing::info!(group = self.group, dead, "the leader's process has exited; starting an election");
            // Fails only if the group has failed.
            let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, own, last)).await;
        }
    }

    /// Whether another voter has a longer log, or an equal log and a lower number. A pre-vote reveals its last log id
    /// without side effects.
    async fn comes_before(&self, voter: u64, own: u64, asked: &VoteRequest<Types>) -> bool {
        let request = wire::encode_request(self.group, &Request::PreVote(asked.clone().into()));
        let Ok(answer) = self.transport.call(voter, Lane::Control, request, PRE_VOTE_TIMEOUT).await else {
            return false;
        };
        let theirs: Option<LogId> = match wire::decode_voted(&answer) {
            Ok(answer) => answer.last_log_id,
            Err(_) => return false,
        };
        theirs > asked.last_log_id || (theirs == asked.last_log_id && voter < own)
    }
}
