//! A job posting, as the page declares it.

use super::{
    Column, Item, Kind,
    offer::{amount, number},
};
use crate::{
    convert,
    declared::{Class, Subject, Value},
    document::Document,
    typed::ValueType,
};

pub(crate) const KIND: Kind = Kind {
    name: "job",
    class: Class { names: &["JobPosting"], endings: &[] },
    columns: &[
        Column::text("title").expected(),
        Column::text("hiring_organization"),
        Column::text("job_location").list(),
        Column::of("remote", ValueType::Boolean).passing(),
        Column::text("employment_type").list(),
        Column::number("salary_min"),
        Column::number("salary_max"),
        Column::text("salary_currency"),
        Column::text("salary_unit"),
        Column::date("date_posted"),
        Column::date("valid_through"),
        Column::text("identifier"),
        Column::text("description"),
    ],
    read,
    texts: super::described,
};

fn read(document: &Document<'_>, subject: &Subject<'_>) -> Option<Item> {
    // A careers page may declare its only opening.
    if subject.entities.is_empty() || !subject.is_certain && document.heading().is_some() {
        return None;
    }

    let mut item = Item::default();
    item.set("title", subject.find(&["title", "name"], Value::text).or_else(|| super::heading(document)));
    item.set("hiring_organization", subject.find(&["hiringOrganization"], Value::name));
    item.set("job_location", subject.list(&["jobLocation"], super::place));
    item.set(
        "remote",
        subject.find(&["jobLocationType"], |value| {
            value.term()?.eq_ignore_ascii_case("TELECOMMUTE").then_some(true)
        }),
    );
    item.set("employment_type", subject.list(&["employmentType"], Value::text));
    salary(subject, &mut item);
    item.set("date_posted", super::date(subject, "datePosted"));
    item.set("valid_through", super::date(subject, "validThrough"));
    item.set(
        "identifier",
        subject.find(&["identifier"], |value| {
            value.entity().map_or_else(|| value.text(), |it| it.text("value"))
        }),
    );
    item.set("description", super::paragraphs(subject, "description"));
    Some(item)
}

/// A salary is a number, or a `MonetaryAmount` whose value is a number or a range.
fn salary(subject: &Subject<'_>, item: &mut Item) {
    let Some((salary, source)) = subject.find(&["baseSalary"], Some) else { return };
    let money = salary.entity();
    let quantity = money.and_then(|it| it.entities("value").next());
    let values = |name: &'static str| quantity.into_iter().chain(money).flat_map(move |it| it.values(name));
    let figure = |value: Value<'_>| amount(value).filter(|amount| *amount > 0.0 && value.entity().is_none());

    let exact = values("value").chain([salary]).find_map(figure);
    let (min, max) =
        (values("minValue").find_map(figure).or(exact), values("maxValue").find_map(figure).or(exact));
    if min.or(max).is_none() {
        return;
    }
    item.set("salary_min", min.map(|it| (number(it), source)));
    item.set("salary_max", max.map(|it| (number(it), source)));

    let currency =
        values("currency").find_map(Value::text).or_else(|| Some(subject.text("salaryCurrency")?.0));
    item.set("salary_currency", currency.and_then(|it| convert::currency_code(&it)).map(|it| (it, source)));
    item.set("salary_unit", values("unitText").find_map(Value::text).map(|it| (it.to_uppercase(), source)));
}
