//! A node's part in placement: it follows the settings, registers its zone, and discards the replicas of groups that have
//! moved away. [`super::plan`] decides the moves.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{
    forwarded::{ForwardedRequest, ForwardedResponse},
    groups,
    node::{ClusterNode, META, Shared},
    worker::is_worker,
};
use crate::{
    command::{
        Command, Reply,
        placement::{Placement, SetPlacement},
    },
    group::Group,
};

const INTERVAL: Duration = Duration::from_secs(2);
/// Short, so that the controller knows a new node's zone before it has copied much to it.
const ZONE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl ClusterNode {
    /// Whether each group has its own voters. The answer may be a few seconds old, and is `false` on a worker.
    pub fn is_spread(&self) -> bool {
        self.shared().spread.load(Relaxed)
    }

    /// The zone that the cluster remembers for this node, which is empty if it has none. `None` without a leader.
    pub async fn stored_zone(&self) -> Option<String> {
        Some(read(self.shared()).await?.zones.remove(&self.number()).unwrap_or_default())
    }

    /// Records this node's zone, or none if it is empty. Waits for a leader. Returns whether the
    /// cluster takes zones into account.
    ///
    /// # Errors
    /// Why the cluster refuses the zone.
    pub async fn set_zone(&self, zone: String) -> Result<bool, String> {
        let set = SetPlacement { node: self.number(), zone: Some(zone), ..SetPlacement::default() };
        let set = Command::SetPlacement(set);
        loop {
            if let Ok(reply) = self.submit(META, set.clone()).await {
                if let Reply::Refused(refusal) = reply {
                    return Err(refusal.to_string());
                }
                if let Some(placement) = read(self.shared()).await {
                    return Ok(placement.spread);
                }
            }
            tokio::time::sleep(ZONE_RETRY_INTERVAL).await;
        }
    }
}

pub(super) async fn read(shared: &Shared) -> Option<Placement> {
    match shared.ask_leader(META, ForwardedRequest::Placement).await {
        Ok(ForwardedResponse::Placement(placement)) => Some(*placement),
        _ => None,
    }
}

pub(super) async fn follow(shared: Arc<Shared>) {
    let mut every = crate::timer::interval(INTERVAL);
    let (mut read_at, mut cleared) = (None, BTreeSet::new());
    loop {
        every.tick().await;
        if is_worker(&shared.options.version) {
            let last_led = shared.leaders.lock().keys().last().copied();
            if last_led.is_some_and(|group| shared.groups.get(group).is_none())
                && let Some(placement) = read(&shared).await
            {
                groups::follow(&shared, placement).await;
            }
            continue;
        }
        let index = shared.meta().and_then(Group::idle_index);
        if (index.is_none() || index != read_at)
            && let Some(placement) = read(&shared).await
        {
            shared.spread.store(placement.spread, Relaxed);
            read_at = index;
            groups::follow(&shared, placement).await;
        }
        let outside = shared.outside.lock().clone();
        for group in shared.groups.values() {
            let number = group.number();
            if !outside.contains(&number) {
                cleared.remove(&number);
            } else if shared.spread.load(Relaxed)
                && (has_data(group) || !cleared.contains(&number))
                && discard(&shared, group).await
            {
                cleared.insert(number);
            }
        }
    }
}

fn has_data(group: &Group) -> bool {
    !group.is_discarded() && group.metrics().applied.is_some()
}

/// Returns whether the replica is gone. Otherwise the next round tries again.
async fn discard(shared: &Shared, group: &Group) -> bool {
    let asked = shared.ask_leader(group.number(), ForwardedRequest::ExcludedAt(shared.number)).await;
    let Ok(ForwardedResponse::ExcludedAt(Some(index))) = asked else { return false };
    let had_data = has_data(group);
    match group.discard(index).await {
        Ok(discarded) => {
            shared.has_discarded.fetch_or(discarded && had_data, Relaxed);
            discarded
        }
        Err(error) => {
            shared.stop_reason.send_replace(Some(format!("cannot delete group {}: {error}", group.number())));
            false
        }
    }
}
