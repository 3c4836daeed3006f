//! One change as users see it.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::compare::Delta;
use crate::{lines::Lines, record::Change, stored::Item};

/// One item or page that differs.
#[derive(Serialize, Deserialize)]
pub struct Difference {
    /// Never `unchanged`.
    pub change: Change,
    /// `None` for a page.
    pub rule: Option<String>,
    /// `None` for a page.
    pub id: Option<String>,
    /// Present if the item has had another id until now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_id: Option<String>,
    /// That of its page.
    pub url: String,
    /// The item as it is now, or as it was last.
    pub data: BTreeMap<String, Value>,
    /// Those that have changed.
    pub fields: BTreeMap<String, Field>,
    /// A unified diff of the page's content.
    pub diff: Option<String>,
}

/// A field that has changed.
#[derive(Serialize, Deserialize)]
pub struct Field {
    /// Its value before.
    pub old: Value,
    /// Its value now.
    pub new: Value,
}

/// A change in the log.
#[derive(Serialize, Deserialize)]
pub struct Entry {
    /// What has changed.
    #[serde(flatten)]
    pub difference: Difference,
    /// That of the item.
    pub site: String,
    /// The round that has published it, counted from 1.
    pub round: u64,
    /// The time of that, in RFC 3339.
    pub published_at: String,
    /// When `data` was fetched.
    pub fetched_at: String,
    /// When the old values of a changed item were.
    pub previous_fetched_at: Option<String>,
}

impl Entry {
    /// `None` if the lines have the same values. The caller fills in the step.
    pub(super) fn read(lines: &Lines, Delta { old, new, .. }: Delta) -> anyhow::Result<Option<Self>> {
        let read = |place| anyhow::Ok(Self::new(Item::parse(&lines.text_at(place)?)?)?);
        let (mut old, mut new) = match (old.map(read).transpose()?, new.map(read).transpose()?) {
            (Some(old), Some(new)) => (old, new),
            (Some(mut old), None) => {
                old.difference.change = Change::Gone;
                return Ok(Some(old));
            }
            (None, new) => return Ok(new),
        };

        new.previous_fetched_at = Some(old.fetched_at);
        let now = &mut new.difference;
        now.change = Change::Changed;
        now.fields = changed_fields(&old.difference.data, &now.data);
        now.previous_id = old.difference.id.take_if(|id| Some(&*id) != now.id.as_ref());
        let differs = !now.fields.is_empty() || now.previous_id.is_some();
        Ok(differs.then_some(new))
    }

    pub(super) fn new(item: Item<'_>) -> serde_json::Result<Self> {
        let data = item.fields()?;
        Ok(Self {
            site: crate::publication::site_of(&item.url).to_owned(),
            round: 0,
            published_at: String::new(),
            fetched_at: item.fetched_at.to_owned(),
            previous_fetched_at: None,
            difference: Difference {
                rule: Some(item.rule.into()),
                id: Some(item.id.into()),
                data,
                ..Difference::of_page(Change::New, item.url.into())
            },
        })
    }
}

impl Difference {
    /// One without a diff.
    pub fn of_page(change: Change, url: String) -> Self {
        let (data, fields) = Default::default();
        Self { change, rule: None, id: None, previous_id: None, url, data, fields, diff: None }
    }
}

fn changed_fields(old: &BTreeMap<String, Value>, new: &BTreeMap<String, Value>) -> BTreeMap<String, Field> {
    let mut fields = BTreeMap::new();
    for name in old.keys().chain(new.keys()) {
        let [old, new] = [old, new].map(|data| data.get(name).cloned().unwrap_or_default());
        if old != new {
            fields.insert(name.clone(), Field { old, new });
        }
    }
    fields
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The other fields are shown only to say which item it is.
        const MAX_CONTEXT: usize = 160;
        write!(f, "{} {} {}", self.change.as_str(), self.rule.as_deref().unwrap_or("page"), self.url)?;
        let is_filled =
            |value: &Value| !value.is_null() && value.as_array().is_none_or(|list| !list.is_empty());
        let others =
            self.data.iter().filter(|(name, value)| !self.fields.contains_key(*name) && is_filled(value));
        let mut others = Vec::from_iter(others.map(|(name, value)| format!("{name}: {value}")));
        others.sort_by_key(String::len);
        let context = others.join(", ");
        if !context.is_empty() {
            let rest = if context.len() > MAX_CONTEXT { "..." } else { "" };
            write!(f, "\n  ({}{rest})", &context[..context.floor_char_boundary(MAX_CONTEXT)])?;
        }
        for (name, Field { old, new }) in &self.fields {
            write!(f, "\n  {name}: {old} -> {new}")?;
        }
        for line in self.diff.iter().flat_map(|diff| diff.lines()) {
            write!(f, "\n  {}", line.replace(char::is_control, " "))?;
        }
        Ok(())
    }
}
