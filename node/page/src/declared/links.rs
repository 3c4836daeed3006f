//! Joins the records of a graph by their ids, and adds the inverses of some properties.

use rustc_hash::FxHashMap;

use super::{Graph, Record, Stated};

impl Graph<'_> {
    /// Points each reference at the fullest record with its id.
    pub(super) fn resolve(&mut self) {
        let mut by_id: FxHashMap<&str, usize> = FxHashMap::default();
        let fullness = |record: &Record<'_>| (!record.types.is_empty(), record.properties.len());
        for (index, record) in self.records.iter().enumerate() {
            let Some(id) = record.id.filter(|_| !record.properties.is_empty()) else { continue };
            let fullest = by_id.entry(id).or_insert(index);
            if fullness(&self.records[*fullest]) < fullness(record) {
                *fullest = index;
            }
        }

        let mut targets = Vec::new();
        for index in 0..self.records.len() {
            let fullest = self.records[index].id.and_then(|id| by_id.get(id).copied());
            if let Some(fullest) = fullest.filter(|fullest| *fullest != index) {
                self.merge(index, fullest);
            }
            targets.push(fullest.filter(|_| self.records[index].properties.is_empty()));
        }

        for (name, value) in self.records.iter_mut().flat_map(|record| &mut record.properties) {
            let target = match *value {
                Stated::Entity(index) => targets[index],
                // An id without a fragment is also the address of a page or an image.
                Stated::Text(text) if *name != "url" && (text.contains('#') || text.starts_with("_:")) => {
                    by_id.get(text).copied()
                }
                _ => None,
            };
            if let Some(target) = target {
                *value = Stated::Entity(target);
            }
        }
    }

    /// Moves the properties of a record to another with its id. Sites give one id to several things, so one with a second name,
    /// price or type stays apart.
    fn merge(&mut self, from: usize, to: usize) {
        let (part, whole) = (&self.records[from], &self.records[to]);
        let has_other_type = part.types.iter().any(|name| !whole.types.contains(name));
        let has = |record: &Record<'_>, name: &str| record.properties.iter().any(|(own, _)| *own == name);
        let is_affordable = self.work.spend(whole.properties.len()).is_ok();
        let differs =
            || ["name", "headline", "price", "sku"].iter().any(|name| has(part, name) && has(whole, name));
        if part.properties.is_empty() || has_other_type || !is_affordable || differs() {
            return;
        }
        let properties = std::mem::take(&mut self.records[from].properties);
        self.records[from].types.clear();
        self.records[to].properties.extend(properties);
    }

    /// An offer may stand around its product, and variants beside their group.
    pub(super) fn add_inverses(&mut self) {
        let mut members: FxHashMap<usize, Vec<usize>> = FxHashMap::default();
        for index in 0..self.records.len() {
            if self.records[index].owner.is_some_and(|(_, property)| property != "mainEntity") {
                continue;
            }
            if let Some(product) =
                self.linked(index, "itemOffered").filter(|it| self.linked(*it, "offers").is_none())
            {
                self.records[product].properties.push(("offers", Stated::Entity(index)));
            }
            if let Some(group) =
                self.linked(index, "isVariantOf").filter(|it| self.records[*it].owner.is_none())
            {
                members.entry(group).or_default().push(index);
            }
        }

        // A single member is the subject of a page of its own.
        for (group, members) in members.into_iter().filter(|(_, members)| members.len() > 1) {
            let is_listed = self.linked(group, "hasVariant").is_some();
            for member in members {
                self.records[member].owner = Some((group, "hasVariant"));
                self.records[group]
                    .properties
                    .extend((!is_listed).then_some(("hasVariant", Stated::Entity(member))));
            }
        }
    }

    fn linked(&self, record: usize, property: &str) -> Option<usize> {
        self.work.spend(self.records[record].properties.len()).ok()?;
        self.records[record].properties.iter().find_map(|(name, value)| match value {
            Stated::Entity(index) if *name == property => Some(*index),
            _ => None,
        })
    }
}
