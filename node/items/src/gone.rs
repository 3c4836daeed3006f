//! Items that a page no longer has, and their lines. A core.

use dolomedes_machine::command::item_keys::Label;
use dolomedes_results::record::Change;

use super::{Comparison, Digests, Line, RuleVersion, item_id};

/// An item that its page had at the last visit, and now lacks.
#[derive(Clone, Debug)]
pub struct Missed {
    /// Its `id`.
    pub id: u128,
    /// What its line says.
    pub label: Label,
}

impl Comparison {
    /// The items of the last visit that `now` lacks.
    pub fn missed(&self, now: &Digests, url: &str) -> Vec<Missed> {
        let label = |rule: &str, version: &str, missed_in| Label {
            rule: rule.to_owned(),
            rules_version: version.to_owned(),
            key: String::new(),
            missed_in,
        };
        let mut missed = Vec::new();
        for (rule, version, position) in self.last.gone(now) {
            let id = item_id(self.id_url.as_deref().unwrap_or(url), position, rule);
            // In place of a key, the position orders the lines.
            let label = Label {
                key: format!("{position:010}"),
                ..label(rule, version, Some(self.version.unwrap_or(0)))
            };
            missed.push(Missed { id, label });
        }
        for (rule, version, id) in self.last.gone_keys(now) {
            missed.push(Missed { id, label: label(rule, version, None) });
        }
        missed
    }
}

/// Begins the key in the label of an errback's item, which is otherwise its position.
const ERRBACK: char = '!';

impl Missed {
    /// Marks it as the item of a failure that has ended, so that no guard holds its `gone` line back.
    pub fn of_errback(mut self) -> Self {
        self.label.key.insert(0, ERRBACK);
        self
    }

    /// See [`Self::of_errback`].
    pub fn is_of_errback(label: &Label) -> bool {
        label.missed_in.is_some() && label.key.starts_with(ERRBACK)
    }

    /// Appends its `gone` line.
    pub fn append_to(
        &self,
        lines: &mut Vec<u8>,
        url: &str,
        fetched_at: &str,
        version: Option<u64>,
        rules: Option<&RuleVersion>,
    ) {
        let Label { rule, rules_version, key, .. } = &self.label;
        // Table sinks look up the columns by version, and this node may never have had the old one.
        let current = rules.filter(|rules| rules.profile(rule).is_some_and(|it| !it.fields.is_empty()));
        let line = Line {
            id: &format!("{:032x}", self.id),
            url,
            rule,
            rules_version: current.map_or(rules_version, |rules| &rules.id),
            fetched_at,
            data: &serde_json::Map::new(),
            errors: &[],
            change: Some(Change::Gone),
            changed_fields: None,
            version,
            key: serde_json::from_str(key).ok().filter(|_| self.label.missed_in.is_none()),
        };
        line.append_to(lines);
    }
}
