//! The members' addresses as one node knows them, and the rules for merging what other nodes report. Pure.
//!
//! A node's address is fixed while it runs, so its start count orders its addresses without a clock or a quorum.

use std::collections::BTreeMap;

use crate::machine::limits::{NAME_BYTES, NODES};

/// Where a node listened during one of its starts.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Entry {
    #[prost(string, tag = "1")]
    pub(super) address: String,
    /// The node's start count; 0 if unknown.
    #[prost(uint64, tag = "2")]
    pub(super) starts: u64,
    /// Whether group 0 has recorded it. This decides between two copies of a disk, which have the same count.
    #[prost(bool, tag = "3")]
    pub(super) committed: bool,
}

impl Entry {
    /// An address of unknown age.
    pub(super) fn undated(address: String) -> Self {
        Self { address, starts: 0, committed: false }
    }

    fn supersedes(&self, other: &Self) -> bool {
        (self.starts, self.committed) > (other.starts, other.committed)
    }

    /// The address has to fit a node record and a line of the `NODE` file.
    fn is_valid(&self) -> bool {
        (1..=NAME_BYTES).contains(&self.address.len()) && !self.address.contains(char::is_control)
    }
}

/// An entry for each member. Nodes exchange and store it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Entries {
    #[prost(btree_map = "uint64, message", tag = "1")]
    pub(super) by_node: BTreeMap<u64, Entry>,
    /// The highest node number that group 0 is known to have assigned. An unlisted node up to it was removed.
    #[prost(uint64, tag = "2")]
    pub(super) highest: u64,
}

/// One node's view. It always lists that node at its present address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AddressBook {
    own: u64,
    entries: Entries,
}

impl AddressBook {
    /// The book of the node `own`. `members` decides the addresses, and `stored` only dates them, because older releases
    /// update just the former.
    pub(super) fn new(own: u64, entry: Entry, members: &BTreeMap<u64, String>, mut stored: Entries) -> Self {
        let date = |(node, address): (&u64, &String)| {
            let dated = stored.by_node.remove(node).filter(|dated| dated.address == *address);
            (*node, dated.unwrap_or_else(|| Entry::undated(address.clone())))
        };
        let mut by_node: BTreeMap<u64, Entry> = members.iter().map(date).collect();
        by_node.insert(own, entry);
        let highest = stored.highest.max(own);
        Self { own, entries: Entries { by_node, highest } }
    }

    pub(super) fn entries(&self) -> &Entries {
        &self.entries
    }

    pub(super) fn address(&self, node: u64) -> Option<&str> {
        self.entries.by_node.get(&node).map(|entry| entry.address.as_str())
    }

    pub(super) fn addresses(&self) -> BTreeMap<u64, String> {
        self.entries.by_node.iter().map(|(node, entry)| (*node, entry.address.clone())).collect()
    }

    /// Merges what the authenticated node `from` reports. Only an `isolated` node, which has no leader to list the members,
    /// learns of new ones this way. Returns `false` if `from` is not taken for a member.
    pub(super) fn merge(&mut self, from: u64, reported: Entries, isolated: bool) -> bool {
        if self.address(from).is_none() && !(isolated && from > self.entries.highest) {
            return false;
        }
        let is_recent = reported.highest >= self.entries.highest;
        for (node, entry) in reported.by_node {
            let has_room = (self.entries.by_node.len() as u64) < NODES;
            if self.address(node).is_some()
                || (isolated && has_room && (is_recent || node > self.entries.highest))
            {
                self.keep_newer(node, entry);
            }
        }
        true
    }

    /// Merges the node records of the local replica of group 0. Unless they are `current`, they may predate the newest
    /// members.
    pub(super) fn merge_records(&mut self, records: BTreeMap<u64, Entry>, removed: &[u64], current: bool) {
        let newest = records.keys().chain(removed).copied().max().unwrap_or(0);
        self.retain(|node| records.contains_key(&node) || (!current && node > newest));
        self.entries.highest = self.entries.highest.max(newest);
        for (node, entry) in records {
            self.keep_newer(node, entry);
        }
    }

    /// Adopts the members that the leader of group 0 lists. Its addresses are undated, so they replace no dated
    /// one. Returns whether the leader's dated entries are needed, because the list differed from the book.
    pub(super) fn follow_leader(&mut self, members: BTreeMap<u64, String>) -> bool {
        self.retain(|node| members.contains_key(&node));
        let mut differed = false;
        for (node, address) in members {
            self.entries.highest = self.entries.highest.max(node);
            if node == self.own || self.address(node) == Some(&address) {
                continue;
            }
            differed = true;
            if self.entries.by_node.get(&node).is_none_or(|known| known.starts == 0) {
                self.entries.by_node.insert(node, Entry::undated(address));
            }
        }
        differed
    }

    fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        self.entries.by_node.retain(|node, _| *node == self.own || is_member(*node));
    }

    fn keep_newer(&mut self, node: u64, entry: Entry) {
        let is_newer = self.entries.by_node.get(&node).is_none_or(|known| entry.supersedes(known));
        if node != self.own && is_newer && entry.is_valid() {
            self.entries.by_node.insert(node, entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entries(list: &[(u64, &str, u64)], committed: bool) -> BTreeMap<u64, Entry> {
        let entry = |address: &str, starts| Entry { address: address.to_owned(), starts, committed };
        list.iter().map(|&(node, address, starts)| (node, entry(address, starts))).collect()
    }

    fn report(list: &[(u64, &str, u64)], committed: bool) -> Entries {
        Entries { by_node: entries(list, committed), highest: 0 }
    }

    fn list(list: &[(u64, &str)]) -> BTreeMap<u64, String> {
        list.iter().map(|&(node, address)| (node, address.to_owned())).collect()
    }

    /// Node 1's view of itself and the nodes 2 and 5. Node 7 was removed.
    fn book() -> AddressBook {
        let mut book = AddressBook::new(1, Entry::undated("a".into()), &list(&[]), Entries::default());
        book.merge_records(entries(&[(1, "old", 3), (2, "b", 4), (5, "c", 4)], true), &[7], false);
        book
    }

    #[test]
    fn no_stale_source_overrides_a_newer_address() {
        let mut book = book();
        book.merge(5, report(&[(2, "moved", 5)], false), false);
        let expected = list(&[(1, "a"), (2, "moved"), (5, "c")]);
        book.merge(5, report(&[(1, "wrong", 9), (2, "b", 4), (5, "copy", 4)], false), true);
        book.merge_records(entries(&[(1, "old", 3), (2, "b", 4), (5, "c", 4)], true), &[], true);
        assert!(book.follow_leader(list(&[(1, "old"), (2, "b"), (5, "c")])));
        assert_eq!(book.addresses(), expected);

        let mut restarted = AddressBook::new(1, Entry::undated("a".into()), &expected, book.entries.clone());
        restarted.merge_records(entries(&[(2, "b", 4), (5, "c", 4)], true), &[], false);
        assert_eq!(restarted, book);
    }

    #[test]
    fn group_0_decides_between_two_copies_of_a_disk() {
        let mut book = book();
        book.merge(2, report(&[(2, "copy", 5)], false), false);
        book.merge(5, report(&[(2, "real", 5)], true), false);
        assert_eq!(book.address(2), Some("real"));
    }

    #[test]
    fn only_members_change_addresses() {
        for (from, isolated, accepted) in
            [(5, false, true), (3, true, false), (7, true, false), (8, false, false), (8, true, true)]
        {
            let mut book = book();
            let reported = report(&[(2, "moved", 5), (7, "removed", 1), (8, "new", 1)], false);
            assert_eq!(book.merge(from, reported, isolated), accepted, "{from}");
            assert_eq!(book.address(2) == Some("moved"), accepted, "{from}");
            assert_eq!((book.address(7), book.address(8).is_some()), (None, accepted && isolated));
        }
    }

    #[test]
    fn a_stale_replica_keeps_newer_members() {
        let mut book = book();
        book.follow_leader(list(&[(1, "a"), (2, "b"), (5, "c"), (9, "d")]));
        book.merge_records(entries(&[(1, "a", 3), (5, "c", 4)], true), &[], false);
        assert_eq!(book.addresses(), list(&[(1, "a"), (5, "c"), (9, "d")]));
        book.merge_records(entries(&[(1, "a", 3), (5, "c", 4)], true), &[9], false);
        assert_eq!(book.address(9), None);
    }

    #[test]
    fn reports_are_validated_and_bounded() {
        let mut book = book();
        book.merge(2, report(&[(2, "b\nstarts 0", 9), (5, "", 9)], false), true);
        assert_eq!(book, self::book());
        let by_node = (10..5_000).map(|node| (node, Entry::undated("x".into()))).collect();
        book.merge(2, Entries { by_node, highest: 0 }, true);
        assert_eq!(book.addresses().len() as u64, NODES);
    }

    proptest! {
        #[test]
        fn the_latest_start_wins_in_any_order(order in Just(vec![5, 6, 7, 8, 9]).prop_shuffle()) {
            let mut book = book();
            for starts in order {
                book.merge(5, report(&[(2, &starts.to_string(), starts)], starts % 2 == 0), false);
            }
            prop_assert_eq!(book.address(2), Some("9"));
        }
    }
}
