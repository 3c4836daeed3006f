//! What holds for a whole pass over a site.

use dolomedes_items::RuleVersion;
use dolomedes_machine::command::{
    item_keys::{KeyRow, Label},
    reconcile::Status,
};
use dolomedes_results::publication::Publication;

/// The pages and items in memory, at up to 100 bytes each.
pub const MAX_ENTRIES: usize = 40_000_000;

/// The job's options and the state of its queues.
pub struct Pass<'a> {
    /// The current rules.
    pub rules: &'a RuleVersion,
    /// That of the job's own queue.
    pub head: Status,
    /// Those of the queues with its pages.
    pub shards: &'a [Status],
    /// The shortest interval of `--every`.
    pub every_ms: Option<u64>,
    /// Its longest.
    pub longest_ms: Option<u64>,
    /// The wall clock, in Unix milliseconds.
    pub now_ms: u64,
    /// The last one.
    pub publication: &'a Publication,
    /// `--accept-gone`.
    pub accepts_gone: bool,
    /// `--drop-excluded`.
    pub drops_excluded: bool,
    /// Whether other nodes crawl the job too.
    pub has_peers: bool,
    /// If records were lost, and no pass has made up for them yet: the round from which all is written again.
    pub loss_round: Option<u64>,
    /// Whether the user has removed the site of a URL.
    pub is_retired: &'a (dyn Fn(&str) -> bool + Sync),
    /// The domain of a URL, if its hosts share their keys.
    pub key_domain: &'a (dyn Fn(&str) -> Option<Box<str>> + Sync),
}

impl Pass<'_> {
    /// Whether the job runs under `--every`.
    pub fn is_scheduled(&self) -> bool {
        self.every_ms.is_some()
    }

    /// A row of cluster version 3 does not name its rule, so that is known only if one rule has a key.
    pub(crate) fn label(&self, row: &KeyRow) -> Option<Label> {
        if row.label.is_some() {
            return row.label.clone();
        }
        let mut keyed = self.rules.profiles.iter().filter(|rule| !rule.key.is_empty());
        let only = keyed.next().filter(|_| keyed.next().is_none())?;
        Some(Label { rule: only.name.clone(), rules_version: self.rules.id.clone(), ..Label::default() })
    }
}
