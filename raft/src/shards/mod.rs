//! What makes [shards](crate::command::shards) act as one queue. The *coordinator* copies the head's settings to them, divides
//! its budgets and detects the end. The *forwarder* empties an outbox. Neither has state that matters, so any number of them
//! may run at once, and may stop at any point.
//!
//! Only the head starts rounds, and a shard refuses a round's batches until it has entered that round. Deleting a job drops
//! only the head; each shard's leader drops its shard when it finds the head gone.

mod budget;
mod coordinator;
mod forwarder;

use std::{collections::BTreeSet, time::Duration};

pub use self::{
    coordinator::{coordinate, keep_coordinating},
    forwarder::forward,
};
use crate::{
    command::{
        QueueId, Reply,
        shards::{Action, Query, Report},
    },
    machine::read::Outbox,
};

/// Access to the groups. Each call may fail, and a command that has failed may still be applied.
pub trait Groups: Sync {
    /// The timeout for a call that may take `local` on a local network.
    fn timeout(&self, local: Duration) -> Duration {
        local
    }

    /// Submits an action for the queue `name` of the head with the id `head` to the leader of `group`.
    fn apply(
        &self,
        group: u32,
        name: &str,
        head: QueueId,
        action: Action,
    ) -> impl Future<Output = Option<Reply>> + Send;

    /// The same for an action that can wait for the group's next entry.
    fn apply_later(
        &self,
        group: u32,
        name: &str,
        head: QueueId,
        action: Action,
    ) -> impl Future<Output = Option<Reply>> + Send {
        self.apply(group, name, head, action)
    }

    /// A linearizable read.
    fn report(&self, group: u32, query: Query) -> impl Future<Output = Option<Report>> + Send;

    /// A read of the local replica. `None` unless that is [fresh](crate::group::Group::fresh_index).
    fn recent_report(&self, _group: u32, _query: Query) -> impl Future<Output = Option<Report>> + Send {
        std::future::ready(None)
    }

    /// See [`State::outbox`](crate::machine::read::State::outbox).
    fn outbox(
        &self,
        group: u32,
        name: &str,
        excluded: &BTreeSet<u32>,
    ) -> impl Future<Output = Option<Outbox>> + Send;
}
