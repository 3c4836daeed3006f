//! How JSON lines become columns and spreadsheet cells.

use dolomedes_rules::{FieldType, ValueType};

use crate::{
    record::PageRecord,
    sink::{
        kinds::csv::escape,
        table::{Cell, Schema, Source, Table},
    },
};

fn field(name: &str, value: ValueType, list: bool) -> FieldType {
    FieldType { name: name.to_owned(), value, list }
}

#[test]
fn every_key_of_a_page_record_has_a_column() {
    let names: Vec<String> = Schema::pages().columns.into_iter().map(|column| column.name).collect();
    for (key, value) in serde_json::to_value(PageRecord::default()).unwrap().as_object().unwrap() {
        match value.as_object() {
            Some(nested) => {
                assert!(nested.keys().all(|inner| names.contains(&format!("{key}_{inner}"))), "{key}")
            }
            None => assert!(names.contains(key), "{key}"),
        }
    }
}

#[test]
fn values_are_converted_or_null() {
    use ValueType::{Date, Number, Text};
    for (value, list, json, wanted) in [
        (Number, false, "-1.5e3", "Number(-1500.0)"),
        (Number, false, r#""n/a""#, "Null"),
        (Number, true, r#"[1,null,"x",2]"#, "List([Number(1.0), Number(2.0)])"),
        (Number, true, "null", "List([])"),
        (Date, false, r#""1969-12-31""#, "Time(-86400000)"),
        (Date, false, r#""1970-01-01T00:00:01""#, "Time(1000)"),
        (Date, false, r#""1970-01-01T01:00:00+01:00""#, "Time(0)"),
        (Text, false, r#""a\"\u00e4\n""#, "a\"ä\n"),
        (Text, false, r#""null""#, "null"),
        (Text, false, r#"{"url":[1]}"#, r#"{"url":[1]}"#),
    ] {
        let mut table = Table::new(Schema::items("r", "", &[field("url", value, list)]), "job");
        let line = format!(r#"{{"data":{{"url":{json}}},"url":"page"}}"#);
        assert!(table.push(Source { key: [0; 3], line: line[..12].to_owned().into() }).is_err());
        table.push(Source { key: [0; 3], line: line.into() }).unwrap();
        let show = |row: &[Cell]| match &row[0] {
            Cell::Text(range) => table.text(range).to_owned(),
            other => format!("{other:?}"),
        };
        assert_eq!(table.rows().map(show).collect::<Vec<_>>(), [wanted]);
    }
}

#[test]
fn names_are_safe_and_distinct() {
    let fields = ["_url", "a.b", "A_b", ""].map(|name| field(name, ValueType::Text, false));
    let names: Vec<_> =
        Schema::items("r", "", &fields).columns.into_iter().map(|column| column.name).collect();
    assert_eq!(names[..5], ["field_url", "a_b", "A_b_", "field", "_id"]);
    let path = |rule| Schema::items(rule, "", &[]).path();
    assert_eq!(path("Größe_x-1"), "items/Größe_x-1");
    assert!(path("../a").starts_with("items/___a_") && path("../a") != path("./.a"));
}

#[test]
fn text_never_becomes_a_formula() {
    for (text, cell) in [
        ("=1+1", "'=1+1"),
        (" \t@SUM(A1)", "' \t@SUM(A1)"),
        ("-2+3", "'-2+3"),
        ("+49 30", "'+49 30"),
        ("＝1", "'＝1"),
        ("a;=1\n=2", "a;'=1\n'=2"),
        ("-2.5", "-2.5"),
        ("a=b; c", "a=b; c"),
    ] {
        assert_eq!(escape(text), cell);
    }
    let long = "😀".repeat(20_000);
    assert_eq!(escape(&long), long);
    assert_eq!(escape(&format!("{}=1", "😀".repeat(16_380))).encode_utf16().count(), 32_701);
}
