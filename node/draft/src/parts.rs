//! The parts that vary between repeated blocks, and their fields.

use std::collections::{HashMap, HashSet};

use dolomedes_page::{
    content::{self, tag},
    convert,
    document::Document,
    html::{attribute, reference},
    reading::Reading,
};

use super::{
    blocks::is_header_row,
    candidates::is_former,
    css::{self, Counts, Element},
    learn::is_code,
    outline::{Field, MAX_FIELDS, mentions, name, quote},
};

/// Levels of a block that are read, and bytes of a value that count towards its weight. A longer paragraph has no parts.
const MAX_DEPTH: usize = 12;
const MAX_WEIGHT: usize = 60;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Role {
    Text,
    Attribute(&'static str),
    Link,
    Image,
}

/// What the blocks have at one path.
pub(super) struct Part<'a> {
    steps: Vec<String>,
    role: Role,
    /// The class or `itemprop` of the element or its nearest ancestor.
    label: &'a str,
    /// The first element and its value in each block.
    values: Vec<Option<(Element<'a>, String)>>,
    repeats: bool,
}

impl Part<'_> {
    fn texts(&self) -> impl Iterator<Item = &str> + Clone {
        self.values.iter().flatten().map(|(_, text)| &**text)
    }
}

struct Walk<'a> {
    document: &'a Document<'a>,
    parts: Vec<Part<'a>>,
    index: HashMap<(Vec<String>, Role), usize>,
    blocks: usize,
    block: usize,
    counts: Counts<'a>,
}

/// The parts that at least a third of the blocks have, with different values, and that no earlier part repeats. A named column of a
/// table counts even with one value, because it may have others on the next page.
pub(super) fn varying<'a>(document: &'a Document<'a>, blocks: &[Element<'a>]) -> Vec<Part<'a>> {
    let mut walk = Walk {
        document,
        parts: Vec::new(),
        index: HashMap::new(),
        blocks: blocks.len(),
        block: 0,
        counts: Counts::new(),
    };
    let has_tails = blocks.iter().all(|block| css::tail(*block).is_some());
    for block in blocks {
        walk.counts = css::count_classes(block.descendants());
        walk.visit(*block, &mut vec![":scope".into()], "", false);
        if let Some(tail) = css::tail(*block).filter(|_| has_tails) {
            walk.counts = css::count_classes(tail.descendants());
            walk.visit(tail, &mut vec![format!(":scope + {}", css::step(tail, None))], "", false);
        }
        walk.block += 1;
    }
    let mut kept: Vec<Part<'_>> = Vec::new();
    let header = blocks.first().and_then(|block| header_of(*block));
    for part in walk.parts {
        let first = part.texts().next();
        let is_column = || {
            let cell = part
                .values
                .iter()
                .flatten()
                .next()
                .filter(|_| part.role == Role::Text && part.steps.len() == 2);
            header.zip(cell).is_some_and(|(header, (cell, _))| column(document, header, *cell).is_some())
        };
        if kept.len() < MAX_FIELDS
            && 3 * part.texts().count() >= blocks.len()
            && (part.texts().any(|text| Some(text) != first) || is_column())
            && !kept.iter().any(|other| other.texts().eq(part.texts()))
        {
            kept.push(part);
        }
    }
    kept
}

/// How much the parts tell. A single part is not a record, and a link with its text is hardly one.
pub(super) fn weight(parts: &[Part<'_>]) -> usize {
    const LINK_DIVISOR: usize = 8;
    const PRICE_FACTOR: usize = 4;
    let of = |part: &Part<'_>, text: &str| {
        10 + if part.role == Role::Text { text.len().min(MAX_WEIGHT) } else { 0 }
    };
    let weight: usize = parts.iter().flat_map(|part| part.texts().map(move |text| of(part, text))).sum();
    match parts {
        [] | [_] => 0,
        [text, link] if link.role == Role::Link && text.steps == link.steps => weight.div_ceil(LINK_DIVISOR),
        _ if parts.iter().any(|part| part.texts().all(is_price)) => weight * PRICE_FACTOR,
        _ => weight,
    }
}

impl<'a> Walk<'a> {
    fn visit(&mut self, element: Element<'a>, steps: &mut Vec<String>, label: &'a str, in_text: bool) {
        let (tag, value) = (tag(element.value()), |name| attribute(element.value(), name));
        let own = self.label(element).filter(|_| steps.len() > 1);
        let label = own.unwrap_or(label);
        let has_text =
            element.children().any(|it| it.value().as_text().is_some_and(|text| !text.trim().is_empty()));
        let is_styled_link = tag == "a"
            && css::children(element).any(|it| mentions(self::tag(it.value()), "b strong em code"));
        let is_text = (has_text || is_styled_link || is_heading(tag) || matches!(tag, "td" | "th"))
            && (!in_text || own.is_some() || tag == "time");
        let text = is_text.then(|| Reading::of(element, &self.document.work).ok()).flatten();
        let is_prose = tag == "p" && text.as_ref().is_some_and(|reading| reading.text.len() > MAX_WEIGHT);
        let url = reference(|name| attribute(element.value(), name).map(Into::into));
        let found = [
            // The whole of a title that is cut short.
            (Role::Attribute("title"), value("title").filter(|_| is_cut(element)).map(Into::into)),
            (Role::Attribute("content"), value("content").filter(|_| tag == "meta").map(Into::into)),
            (Role::Text, text.map(|reading| reading.text)),
            (
                if tag == "a" { Role::Link } else { Role::Image },
                url.filter(|_| matches!(tag, "a" | "img")).map(Into::into),
            ),
        ];
        for (role, text) in found {
            let Some(text) = text.filter(|text| !text.trim().is_empty()) else { continue };
            let at = *self.index.entry((steps.clone(), role)).or_insert(self.parts.len());
            if at == self.parts.len() {
                let values = vec![None; self.blocks];
                self.parts.push(Part { steps: steps.clone(), role, label, values, repeats: false });
            }
            let part = &mut self.parts[at];
            part.repeats |= part.values[self.block].is_some();
            part.values[self.block].get_or_insert((element, text));
        }
        for child in css::children(element).filter(|_| !is_prose) {
            let is_content = !mentions(self::tag(child.value()), "script style template svg button select");
            if is_content && steps.len() < MAX_DEPTH {
                steps.push(self.step(child));
                self.visit(child, steps, label, in_text || is_text);
                steps.pop();
            }
        }
    }

    /// The `itemprop`, or the class that is rarest in the block.
    fn label(&self, element: Element<'a>) -> Option<&'a str> {
        let property = attribute(element.value(), "itemprop").filter(|name| css::is_stable(name));
        property.or_else(|| css::classes(element).min_by_key(|class| self.counts.get(class)))
    }

    fn step(&self, element: Element<'a>) -> String {
        let (tag, label) = (tag(element.value()), self.label(element));
        let has_twin =
            || element.prev_siblings().chain(element.next_siblings()).any(|it| self::tag(it.value()) == tag);
        let is_shared = label.is_none_or(|class| self.counts.get(class) > Some(&1));
        match label {
            Some(name) if attribute(element.value(), "itemprop") == label => format!("[itemprop=\"{name}\"]"),
            _ if (matches!(tag, "td" | "th") && is_shared
                || label.is_none() && mentions(tag, "div p span dd"))
                && has_twin() =>
            {
                format!("{tag}:nth-of-type({})", css::position(element))
            }
            _ => css::step(element, label),
        }
    }
}

pub(super) fn fields<'a>(
    document: &'a Document<'a>,
    blocks: &[Element<'a>],
    parts: Vec<Part<'a>>,
) -> Vec<Field> {
    let header = header_of(blocks[0]);
    let is_cut_title = |part: &Part<'_>| {
        part.role == Role::Text
            && parts.iter().any(|it| it.role == Role::Attribute("title") && it.steps.starts_with(&part.steps))
    };
    let language = css::language(document.html().tree.root());
    let field = |part: &Part<'a>| {
        let (element, _) = part.values.iter().flatten().next()?;
        let finds_part = |css: &String| {
            blocks.iter().zip(&part.values).all(|(block, value)| {
                let found = css::select(document, *block, css);
                let is_blank = |it: &Element<'_>| !it.has_children() && it.parent() == Some(*block);
                value
                    .as_ref()
                    .map_or(found.iter().all(is_blank), |(element, _)| found.first() == Some(element))
            })
        };
        let mut suffixes = (0..if part.steps[0] == ":scope" { part.steps.len() } else { 1 })
            .rev()
            .map(|start| part.steps[start..].join(" > "));
        let mut css = suffixes.find(finds_part).unwrap_or_else(|| part.steps.join(" > "));
        let column = header.and_then(|header| column(document, header, *element));
        let (name, mut kind) = describe(part, *element, column);
        if is_sign(part) {
            (css, kind) = (part.steps[1].clone(), Some("text"));
        }
        let attr =
            if let Role::Attribute(name) = part.role { format!(", attr: {name}") } else { String::new() };
        Some(Field {
            name,
            selector: format!("css: {}{attr}", quote(&css)),
            all: part.repeats,
            kind,
            locale: language.filter(|_| kind == Some("number")).map(str::to_owned),
            ..Field::default()
        })
    };
    parts.iter().filter(|part| !is_cut_title(part)).filter_map(field).collect()
}

/// Whether it is a table's column of a few icons, such as a tick and a cross. The text of their cells says what they mean.
fn is_sign(part: &Part<'_>) -> bool {
    const MAX_ICONS: usize = 4;
    let icons: HashSet<&str> = part.texts().collect();
    part.role == Role::Image
        && part.steps.len() > 2
        && part.steps[1].starts_with("td")
        && icons.len() <= MAX_ICONS.min(part.texts().count() / 2)
        && part.values.iter().flatten().all(|(icon, _)| content::is_sign(*icon))
}

fn header_of(row: Element<'_>) -> Option<Element<'_>> {
    let table = row.ancestors().nth(1).filter(|it| tag(it.value()) == "table")?;
    table.children().flat_map(css::children).find(|row| is_header_row(*row))
}

/// The name of the table column that holds an element, if the header has a cell for each of its row.
fn column(document: &Document<'_>, header: Element<'_>, element: Element<'_>) -> Option<String> {
    let is_cell = |it: &Element<'_>| it.ancestors().nth(2) == header.ancestors().nth(1);
    let cell = [element].into_iter().chain(element.ancestors()).find(is_cell)?;
    let row = cell.parent().filter(|row| css::children(*row).count() == css::children(header).count())?;
    let (_, title) = css::children(row).zip(css::children(header)).find(|(it, _)| *it == cell)?;
    Some(name(&Reading::of(title, &document.work).ok()?.text)).filter(|name| !name.is_empty())
}

/// The name and the type of a part.
fn describe(part: &Part<'_>, element: Element<'_>, column: Option<String>) -> (String, Option<&'static str>) {
    let label = name(part.label.rsplit("__").next().unwrap_or_default());
    let most =
        |test: fn(&str) -> bool| 2 * part.texts().filter(|text| test(text)).count() > part.texts().count();
    let is_title = part.steps.iter().any(|step| step.split('.').next().is_some_and(is_heading));
    let (fallback, kind) = match part.role {
        Role::Link if part.repeats => return ("links".into(), Some("url")),
        Role::Link => return (column.map_or("link".into(), |name| name + "_link"), Some("url")),
        Role::Image => return (column.unwrap_or("image".into()), Some("url")),
        _ if is_title || part.role == Role::Attribute("title") => {
            return (column.unwrap_or("title".into()), None);
        }
        _ if most(is_price) && is_former(element) => {
            return (column.unwrap_or("former_price".into()), Some("number"));
        }
        _ if most(is_price) => ("price", Some("number")),
        _ if most(is_number) && !part.texts().any(has_leading_zero) => ("number", Some("number")),
        _ if tag(element.value()) == "time" || most(|text| convert::date(text).is_some()) => {
            ("date", Some("date"))
        }
        _ if tag(element.value()) == "a" && !part.repeats => ("title", None),
        _ => ("text", None),
    };
    let is_own = part.steps.last().is_some_and(|step| step.contains(['.', '[']));
    let name = column.or(Some(label).filter(|label| !label.is_empty() && (is_own || fallback == "text")));
    let name = name.unwrap_or(fallback.into());
    let kind = kind.filter(|kind| {
        !mentions(&name, "id version")
            && (*kind != "number" || !part.texts().all(|text| is_code(&name, text)))
    });
    (name, kind)
}

pub(super) fn is_heading(tag: &str) -> bool {
    matches!(tag.as_bytes(), [b'h', b'1'..=b'6'])
}

/// Whether the element is a link whose `title` starts as its text does.
fn is_cut(element: Element<'_>) -> bool {
    let text = element
        .first_child()
        .and_then(|it| it.value().as_text())
        .map(|it| it.trim().trim_end_matches(['.', '…', ' ']));
    let title = attribute(element.value(), "title").unwrap_or_default();
    tag(element.value()) == "a" && text.is_some_and(|text| !text.is_empty() && title.starts_with(text))
}

fn is_price(text: &str) -> bool {
    text.len() <= 24
        && text.contains(['$', '€', '£', '¥', '₹', '₩', '₽', '円'])
        && text.contains(char::is_numeric)
}

/// Such digits are a code, and so are the others in their column.
fn has_leading_zero(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..])
}

/// Many digits are an id.
fn is_number(text: &str) -> bool {
    let digits = text.trim_start_matches(['-', '+']);
    !matches!(digits.as_bytes(), [] | [.., b'.'])
        && digits.len() <= 15
        && digits.chars().all(|c| c.is_ascii_digit() || matches!(c, '.' | ','))
        && convert::date(digits).is_none_or(|_| !digits.contains('.'))
}
