//! Keeps a repair for one site from breaking the other sites that its rule reads.

use dolomedes_rules::{compile::SOURCE_KEYS, yaml::Yaml};

use super::{repair::write, rewrite::flow};

/// `repaired`, in which the rules named in `shared` try the selectors that they have in `old` before their new ones.
pub fn keep_old_selectors(old: &str, repaired: &str, shared: &[String]) -> Result<String, String> {
    let parse = |text| Yaml::parse(text).map_err(|error| error.to_string());
    let (before, after) = (parse(old)?, parse(repaired)?);
    let rules =
        before.list_at("rules").unwrap_or_default().iter().zip(after.list_at("rules").unwrap_or_default());

    let mut text = repaired.to_owned();
    for (position, (before, after)) in rules.enumerate() {
        if !before.get("name").is_some_and(|name| shared.iter().any(|shared| name.json() == *shared)) {
            continue;
        }

        let names =
            after.get("fields").into_iter().flat_map(Yaml::entries).map(|(name, _)| vec!["fields", name]);
        for path in [vec!["each"]].into_iter().chain(names) {
            let [old, new] =
                [before, after].map(|rule| path.iter().try_fold(rule, |yaml, key| yaml.get(key)));
            if let Some((old, new)) = old.zip(new).filter(|(old, new)| old.json() != new.json()) {
                write(&mut text, position, &path, &both(old, new))?;
            }
        }
    }
    Ok(text)
}

/// The keys of a field that tries the selectors of `old` and then that of `new`.
fn both(old: &Yaml, new: &Yaml) -> String {
    let mut fallbacks = Vec::new();
    for yaml in [old, new] {
        let listed = if yaml.is_list() { Some(yaml) } else { yaml.get("first-of") };
        match listed.and_then(|list| list.list().ok()) {
            Some(list) => fallbacks.extend(list.iter().map(selector)),
            None => fallbacks.push(selector(yaml)),
        }
    }

    let mut keys = format!("first-of: [{}]", fallbacks.join(", "));
    for (key, value) in new.entries().filter(|(key, _)| *key != "first-of" && !SOURCE_KEYS.contains(key)) {
        // A locale that was learnt from one site may misread the numbers of another.
        if key != "locale" || old.get(key).is_some() {
            keys += &format!(", {key}: {}", flow(&value.json()));
        }
    }
    keys
}

/// The keys of a mapping that select.
fn selector(yaml: &Yaml) -> String {
    let keys = yaml.entries().filter(|(key, _)| SOURCE_KEYS.contains(key));
    let keys = Vec::from_iter(keys.map(|(key, value)| format!("{key}: {}", flow(&value.json()))));
    format!("{{{}}}", keys.join(", "))
}
