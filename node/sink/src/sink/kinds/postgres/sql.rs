//! The statements of the PostgreSQL sink, and how a schema maps onto an existing table. A core.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};

use crate::sink::table::{Column, Kind, Schema, Shape};

const MAX_NAME_BYTES: usize = 63;
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];
/// The comment that tells our columns from those that a user has added.
pub(super) const FIELD_COMMENT: &str = "A field of a Dolomedes rule";
pub(super) const FIELD_TYPES: [&str; 4] = ["text", "double precision", "boolean", "timestamp with time zone"];
/// What [`site_of`](dolomedes_results::publication::site_of) keeps of a URL.
const SITE_PATTERN: &str = "://(?:[^/?#]*@)?(?:www[.])?([^/?#]*)";
const REMEDY: &str = "change the table, or choose another database or `?prefix=`";

/// The name, type and comment of each column of the table `$1`.
pub(super) const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, atttypmod), col_description(attrelid, attnum) \
    FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";

/// Whether the table `$1` takes `COPY` and `ON CONFLICT`: it is no view, and has neither partitions, policies nor another key.
pub(super) const IS_PLAIN: &str = "SELECT FROM pg_class c JOIN pg_index ON indrelid = c.oid \
    WHERE c.oid = to_regclass($1) AND relkind = 'r' AND NOT relrowsecurity AND indisprimary AND indimmediate \
    AND pg_get_indexdef(indexrelid) ~ '[(](_id, _job|_stream, _sequence)[)]$'";

/// Whether the table `$1` has children, but stores our rows itself. A parent that routes rows to its children has another key.
pub(super) const HAS_OWN_ROWS: &str = "SELECT FROM pg_class c JOIN pg_index ON indrelid = c.oid \
    WHERE c.oid = to_regclass($1) AND relkind = 'r' AND relhassubclass AND indisprimary \
    AND pg_get_indexdef(indexrelid) ~ '[(]_id, _job[)]$'";

/// The type and comment of each column, by name.
pub(super) type Existing = BTreeMap<String, (String, Option<String>)>;

/// A table as its owner has left it.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Layout {
    /// Empty if there is no such table.
    pub columns: Existing,
    /// See [`IS_PLAIN`].
    pub is_plain: bool,
}

/// What the rows say about the columns.
#[derive(Clone, Default)]
pub(super) struct Claims {
    /// They are ours, although they lack [`FIELD_COMMENT`].
    pub adopted: BTreeSet<String>,
    /// The owner has given them another of our types.
    pub retyped: BTreeSet<String>,
    /// They have the comment and a field's values, under that field's name. The owner may have renamed the others.
    pub in_use: BTreeSet<String>,
}

/// Starts a transaction that excludes all others with this `lock`, and is durable when it commits. The timeout frees the lock of a
/// node that has vanished.
pub(super) fn begin(lock: &str) -> String {
    format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '1min'; SET CONSTRAINTS ALL IMMEDIATE; \
         SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'; \
         SELECT pg_advisory_xact_lock({})",
        xxhash_rust::xxh3::xxh3_64(lock.as_bytes()) >> 1
    )
}

/// The server would cut a long name in silence, and so could make two alike.
pub(super) fn fitted(name: &str) -> String {
    if name.len() <= MAX_NAME_BYTES {
        return name.to_owned();
    }
    format!(
        "{}_{}",
        &name[..name.floor_char_boundary(MAX_NAME_BYTES - 9)],
        &blake3::hash(name.as_bytes()).to_hex()[..8]
    )
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", fitted(name).replace('"', "\"\""))
}

pub(super) fn type_of(column: &Column) -> String {
    let scalar = match column.kind {
        // Not `jsonb`, which refuses an escaped NUL.
        Kind::Text if matches!(column.name.as_str(), "_data" | "_errors") => "json",
        Kind::Text => "text",
        Kind::Integer => "bigint",
        Kind::Number => "double precision",
        Kind::Bool => "boolean",
        Kind::Time => "timestamp with time zone",
    };
    format!("{scalar}{}", if column.shape == Shape::List { "[]" } else { "" })
}

/// Whether the line `new` replaces `old`. Only a first crawl writes lines without a version.
pub(super) fn replaces(new: &str, old: &str) -> String {
    format!("coalesce({new}._version >= coalesce({old}._version, 0), {new}._fetched_at >= {old}._fetched_at)")
}

/// The quoted names of a sink's tables.
pub(super) struct Names {
    prefix: String,
    /// How far each spool has been delivered.
    pub offsets: String,
    /// The deleted items, so that a slower node does not bring them back.
    pub gone: String,
    /// The changes of the items.
    pub history: String,
    /// The last publication of each job that those have.
    pub published: String,
}

/// How the rows of one schema get into their table.
#[derive(Clone, Default)]
pub(super) struct Load {
    pub table: String,
    /// Creates or alters the table; empty if it fits.
    pub changes: String,
    /// Statements that precede `copy`, and that follow it.
    pub before: String,
    pub copy: String,
    pub after: String,
    /// The name of each of the schema's columns in the table.
    pub columns: Vec<String>,
    /// The temporary table that `copy` fills with items, and the statements that write all of those.
    pub stage: String,
    pub overwrite: String,
    /// The columns of former fields.
    pub unused: Vec<String>,
    /// The owner's columns that have the name of a field, each with the column that the field has instead.
    pub avoided: Vec<(String, String)>,
}

impl Names {
    pub(super) fn new(prefix: &str) -> Self {
        let own = |name: &str| quoted(&format!("{prefix}dolomedes_{name}"));
        let history = quoted(&format!("{prefix}history"));
        Self {
            prefix: prefix.to_owned(),
            offsets: own("offsets"),
            gone: own("gone"),
            history,
            published: own("published"),
        }
    }

    /// That of the pages, or of the items of a rule by its slug.
    pub(super) fn table(&self, rule: Option<&str>) -> String {
        quoted(&format!(
            "{}{}{}",
            self.prefix,
            if rule.is_some() { "items_" } else { "pages" },
            rule.unwrap_or_default()
        ))
    }

    /// The sink's own tables, each with its columns.
    pub(super) fn own_tables(&self) -> [(&str, &str); 2] {
        [
            (
                &self.offsets,
                "stream bigint PRIMARY KEY, sequence bigint NOT NULL, rejected text NOT NULL, filled text[] NOT NULL",
            ),
            (
                &self.gone,
                "_job text, _id text, _version bigint, _fetched_at timestamptz, PRIMARY KEY (_id, _job)",
            ),
        ]
    }

    pub(super) fn load(&self, schema: &Schema, layout: &Layout, claims: &Claims) -> anyhow::Result<Load> {
        let existing = &layout.columns;
        let is_plain = layout.is_plain || existing.is_empty();
        let table = self.table(schema.rule.as_deref());
        let key = if schema.rule.is_some() { ["_id", "_job"] } else { ["_stream", "_sequence"] };
        for name in key {
            ensure!(
                existing.is_empty() || existing.contains_key(name),
                "the table {table} has no column `{name}`; {REMEDY}"
            );
        }
        let mut names = Vec::new();
        let mut definitions = Vec::new();
        let mut plain_names = Vec::new();
        let mut changes = String::new();
        let mut avoided = Vec::new();
        for column in &schema.columns {
            let name = column_name(column, schema, existing, claims, &table)?;
            let usual = fitted(&column.name);
            if name != usual && existing.contains_key(&usual) && !is_ours(&usual, existing, claims) {
                avoided.push((usual, name.clone()));
            }
            // The server then checks each value against the type that the owner has chosen.
            let kind = existing.get(&name).map_or_else(|| type_of(column), |(kind, _)| kind.clone());
            plain_names.push(name.clone());
            let is_new = !existing.contains_key(&name);
            let name = quoted(&name);
            let definition = format!("{name} {kind}");
            if is_new && !existing.is_empty() {
                changes += &format!("ALTER TABLE {table} ADD COLUMN {definition};");
            }
            if is_new && column.is_field() {
                changes += &format!("COMMENT ON COLUMN {table}.{name} IS '{FIELD_COMMENT}';");
            }
            names.push(name);
            definitions.push(definition);
        }
        let definitions = definitions.join(", ");
        let columns = names.join(", ");
        // A table of an earlier release may be in views, or belong to another role, so only its owner adds this column.
        let has_site = schema.rule.is_some() && (existing.is_empty() || existing.contains_key("_site"));
        let if_site = |text: String| if has_site { text } else { String::new() };
        let site = |row: &str| format!("substring({row}._url from '{SITE_PATTERN}')");
        if existing.is_empty() {
            let (site, key) = (if_site(", _site text".to_owned()), key.join(", "));
            changes = format!("CREATE TABLE {table} ({definitions}{site}, PRIMARY KEY ({key})); {changes}");
        }
        if schema.rule.is_none() && is_plain {
            let copy = format!("COPY {table} ({columns}) FROM STDIN");
            return Ok(Load { table, changes, copy, ..Load::default() });
        }

        let stage = format!("pg_temp.dolomedes_{:016x}", xxhash_rust::xxh3::xxh3_64(definitions.as_bytes()));
        let insert = format!(
            "INSERT INTO {table} AS t ({columns}{}) SELECT *{} FROM {stage} s",
            if_site(", _site".to_owned()),
            if_site(format!(", {}", site("s")))
        );
        let load = Load {
            before: format!(
                "CREATE TEMPORARY TABLE IF NOT EXISTS {stage} ({definitions}) ON COMMIT DELETE ROWS; DELETE FROM {stage};"
            ),
            copy: format!("COPY {stage} FROM STDIN"),
            after: format!("{insert};"),
            columns: plain_names,
            table: table.clone(),
            stage: stage.clone(),
            changes,
            avoided,
            ..Load::default()
        };
        if schema.rule.is_none() {
            return Ok(load);
        }

        let mut updates: Vec<String> = names.iter().map(|name| format!("{name} = excluded.{name}")).collect();
        let mut unused = Vec::new();
        for name in &claims.in_use {
            // The column of a removed or retyped field must not keep an old value.
            if !names.contains(&quoted(name)) {
                updates.push(format!("{} = NULL", quoted(name)));
                unused.push(name.clone());
            }
        }
        let updates = updates.join(", ") + &if_site(format!(", _site = {}", site("excluded")));
        let upsert = |is_wanted: &str, is_newer: &str| {
            if is_plain {
                return format!(
                    "{insert} WHERE {is_wanted} ON CONFLICT (_id, _job) DO UPDATE SET {updates} WHERE {is_newer};"
                );
            }
            // The job's lock keeps other writers from coming between these.
            format!(
                "UPDATE {table} t SET {updates} FROM (SELECT * FROM {stage} s WHERE {is_wanted}) excluded \
                 WHERE (t._id, t._job) = (excluded._id, excluded._job) AND {is_newer}; \
                 {insert} WHERE {is_wanted} AND NOT EXISTS (SELECT FROM {table} t WHERE (t._id, t._job) = (s._id, s._job));"
            )
        };
        let is_not_gone = format!(
            "NOT EXISTS (SELECT FROM {} g WHERE (g._id, g._job) = (s._id, s._job) AND NOT {})",
            self.gone,
            replaces("s", "g")
        );
        Ok(Load {
            after: upsert(&is_not_gone, &replaces("excluded", "t")),
            overwrite: upsert("true", "true"),
            unused,
            ..load
        })
    }

    /// Records the `gone` lines in the JSON array `$2` of the job `$1`, and deletes their rows from `table` if that exists.
    pub(super) fn delete(&self, table: Option<&str>) -> String {
        let delete = table.map(|table| {
            format!(
                ", deleted AS (DELETE FROM {table} t USING s WHERE (t._id, t._job) = (s._id, s._job) AND {})",
                replaces("s", "t")
            )
        });
        format!(
            "WITH s AS (SELECT $1::text AS _job, id AS _id, max(version) AS _version, max(fetched_at) AS _fetched_at \
             FROM json_to_recordset($2::text::json) AS line (id text, version bigint, fetched_at timestamptz) GROUP BY id){} \
             INSERT INTO {} AS g SELECT * FROM s ON CONFLICT (_id, _job) \
             DO UPDATE SET _version = excluded._version, _fetched_at = excluded._fetched_at WHERE {}",
            delete.unwrap_or_default(),
            self.gone,
            replaces("excluded", "g")
        )
    }
}

/// The names that a column may have, best first, without end. All but the first have its type as a suffix.
pub(super) fn candidates(column: &Column, schema: &Schema) -> impl Iterator<Item = String> {
    let mut name = column.name.clone();
    std::iter::repeat_with(move || {
        while SYSTEM_COLUMNS.contains(&name.as_str())
            || name != column.name && schema.columns.iter().any(|other| other.name == name)
        {
            name.push('_');
        }
        let candidate = fitted(&name);
        name.push_str(&column.type_suffix());
        candidate
    })
}

fn is_ours(name: &str, existing: &Existing, claims: &Claims) -> bool {
    claims.adopted.contains(name)
        || existing.get(name).is_some_and(|(_, comment)| comment.as_deref() == Some(FIELD_COMMENT))
}

/// A field passes over the owner's columns, and over those that it has had with another type.
fn column_name(
    column: &Column,
    schema: &Schema,
    existing: &Existing,
    claims: &Claims,
    table: &str,
) -> anyhow::Result<String> {
    let wanted = type_of(column);
    for name in candidates(column, schema) {
        let Some((found, _)) = existing.get(&name) else { return Ok(name) };
        if !column.is_field() {
            ensure!(
                *found == wanted || wanted == "json" && found == "jsonb",
                "the column `{name}` of {table} has type {found}, not {wanted}; {REMEDY}"
            );
            return Ok(name);
        }
        let is_our_type = FIELD_TYPES.contains(&found.trim_end_matches("[]"));
        let fits = *found == wanted || !is_our_type || claims.retyped.contains(&name);
        if fits && is_ours(&name, existing, claims) {
            return Ok(name);
        }
    }
    bail!("{table} has no room for the column `{}`; {REMEDY}", column.name)
}
