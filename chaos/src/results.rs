//! Simulates the copies of a job's results. The real [plan](dolomedes_server::results::copies::plan) decides. Disks, pulls and the
//! frontier are models: orders are late or lost, pulls stop halfway, and nodes freeze, fill up, lose their disks and are replaced.

use std::collections::{BTreeMap, BTreeSet};

use dolomedes_netproto::wire::v1::{CopyOrder, PartHead, PartId, PartRecord, StoredPart};
use dolomedes_server::results::copies::plan::{Member, Members, View};

use crate::{
    invariant::{Violation, violation},
    shrink::Faults,
};

const PROMISE: &str = "18: results survive";
const PAGES: u32 = 150;
const STEPS: u32 = 1_500;
/// Steps without faults, in which the job must finish with its copies made.
const CALM_STEPS: u32 = 8_000;

/// A bug in the controller's shell, which the checks must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// No bug.
    None,
    /// A node that does not answer counts as having nothing.
    SilenceIsEmpty,
    /// The writer of an ended part may go on.
    WriterNotFenced,
    /// A new leader forgets to requeue the tail.
    RequeueForgotten,
}

/// The result of one seed.
#[derive(Debug, Default)]
pub struct SimResult {
    /// What happened.
    pub trace: Vec<String>,
    /// The number of possible faults.
    pub faults: u32,
    /// Records that outlived their writer.
    pub survived: u64,
    /// The first broken promise.
    pub violation: Option<Violation>,
}

#[derive(Default)]
struct Node {
    is_down: bool,
    is_full: bool,
    is_lost: bool,
    copies: BTreeMap<u64, StoredPart>,
    orders: Vec<CopyOrder>,
}

#[derive(Default)]
struct Part {
    record: PartRecord,
    /// By sequence number, from 1. The frontier forgets those that it requeues.
    pages: Vec<u32>,
    log: Vec<PartHead>,
    is_fenced: bool,
}

struct World {
    rng: fastrand::Rng,
    sabotage: Sabotage,
    wanted: u32,
    members: Members,
    /// Including the removed ones.
    nodes: BTreeMap<u64, Node>,
    parts: BTreeMap<u64, Part>,
    frontier: Vec<u32>,
    result: SimResult,
}

/// Simulates a seed.
pub fn run(seed: u64, sabotage: Sabotage, faults: &Faults) -> SimResult {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut world = World {
        wanted: rng.u32(1..=3),
        rng,
        sabotage,
        members: Members::new(),
        nodes: BTreeMap::new(),
        parts: BTreeMap::new(),
        frontier: (0..PAGES).collect(),
        result: SimResult::default(),
    };
    (0..5).for_each(|_| world.join());
    world.result.violation = world.run(faults).err();
    world.result
}

impl World {
    fn run(&mut self, faults: &Faults) -> Result<(), Violation> {
        for _ in 0..STEPS {
            if self.rng.u8(..25) == 0 {
                self.fault(faults.happens(self.result.faults));
                self.result.faults += 1;
            }
            self.step()?;
        }
        for id in Vec::from_iter(self.members.keys().copied()) {
            self.heal(id);
        }
        (0..CALM_STEPS).try_for_each(|_| self.step())?;
        self.check_export()
    }

    fn join(&mut self) {
        let id = self.nodes.len() as u64 + 1;
        self.nodes.insert(id, Node::default());
        self.members.insert(id, Member { zone: self.rng.u8(..2).to_string(), ..Member::default() });
    }

    fn replace(&mut self, id: u64) {
        self.members.remove(&id);
        self.join();
    }

    fn heal(&mut self, id: u64) {
        let node = self.nodes.entry(id).or_default();
        if node.is_lost {
            return self.replace(id);
        }
        node.is_down = false;
        node.is_full = false;
        self.members.entry(id).or_default().is_replaced = false;
    }

    fn fault(&mut self, happens: bool) {
        let id = self.rng.choice(self.members.keys().copied()).unwrap_or_default();
        let kinds = [
            "freezes",
            "is absent",
            "fills up",
            "loses its disk",
            "is removed alive",
            "heals",
            "heals",
            "heals",
            "heals",
        ];
        let Some(kind) = self.rng.choice(kinds).filter(|_| happens) else { return };
        self.result.trace.push(format!("node {id} {kind}"));
        let node = self.nodes.entry(id).or_default();
        match kind {
            "freezes" => node.is_down = true,
            "is absent" => self.members.entry(id).or_default().is_replaced = node.is_down,
            "fills up" => node.is_full = true,
            "loses its disk" => *node = Node { is_down: true, is_lost: true, ..Node::default() },
            "is removed alive" => self.replace(id),
            _ => self.heal(id),
        }
    }

    fn step(&mut self) -> Result<(), Violation> {
        let id = self.rng.choice(self.nodes.keys().copied()).unwrap_or_default();
        if self.rng.u8(..3) == 0 {
            return self.control(id);
        }
        if !self.nodes[&id].is_down {
            self.crawl(id);
            self.pull(id);
        }
        Ok(())
    }

    /// Commits a page, or lists the committed ones. A slow sink keeps the cut behind.
    fn crawl(&mut self, id: u64) {
        let record = PartRecord {
            id: Some(PartId { origin: id, ..PartId::default() }),
            writer: id,
            nodes: vec![id],
            ..PartRecord::default()
        };
        let part = self.parts.entry(id).or_insert(Part { record, ..Part::default() });
        if part.is_fenced {
            return;
        }
        let last = part.log.last().copied().unwrap_or_default();
        let sequence = part.pages.len() as u64;
        if self.rng.bool() {
            part.pages.extend(self.frontier.pop());
        } else if last.cut < sequence {
            let cut = if self.rng.bool() { sequence } else { last.cut };
            part.log.push(PartHead {
                bytes: last.bytes + 1,
                hash: last.bytes + 1,
                sequence,
                written: sequence,
                cut,
                ..last
            });
        }
        let copy = StoredPart { head: part.log.last().copied(), is_original: true, ..StoredPart::default() };
        self.nodes.entry(id).or_default().copies.insert(id, copy);
    }

    fn head(&self, node: u64, origin: u64) -> PartHead {
        self.nodes[&node].copies.get(&origin).and_then(|copy| copy.head).unwrap_or_default()
    }

    /// Carries out some of any order that the node has got.
    fn pull(&mut self, id: u64) {
        let orders = &mut self.nodes.entry(id).or_default().orders;
        let Some(order) = self.rng.choice(0..orders.len()).map(|at| orders.swap_remove(at)) else { return };
        let record = order.record.unwrap_or_default();
        let origin = record.writer;
        let target = order.head.unwrap_or_default().bytes;
        let sources = order.sources.into_iter().filter(|node| !self.nodes[node].is_down);
        let available = sources.map(|node| self.head(node, origin).bytes).max().unwrap_or(0);
        let own = self.head(id, origin).bytes;
        let reached = (own + self.rng.u64(..12)).min(target).min(available).max(own);
        let node = self.nodes.entry(id).or_default();
        let copy = node.copies.entry(origin).or_default();
        copy.cannot_store = node.is_full;
        if !node.is_full {
            copy.head = self.parts[&origin].log[..reached as usize].last().copied();
            copy.record = Some(record)
                .filter(|record| record.end.is_some() && reached >= target)
                .or(copy.record.take());
        }
    }

    fn view(&self, origin: u64) -> View {
        let part = &self.parts[&origin];
        let mut stored = Vec::new();
        for &id in part.record.nodes.iter().filter(|id| self.members.contains_key(id)) {
            let mut copy = self.nodes[&id].copies.get(&origin).cloned().unwrap_or_default();
            if let Some(end) = copy.record.as_ref().and_then(|record| record.end) {
                copy.head = part.log[..end.bytes as usize].last().copied();
            }
            if !self.nodes[&id].is_down {
                stored.push(StoredPart { node: id, ..copy });
            } else if self.sabotage == Sabotage::SilenceIsEmpty && id != origin {
                stored.push(StoredPart { node: id, ..StoredPart::default() });
            }
        }
        View {
            record: part.record.clone(),
            stored,
            wanted: self.wanted,
            committed: part.pages.len() as u64,
            is_copying: false,
        }
    }

    /// One round of the controller for a part. The leader may change between the record and the requeue.
    fn control(&mut self, origin: u64) -> Result<(), Violation> {
        if !self.parts.contains_key(&origin) {
            return Ok(());
        }
        for (id, member) in &mut self.members {
            member.accepts = !self.nodes[id].is_down;
        }
        let record = self.view(origin).decide(&self.members, false);
        self.check_decision(origin, &record)?;
        let part = self.parts.entry(origin).or_default();
        if record != part.record {
            self.result.trace.push(format!(
                "part {origin} is on {:?} and ends at {:?}",
                record.nodes,
                record.end.map(|end| end.sequence)
            ));
        }
        part.record = record;
        if let Some(end) = part.record.end.filter(|_| part.record.needs_requeue) {
            let is_deposed = self.rng.u8(..4) == 0;
            part.record.needs_requeue = is_deposed && self.sabotage != Sabotage::RequeueForgotten;
            if !is_deposed {
                part.is_fenced = self.sabotage != Sabotage::WriterNotFenced;
                self.frontier.extend(part.pages.drain(end.sequence as usize..));
            }
        }
        let view = self.view(origin);
        for copy in view.behind() {
            let orders = &mut self.nodes.entry(copy.node).or_default().orders;
            orders.insert(0, view.order());
            orders.truncate(8);
        }
        Ok(())
    }

    /// No decision gives up a record that a listed member has, or a copy that is needed.
    fn check_decision(&self, origin: u64, new: &PartRecord) -> Result<(), Violation> {
        let old = &self.parts[&origin].record;
        let limit = |record: &PartRecord| record.end.map_or(u64::MAX, |end| end.sequence);
        for &node in old.nodes.iter().filter(|node| self.members.contains_key(node)) {
            let safe = self.head(node, origin).cut.min(limit(old));
            let others = new.nodes.iter().filter(|other| self.head(**other, origin).cut >= safe).count();
            if limit(new) < safe || !new.nodes.contains(&node) && others < self.wanted as usize {
                return Err(violation(
                    PROMISE,
                    format!("node {node} has {safe} records of part {origin}, whose record became {new:?}"),
                ));
            }
        }
        Ok(())
    }

    /// Each page is in the export once, and has its copies.
    fn check_export(&mut self) -> Result<(), Violation> {
        let mut pages = Vec::new();
        for (&origin, part) in &self.parts {
            let view = self.view(origin);
            let kept = view.target().sequence;
            if view.gap(false).is_some() || kept > 0 && view.good().count() != self.wanted as usize {
                return Err(violation(PROMISE, format!("part {origin} does not get its copies: {view:?}")));
            }
            pages.extend(part.pages.iter().take(kept as usize));
            self.result.survived += if part.is_fenced { kept } else { 0 };
        }
        let distinct = BTreeSet::<&u32>::from_iter(&pages).len();
        if pages.len() != PAGES as usize || distinct != pages.len() {
            return Err(violation(
                PROMISE,
                format!("the export has {} records of {distinct} pages, of {PAGES}", pages.len()),
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_survive() {
        let results: Vec<_> = (321..=460).map(|seed| run(seed, Sabotage::None, &Faults::default())).collect();
        assert_eq!(results.iter().find_map(|result| result.violation.as_ref()), None);
        assert!(results.iter().filter(|result| result.survived > 0).count() > 30);
    }

    #[test]
    fn planted_bugs_are_caught() {
        for bug in [Sabotage::SilenceIsEmpty, Sabotage::WriterNotFenced, Sabotage::RequeueForgotten] {
            assert!((1..=100).any(|seed| run(seed, bug, &Faults::default()).violation.is_some()), "{bug:?}");
        }
    }
}
