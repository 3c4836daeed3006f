//! What a page declares in JSON-LD, microdata, RDFa Lite and Open Graph, as one graph with its references resolved.

mod address;
mod entity;
mod json_ld;
mod links;
mod markup;
mod order_form;
mod subject;
mod tags;

use std::collections::BTreeMap;

use dolomedes_document::url::AsWritten as _;

pub use self::subject::Subject;
pub(crate) use self::{
    address::{Address, Target},
    entity::{Entity, Found, Source, Value, clean},
    subject::Class,
};
use crate::budget::Budget;
use crate::content::Ref;
use crate::document::Document;
use crate::shown::without_site;

/// Nodes and bytes that the values of one page may take to read. Nested elements would otherwise repeat their text.
const MAX_STEPS: usize = 64 << 20;
const TOO_NESTED: &str = "the page's microdata repeats too much text, so some of its values were left out";

/// The entities of a page, and its tags.
pub struct Graph<'a> {
    records: Vec<Record<'a>>,
    /// The first value of each `meta` tag, by its name in lower case.
    pub tags: BTreeMap<String, String>,
    pub json_ld: Vec<&'a serde_json::Value>,
    /// Why a script gives no JSON-LD, or not all of it.
    pub json_ld_error: Option<&'a String>,
    /// The limit that kept all further scripts from being read.
    pub json_ld_limit: Option<String>,
    /// As the `html` element states it.
    pub language: &'a str,
    pub canonical: Option<&'a str>,
    pub title: Option<String>,
    /// What the site calls itself, and its host name.
    pub site_names: Vec<String>,
    work: Budget,
}

/// One description of a thing.
struct Record<'a> {
    source: Source,
    /// Without their vocabulary: `Product`.
    types: Vec<&'a str>,
    id: Option<&'a str>,
    properties: Vec<(&'a str, Stated<'a>)>,
    /// The element with its `itemscope` or `typeof`.
    element: Option<Ref<'a>>,
    /// The record and the property in which it is written.
    owner: Option<(usize, &'a str)>,
}

#[derive(Clone, Copy)]
enum Stated<'a> {
    Text(&'a str),
    Number(&'a serde_json::Number),
    Element(Ref<'a>),
    /// The index of a record.
    Entity(usize),
}

impl<'a> Graph<'a> {
    pub(crate) fn read(document: &Document<'a>) -> Self {
        let mut graph = Self {
            records: Vec::new(),
            tags: BTreeMap::new(),
            json_ld: Vec::new(),
            json_ld_error: None,
            json_ld_limit: None,
            language: "",
            canonical: None,
            title: None,
            site_names: Vec::new(),
            work: Budget::new(MAX_STEPS, TOO_NESTED),
        };
        let head = markup::read(&mut graph, document.arranged().tree.root());
        json_ld::read(&mut graph, document, &head.scripts);
        tags::read(&mut graph, &head.metas);
        order_form::read(&mut graph, document, &head.forms);
        graph.resolve();
        graph.add_inverses();
        graph.site_names = graph.names_of_site(document.page.url);
        graph
    }

    pub(crate) fn entities(&self) -> impl Iterator<Item = Entity<'_>> {
        (0..self.records.len()).map(|index| Entity::new(self, index))
    }

    /// What `og:title` and `<title>` call the page, without the site's name.
    pub(crate) fn titles(&self) -> impl Iterator<Item = &str> {
        let titles = self.tags.get("og:title").into_iter().chain(&self.title);
        titles.map(|title| without_site(title, &self.site_names, true))
    }

    /// The title with its last part, which may belong to the page's name and not to the site's.
    pub(crate) fn whole_title(&self) -> Option<&str> {
        Some(without_site(self.title.as_ref()?, &self.site_names, false))
    }

    /// The limit that has cut any value short.
    pub(crate) fn exceeded(&self) -> Option<&'static str> {
        self.work.check().err()
    }

    fn add(&mut self, source: Source, owner: Option<(usize, &'a str)>) -> usize {
        let index = self.records.len();
        let record =
            Record { source, types: Vec::new(), id: None, properties: Vec::new(), element: None, owner };
        self.records.push(record);
        if let Some((owner, property)) = owner {
            self.records[owner].properties.push((property, Stated::Entity(index)));
        }
        index
    }

    fn names_of_site(&self, page: &url::Url) -> Vec<String> {
        const MAX_NAMES: usize = 4;
        let mut names: Vec<String> = ["og:site_name", "application-name"]
            .iter()
            .filter_map(|name| self.tags.get(*name).cloned())
            .collect();
        let publishers = self.entities().flat_map(|entity| entity.values("publisher"));
        names.extend(publishers.take(MAX_NAMES).filter_map(Value::name));
        let sites = self.entities().filter(|entity| entity.is("WebSite"));
        names.extend(sites.take(MAX_NAMES).filter_map(|site| site.text("name")));

        let canonical = self.canonical.and_then(|it| page.join_as_written(it).ok());
        for domain in canonical.iter().chain([page]).filter_map(url::Url::domain) {
            let domain = domain.trim_start_matches("www.");
            names.push(domain.to_owned());
            names.extend(domain.rsplit('.').skip(1).max_by_key(|label| label.len()).map(str::to_owned));
        }
        names
    }
}

/// A type or property without its vocabulary.
fn local_name(name: &str) -> &str {
    name.trim().trim_end_matches('/').rsplit(['/', ':', '#']).next().unwrap_or(name)
}
