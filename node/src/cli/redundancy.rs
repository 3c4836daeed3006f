//! The warning for a removal that leaves a cluster without fault tolerance.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::cluster::worker::is_worker;

/// What the operator should know before `removed` leaves `nodes`.
pub(super) fn warning(nodes: &[v1::Node], removed: u64) -> Option<&'static str> {
    nodes.iter().find(|node| node.id == removed && node.role() != v1::Role::Worker)?;
    let voters = nodes.iter().filter(|node| node.role() == v1::Role::Voter).count();
    match nodes.iter().filter(|node| node.id != removed && !is_worker(&node.version)).count() {
        1 => Some(
            "warning: this leaves one voter with the only copy of the cluster state; add two nodes to tolerate a failure",
        ),
        2 if voters > 1 => Some(
            "warning: this leaves one voter, and a learner with a second copy; the cluster stops if the voter fails, so add \
             a third node",
        ),
        _ => None,
    }
}
