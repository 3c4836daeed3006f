//! Words the placement of the groups on the nodes. A core.

use std::{collections::BTreeMap, fmt::Display};

use dolomedes_netproto::wire::v1::{self, PlacementMode};

use super::Note;

/// Its name.
pub fn mode(status: &v1::PlacementStatus) -> &'static str {
    if status.mode() == PlacementMode::Spread { "spread" } else { "fixed" }
}

/// With commas between them.
pub fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// What keeps the placement from being settled, unless that is only a brief step.
pub fn activity(status: &v1::PlacementStatus) -> Option<String> {
    if !status.missing_parts.is_empty() {
        return Some(format!(
            "waiting for the nodes with these parts of the snapshot: {}",
            list(&status.missing_parts)
        ));
    }
    if status.moving.is_none() && !status.leaderless.is_empty() {
        return Some(format!("no leader in group {}", list(&status.leaderless)));
    }
    let v1::GroupMove { group, from, to } = status.moving.as_ref()?;
    let nodes = |nodes: &[u64]| list(nodes.iter().map(|node| format!("node {node}")));
    Some(match (from.is_empty(), to.is_empty()) {
        (true, _) => format!("copying group {group} to {}", nodes(to)),
        (_, true) => format!("removing group {group} from {}", nodes(from)),
        _ => format!("moving group {group} from {} to {}", nodes(from), nodes(to)),
    })
}

/// The mode with any move, then the warnings.
pub fn summary(status: &v1::PlacementStatus) -> Vec<Note> {
    let state =
        activity(status).unwrap_or_else(|| if status.settled { "settled" } else { "not settled" }.to_owned());
    let mut lines = vec![Note::fact(format!("placement: {}; {state}", mode(status)))];
    let mut by_zone: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (group, zone) in status.zone_majorities.iter().filter(|_| status.settled) {
        by_zone.entry(zone).or_default().push(*group);
    }
    let remedy = match status.mode() {
        PlacementMode::Spread => "add a node in another zone",
        _ => "run `dolomedes cluster placement spread`",
    };
    for (zone, groups) in by_zone {
        lines.push(Note::warning(format!(
            "zone {zone} has a majority of the voters in group {}; {remedy}",
            list(groups)
        )));
    }
    lines
}

/// As [`summary`], but empty for a cluster that uses neither spread placement nor several zones.
pub fn notes(status: &v1::PlacementStatus) -> Vec<Note> {
    let is_plain = status.mode() != PlacementMode::Spread && status.zone_majorities.is_empty();
    if is_plain { Vec::new() } else { summary(status) }
}
