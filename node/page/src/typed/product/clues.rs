//! What speaks for or against each amount on a page being the price of its product.

use memchr::memmem;

use super::order::Orders;
use super::price::{Price, label_words};
use crate::document::Document;
use crate::weigh::Scale;

/// The probability of each amount.
pub(super) fn weigh(document: &Document<'_>, prices: &[Price], orders: &Orders) -> Vec<f32> {
    let (shown, Some(heading)) = (document.shown(), document.heading()) else { return Vec::new() };
    if prices.is_empty() {
        return Vec::new();
    }
    let in_code = prices_in_code(&document.decoded().text);
    let button = orders.own().find(|control| control.is_button).or(orders.own().next());
    let rivals = Vec::from_iter(prices.iter().filter(|price| is_rival(price)));
    let nearest = rivals.iter().map(|price| price.place.distance).min().unwrap_or_default();

    let mut scale = Scale::new(document, "price");
    for price in prices {
        let (start, value) = (price.amount.start, price.amount.value);
        scale.add(value);
        if let Some(node) = shown.node_at(start) {
            price.place.weigh(node, &mut scale);
        }
        weigh_form(price, &shown.text, &mut scale);
        weigh_neighbours(price, prices, &mut scale);

        scale.flag("only claim", is_rival(price) && rivals.iter().all(|it| it.has_value(value)));
        let closest = || rivals.iter().filter(|it| it.place.distance == nearest);
        scale.flag("only near claim", is_rival(price) && closest().all(|it| it.has_value(value)));
        scale.flag("in heading", heading.range.contains(&start));
        scale.flag("above heading", start < heading.range.start);
        scale.count("bytes from heading", start.abs_diff(heading.range.end) / 16);
        scale.count("farther than nearest", price.place.distance.saturating_sub(nearest));
        let between = heading.range.end..start;
        let earlier = rivals.iter().filter(|it| between.contains(&it.amount.start) && !it.has_value(value));
        scale.count("earlier prices", earlier.count());
        let subheadings = shown.headings.iter().filter(|it| between.contains(&it.range.start));
        scale.count("earlier headings", subheadings.filter(|it| it.range.end < start).count());

        if let Some(button) = button {
            scale.flag("below button", start > button.at);
            scale.count("nearness of button", 2_048 / (1 + start.abs_diff(button.at)));
        }
        // Many state it in cents.
        let is_mention = |it: &&f64| price.has_value(**it) || price.has_value(**it / 100.0);
        let mentions = in_code.iter().filter(is_mention).count();
        scale.count("in code", mentions);
        scale.flag("first in code", in_code.first().as_ref().is_some_and(is_mention));
        scale.flag("not in code", mentions == 0 && !in_code.is_empty());
    }
    scale.probabilities()
}

/// Whether nothing plainly speaks against it.
fn is_rival(price: &Price) -> bool {
    price.place.is_own()
        && !price.is_former
        && !price.is_other
        && price.amount.value > 0.0
        && (price.amount.currency.is_some() || price.place.marks.price)
}

/// How it is written and labelled.
fn weigh_form(price: &Price, text: &str, scale: &mut Scale<'_>) {
    const WORDS: usize = 3;
    let marks = price.place.marks;
    scale.flag("rival", is_rival(price));
    scale.flag("marked", marks.price);
    scale.flag("marked current", marks.current);
    scale.flag("marked former", marks.former);
    scale.flag("former", price.is_former);
    scale.flag("other", price.is_other);
    scale.flag("net", price.is_net);
    scale.flag("zero", price.amount.value == 0.0);
    match &price.amount.currency {
        Some(currency) => scale.flag("doubtful currency", !currency.is_certain),
        None => scale.flag("no currency", true),
    }
    let label = &text[text.floor_char_boundary(price.before.end.saturating_sub(40))..price.before.end];
    scale.flag("called a price", names_price(label));
    let written = &text[price.amount.start..price.amount.range.end];
    scale.flag("whole", !written.contains([',', '.', crate::convert::JOINT]));
    scale.flag("small", price.amount.value <= 5.0);

    let (before, after) = (&text[price.before.clone()], &text[price.after.clone()]);
    scale.count("words before", label_words(before).count());
    scale.count("words after", label_words(after).count());
    for word in label_words(before).rev().take(WORDS) {
        scale.note("before", word);
    }
    for word in label_words(after).take(WORDS) {
        scale.note("after", word);
    }
    for (side, sign) in
        [("sign before", before.trim().chars().last()), ("sign after", after.trim().chars().next())]
    {
        if let Some(sign) = sign.filter(|sign| !sign.is_alphanumeric()) {
            scale.note(side, sign.encode_utf8(&mut [0; 4]));
        }
    }

    // A label may have the line above to itself.
    if let Some(above) = text[..price.amount.range.start].strip_suffix('\n') {
        let above = &above[above.floor_char_boundary(above.len().saturating_sub(40))..];
        for word in label_words(above.rsplit_once('\n').map_or("", |(_, line)| line)) {
            scale.note("before", word);
        }
    }
}

/// Whether the words after the last figure do.
fn names_price(label: &str) -> bool {
    const WORDS: &str = "price preis prix precio preço prezzo prijs pris hinta cena cijena preț fiyat kaina цена ціна τιμή 價 价 価 가격 السعر מחיר giá harga";
    let label = label.rsplit(|c: char| c.is_ascii_digit()).next().unwrap_or_default().to_lowercase();
    label.len() > 2 && WORDS.split(' ').any(|word| label.contains(word))
}

/// Arithmetic tells a saving, an instalment and a net price in any language.
fn weigh_neighbours(price: &Price, prices: &[Price], scale: &mut Scale<'_>) {
    const REACH: usize = 200;
    let value = price.amount.value;
    let is_near = |it: &&Price| it.amount.start.abs_diff(price.amount.start) <= REACH && !it.place.is_in_card;
    let is_other =
        |it: &&Price| !it.has_value(value) && it.amount.value > 0.0 && it.amount.currency.is_some();
    let others = Vec::from_iter(prices.iter().filter(is_near).filter(is_other));

    let repeats = prices.iter().filter(|it| it.has_value(value) && !it.place.is_in_card);
    scale.count("repeats", repeats.count().saturating_sub(1));
    scale.count("neighbours", others.len());
    scale.flag(
        "struck elsewhere",
        prices.iter().any(|it| it.has_value(value) && it.is_former && it.place.is_own()),
    );
    for other in &others {
        let ratio = value / other.amount.value;
        let relation = match ratio {
            ..0.34 => "far lower",
            ..1.0 => "lower",
            ..3.0 => "higher",
            _ => "far higher",
        };
        scale.note(
            if other.is_former {
                "than former"
            } else if is_rival(other) {
                "than rival"
            } else {
                "than other"
            },
            relation,
        );
        scale.flag("instalment", ratio < 0.51 && (1.0 / ratio - (1.0 / ratio).round()).abs() < 0.01);
        if let Some(whole) = others.iter().find(|it| it.has_value(value + other.amount.value)) {
            scale.flag(if 2.0 * value < whole.amount.value { "saving" } else { "reduced" }, true);
        }
        scale.flag("sum", others.iter().any(|it| price.has_value(it.amount.value + other.amount.value)));
    }
}

/// The first numbers that the page's scripts and attributes call a price, as in `"price": 12.5` and `data-price="1250"`.
fn prices_in_code(source: &str) -> Vec<f64> {
    const MAX_FOUND: usize = 12;
    const MAX_MENTIONS: usize = 2_000;
    // JSON-LD is compared later, with what the page says without it.
    let starts = memmem::find_iter(source.as_bytes(), "ld+json").take(64);
    let end = |start: usize| start + memchr::memchr(b'<', &source.as_bytes()[start..]).unwrap_or_default();
    let declared = Vec::from_iter(starts.map(|start| start..end(start)));

    let mut found = Vec::new();
    for at in memmem::find_iter(source.as_bytes(), "rice").take(MAX_MENTIONS) {
        if declared.iter().any(|script| script.contains(&at)) {
            continue;
        }
        let rest = source[at + "rice".len()..].trim_start_matches(['"', '\'', '\\', ' ']);
        let Some(rest) = rest.strip_prefix([':', '=']).filter(|_| source[..at].ends_with(['p', 'P'])) else {
            continue;
        };
        let rest = rest.trim_start_matches(['"', '\'', '\\', ' ']);
        let length = rest.bytes().take(16).take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
        found.extend(rest[..length].parse::<f64>().ok().filter(|value| *value > 0.0));
        if found.len() == MAX_FOUND {
            break;
        }
    }
    found
}
