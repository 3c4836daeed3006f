//! Runs the engine on one document, and turns its items into lines.

use std::collections::HashMap;

use dolomedes_results::record::Change;
use dolomedes_rules::{self as rules, Content, ContentFormat, FieldError, FileKind, Item, Problem};

use super::{
    Comparison, Digests, Held, Input, Line, Output, RuleVersion, Sample, changes::Difference, documents,
    hash, item_id,
};

const TRUNCATED: &str = "the page is incomplete, so values may be cut off or missing; `cap` in its record says why, and --max-body raises the size limit";
/// Bytes of item lines per page. Each line repeats the URL, so the engine's limit on field data does not bound them.
const MAX_ITEM_BYTES: usize = 32 << 20;

/// Extracts on this thread, which must be one of the [pool](crate::on_pool).
pub fn extract(
    input: &Input,
    version: Option<&RuleVersion>,
    content: Option<Content>,
    wants_metadata: bool,
    with: &Comparison,
) -> Output {
    let headers = version.map(|_| input.parsed_headers());
    let visit = rules::Visit {
        headers: headers.as_ref(),
        request: &input.request,
        today: with.today.or_else(|| input.fetched_at.get(..10)?.parse().ok()),
        failure: with.failure.as_deref(),
        answers: &with.answers,
    };
    let rule_set = version.map(|version| &version.rules);
    let found = rules::extract_visit(&input.page(), visit, rule_set, content, wants_metadata);
    let mut output = Output { found, ..Output::default() };

    for answer in &with.answers {
        output.built_urls.extend(answer.requests.iter().filter_map(rules::Asked::built_url));
    }
    read_file(input, content, &mut output);
    review_items(input, &mut output);
    write_items(input, version, with, &mut output);

    output.missed = with.missed(&output.digests, input.url.as_str());
    if with.is_partial && !output.missed.is_empty() {
        let note = "items of the last visit are missing, but are not marked as gone, because the page may be incomplete";
        output.found.problems.push((Problem::Partial, note.to_owned()));
    }
    if output.may_lack_content() {
        output.digests.keep_missing(&with.last);
        output.missed.clear();
    }
    output
}

/// Reads the text and the metadata of a PDF or Office file, if they are wanted.
fn read_file(input: &Input, content: Option<Content>, output: &mut Output) {
    let as_text = content.filter(|content| content.format != ContentFormat::Html);
    if (as_text.is_some() || output.found.metadata.is_some())
        && let Some(kind) = input.page().file_kind()
        && (as_text.is_some() || kind != FileKind::Unsupported)
    {
        let reply = documents::read(&input.body, kind, as_text);
        if let Some(metadata) = &mut output.found.metadata {
            *metadata = reply.metadata();
        }
        output.title = reply.title;
        output.found.extraction.content = as_text.and(reply.content);
        output.found.problems.extend(reply.notes.into_iter().map(|note| (Problem::Document, note)));
    }
}

/// Reports the first error of a field, marks the items of a body that was cut, and hashes their data.
fn review_items(input: &Input, output: &mut Output) {
    for item in &output.found.extraction.items {
        if let Some(error) = item.errors.iter().find(|error| error.message != rules::UNDECODABLE) {
            let cause = format!("rule `{}`, field `{}`: {}", item.rule, error.field, error.message);
            output.found.problems.push((Problem::Field, cause));
            break;
        }
    }

    if input.truncated {
        output.found.problems.push((Problem::Partial, TRUNCATED.to_owned()));
        for item in &mut output.found.extraction.items {
            item.errors.push(FieldError { field: String::new(), message: TRUNCATED.to_owned() });
        }
    }

    let extraction = &output.found.extraction;
    for (rule, _) in &extraction.counts {
        output.samples.push(Sample::of(extraction.items.iter().filter(|item| item.rule == *rule)));
    }

    let mut data = Vec::new();
    let mut data_hash = 0;
    for item in &output.found.extraction.items {
        data.clear();
        if serde_json::to_writer(&mut data, &item.data).is_ok() {
            data_hash = xxhash_rust::xxh3::xxh3_64_with_seed(&data, data_hash);
        }
    }
    let has_fields = output.found.extraction.counts.iter().any(|(_, counts)| counts.items + counts.empty > 0);
    output.data_hash = has_fields.then_some(data_hash);
}

/// Moves each item to `lines`, or to `held` if it has a key or files.
fn write_items(input: &Input, version: Option<&RuleVersion>, with: &Comparison, output: &mut Output) {
    let mut unkeyed = Vec::new();
    let mut keyed: Vec<(u128, Item)> = Vec::new();
    let mut positions = HashMap::new();
    for item in std::mem::take(&mut output.found.extraction.items) {
        let Some(key) = key_hash(&item, version, with.key_site.as_deref()) else {
            unkeyed.push(item);
            continue;
        };
        let position = *positions.entry(key).or_insert(keyed.len());
        match keyed.get(position) {
            None => keyed.push((key, item)),
            Some((_, earlier)) => {
                if earlier.data != item.data {
                    output.conflicts.push(item.rule.clone());
                    let [own, other] = [&item, earlier].map(|it| Held::of(it.clone(), std::iter::empty()));
                    let key = version.and_then(|it| it.profile(&item.rule)).map_or(&[][..], |it| &it.key);
                    if own.is_another_thing(&other.digest(), key) {
                        output.collisions.push(item.rule.clone());
                    }
                }
                output.duplicates.push(item.rule);
            }
        }
    }

    // A page whose items have all lost their keys keeps its rows. New ones would stand beside them.
    let mut unrecognized = Vec::new();
    for rule in version.into_iter().flat_map(|version| &version.profiles) {
        let has_lost_keys = !rule.key.is_empty()
            && with.last.has_keys_of(&rule.name)
            && keyed.iter().all(|(_, item)| item.rule != rule.name);
        if has_lost_keys && unkeyed.extract_if(.., |item| item.rule == rule.name).count() > 0 {
            unrecognized.push(&rule.name);
        }
    }

    let rules_version = version.map_or("", |version| &version.id);
    output.digests = Digests::of(&unkeyed, rules_version);
    for rule in unrecognized {
        output.lacks_key = true;
        output.digests.keep_keys_of(rule, &with.last);
    }
    let mut changes = with.marks.then(|| with.last.changes(&unkeyed, &output.digests)).into_iter().flatten();
    let downloads: Vec<_> = version.into_iter().flat_map(|version| version.rules.downloads()).collect();
    let profile_of = |item: &Item| version?.profile(&item.rule);
    let hold = |item: Item, id: String| {
        let rule = item.rule.clone();
        let files = downloads.iter().filter(|(own, _)| *own == rule).map(|(_, field)| *field);
        let mut held = Held::of(item, files);
        (held.id, held.url) = (id, input.url.to_string());
        (held.rules_version, held.fetched_at) = (rules_version.to_owned(), input.fetched_at.clone());
        held
    };

    for (key, item) in keyed {
        for error in item.errors.iter().filter(|error| error.message == rules::UNDECODABLE) {
            output.lacks_key |= profile_of(&item).is_some_and(|rule| rule.key.contains(&error.field));
        }
        output.digests.add_keyed(&item, rules_version, key);
        let mut item = hold(item, format!("{key:032x}"));
        item.key = Some(key);
        output.held.push(item);
    }

    let id_url = with.id_url.as_deref().unwrap_or(input.url.as_str());
    let mut lines = Vec::new();
    let mut dropped = 0;
    for item in unkeyed {
        let id = item_id(id_url, item.index, &item.rule);
        output.unkeyed.extend(with.version.map(|_| id));
        output.lacks_key |= !item.errors.is_empty() && profile_of(&item).is_some_and(|it| !it.key.is_empty());

        let change = changes.next();
        let (change, changed_fields) = match &change {
            Some(Difference::Unchanged) if with.only_changes => continue,
            Some(Difference::Unchanged) => (Some(Change::Unchanged), None),
            Some(Difference::Changed(fields)) => (Some(Change::Changed), fields.as_deref()),
            Some(Difference::New) => (Some(Change::New), None),
            None => (None, None),
        };

        let id = format!("{id:032x}");
        if downloads.iter().any(|(rule, _)| *rule == item.rule) {
            let mut item = hold(item, id);
            item.version = with.version;
            item.change = change;
            item.changed_fields = changed_fields.map(<[_]>::to_vec);
            output.held.push(item);
            continue;
        }

        let line = Line {
            id: &id,
            url: input.url.as_str(),
            rule: &item.rule,
            rules_version,
            fetched_at: &input.fetched_at,
            data: &item.data,
            errors: &item.errors,
            change,
            changed_fields,
            version: with.version,
            key: None,
        };
        dropped += usize::from(lines.len() >= MAX_ITEM_BYTES || !line.append_to(&mut lines));
    }
    output.lines = lines.into();

    if dropped > 0 {
        let cause =
            format!("{dropped} items exceed the output limit of one page; narrow the `each` selector");
        output.found.problems.push((Problem::Rule, cause));
    }
}

fn key_hash(item: &Item, version: Option<&RuleVersion>, site: Option<&str>) -> Option<u128> {
    let key = version?.rules.key_of(item)?;
    let parts = match site {
        Some(site) => serde_json::json!([item.rule, key, site]),
        None => serde_json::json!([item.rule, key]),
    };
    Some(hash(&parts.to_string()))
}
