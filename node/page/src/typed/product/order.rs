//! The buttons and forms with which a visitor orders.

use std::sync::LazyLock;

use regex::Regex;

use super::place::{Place, Places};
use crate::content::{Ref, tag};
use crate::document::Document;
use crate::html::attribute;

/// Controls and links that are looked at, and ways to order that are kept.
const MAX_CONTROLS: usize = 2_000;
const MAX_FOUND: usize = 32;
/// Parts of the labels, classes and targets of such controls.
const CART: &str = "cart|basket|to bag|to-bag|tobag|buy|order now|pre-order|preorder|warenkorb|kaufen|panier|acheter|carrito|cesta|\
                    comprar|carrinho|carrello|acquista|winkelwagen|winkelmand|bestel|koszyk|kup teraz|košík|koupit|kosár|coș|kurv|korg|\
                    ostoskori|sepete|корзин|купит|кошик|καλάθι|カート|购物车|購物車|购买|購買|장바구니|구매|السلة|לסל";

pub(super) struct Control {
    /// Its place in the shown text.
    pub at: usize,
    pub place: Place,
    pub is_disabled: bool,
    pub is_button: bool,
}

/// Those near the heading, in order.
pub(super) struct Orders(pub Vec<Control>);

impl Orders {
    pub(super) fn around(document: &Document<'_>, places: &mut Places) -> Self {
        const AFTER: usize = 8_000;
        const MAX_LABEL: usize = 40;
        let (shown, Some(heading)) = (document.shown(), document.heading()) else { return Self(Vec::new()) };
        let near = heading.range.start..heading.range.end + AFTER;

        let controls = shown.controls.iter().copied().filter(|(at, _)| near.contains(&(at + 1)));
        let mut found = Vec::from_iter(controls.take(MAX_CONTROLS).filter(|(_, node)| orders(*node)));
        let links = shown.links.iter().filter(|link| near.contains(&link.range.start));
        for link in links.filter(|link| link.range.len() <= MAX_LABEL).take(MAX_CONTROLS) {
            let class = attribute(link.node.value(), "class").unwrap_or_default();
            if (class.contains("btn") || class.contains("button"))
                && names_cart(&shown.text[link.range.clone()])
            {
                found.push((link.range.start, link.node));
            }
        }
        found.sort_by_key(|(at, _)| *at);

        let control = |(at, node): (usize, Ref<'_>)| Control {
            at,
            place: places.of(node),
            is_disabled: attribute(node.value(), "disabled").is_some(),
            is_button: matches!(tag(node.value()), "a" | "button") || is_submit(node),
        };
        Self(found.into_iter().take(MAX_FOUND).map(control).collect())
    }

    /// Those for the heading's product.
    pub(super) fn own(&self) -> impl Iterator<Item = &Control> {
        self.0.iter().filter(|control| control.place.is_own())
    }

    /// Whether the first button can be pressed.
    pub(super) fn is_open(&self) -> bool {
        self.own().find(|control| control.is_button).is_some_and(|button| !button.is_disabled)
    }
}

fn names_cart(text: &str) -> bool {
    static NAMES: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(CART).ok());
    !text.is_empty() && NAMES.as_ref().is_some_and(|names| names.is_match(&text.to_lowercase()))
}

fn is_submit(node: Ref<'_>) -> bool {
    matches!(attribute(node.value(), "type"), Some("submit" | "image" | "button"))
}

fn orders(node: Ref<'_>) -> bool {
    let value = |name| attribute(node.value(), name).unwrap_or_default();
    match tag(node.value()) {
        "form" => names_cart(value("action")),
        "input" if is_submit(node) => ["value", "alt", "name"].map(value).into_iter().any(names_cart),
        "input" => ["quantity", "qty"].iter().any(|word| value("name").contains(word)),
        _ => {
            let label = node.descendants().take(12).filter_map(|it| it.value().as_text()).map(|it| &**it);
            ["class", "id", "name"].map(value).into_iter().chain(label).any(names_cart)
        }
    }
}
