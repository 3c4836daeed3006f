//! CSS selectors outside rule files.

use super::{Css, Flow, Selector as _};
use crate::document::{Document, Format, Node, Page, Storage};

/// A compiled CSS selector, for checks outside a rule file.
#[derive(Debug)]
pub struct CssSelector(pub Css);

impl CssSelector {
    /// Compiles a selector.
    pub fn parse(text: &str) -> Result<Self, String> {
        Css::compile(text).map(Self)
    }

    /// Whether the page has such an element.
    pub fn matches(&self, page: &Page<'_>) -> bool {
        let storage = Storage::default();
        let document = Document::new(*page, &storage);
        document.format == Format::Html
            && self.0.select(&document, &Node::Html(document.html().tree.root()), &mut |_| Ok(Flow::Stop))
                == Ok(Flow::Stop)
    }
}
