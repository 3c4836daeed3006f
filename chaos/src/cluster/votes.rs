//! Checks that a vote is on disk when it is granted. Random power cuts would need thousands of seeds to turn a forgotten vote
//! into two leaders.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use dolomedes_netproto::peer::{Handler, Lane, PeerStream, Pending};
use dolomedes_raft::group::{
    GroupHandler, format,
    rpc::wire::{self, Request},
};
use dolomedes_storage::{
    log::{LogOptions, LogStore, LogSync},
    memory::MemoryEngine,
};

use super::world::World;
use crate::invariant::violation;

/// The handler of one incarnation of a node.
#[derive(Clone)]
pub(super) struct CheckedVotes {
    pub(super) inner: Arc<GroupHandler>,
    pub(super) engine: MemoryEngine,
    pub(super) world: Weak<World>,
    pub(super) node: u64,
    pub(super) incarnation: u64,
}

impl CheckedVotes {
    /// The term of the vote that would survive a power cut now.
    fn durable_term(&self, group: u32) -> Option<u64> {
        let sync = LogSync::stepped(Arc::new(self.engine.crash_images().next()?));
        let stored = LogStore::open(&sync, group, LogOptions::default()).ok()?.read_vote().ok()??;
        Some(format::decode_vote(&stored).ok()?.leader_id.term)
    }

    fn on_granted(&self, group: u32, term: u64) {
        let Some(world) = self.world.upgrade() else { return };
        if world.is_up(self.incarnation) && self.durable_term(group) < Some(term) {
            let text = format!(
                "node {} granted a vote for term {term} of group {group} before syncing it",
                self.node
            );
            world.broke(violation("1: one leader in each term", text));
        }
    }
}

impl Handler for CheckedVotes {
    fn call(&self, from: u64, lane: Lane, request: Bytes) -> Pending<Result<Bytes, String>> {
        let answer = self.inner.call(from, lane, request.clone());
        let Ok((group, Request::Vote(candidacy))) = wire::decode_request(&request) else { return answer };
        let checker = self.clone();
        Box::pin(async move {
            let answer = answer.await?;
            if wire::decode_voted(&answer).is_ok_and(|answer| answer.vote_granted) {
                checker.on_granted(group, candidacy.vote.leader_id.term);
            }
            Ok(answer)
        })
    }

    fn accept(&self, from: u64, opening: Bytes, stream: PeerStream) -> Result<(), String> {
        self.inner.accept(from, opening, stream)
    }
}
