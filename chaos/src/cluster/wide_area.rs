//! The links of [`Layout::WideArea`](super::Layout::WideArea), which stay slow after the faults are healed.

use std::time::Duration;

use dolomedes_netproto::peer::memory::Uplink;
use tokio::time::sleep;

use super::{
    CRAWL_GROUP,
    world::{World, stuck},
};
use crate::invariant::Violation;

/// For the elections, transfers and syncs that the faults have left.
const SETTLE_TIME: Duration = Duration::from_secs(15);
const STEADY_TIME: Duration = Duration::from_secs(15);

/// Gives a new node its link. A round trip crosses two links twice.
pub(super) fn place(world: &World, node: u64) {
    let mut rng = world.fork_rng();
    let uplink = Uplink {
        delay: Duration::from_millis(rng.choice([5, 30, 70, 70]).unwrap_or_default()),
        jitter: Duration::from_millis(rng.u64(0..=10)),
        rate: rng.choice([0, 250_000, 1_000_000]).unwrap_or_default(),
        only_dials_out: node == 3 && rng.bool(),
    };
    world.trace(format!("node {node} has the link {uplink:?}"));
    world.count("nodes that only dial out", uplink.only_dials_out.into());
    world.net.set_uplink(node, uplink);
}

/// Distance alone must cause no election, and must not fail a read. The group is idle by now, so only heartbeats keep the leader's lease.
pub(super) async fn keeps_its_leader(world: &World) -> Result<(), Violation> {
    sleep(SETTLE_TIME).await;
    let (leader, group) = world.wait_for("a leader is elected", |world| world.leader(CRAWL_GROUP)).await?;
    let term = group.metrics().term;
    sleep(STEADY_TIME).await;
    if group.linearizable().await.is_err() || group.metrics().term != term {
        return Err(stuck(format!("node {leader} has lost its leadership without a fault")));
    }
    Ok(())
}
