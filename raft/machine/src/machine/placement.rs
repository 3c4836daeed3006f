//! Applies [`SetPlacement`].

use dolomedes_storage::{Result, engine::Family};

use super::{apply::ApplyContext, limits, records::Record as _, tables::Table};
use crate::command::{
    MAX_VOTERS, NodeId, Refusal, Reply,
    placement::{Founders, MAX_GROUPS, MAX_ZONE_BYTES, Placement, RestorePart, SetPlacement},
};

impl ApplyContext<'_, '_> {
    pub(super) fn set_placement(&mut self, set: &SetPlacement) -> Result<Reply> {
        let Some(cluster) = self.cluster()? else { return Ok(Reply::Refused(Refusal::NoCluster)) };
        if (set.zone.is_some() || set.part.is_some()) && self.node(set.node)?.is_none() {
            return Ok(Reply::Refused(self.missing(set.node)?));
        }
        let row = self.tables.single(Table::Placement);
        let stored = self.store.rows.get(Family::State, &row)?;
        let mut placement = stored.map(|bytes| Placement::decode(&bytes)).transpose()?.unwrap_or_default();
        if let Err(reason) =
            add_groups(&mut placement, cluster.groups, set).and_then(|()| change(&mut placement, set))
        {
            return Ok(Reply::Refused(Refusal::Invalid(reason)));
        }
        for node in placement.zones.keys().copied().collect::<Vec<_>>() {
            if self.node(node)?.is_none() {
                placement.zones.remove(&node);
            }
        }
        self.store.rows.put(Family::State, row, placement.encode());
        Ok(Reply::Done)
    }
}

fn add_groups(
    placement: &mut Placement,
    initial: u32,
    set: &SetPlacement,
) -> std::result::Result<(), String> {
    let last = placement.added.keys().last().copied().unwrap_or(initial);
    if set.last_group == 0 {
        return Ok(());
    }
    if !(last..=MAX_GROUPS).contains(&set.last_group) {
        return Err(format!(
            "the cluster has {last} queue groups; it can get more, up to {MAX_GROUPS}, but not fewer"
        ));
    }
    if !(1..=MAX_VOTERS).contains(&set.founders.len()) {
        return Err(format!("a group needs 1 to {MAX_VOTERS} voters"));
    }
    placement
        .added
        .extend((last + 1..=set.last_group).map(|group| (group, Founders { nodes: set.founders.clone() })));
    Ok(())
}

fn change(placement: &mut Placement, set: &SetPlacement) -> std::result::Result<(), String> {
    placement.spread = set.spread.unwrap_or(placement.spread);
    match set.zone.as_deref() {
        None => {}
        Some("") => _ = placement.zones.remove(&set.node),
        Some(zone) if zone.len() <= MAX_ZONE_BYTES => _ = placement.zones.insert(set.node, zone.to_owned()),
        Some(zone) => {
            return Err(format!("the zone has {} bytes, at most {MAX_ZONE_BYTES} are allowed", zone.len()));
        }
    }
    set.part.as_ref().map_or(Ok(()), |part| grant(placement, part, set.node))
}

fn grant(placement: &mut Placement, part: &RestorePart, node: NodeId) -> std::result::Result<(), String> {
    let RestorePart { source, number, count } = part;
    if !(1..=*count).contains(number) || *count > limits::GROUPS || source.len() > limits::NAME_BYTES {
        return Err(format!("{number}/{count} is not a part of a snapshot"));
    }
    if *number == 1 {
        placement.restored_from = (*count > 1).then(|| part.clone());
        placement.parts.clear();
    }
    let Some(first) = &placement.restored_from else {
        return if *number == 1 { Ok(()) } else { Err("this cluster was not restored in parts".to_owned()) };
    };
    if (&first.source, first.count) != (source, *count) {
        return Err(format!(
            "this cluster was restored from `{}` in {} parts, not from `{source}` in {count}",
            first.source, first.count
        ));
    }
    match *placement.parts.entry(*number).or_insert(node) {
        holder if holder == node => Ok(()),
        holder => Err(format!("node {holder} has already brought part {number}")),
    }
}
