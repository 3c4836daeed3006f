//! A field of the page's typed item.

use serde_json::Value;

use super::{Flow, Selector, Visit, visit_all};
use crate::document::{Document, Format, Node};
use crate::typed::{Extract, SOURCES};

#[derive(Debug)]
pub struct Typed {
    pub extract: Extract,
    pub field: &'static str,
    /// The fields that the rule selects itself, and that `sources` therefore leaves out.
    pub replaced: Vec<String>,
}

impl Selector for Typed {
    fn reads(&self, format: Format) -> bool {
        format == Format::Html
    }

    fn yields(&self) -> Format {
        Format::Json
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        _: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        let value = document.typed_item(self.extract).and_then(|item| item.get(self.field));
        if let Some(Value::Object(sources)) = value.filter(|_| self.field == SOURCES) {
            let mut sources = sources.clone();
            sources.retain(|name, _| !self.replaced.contains(name));
            return visit(Node::Computed(sources.into()));
        }
        visit_all(value.map(Node::of_json), visit)
    }
}
