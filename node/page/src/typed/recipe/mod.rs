//! A recipe.

mod shown;
mod time;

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

    let time = |name, labels: &[&str]| {
        let shown = || Some((time::under_label(document.shown(), labels)?, Source::Page));
        subject.find(&[name], time::declared).or_else(shown)
    };
    let prep = time("prepTime", &["preptime", "preparationtime", "vorbereitungszeit", "tempsdepréparation"]);
    let cook = time("cookTime", &["cooktime", "cookingtime", "kochzeit", "tempsdecuisson"]);
    let total = time("totalTime", &["totaltime", "readyin", "gesamtzeit", "tempstotal"]);
    let sum = [prep, cook].into_iter().flatten().reduce(|(one, source), (other, _)| (one + other, source));
    item.set("prep_time", prep);
    item.set("cook_time", cook);
    item.set("total_time", total.or(sum));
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
    let unit = entity.text("unitText").or_else(|| Some(unit_of(&entity.text("unitCode")?).to_owned()));
    let parts = Vec::from_iter(
        [entity.text("value"), unit, entity.text("name")].into_iter().flatten().filter(|it| !it.is_empty()),
    );
    if parts.is_empty() { value.text() } else { Some(parts.join(" ")) }
}

/// The symbol for a code of UN/CEFACT, or else that code.
fn unit_of(code: &str) -> &str {
    const UNITS: &str = "GRM=g KGM=kg MGM=mg MLT=ml CLT=cl DLT=dl LTR=l ONZ=oz OZA=fl.oz LBR=lb G21=cup G24=tbsp G25=tsp C62= H87=";
    UNITS.split(' ').find_map(|entry| entry.strip_prefix(code)?.strip_prefix('=')).unwrap_or(code)
}

fn instructions(document: &Document<'_>, subject: &Subject<'_>) -> Found<Vec<String>> {
    let declared = subject.list(&["recipeInstructions", "step", "instructions"], Some);
    let declared = declared.map(|(values, source)| (in_order(values, MAX_LEVELS), source));
    let declared = declared.filter(|(steps, _)| !steps.is_empty());
    declared.or_else(|| Some((shown::instructions(document.shown())?, Source::Page)))
}

/// The steps of several values, by their positions if each has one.
fn in_order(mut values: Vec<Value<'_>>, levels: usize) -> Vec<String> {
    let position = |value: &Value<'_>| value.entity()?.text("position")?.parse::<u32>().ok();
    if values.iter().all(|value| position(value).is_some()) {
        values.sort_by_cached_key(position);
    }
    values.into_iter().flat_map(|value| steps(value, levels)).collect()
}

/// The steps in a text, a step or a section. A section's name and text come before its steps.
fn steps(value: Value<'_>, levels: usize) -> Vec<String> {
    let Some(entity) = value.entity() else { return value.lines() };
    let text =
        entity.values("text").map(Value::lines).find(|lines| !lines.is_empty()).map(|lines| lines.join("\n"));
    let is_section = entity.is("HowToSection");
    if text.is_some() && !is_section {
        return Vec::from_iter(text);
    }

    let parts = ["itemListElement", "item", "step"].into_iter().flat_map(|name| entity.values(name));
    let inner = if levels > 0 { in_order(parts.collect(), levels - 1) } else { Vec::new() };
    if inner.is_empty() {
        let text = text.or_else(|| entity.text("description")).or_else(|| entity.text("name"));
        return text.map_or_else(|| value.lines(), |text| vec![text]);
    }
    entity.text("name").filter(|_| is_section).into_iter().chain(text).chain(inner).collect()
}
