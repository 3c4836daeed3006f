//! Puts the pages of each listing together, and finds those that have not held still while they were read.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::contents::Place;
use crate::stock::Stock;

struct Part {
    place: Place,
    url: String,
    /// Its keys, or else the pages that it leads to.
    entries: Vec<u64>,
    /// Whether each entry that a total counts has a key or a link of its own.
    is_countable: bool,
    is_post: bool,
    is_reread: bool,
}

#[derive(Default)]
pub(crate) struct Listing {
    pub pages: Vec<u64>,
    pub url: String,
    pub is_post: bool,
    /// Whether it has been read a second time in this pass.
    pub is_reread: bool,
    /// Whether entries may have moved past the reader, because its total has changed or the pass was interrupted.
    pub has_shifted: bool,
    /// The entries that are on more than one of its pages.
    pub repeated: u64,
    /// Its distinct entries and its stated total, if repeats have taken the place of others.
    pub deficit: Option<(u64, u64)>,
}

#[derive(Default)]
pub(crate) struct Listings {
    parts: BTreeMap<u64, Part>,
    /// By shard and worker, the incarnation that has read listings in this round.
    readers: HashMap<(u8, u64), u64>,
    is_interrupted: bool,
    /// Whether any has been read a second time in this pass.
    pub are_reread: bool,
    /// The entries in memory.
    pub size: usize,
    pub all: Vec<Listing>,
    /// The position in `all` of each page's listing.
    positions: HashMap<u64, usize>,
}

impl Listings {
    /// `follows_only`: all links of the page were chosen by rules.
    pub(crate) fn add(&mut self, id: u64, stock: &Stock, (shard, round): (u8, u64), follows_only: bool) {
        let contents = &stock.latest;
        let Some(place) = contents.place else { return };
        let rule = contents.rules.iter().find(|rule| contents.listing.as_ref() == Some(&rule.name));
        let mut entries = rule.map_or_default(|rule| rule.keys.clone());
        if entries.is_empty() && follows_only {
            entries.clone_from(&contents.links);
        }
        let count = entries.len();
        entries.sort_unstable();
        entries.dedup();

        if place.round == round {
            self.is_interrupted |=
                *self.readers.entry((shard, place.worker)).or_insert(place.epoch) != place.epoch;
        }
        self.size += 2 + entries.len() / 8;
        let is_countable =
            entries.len() == count && !contents.is_open && rule.is_none_or(|rule| rule.left_out == 0);
        let is_reread = stock.history.repeats > 0;
        self.parts.insert(
            id,
            Part {
                place,
                url: contents.url.clone(),
                entries,
                is_countable,
                is_post: contents.is_post,
                is_reread,
            },
        );
    }

    /// Call it after the last page.
    pub(crate) fn finish(&mut self) {
        let later: HashSet<u64> = self.parts.values().filter_map(|part| part.place.next).collect();
        let mut by_series = HashMap::new();
        for (&first, head) in self.parts.iter().filter(|(id, _)| !later.contains(id)) {
            let position = *by_series.entry(head.place.series).or_insert_with(|| {
                self.all.push(Listing { url: head.url.clone(), ..Listing::default() });
                self.all.len() - 1
            });
            // A second reading may get new cursors, so only its first page shows that it is one.
            self.all[position].is_reread |= head.is_reread;
            let mut next = Some(first);
            while let Some(id) = next
                && let Some(part) = self.parts.get(&id)
                && self.positions.insert(id, position).is_none()
            {
                self.all[position].pages.push(id);
                next = part.place.next;
            }
        }

        let parts = std::mem::take(&mut self.parts);
        for listing in &mut self.all {
            listing.review(&parts);
            listing.has_shifted |= self.is_interrupted;
            self.are_reread |= listing.is_reread;
        }
    }

    pub(crate) fn repeated(&self) -> u64 {
        self.all.iter().map(|listing| listing.repeated).sum()
    }

    pub(crate) fn position(&self, page: u64) -> Option<usize> {
        self.positions.get(&page).copied()
    }
}

impl Listing {
    fn review(&mut self, all: &BTreeMap<u64, Part>) {
        let mut pages = HashSet::new();
        let mut totals = HashSet::new();
        let mut is_countable = true;
        for part in self.pages.iter().filter_map(|id| all.get(id)) {
            // The first page often has two addresses, and the last is served again for any higher number.
            pages.insert(Vec::from_iter(part.entries.iter().filter(|entry| !all.contains_key(entry))));
            totals.extend(part.place.total);
            is_countable &= part.is_countable;
            self.is_post |= part.is_post;
        }

        let mut entries = Vec::from_iter(pages.into_iter().flatten());
        entries.sort_unstable();
        let mut distinct = 0;
        for same in entries.chunk_by(|one, other| one == other) {
            distinct += 1;
            self.repeated += u64::from(same.len() > 1);
        }
        self.has_shifted = totals.len() > 1;
        let total =
            totals.into_iter().min().filter(|total| is_countable && self.repeated > 0 && distinct < *total);
        self.deficit = total.map(|total| (distinct, total));
    }
}
