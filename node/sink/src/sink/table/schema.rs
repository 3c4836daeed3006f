//! The columns of page records and items. A core.

use std::collections::HashSet;

use Kind::{Bool, Integer, Number, Text, Time};
use Shape::{List, Optional, Required};
use dolomedes_rules::{FieldType, ValueType};

/// The columns that identify a row: the spool, the record in it, and the item in the record.
pub(in crate::sink) const KEY: [&str; 3] = ["_stream", "_sequence", "_item"];
/// The key of an item's fields.
pub(super) const DATA: &str = "data";
/// Bytes of a rule's name in the name of a table or file.
const MAX_SLUG: usize = 48;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sink) enum Kind {
    Text,
    Integer,
    Number,
    Bool,
    Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sink) enum Shape {
    Required,
    Optional,
    List,
}

#[derive(Clone, Debug)]
pub(in crate::sink) struct Column {
    pub name: String,
    pub kind: Kind,
    pub shape: Shape,
    /// The nested object that holds the value; empty at the top level.
    pub(super) parent: &'static str,
    pub(super) key: String,
}

impl Column {
    /// Whether a rule defines it.
    pub(in crate::sink) fn is_field(&self) -> bool {
        self.parent == DATA
    }

    /// Ends the name of a field's column if the plain name has another type.
    pub(in crate::sink) fn type_suffix(&self) -> String {
        let kind = match self.kind {
            Number => "number",
            Time => "date",
            Bool => "boolean",
            _ => "string",
        };
        format!("__{kind}{}", if self.shape == List { "_list" } else { "" })
    }
}

type Group = (&'static [&'static str], Kind, Shape);

/// In the order of the keys in a record, which makes the lookup fast.
const PAGE: &[Group] = &[
    (&["url"], Text, Required),
    (&["status"], Integer, Optional),
    (&["outcome"], Text, Required),
    (&["error"], Text, Optional),
    (&["attempt", "depth", "hops"], Integer, Required),
    (&["title", "content_type", "charset", "lang", "canonical"], Text, Optional),
    (&["protocol", "digest", "redirect_to"], Text, Optional),
    (&["bytes_wire", "bytes_decoded"], Integer, Required),
    (&["truncated"], Bool, Required),
    (&["cap"], Text, Optional),
    (&["timings.dns", "timings.connect", "timings.tls"], Number, Optional),
    (&["timings.first_byte", "timings.total"], Number, Optional),
    (&["links.found", "links.followed", "links.nofollow"], Integer, Required),
    (&["links.out_of_scope", "links.trap"], Integer, Required),
    (&["robots.noindex", "robots.nofollow", "robots.noarchive"], Bool, Required),
    (&["etag", "last_modified"], Text, Optional),
    (&["notes"], Text, List),
    (&["referrer", "remote_addr"], Text, Optional),
    (&["fetched_at"], Time, Required),
    (&["job", "trace_id"], Text, Required),
    (&["source", "change", "content"], Text, Optional),
];

const METADATA: &[Group] = &[
    (&["metadata.description", "metadata.author"], Text, Optional),
    (&["metadata.published", "metadata.modified"], Time, Optional),
    (&["metadata.image", "metadata.language", "metadata.opengraph", "metadata.json_ld"], Text, Optional),
];

const ITEM: &[Group] = &[
    (&["id", "url", "rule", "rules_version"], Text, Required),
    (&["fetched_at"], Time, Required),
    (&[DATA, "errors", "job"], Text, Required),
];

const ITEM_CHANGE: &[Group] = &[(&["change"], Text, Optional), (&["changed_fields"], Text, List)];

/// The columns of the page records, or of the items of one version of one rule.
#[derive(Clone, Debug)]
pub(in crate::sink) struct Schema {
    /// The rule's name, made safe for paths and table names.
    pub rule: Option<String>,
    pub version: String,
    pub columns: Vec<Column>,
    /// The key columns, which come last.
    pub key: &'static [&'static str],
}

impl Schema {
    pub(in crate::sink) fn pages() -> Self {
        Self::new(None, "", fixed(PAGE, "").collect(), &KEY[..2])
    }

    /// With the columns of `--metadata`, which other crawls do not get.
    pub(in crate::sink) fn pages_with_metadata() -> Self {
        Self::new(None, "", fixed(PAGE, "").chain(fixed(METADATA, "")).collect(), &KEY[..2])
    }

    pub(in crate::sink) fn items(rule: &str, version: &str, fields: &[FieldType]) -> Self {
        let mut taken = HashSet::new();
        let fields = fields.iter().map(|field| Column {
            name: column_name(&field.name, &mut taken),
            kind: match field.value {
                ValueType::Text => Text,
                ValueType::Number => Number,
                ValueType::Date => Time,
                ValueType::Boolean => Bool,
            },
            shape: if field.list { List } else { Optional },
            parent: DATA,
            key: field.name.clone(),
        });
        Self::new(Some(slug(rule)), version, fields.chain(fixed(ITEM, "_")).collect(), &KEY)
    }

    fn new(
        rule: Option<String>,
        version: &str,
        mut columns: Vec<Column>,
        key: &'static [&'static str],
    ) -> Self {
        columns.extend(fixed(&[(key, Integer, Required)], ""));
        Self { rule, version: version.to_owned(), columns, key }
    }

    /// The same with the columns that items have in a recrawl.
    pub(in crate::sink) fn with_changes(mut self) -> Self {
        let end = self.columns.len() - self.key.len();
        self.columns.splice(end..end, fixed(ITEM_CHANGE, "_"));
        self
    }

    pub(in crate::sink) fn has_changes(&self) -> bool {
        self.columns.iter().any(|column| column.name == "_change")
    }

    /// The same with every value as text, and without the columns that only databases need.
    pub(in crate::sink) fn untyped(mut self) -> Self {
        // The items of a function may have no declared fields.
        let has_fields = self.columns.iter().any(Column::is_field);
        self.columns
            .retain(|column| !(has_fields && column.name == "_data" || KEY.contains(&column.name.as_str())));
        self.columns.iter_mut().for_each(|column| (column.kind, column.shape) = (Text, Optional));
        Self { key: &[], ..self }
    }

    /// The same for a table with one row for each item, which has a version in place of its changes.
    pub(in crate::sink) fn current(mut self) -> Self {
        if self.rule.is_some() {
            self.columns
                .retain(|column| !column.name.starts_with("_change") && !KEY.contains(&column.name.as_str()));
            self.columns.extend(fixed(&[(&["version"], Integer, Optional)], "_"));
            self.key = &[];
        }
        self
    }

    /// The same with the site of each item.
    pub(in crate::sink) fn with_site(mut self) -> Self {
        self.columns.extend(fixed(&[(&["site"], Text, Required)], "_"));
        self
    }

    /// The same with only the fields, under their own names.
    pub(in crate::sink) fn bare(mut self) -> Self {
        self.columns.retain(Column::is_field);
        for column in &mut self.columns {
            column.name.clone_from(&column.key);
        }
        self
    }

    /// The same for a format without lists and time zones, which gets those values as text.
    pub(in crate::sink) fn flat(mut self) -> Self {
        self.columns.retain(|column| column.name != "_data" || column.is_field());
        for column in &mut self.columns {
            if column.shape == List || column.kind == Time {
                (column.kind, column.shape) = (Text, Optional);
            }
        }
        self
    }

    /// `pages` or `items/RULE`.
    pub(in crate::sink) fn path(&self) -> String {
        self.rule.as_ref().map_or_else(|| "pages".to_owned(), |rule| format!("items/{rule}"))
    }
}

fn fixed<'a>(groups: &'a [Group], prefix: &'a str) -> impl Iterator<Item = Column> + 'a {
    groups.iter().flat_map(move |&(paths, kind, shape)| {
        paths.iter().map(move |&path| {
            let (parent, key) = path.split_once('.').unwrap_or(("", path));
            Column {
                name: format!("{prefix}{}", path.replace('.', "_")),
                kind,
                shape,
                parent,
                key: key.to_owned(),
            }
        })
    })
}

/// A leading underscore is reserved, ClickHouse reads a dot as nesting, and DuckDB ignores case.
fn column_name(field: &str, taken: &mut HashSet<String>) -> String {
    let mut name = field.replace(|c: char| c == '.' || c.is_control(), "_");
    if name.is_empty() || name.starts_with('_') {
        name.insert_str(0, "field");
    }
    while !taken.insert(name.to_lowercase()) {
        name.push('_');
    }
    name
}

pub(in crate::sink) fn slug(rule: &str) -> String {
    let safe =
        rule[..rule.floor_char_boundary(MAX_SLUG)].replace(|c: char| !c.is_alphanumeric() && c != '-', "_");
    if safe == rule && !safe.is_empty() {
        return safe;
    }
    format!("{safe}_{}", &blake3::hash(rule.as_bytes()).to_hex()[..8])
}
