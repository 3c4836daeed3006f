//! Compares a page's items with those of its last visit. An item is identified by its rule and position, as in its `id`. Of
//! items with a key, only the keys are kept here; see [`super::Held::compare`]. A core.

use dolomedes_rules::{Data, Item};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Hashes that are kept for one page.
const MAX_HASHES: usize = 5_000;

/// What is remembered of a page's items.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Digests {
    #[prost(message, repeated, tag = "1")]
    rules: Vec<RuleDigests>,
    #[prost(message, repeated, tag = "2")]
    keyed: Vec<RuleKeys>,
    /// The hash of all items with a key, in any order.
    #[prost(fixed64, tag = "3")]
    keyed_hash: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RuleKeys {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
    /// 16 bytes for each key.
    #[prost(bytes = "vec", tag = "3")]
    keys: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RuleDigests {
    #[prost(string, tag = "1")]
    name: String,
    /// The `rules_version` of the items.
    #[prost(string, tag = "2")]
    version: String,
    /// A bit for each position that has an item.
    #[prost(bytes = "vec", tag = "3")]
    positions: Vec<u8>,
    /// Empty if there is one hash per item, or none.
    #[prost(string, repeated, tag = "4")]
    fields: Vec<String>,
    /// For each item in order, the hash of each field.
    #[prost(fixed64, repeated, tag = "5")]
    hashes: Vec<u64>,
    /// The hash of all items; 0 if it is unknown.
    #[prost(fixed64, tag = "6")]
    all: u64,
}

/// How an item compares with its last version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Difference {
    New,
    /// With the fields that differ, if they are known.
    Changed(Option<Vec<String>>),
    Unchanged,
}

fn hash(data: &Data) -> u64 {
    xxh3_64(&serde_json::to_vec(data).unwrap_or_default())
}

fn fields_of(item: &Item) -> &[(std::sync::Arc<str>, Data)] {
    if let Data::Object(fields) = &item.data { fields } else { &[] }
}

impl RuleDigests {
    /// `items` are all of one rule, by position. Takes the hashes that it keeps from `room`.
    fn of(items: &[Item], version: &str, room: &mut usize) -> Self {
        let mut this = Self { version: version.to_owned(), ..Self::default() };
        let whole: Vec<u64> = items.iter().map(|item| hash(&item.data)).collect();
        for (item, hash) in items.iter().zip(&whole) {
            this.add_position(item.index);
            this.all = xxh3_64_with_seed(&item.index.to_le_bytes(), this.all.rotate_left(1) ^ hash);
        }
        let Some(first) = items.first() else { return this };
        this.name.clone_from(&first.rule);
        let names = || fields_of(first).iter().map(|(name, _)| name);
        let is_uniform = items.iter().all(|item| fields_of(item).iter().map(|(name, _)| name).eq(names()));
        if is_uniform && (1..=*room).contains(&(items.len() * names().len())) {
            this.fields = names().map(ToString::to_string).collect();
            this.hashes = items.iter().flat_map(fields_of).map(|(_, value)| hash(value)).collect();
        } else if items.len() <= *room {
            this.hashes = whole;
        }
        *room -= this.hashes.len();
        this
    }

    fn add_position(&mut self, position: u32) {
        let at = position as usize / 8;
        self.positions.resize(self.positions.len().max(at + 1), 0);
        self.positions[at] |= 1 << (position % 8);
    }

    fn has(&self, position: u32) -> bool {
        self.positions.get(position as usize / 8).is_some_and(|bits| bits >> (position % 8) & 1 == 1)
    }

    fn occupied(&self) -> impl Iterator<Item = u32> {
        (0..u32::try_from(self.positions.len() * 8).unwrap_or(u32::MAX))
            .filter(|position| self.has(*position))
    }

    /// Compares `item` with the one that was the `nth` of this rule.
    fn compare(&self, nth: usize, item: &Item) -> Difference {
        if self.fields.is_empty() {
            let is_same = self.hashes.get(nth) == Some(&hash(&item.data));
            return if is_same { Difference::Unchanged } else { Difference::Changed(None) };
        }
        let old = self.fields.iter().zip(self.hashes.iter().skip(nth * self.fields.len()));
        let had =
            |name: &str, value| old.clone().any(|(old, old_hash)| old == name && *old_hash == hash(value));
        let differing = fields_of(item)
            .iter()
            .filter(|(name, value)| !had(name, value))
            .map(|(name, _)| name.to_string());
        let removed =
            self.fields.iter().filter(|old| fields_of(item).iter().all(|(name, _)| **name != **old));
        let fields: Vec<String> = differing.chain(removed.cloned()).collect();
        if fields.is_empty() { Difference::Unchanged } else { Difference::Changed(Some(fields)) }
    }
}

impl Digests {
    /// `items` are in rule order, then by position.
    pub(super) fn of(items: &[Item], version: &str) -> Self {
        let mut room = MAX_HASHES;
        let rules =
            items.chunk_by(|a, b| a.rule == b.rule).map(|items| RuleDigests::of(items, version, &mut room));
        Self { rules: rules.collect(), ..Self::default() }
    }

    pub(super) fn add_keyed(&mut self, item: &Item, version: &str, key: u128) {
        self.keyed_hash = self.keyed_hash.wrapping_add(hash(&item.data));
        self.add_key(&item.rule, version, key);
    }

    fn add_key(&mut self, rule: &str, version: &str, key: u128) {
        match self.keyed.iter_mut().find(|it| it.name == rule) {
            Some(known) => known.keys.extend(key.to_be_bytes()),
            None => self.keyed.push(RuleKeys {
                name: rule.into(),
                version: version.into(),
                keys: key.to_be_bytes().into(),
            }),
        }
    }

    fn keys(&self) -> impl Iterator<Item = (&str, &str, u128)> {
        self.keyed.iter().flat_map(|rule| {
            let keys = rule.keys.as_chunks().0.iter();
            keys.map(|key| (rule.name.as_str(), rule.version.as_str(), u128::from_be_bytes(*key)))
        })
    }

    /// The rule, rules version and key of each item that `now` lacks.
    pub(super) fn gone_keys(&self, now: &Self) -> Vec<(&str, &str, u128)> {
        let present: std::collections::HashSet<u128> = now.keys().map(|(.., key)| key).collect();
        self.keys().filter(|(.., key)| !present.contains(key)).collect()
    }

    /// Whether the page had items of this rule with keys.
    pub(super) fn has_keys_of(&self, rule: &str) -> bool {
        self.keyed.iter().any(|it| it.name == rule)
    }

    /// Remembers that the page still has those.
    pub(super) fn keep_keys_of(&mut self, rule: &str, last: &Self) {
        self.keyed.extend(last.keyed.iter().filter(|it| it.name == rule).cloned());
    }

    fn rule(&self, name: &str) -> Option<&RuleDigests> {
        self.rules.iter().find(|rule| rule.name == name)
    }

    /// Drops the keys, which only a cluster of version 3 keeps with their page.
    pub fn forget_keys(&mut self) {
        self.keyed.iter_mut().for_each(|rule| rule.keys = Vec::new());
    }

    /// Whether the page had no items.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.keyed.is_empty()
    }

    /// Whether both stand for the same items.
    pub fn same_items(&self, other: &Self) -> bool {
        let is_same =
            |rule: &RuleDigests| rule.all != 0 && other.rule(&rule.name).is_some_and(|it| it.all == rule.all);
        self.keyed_hash == other.keyed_hash
            && self.rules.len() == other.rules.len()
            && self.rules.iter().all(is_same)
    }

    /// The change of each of `items`, whose digests are `now`.
    pub(super) fn changes(&self, items: &[Item], now: &Self) -> Vec<Difference> {
        let mut changes = Vec::with_capacity(items.len());
        for (items, new) in items.chunk_by(|a, b| a.rule == b.rule).zip(&now.rules) {
            let old = self.rule(&new.name);
            let positions: Vec<u32> = old.into_iter().flat_map(RuleDigests::occupied).collect();
            changes.extend(items.iter().map(|item| match (old, positions.binary_search(&item.index)) {
                (Some(old), Ok(_)) if old.all == new.all => Difference::Unchanged,
                (Some(old), Ok(nth)) => old.compare(nth, item),
                _ => Difference::New,
            }));
        }
        changes
    }

    /// The rule, rules version and position of each item that `now` lacks.
    pub(super) fn gone<'a>(&'a self, now: &'a Self) -> impl Iterator<Item = (&'a str, &'a str, u32)> {
        self.rules.iter().flat_map(|old| {
            let new = now.rule(&old.name);
            let gone = old.occupied().filter(move |position| !new.is_some_and(|new| new.has(*position)));
            gone.map(|position| (old.name.as_str(), old.version.as_str(), position))
        })
    }

    /// Adds the positions of `last` after a visit that may have missed items. Their rule's items then all count as changed.
    pub fn keep_missing(&mut self, last: &Self) {
        last.gone_keys(self).into_iter().for_each(|(rule, version, key)| self.add_key(rule, version, key));
        for old in &last.rules {
            let new = self.rules.iter_mut().find(|rule| rule.name == old.name);
            match new {
                None => self.rules.push(old.clone()),
                Some(new) if old.occupied().all(|position| new.has(position)) => {}
                Some(new) => {
                    old.occupied().for_each(|position| new.add_position(position));
                    (new.fields, new.hashes, new.all) = (Vec::new(), Vec::new(), 0);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One item for each word, whose letters are its fields; `-` leaves a position empty.
    fn items(words: &str) -> Vec<Item> {
        let field =
            |(letter, name): (char, char)| (name.to_string().into(), Data::Value(letter.to_string().into()));
        let item = |(word, index): (&str, u32)| Item {
            rule: "r".into(),
            index,
            data: Data::Object(word.chars().zip('x'..).map(field).collect()),
            errors: Vec::new(),
        };
        words.split_whitespace().zip(0..).filter(|(word, _)| *word != "-").map(item).collect()
    }

    fn describe(last: &Digests, words: &str) -> String {
        let (items, now) = (items(words), Digests::of(&items(words), "v"));
        let changes = last.changes(&items, &now).into_iter().map(|change| match change {
            Difference::New => "new".to_owned(),
            Difference::Unchanged => "same".to_owned(),
            Difference::Changed(fields) => fields.map_or("?".into(), |fields| fields.concat()),
        });
        changes
            .chain(last.gone(&now).map(|(.., position)| format!("gone{position}")))
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn items_are_compared_by_position() {
        for (before, after, expected) in [
            ("", "ab", "new"),
            ("ab cd", "ab cd", "same same"),
            ("ab cd", "ab cX ef", "same y new"),
            ("ab cd ef", "- XX", "xy gone0 gone2"),
            ("- ab", "cd ab", "new same"),
            ("ab", "abc", "z"),
            ("abc", "Xb", "xz"),
        ] {
            assert_eq!(describe(&Digests::of(&items(before), "v"), after), expected, "{before} -> {after}");
        }
    }

    #[test]
    fn large_pages_lose_detail_but_no_change() {
        for (count, others) in [(2_000, "same"), (4_000, "same"), (50_000, "?")] {
            let before = "ab ".repeat(count);
            let last = Digests::of(&items(&before), "v");
            assert!(prost::Message::encoded_len(&last) < 48 << 10);
            assert!(describe(&last, &before).split(' ').all(|change| change == "same"));
            let first = if count == 2_000 { "y" } else { "?" };
            assert!(describe(&last, &before.replacen('b', "X", 1)).starts_with(&format!("{first} {others}")));
        }
    }

    #[test]
    fn an_incomplete_visit_forgets_no_item() {
        let mut partial = Digests::of(&items("ab"), "v");
        partial.keep_missing(&Digests::of(&items("ab cd ef"), "v"));
        assert_eq!(describe(&partial, "ab cd"), "? ? gone2");
    }
}
