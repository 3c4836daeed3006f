//! Gives the fields of an existing rule new selectors, from values that the user has seen on a page. The rule keeps its name,
//! its key and the types of its fields, so its items keep their ids.

use dolomedes_page::document::Page;
use dolomedes_rules::{Request, RuleSet, compile::SOURCE_KEYS, rule::Rule, yaml::Yaml};

use super::{
    confine::Confiner,
    learn,
    repair::{Repair, keys_of, settings_of, widen_marks, write},
    rewrite::flow,
    trial::{Trial, is_missing},
};

/// The amended text of a rule file, and what has been done. The `others` are pages that had no item. Needs the same stack as
/// [`dolomedes_rules::extract`].
pub fn amend(
    text: &str,
    page: &Page<'_>,
    examples: &[(String, String)],
    others: &[Page<'_>],
) -> Result<(String, Vec<Repair>), String> {
    let set = RuleSet::parse(text).map_err(|error| error.to_string())?;
    let file = Yaml::parse(text).map_err(|error| error.to_string())?;
    let position = best_rule(&set, page, examples).ok_or("the file has no rule")?;
    let rule = &set.rules[position];
    let yaml = file.list_at("rules").unwrap_or_default().get(position).ok_or("the file has no rule")?;
    let field_yaml = |name: &str| yaml.get("fields")?.get(name);

    let mut each = yaml.get("each").map(keys_of);
    let mut learnt = learn::from_examples(page, examples, &[], Some(each.is_some()))?;
    if each.is_some() && learnt.each.is_none() {
        return Err(format!(
            "rule `{}` reads a list; give values of one entry on a page with a list",
            rule.name
        ));
    }
    let settings = settings_of(&file, yaml);
    let count = |each: &Option<String>, fields: &[String]| {
        let rows = Trial::new(&settings, each.as_deref(), fields)?.rows(page);
        Some(rows.iter().flatten().filter(|value| !is_missing(value)).count())
    };

    let pages = [*page];
    let confiner = each.is_none().then_some(Confiner {
        position,
        rule,
        yaml,
        settings: &settings,
        pages: &pages,
        others,
    });
    if let Some(confiner) = &confiner {
        confiner.bind(learnt.fields.iter_mut().map(|field| (&*field.name, &mut field.selector)).collect());
    }

    let mut amended = text.to_owned();
    let mut results = Vec::new();
    let selectors = Vec::from_iter(learnt.fields.iter().map(|field| field.selector.clone()));
    if let Some(keys) = &learnt.each
        && count(&each, &selectors) < count(&learnt.each, &selectors)
    {
        let written = write(&mut amended, position, &["each"], keys);
        results.push(Repair::new(
            rule,
            "each",
            written.map(|()| "one of its blocks has the examples".into()),
        ));
        each.clone_from(&learnt.each);
    }

    for field in &learnt.fields {
        let outcome = match field_yaml(&field.name) {
            Some(old) => {
                write(&mut amended, position, &["fields", &field.name], &with_options(&field.selector, old))
            }
            None => Err(format!("the rule has no such field; add it with {{{}}}", field.selector)),
        };
        results.push(Repair::new(rule, &field.name, outcome.map(|()| "it gives the example".into())));
    }
    for field in rule.written_fields().filter(|field| !field.sources.is_empty()) {
        let has_example = examples.iter().any(|(name, _)| **name == *field.name);
        if !has_example && field_yaml(&field.name).is_some_and(|old| count(&each, &[keys_of(old)]) == Some(0))
        {
            let reason = "it finds no value on this page; if the page has one, give that as an example too";
            results.push(Repair::new(rule, &field.name, Err(reason.into())));
        }
    }

    let selectors = Vec::from_iter(learnt.each.into_iter().chain(selectors));
    results.extend(widen_marks(&mut amended, (position, rule, yaml), &selectors, &pages));
    if let Some(confiner) = &confiner {
        confiner.exclude_others(&mut amended, &mut results);
    }
    Ok((amended, results))
}

/// The position of the rule that the examples are for: one that runs on this page, with most of their fields.
fn best_rule(set: &RuleSet, page: &Page<'_>, examples: &[(String, String)]) -> Option<usize> {
    let meant = set.meant_for(page.url, &Request::default());
    let rank = |rule: &Rule| {
        let known = |(name, _): &&(String, String)| rule.fields.iter().any(|field| *field.name == **name);
        let fields = examples.iter().filter(known).count();
        (fields > 0, meant.iter().any(|(name, _)| *name == rule.name), fields)
    };
    // Of equal rules, the first is taken.
    (0..set.rules.len()).rev().max_by_key(|at| rank(&set.rules[*at]))
}

/// The keys that select in `learnt`, with those of `old` that convert what is selected.
fn with_options(learnt: &str, old: &Yaml) -> String {
    let Ok(new) = Yaml::parse(&format!("{{{learnt}}}")) else { return learnt.to_owned() };
    let needs_locale = old.get("type").is_some() && old.get("locale").is_none();
    let selecting =
        new.entries().filter(|(key, _)| SOURCE_KEYS.contains(key) || *key == "locale" && needs_locale);
    let converting = old.entries().filter(|(key, _)| *key != "first-of" && !SOURCE_KEYS.contains(key));
    let keys = selecting.chain(converting).map(|(key, value)| format!("{key}: {}", flow(&value.json())));
    Vec::from_iter(keys).join(", ")
}
