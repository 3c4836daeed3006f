//! Tells our columns from the owner's where the comment does not: the owner may have replaced it, and a view or a copy of the table
//! has none. A column is ours if its values are those that `_data` has for the field.

use serde_json::Value;
use tokio_postgres::{Client, Error, types::Type};

use super::sql::{self, Claims, Existing, FIELD_COMMENT, FIELD_TYPES};
use crate::sink::table::{self, Column, Schema};

const SAMPLE_ROWS: usize = 20;

/// A column's value in one row, and the fields of that row.
type Row = (Value, Value);

pub(super) async fn read(
    client: &Client,
    schema: &Schema,
    table: &str,
    existing: &Existing,
) -> Result<Claims, Error> {
    let mut claims = Claims::default();
    if !existing.contains_key("_data") {
        return Ok(claims);
    }
    for field in schema.columns.iter().filter(|column| column.is_field()) {
        let names = Vec::from_iter(sql::candidates(field, schema).take(3));
        for (name, next) in names.iter().zip(&names[1..]) {
            // If the next name exists, the field has passed this column over before.
            let Some((kind, comment)) = existing.get(name).filter(|_| !existing.contains_key(next)) else {
                continue;
            };
            let is_marked = comment.as_deref() == Some(FIELD_COMMENT);
            let may_be_retyped =
                FIELD_TYPES.contains(&&**kind) && in_json(kind) != in_json(&sql::type_of(field));
            if is_marked && !may_be_retyped {
                continue;
            }

            let column = sql::quoted(name);
            let rows = sample(client, table, &column, &format!("{column} IS NOT NULL")).await?;
            if may_be_retyped && rows.first().is_some_and(|(_, data)| has_type_of(&data[&field.name], field))
            {
                claims.retyped.insert(name.clone());
            }
            let is_ours = if rows.is_empty() {
                is_meant_for(client, table, &column, field).await?
            } else {
                2 * rows.iter().filter(|(value, data)| agrees(value, &data[&field.name])).count() > rows.len()
            };
            if is_ours {
                claims.adopted.insert(name.clone());
            }
        }
    }

    for (name, (kind, comment)) in existing {
        let is_loaded =
            schema.columns.iter().any(|column| column.name == *name && sql::type_of(column) == *kind);
        if comment.as_deref() == Some(FIELD_COMMENT) && !is_loaded {
            let column = sql::quoted(name);
            let rows = sample(client, table, &column, &format!("{column} IS NOT NULL")).await?;
            let mut fields =
                rows.iter().filter_map(|(_, data)| data.as_object()).flat_map(|data| data.keys());
            if fields.any(|field| is_named_after(name, field)) {
                claims.in_use.insert(name.clone());
            }
        }
    }
    Ok(claims)
}

/// Whether we would give this name to a column of the field.
fn is_named_after(column: &str, field: &str) -> bool {
    const IN_SUFFIXES: [&str; 6] = ["", "string", "number", "date", "boolean", "list"];
    let is_suffix =
        |rest: &str| rest.starts_with('_') && rest.split('_').all(|word| IN_SUFFIXES.contains(&word));
    column == sql::fitted(field) || column.strip_prefix(field).is_some_and(is_suffix)
}

async fn sample(client: &Client, table: &str, column: &str, condition: &str) -> Result<Vec<Row>, Error> {
    let query = format!(
        "SELECT to_json({column})::text, _data::text FROM {table} WHERE {condition} LIMIT {SAMPLE_ROWS}"
    );
    let mut rows = Vec::new();
    for row in client.query_typed(&query, &[]).await? {
        let json = |at| serde_json::from_str(row.try_get(at).unwrap_or_default()).unwrap_or_default();
        rows.push((json(0), json(1)));
    }
    Ok(rows)
}

/// A column without values is the field's if the rows have the field already, or if the owner has prepared it: in an empty table,
/// or in one to which we cannot add columns.
async fn is_meant_for(client: &Client, table: &str, column: &str, field: &Column) -> Result<bool, Error> {
    const CAN_ALTER: &str = "SELECT FROM pg_class WHERE oid = to_regclass($1) AND relkind <> 'v' AND pg_has_role(relowner, 'USAGE')";
    let rows = sample(client, table, column, "true").await?;
    if rows.is_empty() || rows.iter().any(|(_, data)| data.get(&field.name).is_some()) {
        return Ok(true);
    }
    Ok(client.query_typed_opt(CAN_ALTER, &[(&table, Type::TEXT)]).await?.is_none())
}

fn in_json(kind: &str) -> &'static str {
    match kind {
        "double precision" => "number",
        "boolean" => "boolean",
        _ if kind.ends_with("[]") => "array",
        _ => "string",
    }
}

/// A stored value of the field's present type shows that the column's type has changed, and not the field's.
fn has_type_of(value: &Value, field: &Column) -> bool {
    matches!(
        (value, in_json(&sql::type_of(field))),
        (Value::Number(_), "number") | (Value::Bool(_), "boolean") | (Value::String(_), "string")
    )
}

/// Whether a column's value comes from that of a field. The column's type may have rounded or converted it.
fn agrees(column: &Value, field: &Value) -> bool {
    if let (Value::Array(column), Value::Array(field)) = (column, field) {
        return column.len() == field.len()
            && column.iter().zip(field).all(|(column, field)| agrees(column, field));
    }
    let [column, field] = [column, field].map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned));
    if let (Ok(column), Ok(field)) = (column.parse::<f64>(), field.parse::<f64>()) {
        return (column - field).abs() <= 0.5;
    }
    if let (Some(column), Some(field)) = (table::time(&column), table::time(&field)) {
        return (column - field).num_days() == 0;
    }
    column.trim_end() == field.trim_end()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_converted_value_agrees_with_its_field() {
        for (column, field, expected) in [
            (json!(6.3), json!(6.25), true),
            (json!("6.25"), json!(6.25), true),
            (json!("ab  "), json!("ab"), true),
            (json!(true), json!(true), true),
            (json!("2020-01-02"), json!("2020-01-02T10:00:00Z"), true),
            (json!(["a", 1]), json!(["a", 1.0]), true),
            (json!(7), json!(6.25), false),
            (json!("by hand"), json!("s001"), false),
            (json!("by hand"), Value::Null, false),
            (json!(["a"]), json!(["a", "b"]), false),
        ] {
            assert_eq!(agrees(&column, &field), expected, "{column} and {field}");
        }
    }
}
