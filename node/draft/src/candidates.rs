//! Proposes selectors for a known value, the sturdiest first. [`super::trial`] finds out which of them work.

use std::collections::{HashMap, HashSet};

use dolomedes_page::{
    content::tag,
    convert::{Conversion, Locale, Type},
    document::{Document, Node},
    html::{attribute, reference},
    select::{json_ld_blocks, json_ld_of_type},
    values::collapse_whitespace,
};
use ego_tree::NodeId;
use serde_json::Value;

use super::{
    css::{self, Element},
    outline::{escape, is_identifier, mentions, name, quote},
};

/// Places of one value that are looked at, and the enclosing elements of each.
const MAX_PLACES: usize = 12;
const MAX_ENCLOSING: usize = 3;
const MAX_ANCESTORS: usize = 8;
/// The selectors that are tried for one repeated block, and for all.
const MAX_LIST_SELECTORS: usize = 10;
const MAX_LIST_SEARCHES: usize = 60;
/// Bytes of a label, of the text around a value, and of the start by which a long text is found.
const MAX_LABEL: usize = 40;
const MAX_NEEDLE: usize = 60;
const VALUE_ATTRIBUTES: [&str; 6] = ["content", "title", "alt", "datetime", "value", "aria-label"];
/// In the classes of a price that no longer holds.
const FORMER: &str =
    "old was regular compare original strike strikethrough crossed previous before msrp rrp uvp statt";

/// How likely a selector is to hold on other pages and after small changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Data,
    Microdata,
    Name,
    Label,
    Context,
    /// In a menu, or in data that a page has for its own scripts or for search engines.
    Hidden,
    Position,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    /// Whether it cuts the value out of a longer text.
    pub has_regex: bool,
    pub rank: Rank,
    /// As YAML, such as `css: 'h1'`.
    pub selector: String,
    /// The CSS of its elements, if it has any.
    pub css: Option<String>,
}

impl Candidate {
    /// Makes it start at the element that `scope` selects. Returns whether that is possible.
    fn move_to(&mut self, scope: &str) -> bool {
        let Some(css) = &mut self.css else { return false };
        let plain = quote(css);
        *css = css
            .strip_prefix(":scope")
            .map_or_else(|| format!("{scope} {css}"), |rest| format!("{scope}{rest}"));
        self.selector = self.selector.replacen(&plain, &quote(css), 1);
        true
    }

    /// The smallest is the best.
    pub(super) fn order(&self) -> (bool, bool, Rank, usize, String) {
        (self.rank >= Rank::Hidden, self.has_regex, self.rank, self.selector.len(), self.selector.clone())
    }
}

/// A value to look for.
pub(super) struct Wanted<'w> {
    pub value: &'w Value,
    pub kind: Option<Type>,
    pub locale: Option<Locale>,
}

impl Wanted<'_> {
    fn text(&self) -> String {
        collapse_whitespace(&self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned))
    }

    /// Whether `text` is the value, or contains it.
    fn is_in(&self, text: &str, document: &Document<'_>) -> bool {
        if matches!(self.kind, Some(Type::Number | Type::Date | Type::Url | Type::Boolean)) {
            let conversion = Conversion { kind: self.kind, locale: self.locale, format: None, year: None };
            return conversion.apply(text.into(), document).is_ok_and(|value| is_same(&value, self.value));
        }
        let own = self.text();
        !own.is_empty() && collapse_whitespace(text).contains(&own[..own.floor_char_boundary(MAX_NEEDLE)])
    }
}

/// `5` and `5.0` are the same.
pub(super) fn is_same(a: &Value, b: &Value) -> bool {
    a == b || a.as_f64().is_some_and(|number| Some(number) == b.as_f64())
}

/// A place in HTML that has a value.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub element: Element<'a>,
    pub attribute: Option<&'a str>,
}

fn text_of(element: Element<'_>) -> String {
    element.descendants().filter_map(|node| node.value().as_text()).map(|text| &**text).collect()
}

/// The innermost elements and the attributes in `scope` that have the value.
pub(super) fn places<'a>(document: &Document<'a>, scope: Element<'a>, wanted: &Wanted<'_>) -> Vec<Place<'a>> {
    let mut found = Vec::new();
    find_text(document, scope, wanted, &mut found);
    for element in scope.descendants() {
        let Some(own) = element.value().as_element() else { continue };
        let link = reference(|key| attribute(element.value(), key).map(Into::into));
        if wanted.kind == Some(Type::Url) && link.is_some_and(|link| wanted.is_in(&link, document)) {
            found.push(Place { element, attribute: None });
            continue;
        }
        for (key, text) in own.attrs() {
            let may_hold =
                VALUE_ATTRIBUTES.contains(&key) || key.starts_with("data-") || matches!(key, "href" | "src");
            if may_hold && text.len() <= wanted.text().len() + MAX_LABEL && wanted.is_in(text, document) {
                found.push(Place { element, attribute: Some(key) });
            }
        }
    }
    found.sort_by_key(|place| is_aside(place.element));
    found.truncate(MAX_PLACES);
    found
}

/// Whether it is in the head, a menu or a table of contents, which repeat titles.
fn is_aside(element: Element<'_>) -> bool {
    let is_menu = |it: Element<'_>| {
        attribute(it.value(), "role") == Some("navigation")
            || matches!(tag(it.value()), "nav" | "aside" | "head")
    };
    element.ancestors().any(is_menu) && attribute(element.value(), "itemprop").is_none()
}

/// Returns whether the value is in `element`.
fn find_text<'a>(
    document: &Document<'a>,
    element: Element<'a>,
    wanted: &Wanted<'_>,
    found: &mut Vec<Place<'a>>,
) -> bool {
    if wanted.kind == Some(Type::Url) || matches!(tag(element.value()), "script" | "style" | "template") {
        return false;
    }
    let mut is_in_child = false;
    for child in css::children(element) {
        is_in_child |= find_text(document, child, wanted, found);
    }
    let is_small = element.value().is_element() && element.descendants().nth(200).is_none();
    let is_own = !is_in_child && is_small && wanted.is_in(&text_of(element), document);
    if is_own {
        found.push(Place { element, attribute: None });
    }
    is_own || is_in_child
}

/// Whether it is struck out, or marked as a former price.
pub(super) fn is_former(element: Element<'_>) -> bool {
    std::iter::once(element).chain(element.ancestors().take(2)).any(|it| {
        let value = |key| attribute(it.value(), key).unwrap_or_default();
        matches!(tag(it.value()), "del" | "s" | "strike")
            || it.value().as_element().is_some_and(|own| own.attrs().any(|(key, _)| key.contains("strike")))
            || value("style").contains("line-through")
            || value("class")
                .split_ascii_whitespace()
                .any(|class| class == "line-through" || names_former(class))
    })
}

/// Whether a price stands next to another of like size. After a change, either may be the current one.
pub(super) fn has_rival_price<'a>(document: &Document<'a>, scope: &Node<'a>, wanted: &Wanted<'_>) -> bool {
    const CURRENCIES: [&str; 14] =
        ["$", "€", "£", "¥", "₹", "₽", "₩", "円", "元", "EUR", "USD", "CHF", "kr", "zł"];
    let Some(own) = wanted.value.as_f64() else { return false };
    let is_rival = |number: f64| number != own && (0.2..5.0).contains(&(number / own));
    if let Node::Json(json) = scope {
        return has_rival_member(&json.to_value(), false, own, &is_rival);
    }
    let Some(root) = document.as_html(scope) else { return false };
    let conversion = Conversion { kind: Some(Type::Number), locale: wanted.locale, format: None, year: None };
    let holds_rival = |element: Element<'a>| {
        let text = text_of(element);
        let start = CURRENCIES.iter().filter_map(|sign| text.find(sign)).min();
        // A label may have figures too, as in "Lowest in 30 days: $9".
        let numbers = start.into_iter().flat_map(|at| [&text[..], &text[at..]]);
        let mut numbers = numbers.filter_map(|text| conversion.apply(text.into(), document).ok()?.as_f64());
        numbers.any(is_rival) && !element.descendants().any(|it| it.value().is_element() && is_former(it))
    };
    for place in places(document, root, wanted)
        .into_iter()
        .filter(|it| it.attribute.is_none() && !is_aside(it.element))
    {
        for element in std::iter::once(place.element)
            .chain(place.element.ancestors())
            .take(3)
            .take_while(|it| *it != root)
        {
            let neighbours = element.prev_siblings().take(4).chain(element.next_siblings().take(4));
            // The frame of a page has amounts of its own, such as that for free shipping.
            let is_frame =
                |it: &Element<'_>| matches!(tag(it.value()), "footer" | "header" | "nav" | "aside");
            let small = neighbours.filter(|it| it.descendants().nth(20).is_none() && !is_frame(it));
            if small.flat_map(|it| it.descendants()).any(|it| it.value().is_element() && holds_rival(it)) {
                return true;
            }
        }
    }
    false
}

fn has_rival_member(json: &Value, is_about_price: bool, own: f64, is_rival: &impl Fn(f64) -> bool) -> bool {
    let Value::Object(members) = json else {
        return json
            .as_array()
            .is_some_and(|all| all.iter().any(|it| has_rival_member(it, is_about_price, own, is_rival)));
    };
    let names_price = |key: &str| mentions(&name(key), "price prices pricing amount cost");
    let mut prices = Vec::new();
    for (key, value) in members {
        if has_rival_member(value, names_price(key), own, is_rival) {
            return true;
        }
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        prices.extend(number.filter(|_| is_about_price || names_price(key)));
    }
    prices.contains(&own) && prices.into_iter().any(is_rival)
}

pub(super) fn names_former(text: &str) -> bool {
    mentions(&name(text), FORMER)
}

/// The selectors that may give the value from `scope`.
pub(super) fn propose<'a>(
    document: &'a Document<'a>,
    scope: &Node<'a>,
    wanted: &Wanted<'_>,
) -> Vec<Candidate> {
    let mut all = Vec::new();
    let mut add_paths = |prefix: &str, rank, json: &Value| {
        for path in json_paths(document, json, wanted) {
            let selector = format!("{prefix}json: {}", quote(&path));
            all.push(Candidate { has_regex: false, rank, selector, css: None });
        }
    };
    if let Node::Json(json) = scope {
        add_paths("", Rank::Data, document.json_value(*json));
    }
    let Some(root) = document.as_html(scope) else { return all };
    let blocks = json_ld_blocks(document, scope).map_or_default(|(blocks, _)| blocks);
    for object in json_ld_of_type(&blocks, |_| true, false) {
        let kind = object["@type"].as_str().or(object["@type"][0].as_str()).unwrap_or_default();
        let rank = if kind.ends_with("List") { Rank::Position } else { Rank::Data };
        add_paths(&format!("json-ld: {}, ", quote(kind)), rank, object);
    }
    for script in root.descendants().filter(|it| tag(it.value()) == "script") {
        let Some(id) = attribute(script.value(), "id") else { continue };
        let prefix = format!("css: {}, ", quote(&format!("script#{}", css::identifier(id))));
        for json in document.embedded_json(&Node::Html(script)).iter().flat_map(|it| it.values.first()) {
            add_paths(&prefix, Rank::Hidden, json);
        }
    }
    for place in places(document, root, wanted) {
        for_place(place, root, wanted, &mut all);
    }
    if all.is_empty()
        && let Some(tail) = css::tail(root)
    {
        for place in places(document, tail, wanted) {
            for_place(place, tail, wanted, &mut all);
        }
        all.retain_mut(|candidate| candidate.move_to(&format!(":scope + {}", css::step(tail, None))));
    }
    all.sort_by_cached_key(Candidate::order);
    let mut seen = HashSet::new();
    all.retain(|it| seen.insert(it.selector.clone()));
    all
}

fn for_place<'a>(place: Place<'a>, scope: Element<'a>, wanted: &Wanted<'_>, all: &mut Vec<Candidate>) {
    let is_long = wanted.text().len() > MAX_NEEDLE;
    let enclosing = match place.attribute {
        None if wanted.kind != Some(Type::Url) => {
            if is_long {
                MAX_ANCESTORS
            } else {
                MAX_ENCLOSING
            }
        }
        _ => 0,
    };
    let within = place.element.ancestors().take_while(|it| *it != scope && place.element != scope);
    let within = within.take_while(|it| is_long || !matches!(tag(it.value()), "main" | "article" | "body"));
    for element in std::iter::once(place.element).chain(within.take(enclosing)) {
        let mut options = place.attribute.map_or_default(|key| format!(", attr: {}", quote(key)));
        let text = place
            .attribute
            .and_then(|key| attribute(element.value(), key))
            .map_or_else(|| text_of(element), str::to_owned);
        let regex = regex_around(&collapse_whitespace(&text), wanted).filter(|_| element == place.element);
        options.extend(regex.iter().map(|regex| format!(", regex: {}", quote(regex))));
        let has_regex = regex.is_some();
        let is_hidden = is_aside(element) && scope.parent().is_none();
        for (rank, css) in css_selectors(element, scope) {
            // An enclosing element may have other figures on other pages.
            let is_loose = element != place.element && !is_long;
            let rank = if is_hidden || is_loose { rank.max(Rank::Hidden) } else { rank };
            all.push(Candidate {
                has_regex,
                rank,
                selector: format!("css: {}{options}", quote(&css)),
                css: Some(css),
            });
        }
        if let Some(xpath) = by_label(element) {
            all.push(Candidate {
                has_regex,
                rank: if follows_row_heading(element) { Rank::Context } else { Rank::Label },
                selector: format!("xpath: {}{options}", quote(&xpath)),
                css: None,
            });
        }
    }
}

/// The regex that leaves out a label or a sign next to a text.
fn regex_around(text: &str, wanted: &Wanted<'_>) -> Option<String> {
    let (before, after) =
        text.split_once(&wanted.text()).filter(|_| matches!(wanted.kind, None | Some(Type::String)))?;
    let is_needed = (1..=MAX_LABEL).contains(&(before.len() + after.len()));
    let [before, after] = [before, after].map(|part| regex::escape(part.trim()));
    is_needed.then(|| format!(r"^\s*{before}\s*(.+?)\s*{after}\s*$"))
}

/// The ways to name one element without its context.
fn own_selectors(element: Element<'_>) -> Vec<(Rank, String)> {
    let mut all = Vec::new();
    for key in ["itemprop", "property", "data-testid", "data-test", "rel", "role", "name", "accesskey"] {
        if let Some(value) = attribute(element.value(), key).filter(|value| value.len() <= MAX_LABEL) {
            let rank = if key == "itemprop" { Rank::Microdata } else { Rank::Name };
            let mut quoted = String::new();
            _ = cssparser::serialize_string(value, &mut quoted);
            all.push((rank, format!("{}[{key}={quoted}]", css::step(element, None))));
        }
    }
    // The id of a section repeats its heading.
    if let Some(id) =
        attribute(element.value(), "id").filter(|id| css::is_stable(id) && tag(element.value()) != "section")
    {
        all.push((Rank::Name, format!("#{}", css::identifier(id))));
    }
    for class in css::classes(element) {
        all.push((Rank::Name, css::step(element, Some(class))));
    }
    let is_telling = matches!(tag(element.value()), "h1" | "main" | "article" | "time" | "ins" | "title");
    all.push((if is_telling { Rank::Name } else { Rank::Position }, css::step(element, None)));
    all
}

fn css_selectors<'a>(element: Element<'a>, scope: Element<'a>) -> Vec<(Rank, String)> {
    if element == scope {
        return vec![(Rank::Name, ":scope".to_owned())];
    }
    let own = own_selectors(element);
    let mut all = own.clone();
    let mut path = css::step(element, None);
    if element.prev_siblings().find(|it| it.value().is_element()).is_some_and(|it| tag(it.value()) == "h1") {
        all.push((Rank::Context, format!("h1 + {path}")));
    }
    let mut counted = format!("{path}:nth-of-type({})", css::position(element));
    for ancestor in
        element.ancestors().take_while(|it| *it != scope && it.value().is_element()).take(MAX_ANCESTORS)
    {
        for (_, outer) in
            own_selectors(ancestor).into_iter().filter(|(rank, _)| *rank < Rank::Position).take(3)
        {
            for (_, inner) in own.iter().rev().take(3) {
                all.push((Rank::Context, format!("{outer} {inner}")));
            }
            all.push((Rank::Context, format!("{outer} > {path}")));
            all.push((Rank::Position, format!("{outer} > {counted}")));
        }
        let step = css::step(ancestor, None);
        path = format!("{step} > {path}");
        counted = format!("{step}:nth-of-type({}) > {counted}", css::position(ancestor));
    }
    all.push((
        Rank::Position,
        if scope.value().is_element() { format!(":scope > {counted}") } else { counted },
    ));
    all
}

/// Whether the `th` before it has several values, so that it names an entry rather than a property of the page.
fn follows_row_heading(cell: Element<'_>) -> bool {
    let is_cell = |it: Element<'_>| tag(it.value()) == "td";
    is_cell(cell) && cell.next_siblings().find(|it| it.value().is_element()).is_some_and(is_cell)
}

/// The XPath of an element that follows its label, as in a table of properties.
fn by_label(element: Element<'_>) -> Option<String> {
    let label = element.prev_siblings().find(|it| it.value().is_element())?;
    let text = collapse_whitespace(&text_of(label));
    let is_marked = matches!(tag(label.value()), "th" | "dt" | "label") || text.ends_with(':');
    let is_plain = |it: Element<'_>| tag(it.value()).bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_label = (is_marked
        || tag(label.value()) == "td" && !text.contains(|it: char| it.is_ascii_digit()))
        && (1..=MAX_LABEL).contains(&text.len())
        && !text.contains('"');
    (is_label && is_plain(label) && is_plain(element)).then(|| {
        format!(
            r#".//{}[normalize-space()="{text}"]/following-sibling::{}[1]"#,
            tag(label.value()),
            tag(element.value())
        )
    })
}

/// The paths of the scalars in `json` that are the value.
pub(super) fn json_paths(document: &Document<'_>, json: &Value, wanted: &Wanted<'_>) -> Vec<String> {
    let mut found = Vec::new();
    let mut open = std::collections::VecDeque::from([("$".to_owned(), json)]);
    while let Some((path, value)) = open.pop_front().filter(|_| found.len() < MAX_PLACES) {
        match value {
            Value::Object(members) => {
                for (key, member) in members {
                    let is_plain = key.is_ascii() && is_identifier(key);
                    let step = if is_plain { format!(".{key}") } else { format!("[{}]", escape(key, '\'')) };
                    open.push_back((format!("{path}{step}"), member));
                }
            }
            Value::Array(values) => {
                open.extend(values.iter().enumerate().map(|(at, it)| (format!("{path}[{at}]"), it)))
            }
            Value::String(text) if wanted.is_in(text, document) => found.push(path),
            _ if is_same(value, wanted.value)
                || wanted.text().parse::<Value>().is_ok_and(|it| it.is_number() && it == *value) =>
            {
                found.push(path)
            }
            _ => {}
        }
    }
    found
}

/// The selectors of the repeated blocks or objects around the value, the innermost first.
pub(super) fn propose_each<'a>(
    document: &'a Document<'a>,
    root: &Node<'a>,
    wanted: &Wanted<'_>,
) -> Vec<String> {
    let mut all = Vec::new();
    if let Node::Json(json) = root {
        for path in json_paths(document, &json.to_value(), wanted) {
            for (at, _) in path
                .rmatch_indices('[')
                .filter(|(at, _)| path[at + 1..].starts_with(|it: char| it.is_ascii_digit()))
            {
                all.push(format!("json: {}", quote(&format!("{}[*]", with_wildcards(&path[..at])))));
            }
        }
    }
    let Some(root) = document.as_html(root) else { return all };
    let mut searches = HashMap::new();
    for place in places(document, root, wanted) {
        for block in std::iter::once(place.element).chain(place.element.ancestors()).take(MAX_ANCESTORS) {
            let siblings = || {
                block
                    .parent()
                    .into_iter()
                    .flat_map(css::children)
                    .filter(|it| tag(it.value()) == tag(block.value()))
                    // The second row of an entry is no entry.
                    .filter(|it| {
                        css::tail(block).is_none() || css::classes(*it).next() == css::classes(block).next()
                    })
            };
            let count = siblings().count();
            if count < 2 {
                continue;
            }
            let mut selectors = css_selectors(block, root);
            selectors.retain(|(_, css)| !css.contains(":nth"));
            selectors.sort_by_key(|(rank, css)| (*rank, css.len()));
            selectors.dedup();
            selectors.truncate(MAX_LIST_SELECTORS);
            let mut fitting = Vec::new();
            for (_, css) in selectors {
                if searches.len() >= MAX_LIST_SEARCHES && !searches.contains_key(&css) {
                    continue;
                }
                let search =
                    || HashSet::<_>::from_iter(css::select(document, root, &css).iter().map(|it| it.id()));
                let matches = searches.entry(css.clone()).or_insert_with(search);
                let missed = siblings().filter(|it| !matches.contains(&it.id())).count();
                if matches.contains(&block.id()) && 2 * missed < count {
                    let is_foreign = |id: &NodeId| {
                        root.tree().get(*id).and_then(css::table_kind) != css::table_kind(block)
                    };
                    fitting.push((missed, matches.iter().any(is_foreign), css));
                }
            }
            // Those that select all siblings come first, and of these the ones without the rows of other tables.
            fitting.sort_by_key(|(missed, has_foreign_rows, _)| (*missed, *has_foreign_rows));
            let partial = fitting.iter().find(|(missed, ..)| *missed > 0);
            all.extend(fitting.iter().take(3).chain(partial).map(|(.., css)| format!("css: {}", quote(css))));
        }
    }
    let mut seen = HashSet::new();
    all.retain(|it| seen.insert(it.clone()));
    all
}

/// A path with `[*]` for each index.
fn with_wildcards(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('[') {
        let rest = part.trim_start_matches(|it: char| it.is_ascii_digit());
        parts.push(if rest.len() < part.len() && rest.starts_with(']') {
            format!("*{rest}")
        } else {
            part.to_owned()
        });
    }
    parts.join("[")
}
