//! Reads the entities of a graph, whatever their syntax.

use dolomedes_document::scan::{Syntax, char_ref};

use super::{Graph, Record, Stated, local_name};
use crate::content::{Ref, tag};
use crate::convert::JOINT;
use crate::html::{self, attribute};
use crate::shown::Shown;

/// Bytes of a value on one line.
const MAX_TEXT: usize = 4 << 10;

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    JsonLd,
    Microdata,
    Rdfa,
    OpenGraph,
    /// The data of an order form.
    Form,
    /// Any other tag in the head.
    Meta,
    /// The text that a reader sees.
    Page,
    Url,
}

impl Source {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::JsonLd => "json-ld",
            Self::Microdata => "microdata",
            Self::Rdfa => "rdfa",
            Self::OpenGraph => "opengraph",
            Self::Form => "form",
            Self::Meta => "meta",
            Self::Page => "page",
            Self::Url => "url",
        }
    }
}

/// A value with its source, if there is one.
pub(crate) type Found<T> = Option<(T, Source)>;

/// A thing that the page describes.
#[derive(Clone, Copy)]
pub struct Entity<'g> {
    graph: &'g Graph<'g>,
    index: usize,
}

/// One value of a property.
#[derive(Clone, Copy)]
pub(crate) struct Value<'g> {
    graph: &'g Graph<'g>,
    stated: Stated<'g>,
}

impl<'g> Entity<'g> {
    pub(super) fn new(graph: &'g Graph<'g>, index: usize) -> Self {
        Self { graph, index }
    }

    fn record(self) -> &'g Record<'g> {
        &self.graph.records[self.index]
    }

    pub(crate) fn source(self) -> Source {
        self.record().source
    }

    pub(crate) fn types(self) -> impl Iterator<Item = &'g str> {
        self.record().types.iter().copied()
    }

    pub(crate) fn is(self, name: &str) -> bool {
        self.types().any(|own| own.eq_ignore_ascii_case(name))
    }

    pub(crate) fn is_same(self, other: Entity<'_>) -> bool {
        self.index == other.index
    }

    pub(crate) fn id(self) -> Option<&'g str> {
        self.record().id
    }

    /// Its element, in microdata and RDFa.
    pub(crate) fn element(self) -> Option<Ref<'g>> {
        self.record().element
    }

    /// The entity and the property in which it is written.
    pub(crate) fn owner(self) -> Option<(Self, &'g str)> {
        self.record().owner.map(|(index, property)| (Self::new(self.graph, index), property))
    }

    pub(crate) fn values<'n>(self, name: &'n str) -> impl Iterator<Item = Value<'g>> + use<'g, 'n> {
        // Many references can lead to one large entity.
        let has_budget = self.graph.work.spend(self.record().properties.len()).is_ok();
        let properties = if has_budget { &self.record().properties[..] } else { &[] };
        let named = properties.iter().filter(move |(own, _)| own.eq_ignore_ascii_case(name));
        named.map(move |(_, stated)| Value { graph: self.graph, stated: *stated })
    }

    pub(crate) fn entities<'n>(self, name: &'n str) -> impl Iterator<Item = Self> + use<'g, 'n> {
        self.values(name).filter_map(Value::entity)
    }

    /// The first value that has text.
    pub(crate) fn text(self, name: &str) -> Option<String> {
        self.values(name).find_map(Value::text)
    }

    /// What it is called, perhaps in several languages.
    pub(crate) fn names(self) -> impl Iterator<Item = String> {
        const MAX_NAMES: usize = 8;
        let order = if self.is("JobPosting") { ["title", "name"] } else { ["headline", "name"] };
        let mut lists = order
            .into_iter()
            .map(|name| Vec::from_iter(self.values(name).take(MAX_NAMES).filter_map(Value::text)));
        lists.find(|names| !names.is_empty()).into_iter().flatten()
    }

    pub(crate) fn name(self) -> Option<String> {
        self.names().next()
    }
}

impl<'g> Value<'g> {
    pub(crate) fn entity(self) -> Option<Entity<'g>> {
        let Stated::Entity(index) = self.stated else { return None };
        Some(Entity::new(self.graph, index))
    }

    /// Its element, if its value is the text that this shows.
    pub(crate) fn shown_element(self) -> Option<Ref<'g>> {
        let Stated::Element(element) = self.stated else { return None };
        stated_in_attribute(element).is_none().then_some(element)
    }

    /// Its text on one line.
    pub(crate) fn text(self) -> Option<String> {
        let mut text = self.lines().join(" ");
        text.truncate(text.floor_char_boundary(MAX_TEXT));
        Some(text).filter(|text| !text.is_empty())
    }

    /// Its whole text, without tags. An entity in microdata has that of its element.
    pub(crate) fn lines(self) -> Vec<String> {
        let text = match self.stated {
            Stated::Text(text) => self.without_markup(text),
            Stated::Number(number) => number.to_string(),
            Stated::Element(element) => self.text_of(element),
            Stated::Entity(index) => self.graph.records[index].element.map_or_default(|it| self.text_of(it)),
        };
        text.lines().map(on_one_line).filter(|line| !line.is_empty()).collect()
    }

    /// Its text, or the name of the entity that it is.
    pub(crate) fn name(self) -> Option<String> {
        match self.entity() {
            Some(entity) if !entity.record().properties.is_empty() => entity.text("name"),
            _ => self.text(),
        }
    }

    /// The URL that it is or has, as written.
    pub(crate) fn reference(self) -> Option<String> {
        let Some(entity) = self.entity() else { return self.own_reference() };
        let stated = ["url", "contentUrl"]
            .into_iter()
            .find_map(|name| entity.values(name).find_map(Self::own_reference));
        stated.or_else(|| entity.id().map(str::to_owned))
    }

    /// A member of an enumeration, without its vocabulary: `InStock`.
    pub(crate) fn term(self) -> Option<String> {
        let text = self.reference().or_else(|| self.name())?;
        Some(if text.contains(' ') { &text } else { local_name(&text) }.to_owned())
    }

    fn own_reference(self) -> Option<String> {
        match self.stated {
            Stated::Text(text) => clean(text),
            Stated::Element(element) => {
                let value = |name: &str| attribute(element.value(), name);
                clean(
                    &value("content")
                        .map(Into::into)
                        .or_else(|| html::reference(|name| value(name).map(Into::into)))?,
                )
            }
            Stated::Number(_) | Stated::Entity(_) => None,
        }
    }

    fn text_of(self, element: Ref<'_>) -> String {
        if let Some(text) = stated_in_attribute(element) {
            return self.without_markup(text);
        }
        if self.graph.work.check().is_err() {
            return String::new();
        }
        let shown = Shown::of(element);
        _ = self.graph.work.spend(shown.steps + shown.text.len());
        shown.text
    }

    /// Templates escape text for HTML even in JSON-LD, some of them twice, and leave tags in it.
    fn without_markup(self, text: &str) -> String {
        if self.graph.work.spend(text.len()).is_err() {
            return String::new();
        }
        let decode = |text: &str| char_ref::decode(text, char_ref::Context::Attribute).into_owned();
        let has_tags =
            |text: &str| ["</", "<br", "<BR", "/>", "<p>", "<li>"].iter().any(|mark| text.contains(mark));
        let text = if has_tags(text) { text.to_owned() } else { decode(text) };
        if !has_tags(&text) {
            return decode(&text);
        }
        // Without a block, the lines of the source are the only ones.
        let has_blocks = ["<p", "<li", "<br", "<div"].iter().any(|mark| text.contains(mark));
        let markup = if has_blocks { text } else { text.replace('\n', "<br>") };
        let (html, _) = html::parse(&markup, Syntax::Html);
        _ = self.graph.work.spend(8 * markup.len() + 1_000);
        Shown::of(html.tree.root()).text
    }
}

/// The value of an element that does not show it. A link's text is kept, since pages mark names that way.
fn stated_in_attribute(element: Ref<'_>) -> Option<&str> {
    let name = match tag(element.value()) {
        "link" => "href",
        "time" => "datetime",
        "data" | "meter" | "input" => "value",
        "img" => "alt",
        _ => "datetime",
    };
    let is_filled = |text: &&str| !text.trim().is_empty();
    ["content", name].into_iter().find_map(|name| attribute(element.value(), name).filter(is_filled))
}

fn on_one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for word in text.split_whitespace() {
        if !line.is_empty() {
            line.push(' ');
        }
        line.extend(word.split(JOINT));
    }
    line
}

/// A short text on one line, unless it is empty.
pub(crate) fn clean(text: &str) -> Option<String> {
    let text = char_ref::decode(&text[..text.floor_char_boundary(MAX_TEXT)], char_ref::Context::Attribute);
    Some(crate::values::collapse_whitespace(&text)).filter(|text| !text.is_empty())
}
