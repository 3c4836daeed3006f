//! Decides which nodes have a part, and where it ends after a loss. A core.

use std::{cmp::Reverse, collections::BTreeMap};

use dolomedes_netproto::wire::v1::{CopyOrder, PartCopies, PartHead, PartId, PartRecord, StoredPart};

/// The members of the cluster.
pub type Members = BTreeMap<u64, Member>;

/// What placement needs to know about a node.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// It answers, is no worker and is not draining.
    pub accepts: bool,
    /// It is being removed, or has been down for long, so its copies are made again elsewhere.
    pub is_replaced: bool,
    /// It may be removed at any moment.
    pub is_draining: bool,
    /// Empty for none.
    pub zone: String,
}

/// A part, and what the nodes say about it.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// As stored, or as it would be for a new part.
    pub record: PartRecord,
    /// One for each of the record's nodes that answers.
    pub stored: Vec<StoredPart>,
    /// The job's `--copies`.
    pub wanted: u32,
    /// The writer's last committed sequence number; `u64::MAX` if that is unknown, or the part has ended.
    pub committed: u64,
    /// See [`PartCopies::is_copying`].
    pub is_copying: bool,
}

impl From<PartCopies> for View {
    fn from(PartCopies { record, committed, wanted, stored, is_copying }: PartCopies) -> Self {
        Self { record: record.unwrap_or_default(), stored, wanted, committed, is_copying }
    }
}

impl From<View> for PartCopies {
    fn from(View { record, committed, wanted, stored, is_copying }: View) -> Self {
        Self { record: Some(record), stored, wanted, committed, is_copying }
    }
}

/// How far a copy has come.
pub fn head(copy: &StoredPart) -> PartHead {
    copy.head.unwrap_or_default()
}

/// The node whose export has the part, or 0.
pub fn holder(record: &PartRecord) -> u64 {
    if record.end.is_none() && record.nodes.contains(&record.writer) {
        return record.writer;
    }
    record.nodes.first().copied().unwrap_or(0)
}

/// The end of a part that is cut at the last point where that gives no duplicates.
pub fn at_cut(head: PartHead) -> PartHead {
    PartHead { sequence: head.cut, written: head.cut, records: head.cut_records, ..head }
}

impl View {
    /// Its names.
    pub fn id(&self) -> PartId {
        self.record.id.clone().unwrap_or_default()
    }

    /// What a node says, if it answers.
    pub fn on(&self, node: u64) -> Option<&StoredPart> {
        self.stored.iter().find(|copy| copy.node == node)
    }

    /// The writer's copy, if it answers and has not lost its files.
    pub fn original(&self) -> Option<&StoredPart> {
        self.on(self.record.writer)
            .filter(|copy| self.record.end.is_none() && copy.is_original && !copy.is_rolled_back)
    }

    /// Whether the writer answers, but can never add to the part.
    pub fn has_lost_files(&self) -> bool {
        self.on(self.record.writer).is_some() && self.original().is_none()
    }

    /// The copies, the most complete first.
    pub fn ranked(&self) -> Vec<&StoredPart> {
        let mut ranked: Vec<&StoredPart> = self.stored.iter().collect();
        ranked.sort_by_key(|copy| {
            let PartHead { hash, sequence, written, cut, bytes, .. } = head(copy);
            let has_end = self.record.end.is_some_and(|end| end.hash == hash);
            Reverse((has_end, sequence, written, cut, self.original() == Some(*copy), bytes))
        });
        ranked
    }

    /// The head of the most complete copy.
    pub fn best(&self) -> PartHead {
        self.ranked().first().map_or_default(|copy| head(copy))
    }

    /// Where every copy should be.
    pub fn target(&self) -> PartHead {
        self.record.end.unwrap_or_else(|| self.best())
    }

    /// The copies that are there, and have no known damage.
    pub fn good(&self) -> impl Iterator<Item = &StoredPart> {
        let hash = self.target().hash;
        self.stored.iter().filter(move |copy| head(copy).hash == hash && copy.damage.is_empty())
    }

    /// Whether nothing of it has survived.
    pub fn is_void(&self) -> bool {
        self.record.end.is_some_and(|end| end.sequence == 0)
    }

    /// Whether a loss may change where the part ends.
    pub fn has_loss(&self, members: &Members) -> bool {
        if self.record.end.is_some() {
            return self.record.nodes.iter().any(|node| !members.contains_key(node));
        }
        // Without a copy, only the operator can give up files that may yet come back.
        let has_copy = self.stored.iter().any(|copy| copy.node != self.record.writer && head(copy).cut > 0);
        !members.contains_key(&self.record.writer) || self.has_lost_files() && has_copy
    }

    /// The record after this round.
    pub fn decide(&self, members: &Members, is_cancelled: bool) -> PartRecord {
        let mut record = self.record.clone();
        record.nodes.retain(|node| members.contains_key(node));
        if self.has_loss(members) {
            return self.after_loss(record, is_cancelled).unwrap_or_else(|| self.record.clone());
        }
        // With nothing to copy from, a new node would only be one more to wait for.
        if !self.is_void() && self.best().bytes > 0 {
            self.place(&mut record, members);
        }
        record
    }

    /// `None` while a node that does not answer may have more.
    fn after_loss(&self, mut record: PartRecord, is_cancelled: bool) -> Option<PartRecord> {
        let best = self.best();
        if record.end.is_some_and(|end| end.hash == best.hash || end.sequence == 0) {
            return Some(PartRecord { exported_node: 0, ..record });
        }
        let is_whole = record.end.is_none() && best.cut >= self.committed;
        if !is_whole && record.nodes.iter().any(|node| self.on(*node).is_none()) {
            return None;
        }
        if record.nodes.contains(&record.exported_node) {
            record.exported_node = 0;
        }
        let kept = if is_cancelled || record.exported_node != 0 { best } else { at_cut(best) };
        record.end = Some(match record.end {
            Some(end) if end.sequence < kept.sequence => {
                PartHead { bytes: best.bytes, hash: best.hash, ..end }
            }
            _ => kept,
        });
        record.needs_requeue = true;
        record.removed_nodes.clone_from(&self.record.nodes);
        record.removed_nodes.retain(|node| !record.nodes.contains(node));
        record.requeued = 0;
        Some(record)
    }

    fn place(&self, record: &mut PartRecord, members: &Members) {
        let wanted = self.wanted as usize;
        let member = |node: &u64| members.get(node).cloned().unwrap_or_default();
        let mut good: Vec<u64> =
            self.good().map(|copy| copy.node).filter(|node| !member(node).is_draining).collect();
        let is_settled = record.end.is_some() || self.original().is_some();
        if good.len() >= wanted && is_settled {
            good.sort_by_key(|node| *node != record.writer);
            record.nodes.retain(|node| good[..wanted].contains(node) || *node == record.writer);
            return;
        }
        let counts =
            |node: &&u64| !member(node).is_replaced && self.on(**node).is_none_or(|copy| !copy.cannot_store);
        let mut zones: Vec<String> =
            record.nodes.iter().filter(counts).map(|node| member(node).zone).collect();
        while zones.len() < wanted {
            let free = members.iter().filter(|(node, member)| member.accepts && !record.nodes.contains(node));
            let chosen =
                free.max_by_key(|(node, member)| (!zones.contains(&member.zone), self.score(**node)));
            let Some((node, member)) = chosen else { return };
            record.nodes.push(*node);
            zones.push(member.zone.clone());
        }
    }

    /// Spreads parts evenly over the nodes.
    fn score(&self, node: u64) -> u64 {
        let id = self.id();
        xxhash_rust::xxh3::xxh3_64(
            &[id.group.into(), id.queue, id.origin, node].map(u64::to_be_bytes).concat(),
        )
    }

    /// The copies that should carry out [`Self::order`].
    pub fn behind(&self) -> Vec<&StoredPart> {
        let target = self.target();
        let is_behind = |copy: &&StoredPart| match self.record.end {
            Some(_) => head(copy).hash != target.hash || copy.record.as_ref() != Some(&self.record),
            None => head(copy).hash != target.hash && copy.node != self.record.writer,
        };
        // Also if no copy reports the end: a late pull or an earlier record can hide that it has it.
        self.stored.iter().filter(is_behind).collect()
    }

    /// What to copy, and from where.
    pub fn order(&self) -> CopyOrder {
        let sources = self.ranked().iter().map(|copy| copy.node).collect();
        CopyOrder { record: Some(self.record.clone()), head: Some(self.target()), sources }
    }

    /// Why the nodes that answer cannot give all its records. The files of a running job may be a moment behind.
    pub fn gap(&self, is_running: bool) -> Option<String> {
        let best = self.best();
        let is_whole = match (self.record.end, self.original()) {
            (Some(end), _) => best.hash == end.hash || self.is_void(),
            (None, Some(original)) if is_running && original.trouble.is_empty() => true,
            (None, Some(original)) if original.is_writing => false,
            (None, Some(original)) if self.committed == u64::MAX => original.trouble.is_empty(),
            (None, _) => best.written >= self.committed,
        };
        if is_whole {
            return None;
        }
        let mut causes = self.faults();
        if causes.is_empty() {
            causes.push("the last records are still being written".to_owned());
        }
        Some(format!("no copy has all that node {} fetched: {}", self.id().origin, causes.join("; ")))
    }

    /// What is wrong with its nodes.
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for &node in &self.record.nodes {
            faults.push(match self.on(node) {
                None => format!("node {node} does not answer"),
                Some(_) if node == self.record.writer && self.has_lost_files() => format!(
                    "node {node} has lost files of this job or has an older disk, and no longer crawls the job; replace the node"
                ),
                Some(copy) if !copy.damage.is_empty() && !copy.trouble.is_empty() => format!("node {node}: {}; {}", copy.damage, copy.trouble),
                Some(copy) if !copy.damage.is_empty() => format!("node {node}: {}", copy.damage),
                Some(copy) if !copy.trouble.is_empty() => format!("node {node}: {}", copy.trouble),
                Some(copy) if self.record.end.is_some_and(|end| end.hash != head(copy).hash) => format!("the copy on node {node} is incomplete"),
                Some(_) => continue,
            });
        }
        faults
    }

    /// One line about a part that has only `good` copies.
    pub fn shortage(&self, good: usize) -> String {
        self.shortage_among(good, &Members::new())
    }

    /// The same, for a caller that knows whether the next round will add one of the `members`.
    pub(super) fn shortage_among(&self, good: usize, members: &Members) -> String {
        let mut next = self.record.clone();
        if self.best().bytes > 0 {
            self.place(&mut next, members);
        }
        let mut causes = self.faults();
        if causes.is_empty() && next.nodes.len() < self.wanted as usize {
            causes.push(
                "no other node can take one; add a node, or lower --copies with `job update`".to_owned(),
            );
        } else if causes.is_empty() && self.best().cut < self.best().sequence {
            causes.push("its last records wait for a sink".to_owned());
        } else if causes.is_empty() {
            causes.push("a copy is catching up".to_owned());
        }
        format!(
            "what node {} fetched has {good} of {} good copies: {}",
            self.id().origin,
            self.wanted,
            causes.join("; ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_asks_for_a_node_only_if_none_is_free() {
        let head = Some(PartHead { bytes: 1, hash: 1, ..PartHead::default() });
        let view = View {
            record: PartRecord { writer: 1, nodes: vec![2], end: head, ..PartRecord::default() },
            stored: vec![StoredPart { node: 2, head, ..StoredPart::default() }],
            wanted: 2,
            ..View::default()
        };
        for (accepts, cause) in [(true, "a copy is catching up"), (false, "add a node")] {
            let members: Members = [2, 3].map(|node| (node, Member { accepts, ..Member::default() })).into();
            let line = view.shortage_among(1, &members);
            assert!(line.contains(cause), "{line}");
        }
    }

    #[test]
    fn a_copy_goes_to_another_zone_and_around_a_full_disk() {
        let member = |zone: &str| Member { accepts: true, zone: zone.to_owned(), ..Member::default() };
        let members: Members =
            [(1, member("a")), (2, member("a")), (3, member("b")), (4, Member::default())].into();
        for queue in 0..20 {
            let head = Some(PartHead { bytes: 1, hash: 1, ..PartHead::default() });
            let id = Some(PartId { queue, ..PartId::default() });
            let mut view = View {
                record: PartRecord { id, writer: 1, nodes: vec![1], ..PartRecord::default() },
                stored: vec![StoredPart { node: 1, head, is_original: true, ..StoredPart::default() }],
                wanted: 2,
                ..View::default()
            };
            view.record = view.decide(&members, false);
            assert_eq!(view.record.nodes, [1, 3]);
            view.stored.push(StoredPart { node: 3, cannot_store: true, ..StoredPart::default() });
            view.record = view.decide(&members, false);
            view.stored.push(StoredPart { node: 2, head, ..StoredPart::default() });
            assert_eq!(view.decide(&members, false).nodes, [1, 2]);
        }
    }
}
