//! The one pass over a page's elements. It adds microdata and RDFa Lite to the graph, and finds the tags and scripts.

use ego_tree::{NodeId, iter::Edge};
use rustc_hash::FxHashMap;
use scraper::node::Element;

use super::{Graph, Source, Stated, clean, local_name};
use crate::content::{Ref, tag};
use crate::html::attribute;

/// Elements that the `itemref` attributes of a page may add, and names in one attribute.
const MAX_REFERENCES: usize = 64;
const MAX_NAMES: usize = 8;

/// The elements that other readers take over.
#[derive(Default)]
pub(super) struct Head<'a> {
    pub scripts: Vec<Ref<'a>>,
    pub metas: Vec<Ref<'a>>,
    pub forms: Vec<Ref<'a>>,
}

/// The attributes of one syntax.
#[derive(Clone, Copy, Default)]
struct Marks<'a> {
    /// Present if the element begins an entity, even one without a type.
    types: Option<&'a str>,
    id: Option<&'a str>,
    properties: &'a str,
}

/// The entities that are open in one syntax, each with its element.
struct Scopes {
    source: Source,
    open: Vec<(Option<NodeId>, usize)>,
}

pub(super) fn read<'a>(graph: &mut Graph<'a>, root: Ref<'a>) -> Head<'a> {
    let mut head = Head::default();
    let mut scopes = [Source::Microdata, Source::Rdfa].map(|source| Scopes { source, open: Vec::new() });
    for edge in root.traverse() {
        let (Edge::Open(node) | Edge::Close(node)) = edge;
        let Some(element) = node.value().as_element() else { continue };
        if let Edge::Close(_) = edge {
            scopes.iter_mut().for_each(|scopes| scopes.close(node));
            continue;
        }
        head.take(graph, node);
        for (scopes, marks) in scopes.iter_mut().zip(marks_of(element)) {
            scopes.enter(graph, node, marks);
        }
    }
    add_references(graph, root);
    head
}

impl<'a> Head<'a> {
    fn take(&mut self, graph: &mut Graph<'a>, node: Ref<'a>) {
        let value = |name| attribute(node.value(), name).unwrap_or_default().trim();
        match tag(node.value()) {
            "html" => graph.language = value("lang"),
            "form" => self.forms.push(node),
            "meta" => self.metas.push(node),
            "script" if value("type").to_ascii_lowercase().starts_with("application/ld+json") => {
                self.scripts.extend(node.has_children().then_some(node));
            }
            "link" if graph.canonical.is_none() && value("rel").eq_ignore_ascii_case("canonical") => {
                graph.canonical = Some(value("href")).filter(|href| !href.is_empty());
            }
            "title" if graph.title.is_none() && node.parent().is_some_and(|it| tag(it.value()) != "svg") => {
                graph.title = node.first_child().and_then(|text| clean(text.value().as_text()?));
            }
            _ => {}
        }
    }
}

/// Those of microdata, and those of RDFa.
fn marks_of(element: &Element) -> [Marks<'_>; 2] {
    let [mut microdata, mut rdfa] = [Marks::default(); 2];
    for (name, value) in &element.attrs {
        match &*name.local {
            "itemscope" => microdata.types = microdata.types.or(Some("")),
            "itemtype" => microdata.types = Some(value),
            "itemid" => microdata.id = Some(value),
            "itemprop" => microdata.properties = value,
            "typeof" => rdfa.types = Some(value),
            "resource" | "about" => rdfa.id = Some(value),
            // Open Graph uses this attribute too, for the page as a whole.
            "property" if !value.contains(':') || value.contains("schema") => rdfa.properties = value,
            _ => {}
        }
    }
    [microdata, rdfa]
}

impl Scopes {
    fn enter<'a>(&mut self, graph: &mut Graph<'a>, node: Ref<'a>, marks: Marks<'a>) {
        if marks.types.is_none() && marks.properties.is_empty() {
            return;
        }
        let names = |list: &'a str| list.split_ascii_whitespace().take(MAX_NAMES).map(local_name);
        let around = self.open.last().map(|(_, index)| *index);
        // In RDFa, the element around an entity may name the property.
        let relation = || attribute(node.parent()?.value(), "rel").filter(|_| self.source == Source::Rdfa);
        let own = Some(marks.properties).filter(|it| !it.is_empty());
        let mut properties = names(own.or_else(relation).unwrap_or_default());

        let mut value = Stated::Element(node);
        // RDFa refers to another entity by `resource` alone.
        if marks.types.is_some() || marks.id.is_some() && self.source == Source::Rdfa {
            let index = graph.add(self.source, around.zip(properties.next()));
            let record = &mut graph.records[index];
            record.types.extend(names(marks.types.unwrap_or_default()));
            record.id = marks.id;
            record.element = Some(node);
            self.open.extend(marks.types.map(|_| (Some(node.id()), index)));
            value = Stated::Entity(index);
        }
        if let Some(around) = around {
            graph.records[around].properties.extend(properties.map(|name| (name, value)));
        }
    }

    fn close(&mut self, node: Ref<'_>) {
        self.open.pop_if(|(element, _)| *element == Some(node.id()));
    }
}

/// Adds the properties in the elements that an `itemref` names.
fn add_references<'a>(graph: &mut Graph<'a>, root: Ref<'a>) {
    let mut owners: FxHashMap<&str, Vec<usize>> = FxHashMap::default();
    let references = graph.records.iter().enumerate().flat_map(|(index, record)| {
        let ids = record.element.and_then(|it| attribute(it.value(), "itemref")).unwrap_or_default();
        ids.split_ascii_whitespace().map(move |id| (id, index))
    });
    for (id, index) in references.take(MAX_REFERENCES) {
        owners.entry(id).or_default().push(index);
    }
    if owners.is_empty() {
        return;
    }

    for target in root.descendants() {
        let id = attribute(target.value(), "id").unwrap_or_default();
        for owner in owners.remove(id).unwrap_or_default() {
            let mut scopes = Scopes { source: Source::Microdata, open: vec![(None, owner)] };
            for edge in target.traverse() {
                // Each step may add a record, which takes about this many bytes.
                if graph.work.spend(128).is_err() {
                    return;
                }
                match edge {
                    Edge::Close(node) => scopes.close(node),
                    Edge::Open(node) => {
                        let [marks, _] = node.value().as_element().map_or_default(marks_of);
                        scopes.enter(graph, node, marks);
                    }
                }
            }
        }
    }
}
