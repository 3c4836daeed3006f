//! The problems that a poor network causes on this node.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::cluster::{ClusterNode, META};

use super::problems::{ELECTIONS, UNREACHABLE, found_by};

/// An outage causes one or two elections in a group.
const REPEATED: usize = 4;

/// Why this node is reached through tunnels, unless it is a worker, for which that is normal.
pub(super) fn unreachable(node: &ClusterNode) -> Option<String> {
    let blocked = Vec::from_iter(node.paths().blocked_peers().iter().map(|peer| format!("node {peer}")));
    if blocked.is_empty() || node.paths().is_worker() {
        return None;
    }
    let effect = if node.paths().is_unreachable() {
        "it crawls, but votes only if it did so before and no node can replace it"
    } else {
        "that traffic takes a detour"
    };
    Some(format!(
        "{} cannot connect to node {} at {}, so {effect}; open that TCP port, correct its --advertise, or join it again with --worker",
        blocked.join(" and "),
        node.number(),
        node.address(node.number())?
    ))
}

fn elections(node: &ClusterNode) -> Option<String> {
    let groups = [META].into_iter().chain(node.queue_groups()).filter_map(|group| node.group(group));
    let (count, group) = groups.map(|group| (group.recent_elections(), group.number())).max()?;
    (count >= REPEATED).then(|| format!("group {group} has lost its leader {count} times in five minutes; check the voters' load and the round trips in `dolomedes cluster status`, or raise --election-timeout"))
}

pub(crate) fn problems(node: &ClusterNode) -> impl Iterator<Item = v1::Problem> {
    let found = [(UNREACHABLE, unreachable(node)), (ELECTIONS, elections(node))];
    found.into_iter().filter_map(|(kind, cause)| Some(found_by(node.number(), kind, "", cause?)))
}
