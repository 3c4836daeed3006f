//! A recipe.

mod shown;

use super::{Column, Item, Kind};
use crate::declared::{Class, Found, Source, Subject, Value};
use crate::document::Document;
use crate::metadata::Credits;
use crate::shown::without_site;

pub(crate) const KIND: Kind = Kind {
    name: "recipe",
    class: Class { names: &["Recipe"], endings: &[] },
    columns: &[
        Column::text("name").expected(),
        Column::text("authors").list(),
        Column::date("date_published"),
        Column::text("description"),
        Column::text("ingredients").list().expected(),
        Column::text("instructions").list(),
        Column::text("recipe_yield"),
        Column::number("prep_time"),
        Column::number("cook_time"),
        Column::number("total_time"),
        Column::text("images").list(),
    ],
    read,
    texts,
};

/// Levels of sections in the instructions. References can form a cycle.
const MAX_LEVELS: usize = 4;

fn read(document: &Document<'_>, subject: &Subject<'_>) -> Option<Item> {
    let ingredients = ingredients(document, subject);
    let instructions = instructions(document, subject);
    let is_whole =
        ingredients.as_ref().is_some_and(|(_, source)| *source != Source::Page || instructions.is_some());
    if !subject.is_certain && !is_whole {
        return None;
    }

    let mut item = Item::default();
    let name = subject.find(&["name", "headline"], |value| {
        Some(without_site(&value.text()?, &document.graph().site_names, false).to_owned())
    });
    item.set("name", name.or_else(|| super::heading(document)));
    let credits = Credits::of(document, subject);
    item.set("authors", credits.authors());
    item.set("date_published", credits.published());
    item.set("description", super::paragraphs(subject, "description"));
    item.set("ingredients", ingredients);
    item.set("instructions", instructions);

    // `["4", "4 servings"]` says one thing twice.
    let yields = subject.list(&["recipeYield", "yield"], Value::text);
    item.set(
        "recipe_yield",
        yields.and_then(|(all, source)| Some((all.into_iter().max_by_key(String::len)?, source))),
    );

    let time = |name| subject.find(&[name], |value| minutes(&value.text()?));
    let (prep, cook) = (time("prepTime"), time("cookTime"));
    let sum = [prep, cook].into_iter().flatten().reduce(|(one, source), (other, _)| (one + other, source));
    item.set("prep_time", prep);
    item.set("cook_time", cook);
    item.set("total_time", time("totalTime").or(sum));
    item.set("images", super::images(document, subject));
    Some(item)
}

fn texts(document: &Document<'_>, subject: &Subject<'_>) -> Vec<String> {
    let lists = [ingredients(document, subject), instructions(document, subject)];
    let mut texts = Vec::from_iter(lists.into_iter().flatten().flat_map(|(list, _)| list));
    texts.extend(super::described(document, subject));
    texts
}

fn ingredients(document: &Document<'_>, subject: &Subject<'_>) -> Found<Vec<String>> {
    let declared = declared_ingredients(subject);
    // Some sites declare only keywords, without amounts.
    if declared
        .as_ref()
        .is_some_and(|(list, _)| list.len() > 1 && list.iter().any(|it| it.contains(char::is_numeric)))
    {
        return declared;
    }
    let shown = shown::ingredients(document.shown());
    let is_fuller = |shown: &Vec<String>| declared.as_ref().is_none_or(|(list, _)| shown.len() >= list.len());
    shown.filter(is_fuller).map(|list| (list, Source::Page)).or(declared)
}

fn declared_ingredients(subject: &Subject<'_>) -> Found<Vec<String>> {
    let names = ["recipeIngredient", "ingredients", "recipeIngredients", "ingredient"];
    let entries = subject.list(&names, Some)?;
    // A single value is the whole list, with one ingredient on each line.
    let lines = match entries.0[..] {
        [only] if only.entity().is_none() => only.lines(),
        _ => entries.0.into_iter().filter_map(ingredient).collect(),
    };
    (!lines.is_empty()).then_some((lines, entries.1))
}

fn ingredient(value: Value<'_>) -> Option<String> {
    let Some(entity) = value.entity() else { return value.text() };
    let parts =
        Vec::from_iter(["value", "unitText", "name"].into_iter().filter_map(|name| entity.text(name)));
    if parts.is_empty() { value.text() } else { Some(parts.join(" ")) }
}

fn instructions(document: &Document<'_>, subject: &Subject<'_>) -> Found<Vec<String>> {
    let declared =
        subject.list(&["recipeInstructions", "step", "instructions"], |value| steps(value, MAX_LEVELS));
    declared.or_else(|| Some((shown::instructions(document.shown())?, Source::Page)))
}

/// The steps in a text, a step or a section. A section's name comes before its steps.
fn steps(value: Value<'_>, levels: usize) -> Vec<String> {
    let Some(entity) = value.entity() else { return value.lines() };
    if let Some(text) = entity.values("text").map(Value::lines).find(|lines| !lines.is_empty()) {
        return vec![text.join("\n")];
    }

    let mut inner = Vec::new();
    for part in ["itemListElement", "item", "step"]
        .into_iter()
        .flat_map(|name| entity.values(name))
        .filter(|_| levels > 0)
    {
        inner.extend(steps(part, levels - 1));
    }
    if inner.is_empty() {
        return entity
            .text("description")
            .or_else(|| entity.text("name"))
            .map_or_else(|| value.lines(), |text| vec![text]);
    }
    entity.text("name").filter(|_| entity.is("HowToSection")).into_iter().chain(inner).collect()
}

/// A duration in ISO 8601, or in English words. `None` for zero, which templates write for an unknown time.
fn minutes(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let is_iso = text.starts_with('p') && !text.starts_with("pre");
    let mut rest = text.as_str();
    let mut total = 0.0;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let length =
            rest[start..].find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len() - start);
        let number: f64 = rest[start..start + length].parse().ok()?;
        rest = rest[start + length..].trim_start();
        // Before the `T` of ISO 8601, an `M` is a month.
        let is_date = is_iso
            && rest.get(1..).is_some_and(|after| {
                after.starts_with(|c: char| c == 't' || c.is_ascii_digit()) && after.contains('t')
            });
        total += number
            * match rest.chars().next() {
                Some('y' | 'm') if is_date && number == 0.0 => 0.0,
                Some('d') => 1_440.0,
                Some('h') => 60.0,
                Some('m') | None if !is_date => 1.0,
                Some('s') if is_iso || rest.starts_with("sec") => 1.0 / 60.0,
                _ => return None,
            };
    }
    Some(total.round() as u64).filter(|minutes| (1..1_000_000).contains(minutes))
}
