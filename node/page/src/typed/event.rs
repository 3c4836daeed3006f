//! An event, as the page declares it.

use super::offer::{Offer, number};
use super::{Column, Item, Kind};
use crate::convert;
use crate::declared::{Class, Subject, Value};
use crate::document::Document;

pub(crate) const KIND: Kind = Kind {
    name: "event",
    class: Class { names: &["Festival", "Hackathon", "EventSeries", "CourseInstance"], endings: &["Event"] },
    columns: &[
        Column::text("name").expected(),
        Column::date("start_date").expected(),
        Column::date("end_date"),
        Column::date("dates").list().passing(),
        Column::text("event_status"),
        Column::text("location"),
        Column::text("organizer"),
        Column::text("performers").list(),
        Column::number("price"),
        Column::text("currency"),
        Column::text("availability"),
        Column::text("description"),
        Column::text("images").list(),
    ],
    read,
    texts: super::described,
};

fn read(document: &Document<'_>, subject: &Subject<'_>) -> Option<Item> {
    // A venue's pages may all declare its next event, and a video declares its broadcast.
    let first =
        subject.entities.first().filter(|it| !it.is("BroadcastEvent") && !it.is("PublicationEvent"))?;
    if !subject.is_certain && document.heading().is_some() {
        return None;
    }

    let mut item = Item::default();
    item.set("name", subject.text("name").or_else(|| super::heading(document)));
    item.set("start_date", super::date(subject, "startDate"));
    item.set("end_date", super::date(subject, "endDate"));

    // A show with several performances is declared once for each.
    let alike = subject.entities.iter().copied().filter(|it| it.source() == first.source());
    let performances = alike.chain(first.entities("subEvent"));
    let mut dates = Vec::from_iter(performances.filter_map(|it| convert::date(&it.text("startDate")?)));
    dates.sort_unstable();
    dates.dedup();
    item.set("dates", (dates.len() > 1).then_some((dates, first.source())));

    item.set("event_status", subject.find(&["eventStatus"], Value::term));
    let is_online = |value: Value<'_>| value.entity().is_some_and(|it| it.is("VirtualLocation"));
    let hall = subject.find(&["location"], |value| super::place(value).filter(|_| !is_online(value)));
    item.set(
        "location",
        hall.or_else(|| subject.find(&["location"], |it| super::place(it).or_else(|| it.reference()))),
    );
    item.set("organizer", subject.find(&["organizer"], Value::name));
    item.set("performers", subject.list(&["performer", "performers"], Value::name));

    // The cheapest ticket that is left.
    let offers = Offer::all_of(*first);
    let rank =
        |offer: &&Offer<'_>| (offer.is_sold_out(), offer.price.is_none(), offer.price.map(f64::to_bits));
    if let Some(offer) = offers.iter().min_by_key(rank) {
        item.set("price", offer.price.map(|it| (number(it), offer.source)));
        item.set("currency", offer.currency.clone().map(|it| (it, offer.source)));
        item.set("availability", offer.availability.map(|it| (it, offer.source)));
    }
    item.set("description", super::paragraphs(subject, "description"));
    item.set("images", super::images(document, subject));
    Some(item)
}
