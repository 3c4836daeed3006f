//! scraper's elements as the CSS matcher sees them, with two changes. Every step is charged to the page's budget,
//! because `~` and `:has()` can be quadratic. Ancestors of the context element are hidden, as in Scrapy.

use ego_tree::{NodeId, NodeRef};
use html5ever::{LocalName, Namespace, local_name};
use scraper::selector::{CssLocalName, CssString, NonTSPseudoClass, PseudoElement, Simple};
use scraper::{ElementRef, Node};
use selectors::attr::{AttrSelectorOperation, CaseSensitivity, NamespaceConstraint};
use selectors::bloom::BloomFilter;
use selectors::matching::{ElementSelectorFlags, MatchingContext};
use selectors::{Element, OpaqueElement};

use crate::budget::Budget;

#[derive(Debug)]
pub(super) struct Search<'a> {
    /// The parent of the context element.
    pub outside: Option<NodeId>,
    pub work: &'a Budget,
}

#[derive(Clone, Debug)]
pub(super) struct Metered<'a> {
    element: ElementRef<'a>,
    search: &'a Search<'a>,
}

impl<'a> Metered<'a> {
    pub(super) fn new(node: NodeRef<'a, Node>, search: &'a Search<'a>) -> Option<Self> {
        ElementRef::wrap(node).map(|element| Self { element, search })
    }

    pub(super) fn tag(&self) -> &LocalName {
        &self.element.value().name.local
    }

    fn first(&self, nodes: impl Iterator<Item = NodeRef<'a, Node>>) -> Option<Self> {
        nodes.take_while(|_| self.search.work.spend(2).is_ok()).find_map(|node| Self::new(node, self.search))
    }

    fn attribute(&self, name: &LocalName) -> Option<&str> {
        let attributes = &self.element.value().attrs;
        let value = attributes.iter().find(|(key, _)| key.local == *name).map(|(_, value)| &**value);
        self.search.work.spend((attributes.len() + value.map_or(0, str::len)) / 8).ok().and(value)
    }
}

macro_rules! delegate {
    ($($method:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $method(&self, $($argument: $type),*) -> $result {
            self.element.$method($($argument),*)
        })*
    };
}

impl Element for Metered<'_> {
    type Impl = Simple;

    fn parent_element(&self) -> Option<Self> {
        self.first(self.element.ancestors().take_while(|node| Some(node.id()) != self.search.outside))
    }

    fn prev_sibling_element(&self) -> Option<Self> {
        self.first(self.element.prev_siblings())
    }

    fn next_sibling_element(&self) -> Option<Self> {
        self.first(self.element.next_siblings())
    }

    fn first_element_child(&self) -> Option<Self> {
        self.first(self.element.children())
    }

    fn containing_shadow_host(&self) -> Option<Self> {
        None
    }

    fn is_same_type(&self, other: &Self) -> bool {
        self.element.is_same_type(&other.element)
    }

    fn has_id(&self, id: &CssLocalName, case: CaseSensitivity) -> bool {
        self.attribute(&local_name!("id")).is_some_and(|value| case.eq(value.as_bytes(), id.0.as_bytes()))
    }

    fn has_class(&self, name: &CssLocalName, case: CaseSensitivity) -> bool {
        let classes = self.attribute(&local_name!("class")).unwrap_or_default();
        classes.split_ascii_whitespace().any(|class| case.eq(class.as_bytes(), name.0.as_bytes()))
    }

    fn attr_matches(
        &self,
        namespace: &NamespaceConstraint<&Namespace>,
        name: &CssLocalName,
        operation: &AttrSelectorOperation<&CssString>,
    ) -> bool {
        if name.0.starts_with(' ') {
            let value = super::pseudo::computed(*self.element, &name.0, self.search.work);
            return value.is_some_and(|value| operation.eval_str(&value));
        }
        self.attribute(&name.0).is_some() && self.element.attr_matches(namespace, name, operation)
    }

    delegate! {
        opaque() -> OpaqueElement;
        parent_node_is_shadow_root() -> bool;
        is_pseudo_element() -> bool;
        is_part(name: &CssLocalName) -> bool;
        imported_part(name: &CssLocalName) -> Option<CssLocalName>;
        is_html_element_in_html_document() -> bool;
        has_local_name(name: &CssLocalName) -> bool;
        has_namespace(namespace: &Namespace) -> bool;
        match_non_ts_pseudo_class(class: &NonTSPseudoClass, state: &mut MatchingContext<'_, Simple>) -> bool;
        match_pseudo_element(element: &PseudoElement, state: &mut MatchingContext<'_, Simple>) -> bool;
        is_link() -> bool;
        is_html_slot_element() -> bool;
        has_custom_state(name: &CssLocalName) -> bool;
        is_empty() -> bool;
        is_root() -> bool;
        apply_selector_flags(flags: ElementSelectorFlags) -> ();
        add_element_unique_hashes(filter: &mut BloomFilter) -> bool;
    }
}
