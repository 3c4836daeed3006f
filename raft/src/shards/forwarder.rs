//! Delivers a shard's outbox. Each receiver has one delivery in flight, so one that is down delays no other.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout_at};

use super::Groups;
use crate::{
    command::{
        Reply,
        shards::{Acknowledged, Action, shard_name},
    },
    machine::limits::{DELIVERY_BATCHES, DELIVERY_BYTES},
};

/// The pause between two rounds. It grows with each delivery, since that costs the receiver a log entry.
const PAUSE: Duration = Duration::from_millis(150);
const PAUSE_PER_DELIVERY: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Forwards the batches of the shard of `head` in `group`, until it is dropped. `on_new` gets the number of messages that
/// were new to a receiver.
pub async fn forward(groups: &impl Groups, group: u32, head: &str, on_new: fn(u64)) -> Infallible {
    let name = shard_name(head, group);
    let (mut sending, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    let mut head_id = 0;
    loop {
        let outbox = groups.outbox(group, &name, &busy).await.unwrap_or_default();
        // Sequence numbers mean nothing to a later queue of the same name.
        if outbox.head > head_id {
            sending.clear();
            busy.clear();
            head_id = outbox.head;
        }
        let mut until = Instant::now() + PAUSE;
        for (to, delivery) in outbox.deliveries.into_iter().filter(|_| outbox.head == head_id) {
            let last = delivery.batches.last().map(|batch| batch.sequence);
            let is_full =
                delivery.encoded_len() >= DELIVERY_BYTES || delivery.batches.len() >= DELIVERY_BATCHES;
            until += PAUSE_PER_DELIVERY;
            busy.insert(to);
            sending.push(async move {
                let reply = groups.apply(to, &shard_name(head, to), head_id, Action::Deliver(delivery)).await;
                let Some(Reply::Redriven(accepted)) = reply else {
                    sleep(RETRY_DELAY).await;
                    return (to, None, false);
                };
                on_new(accepted);
                (to, last, is_full)
            });
        }
        let (mut acknowledged, mut has_more) = (Acknowledged::default(), false);
        while let Ok(Some((to, last, was_full))) = timeout_at(until, sending.next()).await {
            busy.remove(&to);
            acknowledged.upto.extend(last.map(|last| (to, last)));
            has_more |= was_full;
        }
        if !acknowledged.upto.is_empty() {
            // If this fails, the batches are delivered again and skipped.
            let action = Action::Acknowledge(acknowledged);
            if has_more {
                groups.apply(group, &name, head_id, action).await;
            } else {
                groups.apply_later(group, &name, head_id, action).await;
            }
        }
        if !has_more {
            tokio::time::sleep_until(until).await;
        }
    }
}
