//! A page and its parsed forms. Each form is built on first use and shared by all rules.

use std::{
    borrow::Cow,
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, HashMap},
    sync::LazyLock,
};

use chrono::NaiveDate;
use dolomedes_document::{
    scan::{
        CharsetHints, ContentType, Decoded, DocumentKind, Syntax, decode,
        resolve::{MAX_URL, join},
    },
    url::AsWritten as _,
};
use ego_tree::NodeRef;
use scraper::{ElementRef, Html};
use serde_json::Value;
use typed_arena::Arena;
use url::Url;

use super::{
    budget::{Budget, MAX_OUTPUT, MAX_WORK},
    content,
    declared::{Address, Graph},
    embedded, html,
    json::{self, Embedded, Json, Projection},
    shown::{Heading, Shown},
    typed::Extract,
    weigh::Study,
    xpath,
};
use crate::{file_kind::FileKind, problem::Problem, select::Headers};

const MAX_NOTES: usize = 16;
/// About what a node of a tree takes.
const NODE_BYTES: usize = 256;

/// A fetched page.
#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    /// The URL that it was fetched from.
    pub url: &'a Url,
    /// Its `Content-Type` header.
    pub content_type: Option<&'a ContentType>,
    /// Its body, decompressed but not decoded.
    pub body: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Html,
    Xml,
    Json,
    Text,
    Binary,
}

impl Page<'_> {
    pub fn essence(&self) -> &str {
        self.content_type.map_or("", |content_type| &content_type.essence)
    }

    /// Whether rules or `--content` can read anything in its body.
    pub fn has_text(&self) -> bool {
        self.format() != Format::Binary || matches!(self.file_kind(), Some(FileKind::Pdf | FileKind::Office))
    }

    /// Its body, decoded.
    pub fn text(&self) -> String {
        Document::new(*self, &Storage::default()).decoded().text.to_string()
    }

    /// The same, unless it is a binary file.
    pub fn decoded_text(&self) -> Option<String> {
        (self.format() != Format::Binary || self.is_script()).then(|| self.text())
    }

    pub fn is_script(&self) -> bool {
        self.essence().ends_with("script") && self.essence() != "application/postscript"
    }

    pub fn format(&self) -> Format {
        let essence = self.essence();
        // Many APIs leave their server's default content type in place.
        let generic = matches!(essence, "" | "text/plain" | "text/html") || essence.ends_with("javascript");
        if essence.ends_with("/json") || essence.ends_with("+json") || (generic && self.looks_like_json()) {
            return Format::Json;
        }
        match DocumentKind::of(self.content_type, self.body) {
            DocumentKind::Html | DocumentKind::Xhtml => Format::Html,
            DocumentKind::Sitemap | DocumentKind::Feed | DocumentKind::Xml => Format::Xml,
            DocumentKind::Text => Format::Text,
            DocumentKind::Other => Format::Binary,
        }
    }

    fn looks_like_json(&self) -> bool {
        let body = self.body.trim_prefix(b"\xef\xbb\xbf");
        matches!(body.trim_ascii(), [b'{', .., b'}'] | [b'[', .., b']'])
    }
}

/// A match of a selector, and the context of nested selectors.
pub enum Node<'a> {
    Html(NodeRef<'a, scraper::Node>),
    XPath(&'a xpath::Document, xpath::Node),
    Json(Json<'a>),
    Text(Cow<'a, str>),
    /// A number or boolean from an XPath expression.
    Computed(Value),
}

impl<'a> Node<'a> {
    pub fn of_json(value: &'a Value) -> Self {
        Self::Json(Json::Value(value))
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Json(value) if value.is_null())
    }

    /// Whether this is JSON's `null`, `[]` or `{}`.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Json(value) if value.is_null() || value.len() == Some(0))
    }

    pub(super) fn is_element(&self) -> bool {
        static TEST: LazyLock<Option<xpath::XPath>> = LazyLock::new(|| {
            xpath::XPath::compile("boolean(self::*)", &BTreeMap::new(), &Default::default()).ok()
        });
        match self {
            Self::Html(_) => true,
            Self::XPath(tree, node) => TEST
                .as_ref()
                .is_some_and(|test| test.evaluate(tree, *node) == Ok(xpath::Value::Boolean(true))),
            _ => false,
        }
    }

    pub(super) fn attribute(&self, name: &str) -> Option<Cow<'a, str>> {
        match self {
            Self::Html(node) => html::attribute(node.value(), name).map(Cow::Borrowed),
            Self::XPath(tree, node) => tree.attr(*node, name).map(Cow::Owned),
            _ => None,
        }
    }
}

/// A converted body. A script is left as it is.
#[derive(Default)]
pub struct Converted {
    pub text: String,
    /// Whether bytes were invalid in its charset.
    pub is_garbled: bool,
    /// What is missing.
    pub note: Option<String>,
}

/// Owns the parsed forms, so that a [`Document`] can cache references to them.
#[derive(Default)]
pub struct Storage<'a> {
    html: OnceCell<Html>,
    /// `None` if arranging changes nothing.
    arranged: OnceCell<Option<Html>>,
    xpath: OnceCell<Result<xpath::Document, String>>,
    json: json::Arenas<'a>,
    embedded: Arena<Embedded>,
    fragments: Arena<Fragment>,
}

/// HTML from a value of the page.
struct Fragment {
    html: Html,
    xpath: OnceCell<Result<xpath::Document, String>>,
}

pub struct Document<'a> {
    pub page: Page<'a>,
    /// `None` for a saved page.
    pub headers: Option<&'a Headers>,
    /// Whether the same body could give other results with other headers.
    pub depends_on_headers: Cell<bool>,
    /// See [`crate::content::sample`], and whether it will be needed.
    pub sample: OnceCell<String>,
    pub wants_sample: bool,
    pub format: Format,
    pub work: Budget,
    pub output: Budget,
    json_memory: Budget,
    storage: &'a Storage<'a>,
    decoded: OnceCell<Decoded<'a>>,
    base: OnceCell<Url>,
    embedded: RefCell<HashMap<String, &'a Embedded>>,
    /// By their text, and by the address of either of their trees.
    fragments: RefCell<HashMap<String, &'a Fragment>>,
    trees: RefCell<HashMap<usize, &'a Fragment>>,
    notes: RefCell<Vec<(Problem, String)>>,
    /// The day of the round.
    pub today: Option<NaiveDate>,
    pub study: Option<&'a Study>,
    /// See [`html::Parsed::forms`].
    forms: OnceCell<Vec<html::FormRange>>,
    graph: OnceCell<Graph<'a>>,
    address: OnceCell<Address>,
    shown: OnceCell<Shown<'a>>,
    heading: OnceCell<Option<Heading<'a>>>,
    typed_items: RefCell<Vec<(Extract, Option<&'a Value>)>>,
}

impl<'a> Document<'a> {
    /// Whether decoding its text replaces any bytes.
    pub fn has_invalid_bytes(&self) -> bool {
        self.decoded().replaced
    }

    pub fn new(page: Page<'a>, storage: &'a Storage<'a>) -> Self {
        Self {
            page,
            headers: None,
            depends_on_headers: Cell::new(false),
            sample: OnceCell::new(),
            wants_sample: false,
            format: page.format(),
            work: Budget::new(
                MAX_WORK,
                "the selectors exceeded the work limit for one page; make them more specific",
            ),
            output: Budget::new(MAX_OUTPUT, "the page's output exceeded 16 MiB; the rest was dropped"),
            json_memory: Budget::new(
                json::MAX_MEMORY,
                "the selected values need more than 128 MiB; select less, or request smaller pages",
            ),
            storage,
            decoded: OnceCell::new(),
            base: OnceCell::new(),
            embedded: RefCell::default(),
            fragments: RefCell::default(),
            trees: RefCell::default(),
            notes: RefCell::default(),
            today: None,
            study: None,
            forms: OnceCell::new(),
            graph: OnceCell::new(),
            address: OnceCell::new(),
            shown: OnceCell::new(),
            heading: OnceCell::new(),
            typed_items: RefCell::default(),
        }
    }

    /// The page with another text in place of its body.
    pub fn converted(page: Page<'a>, storage: &'a Storage<'a>, format: Format, converted: Converted) -> Self {
        let document = Self { format, ..Self::new(page, storage) };
        let empty = decode(&[], CharsetHints { header: Some("utf-8"), ..CharsetHints::default() });
        _ = document.decoded.set(Decoded {
            text: converted.text.into(),
            replaced: converted.is_garbled,
            ..empty
        });
        if let Some(note) = converted.note {
            document.note(&note);
        }
        document
    }

    pub fn warn(&self, warning: &str) {
        self.note_as(Problem::Advice, warning);
    }

    pub fn note(&self, note: &str) {
        self.note_as(Problem::Document, note);
    }

    pub fn note_as(&self, problem: Problem, note: &str) {
        let mut notes = self.notes.borrow_mut();
        // Each kind has its own limit, so that harmless notes cannot crowd out a loss.
        let same_kind = notes.iter().filter(|(known, _)| *known == problem).count();
        if same_kind < MAX_NOTES && !notes.iter().any(|(_, known)| known == note) {
            notes.push((problem, note.to_owned()));
        }
    }

    pub fn take_notes(&self) -> Vec<(Problem, String)> {
        self.notes.take()
    }

    pub fn decoded(&self) -> &Decoded<'a> {
        self.decoded.get_or_init(|| {
            let hints = CharsetHints {
                header: self.page.content_type.and_then(|content_type| content_type.charset.as_deref()),
                tld: self.page.url.domain().and_then(|domain| domain.rsplit('.').next()),
                // Like XML, JSON is UTF-8 unless stated otherwise.
                is_xml: matches!(self.format, Format::Xml | Format::Json) || self.syntax() == Syntax::Xml,
            };
            decode(self.page.body, hints)
        })
    }

    /// Whether bytes were replaced in what has been read of the page.
    pub fn is_garbled(&self) -> bool {
        self.decoded.get().is_some_and(|decoded| decoded.replaced)
    }

    fn syntax(&self) -> Syntax {
        if self.page.essence().ends_with("xml") { Syntax::Xml } else { Syntax::Html }
    }

    pub fn html(&self) -> &'a Html {
        self.storage.html.get_or_init(|| {
            let html::Parsed { html, limit, forms } = html::parse_page(&self.decoded().text, self.syntax());
            _ = self.forms.set(forms);
            if let Some(limit) = limit {
                self.note(limit);
            }
            html
        })
    }

    /// The tree as a reader gets it; see [`content::arrange`]. Its nodes have the same ids.
    pub(super) fn arranged(&self) -> &'a Html {
        let arrange = || match content::arrange(self) {
            Cow::Borrowed(_) => None,
            Cow::Owned(html) => Some(html),
        };
        self.storage.arranged.get_or_init(arrange).as_ref().unwrap_or_else(|| self.html())
    }

    pub fn graph(&self) -> &Graph<'a> {
        self.graph.get_or_init(|| Graph::read(self))
    }

    pub(super) fn address(&self) -> &Address {
        self.address.get_or_init(|| Address::of(self))
    }

    pub(super) fn shown(&self) -> &Shown<'a> {
        self.shown.get_or_init(|| Shown::of(self.arranged().tree.root()))
    }

    pub(super) fn heading(&self) -> Option<&Heading<'a>> {
        self.heading.get_or_init(|| Heading::find(self.shown(), self.graph(), self.address())).as_ref()
    }

    pub fn typed_item(&self, extract: Extract) -> Option<&'a Value> {
        if let Some((_, item)) = self.typed_items.borrow().iter().find(|(known, _)| *known == extract) {
            return *item;
        }
        let item = extract.read(self).map(|item| self.storage.json.value(Cow::Owned(item)));
        self.typed_items.borrow_mut().push((extract, item));
        item
    }

    /// What the parser has noted about the forms in the tree of `node`.
    pub fn form_ranges(&self, node: NodeRef<'a, scraper::Node>) -> &[html::FormRange] {
        self.forms.get().filter(|_| self.fragment_with(node.tree()).is_none()).map_or(&[], Vec::as_slice)
    }

    /// The text of a node as a document of its own.
    pub(super) fn embedded_html(&self, node: &Node<'a>) -> Result<Node<'a>, String> {
        let text = self.text(node)?;
        let known = self.fragments.borrow().get(&*text).copied();
        if let Some(fragment) = known {
            return Ok(Node::Html(fragment.html.tree.root()));
        }
        self.json_memory.spend(2 * text.len())?;
        // Outside a table, the parser would drop the tags of rows and cells.
        let start = text.trim_start().get(..3).unwrap_or_default().to_ascii_lowercase();
        let table = if matches!(&*start, "<tr" | "<td" | "<th" | "<tb") { "<table>" } else { "" };
        let (html, limit) = html::parse(&format!("<!doctype html><body>{table}{text}"), Syntax::Html);
        if let Some(limit) = limit {
            self.note(limit);
        }
        self.json_memory.spend(NODE_BYTES * html.tree.nodes().len())?;
        let fragment = &*self.storage.fragments.alloc(Fragment { html, xpath: OnceCell::new() });
        self.fragments.borrow_mut().insert(text.into_owned(), fragment);
        self.trees.borrow_mut().insert(address(&fragment.html.tree), fragment);
        Ok(Node::Html(fragment.html.tree.root()))
    }

    fn fragment_with<T>(&self, tree: &T) -> Option<&'a Fragment> {
        self.trees.borrow().get(&address(tree)).copied()
    }

    fn xpath_of(&self, node: NodeRef<'a, scraper::Node>) -> Result<&'a xpath::Document, String> {
        let Some(fragment) = self.fragment_with(node.tree()) else { return self.xpath() };
        let build = || xpath::Document::from_html(&fragment.html).map_err(|error| error.to_string());
        let tree = fragment.xpath.get_or_init(build).as_ref().map_err(String::clone)?;
        self.trees.borrow_mut().insert(address(tree), fragment);
        Ok(tree)
    }

    fn xpath(&self) -> Result<&'a xpath::Document, String> {
        let tree = self.storage.xpath.get_or_init(|| {
            let tree = match self.format {
                Format::Html => xpath::Document::from_html(self.html()),
                _ => xpath::Document::from_xml(&self.decoded().text),
            };
            tree.map_err(|error| error.to_string()).inspect_err(|error| self.note(error))
        });
        tree.as_ref().map_err(String::clone)
    }

    /// Parses the page and returns the context of top-level selectors.
    pub fn root(&self, projection: &Projection) -> Result<Node<'a>, String> {
        match self.format {
            Format::Html => Ok(Node::Html(self.html().tree.root())),
            Format::Json => {
                json::parse(self.decoded().text.clone(), projection, &self.json_memory, &self.storage.json)
                    .map(Node::Json)
            }
            _ => self.xpath().map(|tree| Node::XPath(tree, tree.root())),
        }
    }

    /// For a library that takes only owned values.
    pub fn json_value(&self, value: Json<'a>) -> &'a Value {
        self.storage.json.value(value.to_value())
    }

    pub fn as_html(&self, node: &Node<'a>) -> Option<NodeRef<'a, scraper::Node>> {
        match node {
            Node::Html(node) => Some(*node),
            Node::XPath(tree, node) => {
                let id = tree.html_id(*node)?;
                self.fragment_with(*tree).map_or_else(|| self.html(), |fragment| &fragment.html).tree.get(id)
            }
            _ => None,
        }
    }

    pub(super) fn as_xpath(
        &self,
        node: &Node<'a>,
    ) -> Result<Option<(&'a xpath::Document, xpath::Node)>, String> {
        Ok(match node {
            Node::Html(node) => {
                let tree = self.xpath_of(*node)?;
                let node =
                    if node.value().is_document() { Some(tree.root()) } else { tree.node_of(node.id()) };
                node.map(|node| (tree, node))
            }
            Node::XPath(tree, node) => Some((tree, *node)),
            _ => None,
        })
    }

    pub fn embedded_json(&self, node: &Node<'a>) -> Result<&'a Embedded, String> {
        let text = self.text(node)?;
        let mut cache = self.embedded.borrow_mut();
        if let Some(parsed) = cache.get(&*text) {
            return Ok(parsed);
        }
        // The cache key and the parsed strings each hold a copy.
        self.json_memory.spend(2 * text.len() + embedded::growth(&text))?;
        let parsed = &*self.storage.embedded.alloc(json::parse_embedded(&text, &self.json_memory));
        cache.insert(text.into_owned(), parsed);
        Ok(parsed)
    }

    /// All text in a node, with its whitespace.
    pub fn text(&self, node: &Node<'a>) -> Result<Cow<'a, str>, String> {
        self.work.check()?;
        let text = match node {
            Node::Html(node) => {
                let mut text = Cow::Borrowed("");
                for node in node.descendants() {
                    self.work.spend(1)?;
                    text += node.value().as_text().map_or("", |text| text);
                }
                text
            }
            Node::XPath(tree, node) => tree.text(*node).into(),
            Node::Json(value) => {
                value.as_str().map_or_else(|| value.to_value().to_string().into(), Cow::from)
            }
            Node::Computed(value) => value.to_string().into(),
            Node::Text(text) => text.clone(),
        };
        self.work.spend(text.len())?;
        Ok(text)
    }

    /// An element with its tags, or the text of any other node.
    pub(super) fn markup(&self, node: &Node<'a>) -> Result<Cow<'a, str>, String> {
        let markup = match (self.as_html(node).and_then(ElementRef::wrap), node) {
            (Some(element), _) => element.html(),
            (None, Node::XPath(tree, node)) => tree.markup(*node),
            _ => return self.text(node),
        };
        self.work.spend(markup.len())?;
        Ok(markup.into())
    }

    /// The URL that references resolve against: the first `<base href>`, or the page's URL.
    pub fn base(&self) -> &Url {
        if self.format != Format::Html {
            return self.page.url;
        }
        self.base.get_or_init(|| {
            let nodes = self.html().tree.values();
            nodes
                .filter(|node| node.as_element().is_some_and(|element| element.name() == "base"))
                .find_map(|node| html::attribute(node, "href"))
                .and_then(|href| self.page.url.join_as_written(href).ok())
                .filter(|base| !base.cannot_be_a_base() && base.as_str().len() <= MAX_URL)
                .unwrap_or_else(|| self.page.url.clone())
        })
    }

    pub fn resolve(&self, reference: &str) -> Result<Url, url::ParseError> {
        join(reference, self.base(), self.decoded().encoding)
    }
}

fn address<T>(value: &T) -> usize {
    std::ptr::from_ref(value).addr()
}
