//! Finds the pages that the seeds lead to, from scans in any order and with a bounded number of links in memory.

use std::collections::{HashMap, HashSet, hash_map::Entry};

use dolomedes_machine::command::reconcile::PageEntry;

use crate::{
    contents::{Origin, short},
    pass::{MAX_ENTRIES, Pass},
    stock::Stock,
};

/// The links that wait in memory. More take further scans.
const MAX_LINKS: usize = 8 << 20;

/// What leads to a page. The lowest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Root {
    /// A seed of this run.
    Seed,
    /// Another seed.
    FormerSeed,
    /// A page that is only revisited because it is known.
    Known,
}

/// The root of each page. Scan all pages with [`Self::add`], and again for as long as [`Self::needs_scan`] says so.
pub struct Roots {
    seeds: HashSet<u64>,
    reached: Reached,
    keeps_seeds: bool,
    has_keys: bool,
    is_first_scan: bool,
    former_seeds: Vec<u64>,
    known: Vec<u64>,
}

impl Roots {
    /// `seeds` are the ids of this run's seeds and of the requests of `start`. With `keeps_seeds`, so is every page that was
    /// ever put as a seed.
    pub fn new(pass: &Pass<'_>, seeds: Vec<u64>, keeps_seeds: bool) -> Self {
        let mut reached = Reached::new(MAX_LINKS);
        reached.add(seeds.clone(), Root::Seed);
        Self {
            seeds: seeds.into_iter().collect(),
            reached,
            keeps_seeds,
            has_keys: pass.rules.has_keys(),
            is_first_scan: true,
            former_seeds: Vec::new(),
            known: Vec::new(),
        }
    }

    /// Returns whether there is room for more pages.
    pub fn add(&mut self, mut entry: PageEntry) -> bool {
        let id = short(entry.page);
        let stock = Stock::take(&mut entry);
        let origin = stock.as_ref().map(|stock| stock.latest.origin());
        let links = stock.map_or_default(Stock::into_links);
        match origin {
            _ if entry.is_dependent || !self.is_first_scan => {}
            _ if !self.has_keys && links.is_empty() => {}
            _ if !self.has_keys => self.reached.add(vec![id], Root::Seed),
            Some(Origin::Robots) => self.reached.add(vec![id], Root::Seed),
            Some(Origin::Seed) if self.keeps_seeds => self.reached.add(vec![id], Root::Seed),
            Some(Origin::Seed) | None => self.former_seeds.push(id),
            Some(_) => self.known.push(id),
        }
        self.reached.link(id, links);
        self.reached.pages.len().max(self.known.len() + self.former_seeds.len()) <= MAX_ENTRIES
    }

    /// Call it after each scan.
    pub fn needs_scan(&mut self) -> bool {
        self.is_first_scan = false;
        for (pages, root) in [(&mut self.former_seeds, Root::FormerSeed), (&mut self.known, Root::Known)] {
            if self.reached.needs_scan() {
                return true;
            }
            self.reached.add(std::mem::take(pages), root);
        }
        if self.reached.needs_scan() {
            return true;
        }
        self.reached.waiting = HashMap::new();
        false
    }

    pub(crate) fn is_seed(&self, page: u64) -> bool {
        self.seeds.contains(&page)
    }

    /// Whether this run's seeds lead to the page.
    pub(crate) fn is_linked(&self, page: u64) -> bool {
        self.has_keys && self.reached.pages.get(&page) == Some(&Root::Seed)
    }

    /// Without keys, links are not recorded. With them, a page may be newer than the first scan.
    pub(crate) fn of(&self, entry: &PageEntry) -> Option<Root> {
        let assumed = (!entry.is_dependent).then_some(Root::Seed);
        self.reached.pages.get(&short(entry.page)).copied().or(assumed)
    }
}

struct Reached {
    pages: HashMap<u64, Root>,
    /// The links of pages that are not reached yet.
    waiting: HashMap<u64, Vec<u64>>,
    room: usize,
    has_dropped: bool,
    has_grown: bool,
}

impl Reached {
    fn new(max_links: usize) -> Self {
        Self {
            pages: HashMap::new(),
            waiting: HashMap::new(),
            room: max_links,
            has_dropped: false,
            has_grown: false,
        }
    }

    /// Adds pages and all that they are known to lead to. Finish one kind of root before the next.
    fn add(&mut self, mut pages: Vec<u64>, root: Root) {
        while let Some(page) = pages.pop() {
            if let Entry::Vacant(entry) = self.pages.entry(page) {
                entry.insert(root);
                self.has_grown = true;
                let links = self.waiting.remove(&page).unwrap_or_default();
                self.room += links.len();
                pages.extend(links);
            }
        }
    }

    /// Takes the links of a page in a scan.
    fn link(&mut self, page: u64, mut links: Vec<u64>) {
        links.retain(|link| !self.pages.contains_key(link));
        if let Some(root) = self.pages.get(&page) {
            return self.add(links, *root);
        }
        if links.is_empty() || self.waiting.contains_key(&page) {
            return;
        }
        match self.room.checked_sub(links.len()) {
            Some(room) => {
                self.room = room;
                links.shrink_to_fit();
                self.waiting.insert(page, links);
            }
            None => self.has_dropped = true,
        }
    }

    /// Whether another scan may reach more. If so, it is taken to begin now.
    fn needs_scan(&mut self) -> bool {
        std::mem::take(&mut self.has_grown) && std::mem::take(&mut self.has_dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_changes_only_the_number_of_scans() {
        let links = [
            (4, vec![5, 3]),
            (3, vec![4]),
            (7, vec![8]),
            (6, vec![7, 3]),
            (2, vec![3]),
            (1, vec![2]),
            (9, vec![9, 1]),
        ];
        for max_links in 0..12 {
            let mut reached = Reached::new(max_links);
            let scan = |reached: &mut Reached| {
                links.iter().for_each(|(page, links)| reached.link(*page, links.clone()))
            };
            scan(&mut reached);
            for (page, root) in [(1, Root::Seed), (6, Root::Known)] {
                reached.add(vec![page], root);
                while reached.needs_scan() {
                    scan(&mut reached);
                }
            }
            let roots: Vec<_> = (1..=9).map(|page| reached.pages.get(&page).copied()).collect();
            assert_eq!(
                roots,
                [vec![Some(Root::Seed); 5], vec![Some(Root::Known); 3], vec![None]].concat(),
                "{max_links}"
            );
        }
    }
}
