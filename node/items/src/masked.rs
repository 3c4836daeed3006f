//! A rule file without its secrets, for someone who may read a job but not change it. A core.

use dolomedes_options::redact::{self, MASK};
use dolomedes_rules::{bound::Bound, secrets, yaml::Yaml};
use serde_json::Value;

use crate::version_id;

/// The text itself if it has no secret. Otherwise it is rewritten as JSON, without comments, and keeps its version.
pub fn masked_rules(text: &str) -> String {
    let (own, mut bound) = Bound::split(text);
    let Ok(file) = Yaml::parse(own) else { return MASK.to_owned() };
    let mut masker = Masker::default();
    let mut members = Vec::new();
    for (key, value) in file.entries().filter(|(key, _)| *key != "args") {
        members.push(member(key, &masker.write(value, key, Place::Rules)));
    }

    // Only the requests show which arguments are secret.
    let mut args = Vec::new();
    for (name, default) in file.get("args").into_iter().flat_map(Yaml::entries) {
        let is_secret = secrets::is_secret(name) || masker.hidden.iter().any(|text| text.contains(name));
        if is_secret {
            bound.args.remove(name);
        }
        args.push(member(name, &if is_secret { masker.hide("") } else { default.json().to_string() }));
    }
    if masker.hidden.is_empty() {
        return text.to_owned();
    }
    if !args.is_empty() {
        members.insert(0, member("args", &format!("{{{}}}", args.join(", "))));
    }

    // A masked template may have taken its value from a column.
    for rows in bound.files.values_mut() {
        let mut columns =
            rows.lines().next().unwrap_or_default().split([',', ';', '\t']).map(|it| it.trim_matches('"'));
        if columns.any(|column| masker.hidden.iter().any(|text| text.contains("{{") && text.contains(column)))
        {
            *rows = rows.lines().next().unwrap_or_default().to_owned();
        }
    }
    bound.masks = Some(version_id(text));
    bound.join(&format!("{{{}}}", members.join(",\n")))
}

fn member(key: &str, json: &str) -> String {
    format!("{}: {json}", Value::from(key))
}

/// The part of a rule file that a value is in.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Rules,
    /// Below `fields`, whose keys are the names of columns.
    Fields,
    Headers,
    /// The form or JSON of a request.
    Body,
}

#[derive(Default)]
struct Masker {
    /// The values that were masked.
    hidden: Vec<String>,
}

impl Masker {
    fn hide(&mut self, text: &str) -> String {
        self.hidden.push(text.to_owned());
        Value::from(MASK).to_string()
    }

    /// The value of `key` as JSON, with its members in the order of the file. The parser has limited the depth.
    fn write(&mut self, yaml: &Yaml, key: &str, place: Place) -> String {
        let is_secret = match place {
            Place::Headers => !redact::is_public_header(key) && !key.eq_ignore_ascii_case("content-type"),
            Place::Body => secrets::is_secret(key),
            Place::Rules | Place::Fields => false,
        };
        if is_secret {
            return self.hide(&yaml.json().to_string());
        }
        if yaml.is_list() {
            let values = yaml.list().unwrap_or_default().iter().map(|value| self.write(value, key, place));
            return format!("[{}]", Vec::from_iter(values).join(", "));
        }

        if yaml.entries().next().is_some() {
            let inner = match (place, key) {
                (Place::Rules, "fields") => Place::Fields,
                (Place::Rules, "headers") => Place::Headers,
                (Place::Rules, "form" | "json") => Place::Body,
                _ => place,
            };
            let members = yaml.entries().map(|(key, value)| member(key, &self.write(value, key, inner)));
            return format!("{{{}}}", Vec::from_iter(members).join(", "));
        }

        let value = yaml.json();
        let Some(text) = value.as_str().filter(|_| place == Place::Rules) else { return value.to_string() };
        let masked = match key {
            "url" | "start" if text.contains(['?', ':']) => redact::url_and_query(text),
            "body" => secrets::mask_body(text).unwrap_or_else(|| text.to_owned()),
            _ => text.to_owned(),
        };
        if masked != text {
            self.hidden.push(text.to_owned());
        }
        Value::from(masked).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RuleVersion, with_args};

    const RULES: &str = "rules: [{name: row, fields: {z: {css: h1}, password: {css: p, type: number}}}]";

    #[test]
    fn masked_rules_have_no_secret_and_keep_their_version_and_columns() {
        for (start, args) in [
            ("start: [{url: 'https://a.test/', form: {user: ada, password: SECRET}}]", &[][..]),
            ("start: [{url: 'https://a.test/', json: {login: [{api_key: \"SECRET\\n\"}]}}] # SECRET", &[]),
            ("start: [{url: 'https://a.test/', headers: {X-Code: SECRET}}]", &[]),
            ("start: ['https://a.test/?page=1&api_key=SECRET']", &[]),
            ("args: {code: SECRET}\nstart: [{url: 'https://a.test/', form: {pwd: '{{ args.code }}'}}]", &[]),
            (
                "args: {code: x}\nstart: ['https://a.test/?token={{ args.code }}']",
                &["code=SECRET".to_owned()],
            ),
        ] {
            let original =
                RuleVersion::parse(with_args(&format!("{start}\n{RULES}"), args).unwrap()).unwrap();
            let masked = RuleVersion::parse(masked_rules(&original.text)).unwrap();
            assert!(!masked.text.contains("SECRET"), "{}", masked.text);
            let shape = |version: &RuleVersion| format!("{} {:?}", version.id, version.rules.item_types());
            assert_eq!(shape(&masked), shape(&original));
            assert!(with_args(&masked.text, &[]).is_err());
        }
        assert_eq!(masked_rules(RULES), RULES);
    }
}
