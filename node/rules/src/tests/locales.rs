//! Reads back the values that Babel formats in every supported locale (`tests/python/locale_cases.py`).

use std::collections::BTreeMap;
use std::process::Command;

use super::*;

#[test]
fn formatted_values_are_right_or_an_error_needs_python() {
    let python = std::env::var("DOLOMEDES_PYTHON").unwrap_or_else(|_| "python3".into());
    let seed = std::env::var("DOLOMEDES_LOCALE_SEED").unwrap_or_else(|_| "1".into());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/python/locale_cases.py");
    let output = Command::new(python).args(["-B", script, &seed, "4"]).output().expect("cannot run Python");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let (mut wrong, mut read) = (Vec::new(), BTreeMap::<String, [usize; 2]>::new());
    for line in String::from_utf8(output.stdout).unwrap().lines() {
        let (style, kind, locale, text, expected): (String, String, String, String, Value) =
            serde_json::from_str(line).unwrap();
        let found = field(
            &format!("json: $.v, type: {kind}, locale: {locale}"),
            JSON,
            json!({"v": text}).to_string(),
        );
        let is_right =
            |value: &Value| *value == expected || value.is_number() && value.as_f64() == expected.as_f64();
        if let Some(value) = found.as_ref().ok().filter(|value| !is_right(value)) {
            wrong.push(format!("{locale} {style}: `{text}` is {value}, not {expected}"));
        }
        let [right, all] = read.entry(style).or_default();
        (*right, *all) = (*right + usize::from(found.is_ok() || expected.is_null()), *all + 1);
    }
    assert!(wrong.is_empty(), "{} are wrong:\n{}", wrong.len(), wrong[..wrong.len().min(400)].join("\n"));
    // An error for everything would pass the check above. Only `1.2K` and the like are usually refused.
    read.remove("compact short");
    assert!(read.len() > 10 && read.values().all(|[right, all]| 10 * right >= 7 * all), "{read:?}");
}
