//! What a follower does when its leader's process has ended: it does not wait until the leader has been silent for long enough,
//! but stands for election. The kernel tells: it closes the connections of a process that ends, however it ends, and refuses
//! further ones. Machines that lose their power or their network say nothing, and are waited for.
//!
//! Nothing depends on this but time: votes decide as ever. They are asked for as if the leader had handed over, so that voters
//! grant them although the leader's lease has not run out (Raft thesis, section 4.2.3).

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
        types::{LogId, Types, Vote},
    },
    wire::{self, Request},
};

/// An ending process closes one socket after the other: it is looked for so often, with a pause between.
const LOOKS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(15);
/// How long another voter may take to say how far its log goes.
const ANSWER: Duration = Duration::from_millis(50);
/// Who has the longest log stands first; the others give it so much time each, so that votes are not split.
const TURN: Duration = Duration::from_millis(100);

/// A group's side of it.
#[derive(Clone)]
pub(super) struct Failover {
    pub(super) group: u32,
    pub(super) raft: Consensus,
    pub(super) transport: Arc<dyn Transport>,
}

impl Failover {
    /// To be called when `leader` has closed its stream. Returns at once if it does not lead.
    pub(super) async fn look_after(&self, leader: u64) {
        for _ in 0..LOOKS {
            if !self.follows(leader) {
                return;
            }
            if self.transport.is_gone(leader).await {
                return self.stand(leader).await;
            }
            sleep(PAUSE).await;
        }
    }

    fn follows(&self, leader: u64) -> bool {
        self.raft.metrics().borrow_watched().current_leader == Some(leader)
    }

    async fn stand(&self, dead: u64) {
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
        // Asked as the others are: entries count that are not on the disk yet.
        let Ok(VoteResponse { last_log_id: last, .. }) = self.raft.pre_vote(ask(None)).await else { return };
        let asked = ask(last);
        let others = voters.iter().filter(|voter| **voter != own && **voter != dead);
        let longer = others.map(|voter| self.comes_before(*voter, own, &asked));
        let before = join_all(longer).await.into_iter().filter(|before| *before).count();
        sleep(TURN * u32::try_from(before).unwrap_or(u32::MAX)).await;
        if self.follows(dead) {
            tracing::info!(group = self.group, dead, "the leader's process has ended; standing for election");
            // It fails only if the group has.
            let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, own, last)).await;
        }
    }

    /// Whether another voter has a longer log than this one, or the same and a smaller number. Asking for a pre-vote tells how
    /// long its log is, and changes nothing there.
    async fn comes_before(&self, voter: u64, own: u64, asked: &VoteRequest<Types>) -> bool {
        let request = wire::encode_request(self.group, &Request::PreVote(asked.clone()));
        let Ok(answer) = self.transport.call(voter, Lane::Control, request, ANSWER).await else {
            return false;
        };
        let theirs: Option<LogId> = match wire::decode_voted(&answer) {
            Ok(answer) => answer.last_log_id,
            Err(_) => return false,
        };
        theirs > asked.last_log_id || (theirs == asked.last_log_id && voter < own)
    }
}
